//! Clusters that have nothing to do when the operator is upgraded.

use etcd_operator_api::{EtcdCluster, conditions, labels};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret, Service};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use super::{Release, Restarts, ask, rests};
use crate::backup::create;
use crate::slow::cloud::{all_get_priority_class, create_priority_class, name_missing_priority_class};
use crate::support::converged::{converged, wait_condition};
use crate::support::identity::identities;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, VERSION, apply_crds, spec, tls};

fn cluster(name: &str, mut spec: Value) -> EtcdCluster {
    spec["version"] = json!(VERSION);
    EtcdCluster::new(name, serde_json::from_value(spec).unwrap())
}

/// Many fields that reach a Pod.
fn many_fields() -> Value {
    let own = json!({"matchLabels": {labels::CLUSTER: "db"}});
    json!({
        "replicas": 3,
        "storage": {"size": "2Gi", "storageClassName": "testbed-net"},
        "resources": {"requests": {"cpu": "0.01", "memory": "64Mi"}, "limits": {"memory": "1Gi"}},
        "additionalMetadata": {"labels": {"team": "blue"}, "annotations": {"owner": "shop"}},
        "imagePullSecrets": [{"name": "registry"}],
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
            {"weight": 1, "podAffinityTerm": {"topologyKey": labels::HOSTNAME, "labelSelector": own}}]}},
        "topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": labels::ZONE, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": own}],
        "options": {"autoCompactionMode": "periodic", "autoCompactionRetention": "1h", "electionTimeoutMs": 2000,
            "heartbeatIntervalMs": 200, "logLevel": "info", "maxRequestBytes": 2_000_000, "maxSnapshots": 3, "maxTxnOps": 256,
            "maxWals": 3, "metrics": "extensive", "quotaBackendBytes": 1 << 29, "snapshotCount": 5000},
    })
}

/// Upgrades as a Deployment does: the CRDs change under the old operator, and the new one starts before the old one stops.
async fn upgrade(scene: &mut Scene) {
    let leases = scene.api::<Lease>();
    let [lease] = &leases.list(&ListParams::default()).await.unwrap().items[..] else { panic!("one Lease") };
    let holder = |lease: &Lease| lease.spec.clone().and_then(|spec| spec.holder_identity).unwrap_or_default();
    apply_crds(&scene.testbed).await;
    let new = scene.another(&[]);
    scene.stop().await;
    scene.operator = Some(new);
    // With another Lease, both would have acted at once.
    let is_taken = |now: &Lease| !holder(now).is_empty() && holder(now) != holder(lease);
    scene.wait_within(&lease.name_any(), "today's operator holds the same Lease", LIMIT, is_taken).await;
}

/// Gives `db` a user, and returns the flag to log in.
async fn add_user(scene: &Scene) -> &'static str {
    let metadata = json!({"name": "app", "labels": {labels::PASSWORD_FOR: "db"}});
    create::<Secret>(scene, json!({"metadata": metadata, "stringData": {"password": "of-app"}})).await;
    let users = json!([{"name": "app", "passwordSecretRef": {"name": "app"}, "roles": ["reader"]}]);
    let roles = json!([{"name": "reader", "permissions": [{"key": "key", "access": "read"}]}]);
    scene.edit("db", json!({"spec": {"auth": {"users": users, "roles": roles}}})).await;
    wait_condition(scene, "db", [conditions::USERS_READY, "True", "UsersApplied", ""]).await;
    "--user=app:of-app"
}

#[tokio::test]
async fn no_member_restarts_and_each_cluster_then_grows_resumes_and_rolls() {
    let release = Release::last();
    let mut scene = release.scenes(&["rest"]).await.remove(0);
    release.start(&mut scene, "").await;
    let in_memory = json!({"replicas": 1, "storage": {"medium": "Memory", "size": "1Gi"}});
    let all = [
        ("db", many_fields(), 3),
        ("defaults", json!({"replicas": 1}), 1),
        ("memory", in_memory, 1),
        ("paused", json!({"replicas": 1}), 1),
    ];
    for (name, spec, _) in &all {
        scene.create(&cluster(name, spec.clone())).await;
    }
    for (name, _, n) in &all {
        rests(&scene, name, *n).await;
        ask(&scene, name, &["put", "key", name]).await;
    }
    let user = if tls::with_auth() { Some(add_user(&scene).await) } else { None };
    // A change of a user ends its clients' sessions.
    let auth_revision =
        async |scene: &Scene| ask(scene, "db", &["auth", "status"]).await["authRevision"].clone();
    scene.scale("paused", 0).await;
    eventually("the paused cluster has no Pod", LIMIT, async || {
        let left = scene.pods().await.iter().any(|pod| pod.name_any().starts_with("paused-"));
        if left { Err("it has one".to_owned()) } else { Ok(()) }
    })
    .await
    .unwrap();
    let (members, revision) = (identities(&scene).await, auth_revision(&scene).await);
    let (restarts, writer) = (Restarts::watch(&scene).await, Writer::start(&scene, "db").await);

    upgrade(&mut scene).await;
    // Only today's operator can report on the new generation, and only after any rollout that it finds necessary.
    for (name, _, n) in &all {
        scene.scale(name, i32::try_from(n + 1).unwrap()).await;
    }
    for (name, _, n) in &all {
        converged(&scene, name, n + 1, LIMIT).await;
        restarts.check(&scene, name, 0, 0).await;
        assert_eq!(ask(&scene, name, &["get", "key"]).await["count"], 1, "{name}");
    }
    assert_eq!(auth_revision(&scene).await, revision);
    if let Some(user) = user {
        assert_eq!(ask(&scene, "db", &["get", "key", user]).await["count"], 1);
    }

    // Today's Pods start on the release's volumes.
    scene.edit("db", json!({"spec": {"options": {"maxWals": 4}}})).await;
    converged(&scene, "db", 4, LIMIT).await;
    restarts.check(&scene, "db", 1, 0).await;
    let now = identities(&scene).await;
    assert!(members.iter().all(|(name, was)| now.get(name) == Some(was)), "{members:?}, then {now:?}");
    writer.finish(&scene).await;
    scene.finish().await;
}

