//! The catalogue of ordinary mistakes and faults. Each is made on the testbed, and the doctor's first finding must name it.
//!
//! With `RECORD_CATALOGUE=<directory>`, each test also writes what the plugin has gathered. `tests/catalogue` replays that.

#[allow(dead_code, reason = "the plain test replays")]
#[path = "../../../catalogue/recording.rs"]
mod recording;

use std::{fs, path::Path};

use etcd_operator_api::{EtcdSnapshotSchedule, Reason, conditions, labels};
use etcd_operator_kubectl::{
    connect::{GlobalFlags, Kubernetes},
    doctor::{findings, gather},
};
use etcd_operator_testbed::{ObjectStore, Partition, eventually};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use recording::{Expected, Recording};
use serde_json::{Value, json};

use crate::support::certificates::Ca;
use crate::support::converged::{rolled_back, wait_condition};
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, VERSION, bulk, data_dir, etcd, quota, snapshots, spec};
use crate::{auth, backup};

/// Whether the operator finds the cause, and whether the plugin does without it.
type Finders = (bool, bool);
const BOTH: Finders = (true, true);
const OPERATOR: Finders = (true, false);
const PLUGIN: Finders = (false, true);
const NEITHER: Finders = (false, false);

fn expect(reason: Reason, words: &str, (by_operator, by_plugin): Finders, source: &str) -> Expected {
    Expected {
        source: source.to_owned(),
        reason: reason.to_string(),
        words: words.to_owned(),
        by_operator,
        by_plugin,
    }
}

/// Makes the fault, keeps what that returns, and waits for the expected diagnosis.
async fn check<T>(name: &str, expected: Expected, make: impl AsyncFnOnce(&mut Scene) -> T) {
    let mut scene = Scene::without_operator("fault").await;
    scene.load_operator_image().await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.expect_refusals();
    let kept = Box::pin(make(&mut scene)).await;
    let flags = GlobalFlags { kubeconfig: Some(scene.testbed.kubeconfig()), ..GlobalFlags::default() };
    let kubernetes = Kubernetes::open(&flags).await.unwrap();
    let diagnosed = async || {
        // The doctor costs more than a look at the status.
        let cluster = scene.get("db").await;
        let status = cluster.status_or_default();
        if expected.by_operator && status.problem.as_ref() != Some(&expected.reason) {
            return Err(format!("{:?}: {}", status.problem, json!(status.conditions)));
        }
        let (observed, environment) =
            Box::pin(gather(&kubernetes, cluster)).await.map_err(|e| e.to_string())?;
        let all = findings(&observed, &environment);
        let is_right = all
            .first()
            .is_some_and(|it| it.reason.as_str() == expected.reason && it.why.contains(&expected.words));
        if is_right { Ok((observed, environment)) } else { Err(format!("{all:?}")) }
    };
    let (observed, environment) = eventually(name, LIMIT / 3, diagnosed).await.unwrap();
    if let Some(directory) = std::env::var_os("RECORD_CATALOGUE") {
        let mut recording = json!(Recording::new(expected, observed, environment));
        prune(&mut recording);
        fs::write(Path::new(&directory).join(name).with_extension("json"), format!("{recording}\n")).unwrap();
    }
    drop(kept);
    scene.finish().await;
}

/// Drops the large fields that no rule reads, and those that describe the machine.
fn prune(value: &mut Value) {
    const DROPPED: [&str; 12] = [
        "fieldsV1",
        "env",
        "volumeMounts",
        "volumes",
        "startupProbe",
        "readinessProbe",
        "livenessProbe",
        "securityContext",
        "images",
        "nodeInfo",
        "allocatable",
        "runtimeHandlers",
    ];
    match value {
        Value::Array(items) => items.iter_mut().for_each(prune),
        Value::Object(fields) => {
            let is_spec = fields.contains_key("containers");
            let keeps = |key: &str| !DROPPED.contains(&key) || (key == "volumes" && !is_spec);
            fields.retain(|key, _| keeps(key));
            fields.values_mut().for_each(prune);
        }
        _ => {}
    }
}

