//! A cluster with JWT, whose key is a Secret of the user, and whose tokens expire during an outage.

use std::time::Duration;

use etcd_operator_api::{conditions::READY, labels};
use etcd_operator_testbed::eventually;
use kube::ResourceExt as _;
use serde_json::{from_value, json};

use crate::auth;
use crate::support::converged::{message, wait_condition_within};
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, etcd, spec, tls};
use crate::takeover::{pods, settled};

#[tokio::test]
async fn a_restart_waits_for_the_key_and_a_lost_quorum_is_recovered_after_the_tokens_have_expired() {
    let scene = Scene::new("jwt").await;
    let kubectl =
        async |words: &str| sh(&scene, &format!("kubectl -n {} {words}", scene.namespace.name())).await;
    let create_key = "create secret generic key --from-file=jwt-token.pem=<(openssl genrsa 2048)";
    kubectl(create_key).await;
    auth::wish(&scene, tls::PASSWORD.get_or_init(|| "r00t-passw0rd")).await;
    let cluster = spec::cluster_with("db", 1, |spec| {
        spec.options =
            from_value(json!({"jwt": {"secretRef": {"name": "key"}, "signMethod": "RS256"}})).unwrap();
        spec.auth.insert(auth::with_root()).allow_plaintext = true;
    });
    scene.create(&cluster).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    let before = pods(&scene).await;

    kubectl("delete secret key db-jwt-key-copy").await;
    scene.edit("db", json!({"spec": {"options": {"jwt": {"ttlSeconds": 10}}}})).await;
    scene
        .wait_within("db", "the missing Secret in the status", LIMIT, |db| {
            message(db).contains("Secret key is missing")
        })
        .await;
    assert_eq!(pods(&scene).await, before);
    kubectl(create_key).await;
    settled(&scene, "db", 1).await;
    assert_ne!(pods(&scene).await, before);

    scene.scale("db", 2).await;
    settled(&scene, "db", 2).await;
    etcd::ask(&scene, "db", &["put", "key", "value"]).await.unwrap();
    let members = scene.members().await;
    kubectl(&format!("delete pvc/data-{0} pod/{0}", members[0].name_any())).await;
    tokio::time::sleep(Duration::from_secs(40)).await;
    let recover = json!({labels::RECOVER_FROM: members[1].name_any() + " force allow-old-revision"});
    scene.edit("db", json!({"metadata": {"annotations": recover}, "spec": {"replicas": 1}})).await;
    let found = eventually("a read", LIMIT, async || etcd::ask(&scene, "db", &["get", "key"]).await).await;
    assert_eq!(found.unwrap()["count"], 1);
    settled(&scene, "db", 1).await;
    scene.finish().await;
}