#[tokio::test]
async fn clusters_with_older_defaults_restart_no_member_and_outlive_their_deletion() {
    let release = Release::last();
    let mut scene = release.scenes(&["older"]).await.remove(0);
    release.start(&mut scene, "").await;
    let pool = spec::only_nodes_with("kubernetes.io/os", "linux");
    let all = [
        cluster("small", json!({"replicas": 1, "storage": {"size": "512Mi"}})),
        cluster("pool", json!({"replicas": 1, "affinity": pool})),
        cluster("mtls", json!({"replicas": 1, "tls": {"client": {"selfSigned": {}}}})),
        cluster("paused", json!({"replicas": 3})),
    ];
    for cluster in &all {
        scene.create(cluster).await;
    }
    for cluster in &all {
        rests(&scene, &cluster.name_any(), cluster.spec.replicas.try_into().unwrap()).await;
    }
    ask(&scene, "small", &["put", "key", "1"]).await;
    ask(&scene, "paused", &["put", "key", "1"]).await;
    scene.scale("paused", 0).await;
    eventually("the paused cluster has no Pod", LIMIT, async || {
        let pods = scene.pods().await.len();
        if pods == 3 { Ok(()) } else { Err(format!("{pods} Pods")) }
    })
    .await
    .unwrap();
    let restarts = Restarts::watch(&scene).await;

    upgrade(&mut scene).await;
    let is_retained = |pvc: &PersistentVolumeClaim| pvc.owner_references().is_empty();
    scene.wait_all("every volume is retained", |pvcs| pvcs.iter().all(is_retained)).await;
    for name in ["small", "pool", "mtls"] {
        scene.scale(name, 2).await;
    }
    for name in ["small", "pool", "mtls"] {
        rests(&scene, name, 2).await;
        restarts.check(&scene, name, 0, 0).await;
    }

    let mut grown = all[0].clone();
    grown.spec.replicas = 2;
    for cluster in [&grown, &all[3]] {
        let name = cluster.name_any();
        scene.api::<EtcdCluster>().delete(&name, &DeleteParams::default()).await.unwrap();
        // After the change of the CRDs, the garbage collector may list again. It would then miss the deletion of a cluster that is back.
        scene.wait_gone::<Service>(&name).await;
        scene.create(cluster).await;
        converged(&scene, &name, cluster.spec.replicas.try_into().unwrap(), LIMIT).await;
        assert_eq!(ask(&scene, &name, &["get", "key"]).await["count"], 1, "{name}");
    }
    scene.finish().await;
}

#[tokio::test]
async fn a_rollback_is_retried_and_restarts_each_member_only_for_that() {
    let release = Release::last();
    let mut scene = release.scenes(&["retried"]).await.remove(0);
    release.start(&mut scene, "").await;
    scene.cluster("db", 3).await;
    rests(&scene, "db", 3).await;
    name_missing_priority_class(&mut scene).await;
    create_priority_class(&scene).await;
    let restarts = Restarts::watch(&scene).await;

    upgrade(&mut scene).await;
    all_get_priority_class(&scene).await;
    // The member that has left had only the trial Pod.
    restarts.check(&scene, "db", 1, 1).await;
    scene.finish().await;
}

#[tokio::test]
async fn certificates_that_a_release_signed_stay_in_use() {
    let release = Release::last();
    let mut scene = release.scenes(&["signed"]).await.remove(0);
    release.start(&mut scene, "").await;
    let tls = json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}});
    scene.create(&cluster("db", json!({"replicas": 2, "tls": tls}))).await;
    rests(&scene, "db", 2).await;
    let secrets = scene.api::<Secret>().list(&ListParams::default()).await.unwrap();
    let restarts = Restarts::watch(&scene).await;

    upgrade(&mut scene).await;
    scene.scale("db", 3).await;
    rests(&scene, "db", 3).await;
    restarts.check(&scene, "db", 0, 0).await;
    assert!(secrets.iter().any(|secret| secret.name_any() == "db-peer-ca"));
    for was in secrets {
        scene.already::<Secret>(&was.name_any(), "its data is unchanged", |now| now.data == was.data).await;
    }
    scene.finish().await;
}
