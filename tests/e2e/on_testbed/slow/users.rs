//! Users and roles from the spec, checked with real clients.

use etcd_operator_api::conditions::USERS_READY;
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::auth;
use crate::support::converged::{converged, message, wait_condition_within};
use crate::support::history::History;
use crate::support::{LIMIT, SETTLE, Scene, etcd, spec, tls};

const ROOT: &str = "r00t-passw0rd";
const FIRST: &str = "f1rst-of-app";
const SECOND: &str = "s3cond-of-app";

async fn secret(scene: &Scene, password: &str, cluster: &str) {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"password": password},
        "metadata": {"name": "app", "labels": {"etcd-operator.cozystack.io/password-for": cluster}}});
    let params = PatchParams::apply("test").force();
    scene.api::<Secret>().patch("app", &params, &Patch::Apply(secret)).await.unwrap();
}

/// Waits until etcd takes this command, or refuses it in these words.
async fn answers(scene: &Scene, command: &str, refusal: Option<&str>) {
    println!("etcdctl {command}: waiting for {}", refusal.unwrap_or("success"));
    let args: Vec<&str> = command.split(' ').collect();
    eventually(command, SETTLE * 2, async || match (etcd::ask(scene, "db", &args).await, refusal) {
        (Ok(_), None) => Ok(()),
        (Err(said), Some(refusal)) if said.contains(refusal) => Ok(()),
        (other, _) => Err(format!("{other:?}; {}", message(&scene.get("db").await))),
    })
    .await
    .unwrap();
}

async fn revision(scene: &Scene) -> u64 {
    let root = format!("--user=root:{ROOT}");
    let status = eventually("the auth revision", SETTLE, async || {
        etcd::ask(scene, "db", &["auth", "status", &root]).await
    });
    status.await.unwrap()["authRevision"].as_u64().unwrap()
}

#[tokio::test]
async fn users_of_the_spec_get_and_lose_access_and_no_member_restarts() {
    tls::on();
    let mut scene = Scene::new("users").await;
    auth::wish(&scene, ROOT).await;
    scene.create(&spec::cluster_with("db", 3, |spec| spec.auth = Some(auth::with_root()))).await;
    converged(&scene, "db", 3, LIMIT).await;
    let pods = History::<Pod>::start(scene.api()).await;
    let put = |password: &str| format!("put /app/k v --user=app:{password}");
    let (denied, unknown) = (Some("permission denied"), Some("authentication failed"));

    secret(&scene, FIRST, "another").await;
    // The certificate of this test's clients has the common name anyone.
    let users = json!([{"name": "app", "passwordSecretRef": {"name": "app"}, "roles": ["writer"]},
        {"name": "anyone", "roles": ["reader"]}]);
    let roles = json!([{"name": "writer", "permissions": [{"prefix": "/app/", "access": "readwrite"}]},
        {"name": "reader", "permissions": [{"key": "/app/a", "rangeEnd": "/app/z", "access": "read"}]}]);
    scene.edit("db", json!({"spec": {"auth": {"users": users, "roles": roles}}})).await;
    wait_condition_within(&scene, "db", [USERS_READY, "False", "UserPasswordUnusable", "Secret app"], LIMIT)
        .await;
    answers(&scene, "get /app/k", None).await;
    answers(&scene, "put /app/k v", denied).await;
    answers(&scene, &put(FIRST), unknown).await;

    secret(&scene, FIRST, "db").await;
    wait_condition_within(&scene, "db", [USERS_READY, "True", "UsersApplied", ""], LIMIT).await;
    answers(&scene, &put(FIRST), None).await;

    let before = revision(&scene).await;
    scene.stop().await;
    secret(&scene, SECOND, "db").await;
    scene.start(&[]).await;
    answers(&scene, &put(SECOND), None).await;
    answers(&scene, &put(FIRST), unknown).await;
    assert_eq!(revision(&scene).await, before + 1, "the next operator changes the password and nothing else");

    scene.edit("db", json!({"spec": {"auth": {"users": []}}})).await;
    answers(&scene, &put(SECOND), unknown).await;
    answers(&scene, "get /app/k", denied).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(pods.objects(), 3, "users restart no member");
    auth::nowhere_to_be_read(&scene, &[ROOT, FIRST, SECOND]).await;
    scene.finish().await;
}