/// Creates the cluster `db`, with one member unless the spec says otherwise.
async fn create(scene: &Scene, mut spec: Value) {
    for (field, default) in [("version", json!(VERSION)), ("replicas", json!(1))] {
        spec.as_object_mut().unwrap().entry(field).or_insert(default);
    }
    scene
        .create_alone(&serde_json::from_value(json!({"metadata": {"name": "db"}, "spec": spec})).unwrap())
        .await;
}

/// The same, and waits until it is Ready. Returns the names of its members.
async fn running(scene: &Scene, spec: Value) -> Vec<String> {
    create(scene, spec).await;
    wait_condition(scene, "db", [conditions::READY, "True", "QuorumHealthy", ""]).await;
    scene.members().await.iter().map(|member| member.name_any()).collect()
}

async fn pause(scene: &Scene) {
    scene.annotate("db", labels::RECONCILE_PAUSED, Some("true")).await;
    wait_condition(scene, "db", [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
}

async fn secret(scene: &Scene, name: &str, data: Value) {
    backup::create::<Secret>(scene, json!({"metadata": {"name": name}, "stringData": data})).await;
}

/// A running cluster, and a schedule with one mistake.
async fn schedule(scene: &Scene, mistake: impl FnOnce(&mut Value)) -> ObjectStore {
    let store = snapshots::prepare(scene).await;
    running(scene, json!({})).await;
    let mut spec = json!({"clusterRef": {"name": "db"}, "destination": snapshots::location(&store, "prod")});
    mistake(&mut spec);
    backup::create::<EtcdSnapshotSchedule>(scene, json!({"metadata": {"name": "nightly"}, "spec": spec}))
        .await;
    store
}

/// Gives the sandbox of a member that still waits a resolver that does not listen.
async fn without_dns(scene: &Scene) {
    eventually("a waiting member has a sandbox", LIMIT, async || {
        let members = scene.members().await;
        let waiting = members
            .iter()
            .rfind(|m| m.annotations().contains_key(labels::WAITING))
            .ok_or("no member waits")?;
        let state = scene.testbed.logs().with_file_name("");
        let find = format!(
            "find {} -path '*/sandboxes/*' -name hostname -exec grep -lx {} {{}} + || true",
            state.display(),
            waiting.name_any()
        );
        let found = sh(scene, &find).await;
        let hostname = found.lines().next().ok_or("no sandbox")?;
        fs::write(Path::new(hostname).with_file_name("resolv.conf"), "nameserver 127.0.0.1\n")
            .map_err(|e| e.to_string())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn storage_class_misspelt() {
    let expected = expect(Reason::VolumeNotBound, "\"fats\" not found", BOTH, "kubernetes/kubernetes#81714");
    check("storage_class_misspelt", expected, async |scene| {
        create(scene, json!({"storage": {"storageClassName": "fats"}})).await;
    })
    .await;
}

#[tokio::test]
async fn storage_class_edited() {
    let expected = expect(Reason::VolumeNotBound, "StorageClass fats", BOTH, "rabbitmq/cluster-operator#992");
    check("storage_class_edited", expected, async |scene| {
        running(scene, json!({})).await;
        scene.edit("db", json!({"spec": {"storage": {"storageClassName": "fats"}}})).await;
    })
    .await;
}

#[tokio::test]
async fn provisioner_missing() {
    let expected = expect(Reason::VolumeNotBound, "StorageClass no-driver", BOTH, "patroni/patroni#803");
    check("provisioner_missing", expected, async |scene| {
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "no-driver"},
            "provisioner": "example.com/absent", "volumeBindingMode": "WaitForFirstConsumer"});
        scene.testbed.apply(&class.to_string()).await.unwrap();
        create(scene, json!({"storage": {"storageClassName": "no-driver"}})).await;
    })
    .await;
}

#[tokio::test]
async fn node_selector_matches_nothing() {
    let expected =
        expect(Reason::PodUnschedulable, "node affinity/selector", BOTH, "rackerlabs/genestack#439");
    check("node_selector_matches_nothing", expected, async |scene| {
        create(scene, json!({"nodeSelector": {"pool": "etcd"}})).await;
    })
    .await;
}

#[tokio::test]
async fn requests_too_large() {
    let expected =
        expect(Reason::PodUnschedulable, "Insufficient cpu", BOTH, "cloud-bulldozer/benchmark-operator#619");
    check("requests_too_large", expected, async |scene| {
        create(scene, json!({"resources": {"requests": {"cpu": "500"}}})).await;
    })
    .await;
}

#[tokio::test]
async fn more_members_than_nodes() {
    let expected = expect(Reason::PodUnschedulable, "anti-affinity", BOTH, "knix-microfunctions/knix#41");
    check("more_members_than_nodes", expected, async |scene| {
        create(scene, json!({"replicas": 4, "affinity": spec::one_on_a_node("db")})).await;
    })
    .await;
}

#[tokio::test]
async fn version_does_not_exist() {
    let expected = expect(Reason::ImagePullFailed, "v3.6.61", BOTH, "ai-dynamo/dynamo#4322");
    check("version_does_not_exist", expected, async |scene| {
        create(scene, json!({"version": "3.6.61"})).await;
    })
    .await;
}

#[tokio::test]
async fn edit_rolled_back() {
    let expected = expect(Reason::RolledBack, "memory", OPERATOR, "kubernetes-retired/service-catalog#2770");
    check("edit_rolled_back", expected, async |scene| {
        running(scene, json!({"replicas": 3})).await;
        scene.edit("db", json!({"spec": {"resources": {"limits": {"memory": "6Mi"}}}})).await;
        rolled_back(scene, "", 3).await;
    })
    .await;
}

#[tokio::test]
async fn memory_limit_too_low() {
    let expected = expect(Reason::PodOutOfMemory, "memory", BOTH, "kubernetes-retired/service-catalog#2770");
    check("memory_limit_too_low", expected, async |scene| {
        create(scene, json!({"resources": {"limits": {"memory": "6Mi"}}})).await;
    })
    .await;
}

#[tokio::test]
async fn memory_limit_in_millibytes() {
    let expected = expect(Reason::InvalidSpec, "512Mi", OPERATOR, "hail-is/hail#8165");
    check("memory_limit_in_millibytes", expected, async |scene| {
        running(scene, json!({})).await;
        scene.edit("db", json!({"spec": {"resources": {"limits": {"memory": "512m"}}}})).await;
    })
    .await;
}

#[tokio::test]
async fn memory_request_in_millibytes() {
    let expected = expect(Reason::InvalidSpec, "512Mi", OPERATOR, "hail-is/hail#8165");
    check("memory_request_in_millibytes", expected, async |scene| {
        create(scene, json!({"resources": {"requests": {"memory": "512m"}}})).await;
    })
    .await;
}

#[tokio::test]
async fn storage_without_a_unit() {
    let expected = expect(Reason::InvalidSpec, "10Gi", OPERATOR, "kubernetes/kubernetes#43319");
    check("storage_without_a_unit", expected, async |scene| {
        create(scene, json!({"storage": {"size": 10}})).await;
    })
    .await;
}

#[tokio::test]
async fn resource_quota_used_up() {
    let expected = expect(Reason::ObjectRefused, "exceeded quota", OPERATOR, "coreos/etcd-operator#1182");
    check("resource_quota_used_up", expected, async |scene| {
        quota(scene, 0).await;
        create(scene, json!({})).await;
    })
    .await;
}

#[tokio::test]
async fn pod_security_refuses_root() {
    let expected = expect(Reason::ObjectRefused, "PodSecurity", OPERATOR, "gardener/etcd-druid#759");
    check("pod_security_refuses_root", expected, async |scene| {
        sh(
            scene,
            &format!(
                "kubectl label namespace {} --overwrite pod-security.kubernetes.io/enforce=restricted",
                scene.namespace.name()
            ),
        )
        .await;
        create(scene, json!({"podSecurityContext": {"runAsUser": 0}})).await;
    })
    .await;
}

#[tokio::test]
async fn priority_class_missing() {
    let expected = expect(Reason::ObjectRefused, "PriorityClass", OPERATOR, "helm/helm#5916");
    check("priority_class_missing", expected, async |scene| {
        create(scene, json!({"priorityClassName": "high"})).await;
    })
    .await;
}

#[tokio::test]
async fn security_context_without_a_user() {
    let expected = expect(Reason::PodCannotStart, "runAsUser", BOTH, "apache/apisix-helm-chart#23");
    check("security_context_without_a_user", expected, async |scene| {
        create(scene, json!({"podSecurityContext": {"fsGroup": 1000}})).await;
    })
    .await;
}

#[tokio::test]
async fn tls_secret_missing() {
    let expected = expect(Reason::CertificatesUnusable, "server", OPERATOR, "jaconi-io/helm-charts#50");
    check("tls_secret_missing", expected, async |scene| {
        create(scene, json!({"tls": {"client": {"serverSecretRef": {"name": "server"}}}})).await;
    })
    .await;
}

#[tokio::test]
async fn tls_secret_is_no_pem() {
    let expected = expect(Reason::CertificatesUnusable, "tls.crt", OPERATOR, "etcd-io/etcd#16021");
    check("tls_secret_is_no_pem", expected, async |scene| {
        secret(scene, "server", json!({"tls.crt": "LS0tLS1CRUdJTg==", "tls.key": "x", "ca.crt": "x"})).await;
        create(scene, json!({"tls": {"client": {"serverSecretRef": {"name": "server"}}}})).await;
    })
    .await;
}

#[tokio::test]
async fn certificate_lacks_a_name() {
    let expected =
        expect(Reason::CertificatesUnusable, "is not valid for *.db.", OPERATOR, "etcd-io/etcd#19691");
    check("certificate_lacks_a_name", expected, async |scene| {
        let ca = Ca::new("ca");
        let pair = ca.sign(&["localhost"]);
        secret(
            scene,
            "server",
            json!({"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": ca.pem()}),
        )
        .await;
        create(scene, json!({"tls": {"client": {"serverSecretRef": {"name": "server"}}}})).await;
    })
    .await;
}

#[tokio::test]
async fn cert_manager_missing() {
    let expected =
        expect(Reason::CertManagerNotInstalled, "cert-manager", OPERATOR, "mongodb/helm-charts#115");
    check("cert_manager_missing", expected, async |scene| {
        create(scene, json!({"tls": {"client": {"certManager": {"serverIssuerRef": {"name": "ca"}}}}})).await;
    })
    .await;
}

#[tokio::test]
async fn root_secret_missing() {
    let expected = expect(Reason::AuthCredentialsUnusable, "db-root", OPERATOR, "cloudnative-pg/charts#451");
    check("root_secret_missing", expected, async |scene| {
        create(scene, json!({"auth": {"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": {"name": "db-root"}}})).await;
    })
    .await;
}

#[tokio::test]
async fn root_password_changed_by_hand() {
    let expected =
        expect(Reason::AuthCredentialsRejected, "password", OPERATOR, "CrunchyData/postgres-operator#1495");
    check("root_password_changed_by_hand", expected, async |scene| {
        auth::wish(scene, "first").await;
        running(scene, json!({"auth": {"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": {"name": "db-root"}}})).await;
        scene.stop().await;
        let etcdctl = scene.testbed.etcd_tool("etcdctl", VERSION).unwrap().display().to_string();
        let endpoint = etcd::endpoints(scene, "db", true).await.into_values().next().unwrap();
        sh(scene, &format!("echo other | {etcdctl} --endpoints={endpoint} --user=root:first user passwd root --interactive=false")).await;
        scene.start(&[snapshots::IMAGE]).await;
    })
    .await;
}

#[tokio::test]
async fn backup_secret_misspelt() {
    let expected = expect(Reason::BackupFailing, "\"s4\" not found", BOTH, "vmware-tanzu/helm-charts#294");
    check("backup_secret_misspelt", expected, async |scene| {
        schedule(scene, |spec| spec["destination"]["s3"]["credentialsSecretRef"]["name"] = json!("s4")).await
    })
    .await;
}

#[tokio::test]
async fn backup_access_key_wrong() {
    let expected = expect(Reason::BackupFailing, "access key", BOTH, "rancher-archives/rke#2209");
    check("backup_access_key_wrong", expected, async |scene| {
        secret(scene, "old", json!({"AWS_ACCESS_KEY_ID": "old", "AWS_SECRET_ACCESS_KEY": "old"})).await;
        schedule(scene, |spec| spec["destination"]["s3"]["credentialsSecretRef"]["name"] = json!("old")).await
    })
    .await;
}

#[tokio::test]
async fn backup_bucket_misspelt() {
    let expected = expect(Reason::BackupFailing, "bakups", BOTH, "vesoft-inc/nebula-operator#448");
    check("backup_bucket_misspelt", expected, async |scene| {
        schedule(scene, |spec| spec["destination"]["s3"]["bucket"] = json!("bakups")).await
    })
    .await;
}

#[tokio::test]
async fn backup_endpoint_misspelt() {
    let expected = expect(Reason::BackupFailing, "mino.storage", BOTH, "velero-io/velero#2105");
    check("backup_endpoint_misspelt", expected, async |scene| {
        schedule(scene, |spec| spec["destination"]["s3"]["endpoint"] = json!("http://mino.storage.svc:9000"))
            .await
    })
    .await;
}

#[tokio::test]
async fn backup_pvc_missing() {
    let expected = expect(Reason::BackupFailing, "\"dumps\" not found", BOTH, "");
    check("backup_pvc_missing", expected, async |scene| {
        schedule(scene, |spec| spec["destination"] = json!({"pvc": {"claimName": "dumps"}})).await
    })
    .await;
}

#[tokio::test]
async fn backup_schedule_invalid() {
    let expected = expect(Reason::BackupFailing, "schedule", BOTH, "k3s-io/k3s#4902");
    check("backup_schedule_invalid", expected, async |scene| {
        schedule(scene, |spec| spec["schedule"] = json!("0 25 * * *")).await
    })
    .await;
}

#[tokio::test]
async fn restore_folder_wrong() {
    let expected =
        expect(Reason::RestoreFailed, "Check the name of the folder", BOTH, "rancher/rancher#25410");
    check("restore_folder_wrong", expected, async |scene| {
        let store = snapshots::prepare(scene).await;
        let mut source = snapshots::location(&store, "prd");
        source["target"] = json!({"latest": true});
        create(scene, json!({"bootstrap": {"restore": {"source": source}}})).await;
        store
    })
    .await;
}

#[tokio::test]
async fn database_full() {
    let expected = expect(Reason::NoSpaceAlarm, "quota", BOTH, "kubernetes/kops#4005");
    check("database_full", expected, async |scene| {
        running(scene, json!({"options": {"quotaBackendBytes": 16 << 20}})).await;
        bulk::fill_up(scene, "db", 16 << 20).await;
    })
    .await;
}

#[tokio::test]
async fn minor_skipped() {
    let expected = expect(Reason::VersionStepRefused, "3.6", OPERATOR, "k0sproject/k0smotron#1578");
    check("minor_skipped", expected, async |scene| {
        running(scene, json!({"version": "3.5.35"})).await;
        scene.edit("db", json!({"spec": {"version": "3.7.3"}})).await;
    })
    .await;
}

#[tokio::test]
async fn downgrade_not_confirmed() {
    let expected =
        expect(Reason::VersionStepRefused, "allow-downgrade-to", OPERATOR, "kubernetes/kubernetes#54027");
    check("downgrade_not_confirmed", expected, async |scene| {
        running(scene, json!({})).await;
        scene.edit("db", json!({"spec": {"version": "3.5.35"}})).await;
    })
    .await;
}

#[tokio::test]
async fn volume_cannot_grow() {
    let expected = expect(Reason::VolumeCannotGrow, "cannot grow", OPERATOR, "banzaicloud/koperator#469");
    check("volume_cannot_grow", expected, async |scene| {
        running(scene, json!({})).await;
        scene.edit("db", json!({"spec": {"storage": {"size": "2Gi"}}})).await;
    })
    .await;
}

#[tokio::test]
async fn data_directory_emptied() {
    let expected = expect(Reason::DataDirectoryEmpty, "is empty", BOTH, "etcd-io/etcd#10254");
    check("data_directory_emptied", expected, async |scene| {
        data_dir::wipe(&running(scene, json!({})).await[0]);
    })
    .await;
}

#[tokio::test]
async fn database_file_corrupt() {
    let expected = expect(Reason::DataDamaged, "cannot read", BOTH, "etcd-io/etcd#15834");
    check("database_file_corrupt", expected, async |scene| {
        data_dir::scramble_database(&running(scene, json!({})).await[0]);
    })
    .await;
}

#[tokio::test]
async fn two_of_three_volumes_deleted() {
    let expected = expect(Reason::VolumeMissing, "There is no quorum", BOTH, "coreos/etcd-operator#1972");
    check("two_of_three_volumes_deleted", expected, async |scene| {
        let members = running(scene, json!({"replicas": 3})).await;
        scene.stop().await;
        let objects = members[..2].iter().map(|name| format!("pod/{name} pvc/data-{name} "));
        sh(scene, &format!("kubectl -n {} delete {}", scene.namespace.name(), String::from_iter(objects)))
            .await;
        scene.start(&[snapshots::IMAGE]).await;
    })
    .await;
}

#[tokio::test]
async fn member_added_by_hand() {
    let expected = expect(Reason::UnexplainedMember, "stranger", BOTH, "etcd-io/etcd#3505");
    check("member_added_by_hand", expected, async |scene| {
        running(scene, json!({})).await;
        etcd::ask(scene, "db", &["member", "add", "x", "--learner", "--peer-urls=http://stranger:2380"])
            .await
            .unwrap();
    })
    .await;
}

#[tokio::test]
async fn dns_fails_for_a_new_member() {
    let expected = expect(Reason::CannotJoin, "dial tcp: lookup", BOTH, "coreos/etcd-operator#2001");
    check("dns_fails_for_a_new_member", expected, async |scene| {
        create(scene, json!({"replicas": 3})).await;
        without_dns(scene).await;
    })
    .await;
}

#[tokio::test]
async fn peer_port_blocked() {
    let expected = expect(Reason::PeerUnreachable, "db-", BOTH, "etcd-io/etcd#8377");
    check("peer_port_blocked", expected, async |scene| {
        running(scene, json!({"replicas": 3})).await;
        let ips = Vec::from_iter(scene.pods().await.into_iter().filter_map(|pod| pod.status?.pod_ip));
        [1, 2].map(|other| Partition::between(&ips[0], &ips[other]).unwrap())
    })
    .await;
}

#[tokio::test]
async fn service_deleted_while_paused() {
    let expected =
        expect(Reason::ServiceBroken, "db-client does not exist", PLUGIN, "zalando/postgres-operator#1299");
    check("service_deleted_while_paused", expected, async |scene| {
        running(scene, json!({})).await;
        pause(scene).await;
        sh(scene, &format!("kubectl -n {} delete service db-client", scene.namespace.name())).await;
    })
    .await;
}

#[tokio::test]
async fn service_name_taken() {
    let expected = expect(Reason::ForeignObject, "Service db exists", OPERATOR, "coreos/etcd-operator#149");
    check("service_name_taken", expected, async |scene| {
        sh(scene, &format!("kubectl -n {} create service clusterip db --tcp=5432", scene.namespace.name()))
            .await;
        create(scene, json!({})).await;
    })
    .await;
}

#[tokio::test]
async fn left_paused() {
    let expected =
        expect(Reason::ReconcilePaused, "reconcile-paused", BOTH, "stackabletech/opa-operator#521");
    check("left_paused", expected, async |scene| {
        running(scene, json!({})).await;
        pause(scene).await;
        scene.scale("db", 3).await;
    })
    .await;
}

#[tokio::test]
async fn namespace_not_watched() {
    let expected =
        expect(Reason::SpecNotObserved, "observedGeneration", NEITHER, "coreos/tectonic-installer#2263");
    check("namespace_not_watched", expected, async |scene| {
        // It renews a Lease, and watches another namespace.
        let elsewhere = Scene::new("elsewhere").await;
        scene.stop().await;
        create(scene, json!({})).await;
        elsewhere
    })
    .await;
}
