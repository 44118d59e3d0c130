//! Unsupported specs, undecodable objects and missing references. Each is reported in a status and affects no other object.

use etcd_operator_api::{EtcdCluster, EtcdDefrag, EtcdSnapshot, conditions};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use kube::api::PostParams;
use serde_json::{Value, json};

use crate::support::cert_manager::CertManager;
use crate::support::converged::{NOTICED, converged, wait_condition};
use crate::support::{LIMIT, Scene, VERSION, invalid_objects};

fn cluster(name: &str, spec: Value) -> EtcdCluster {
    let mut all = json!({"version": VERSION, "replicas": 1});
    for (key, value) in spec.as_object().unwrap() {
        all[key] = value.clone();
    }
    let object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"name": name}, "spec": all});
    serde_json::from_value(object).unwrap()
}

#[tokio::test]
async fn a_cluster_that_needs_cert_manager_says_so_and_no_member_is_made_for_it() {
    let mut scene = Scene::without_operator("refuse").await;
    let _absent = CertManager::absent(&scene);
    scene.start(&[]).await;
    let issuer = json!({"name": "nobody-asks-this"});
    let client = json!({"client": {"certManager": {"serverIssuerRef": issuer}}});
    let peer = json!({"peer": {"certManager": {"issuerRef": issuer}}});
    for (name, tls) in [("client", client), ("peer", peer)] {
        scene.create(&cluster(name, json!({ "tls": tls }))).await;
        for (kind, status) in [(conditions::AVAILABLE, "False"), (conditions::DEGRADED, "True")] {
            wait_condition(&scene, name, [kind, status, "CertManagerNotInstalled", "Install cert-manager"])
                .await;
        }
        scene.wait_services(name).await;
    }
    scene.already_count([0, 0, 0, 4]).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_version_that_no_flag_table_knows_is_refused_until_it_is_corrected() {
    let scene = Scene::new("version").await;
    scene.create(&cluster("db", json!({"version": "9.9.9"}))).await;
    wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "InvalidSpec", "9.9.9"]).await;
    scene.already_count([0, 0, 0, 0]).await;
    scene.edit("db", json!({"spec": {"version": VERSION}})).await;
    converged(&scene, "db", 1, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_snapshot_and_a_defragmentation_say_that_their_cluster_is_missing() {
    let scene = Scene::new("kinds").await;
    let meta = |kind: &str| json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": kind, "metadata": {"name": "one"}});
    let mut snapshot = meta("EtcdSnapshot");
    snapshot["spec"] = json!({"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "backup"}}});
    let mut defrag = meta("EtcdDefrag");
    defrag["spec"] = json!({"clusterRef": {"name": "db"}, "rule": {"all": true}});
    let create = PostParams::default();
    scene.api::<EtcdSnapshot>().create(&create, &serde_json::from_value(snapshot).unwrap()).await.unwrap();
    scene.api::<EtcdDefrag>().create(&create, &serde_json::from_value(defrag).unwrap()).await.unwrap();
    let told = |found: &[Condition], reason: &str| {
        let told = found.iter().any(|c| c.reason == reason && c.status == "False");
        if told { Ok(()) } else { Err(format!("{found:?}")) }
    };
    object(scene.api::<EtcdSnapshot>(), "one", "it has no cluster", NOTICED, |o: Option<&EtcdSnapshot>| {
        told(&o.and_then(|o| o.status.clone()).unwrap_or_default().conditions, "ClusterNotFound")
    })
    .await
    .unwrap();
    object(scene.api::<EtcdDefrag>(), "one", "it has no cluster", NOTICED, |o: Option<&EtcdDefrag>| {
        told(&o.and_then(|o| o.status.clone()).unwrap_or_default().conditions, "ClusterNotFound")
    })
    .await
    .unwrap();
    scene.finish().await;
}

// An object of an older CRD, with a field that is unknown today and one of another type.
#[tokio::test]
async fn an_object_that_cannot_be_read_stops_nobody_else_and_is_taken_up_once_it_is_corrected() {
    let mut scene = Scene::without_operator("broken").await;
    let good = ["a", "b", "c"];
    // A real object first, so that the broken one has all that the API server adds.
    let stored = scene.create(&cluster("bad", json!({}))).await;
    let mut stored = serde_json::to_value(&stored).unwrap();
    stored["spec"]["replicas"] = json!("one");
    stored["spec"]["podTemplate"] = json!({"labels": {"a": "b"}});
    invalid_objects::store(&scene, "etcdclusters", &stored).await;
    for name in good {
        scene.cluster(name, 1).await;
    }
    scene.start(&[]).await;
    for name in good {
        converged(&scene, name, 1, LIMIT).await;
    }
    eventually("a log line about the object that cannot be read", NOTICED, async || {
        let log = scene.operator_log();
        let found =
            log.lines().any(|l| l.contains("cannot be read as this version") && l.contains("\"bad\""));
        if found { Ok(()) } else { Err("none".to_owned()) }
    })
    .await
    .unwrap();
    scene.already_count([3, 3, 3, 6]).await;

    scene.edit("bad", json!({"spec": {"replicas": 1}})).await;
    let cluster = converged(&scene, "bad", 1, LIMIT).await;
    assert_eq!(cluster.uid(), stored["metadata"]["uid"].as_str().map(str::to_owned));
    scene.finish().await;
}
