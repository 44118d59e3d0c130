//! All Secrets of a cluster with `selfSigned` are deleted, and then a majority of its Pods.

use etcd_operator_api::{
    EtcdCluster,
    conditions::{AVAILABLE, READY},
};
use kube::ResourceExt as _;
use serde_json::{from_value, json};

use crate::support::converged::{message, wait_condition, wait_condition_within};
use crate::support::failpoint_chain::IDENTITY;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, etcd, spec};

#[tokio::test]
async fn the_quorum_returns_with_a_new_ca_and_the_old_data() {
    let mut scene = Scene::without_operator("secrets").await;
    scene.start(&[IDENTITY]).await;
    let mut cluster = spec::cluster("db", 3);
    cluster.spec.tls = from_value(json!({"peer": {"selfSigned": {}}})).unwrap();
    scene.api::<EtcdCluster>().create(&Default::default(), &cluster).await.unwrap();
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    etcd::ask(&scene, "db", &["put", "key", "value"]).await.unwrap();

    let kubectl = format!("kubectl -n {}", scene.namespace.name());
    scene.operator.take().unwrap().kill().await.unwrap();
    sh(&scene, &format!("{kubectl} delete secrets --all")).await;
    scene.start(&[IDENTITY]).await;
    let is_reported = |db: &EtcdCluster| message(db).contains("No stopped member can start");
    scene.wait_within("db", "the lost Secret in the status", LIMIT, is_reported).await;
    let members = scene.members().await;
    sh(&scene, &format!("{kubectl} delete pods {} {}", members[0].name_any(), members[1].name_any())).await;
    wait_condition(&scene, "db", [AVAILABLE, "False", "QuorumLost", ""]).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    assert_eq!(etcd::ask(&scene, "db", &["get", "key"]).await.unwrap()["count"], 1);
    scene.finish().await;
}
