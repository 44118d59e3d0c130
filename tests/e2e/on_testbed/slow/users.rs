//! Users and roles from the spec, checked with real clients.

use etcd_operator_api::{EtcdCluster, conditions::USERS_READY, labels};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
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
async fn a_deleted_client_service_returns_open_and_authentication_still_waits_for_the_users() {
    tls::on();
    let scene = Scene::new("users-service").await;
    auth::wish(&scene, ROOT).await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    secret(&scene, FIRST, "another").await;
    let mut auth = json!(auth::with_root());
    auth["users"] = json!([{"name": "app", "passwordSecretRef": {"name": "app"}, "roles": ["writer"]}]);
    auth["roles"] = json!([{"name": "writer", "permissions": [{"prefix": "/app/", "access": "readwrite"}]}]);
    scene.edit("db", json!({"spec": {"auth": auth}})).await;
    let waits = [USERS_READY, "False", "UserPasswordUnusable", "Secret app"];
    wait_condition_within(&scene, "db", waits, LIMIT).await;

    let (services, history) = (scene.api::<Service>(), History::<Service>::start(scene.api()).await);
    let old = services.get("db-client").await.unwrap().uid();
    services.delete("db-client", &DeleteParams::default()).await.unwrap();
    scene.wait::<Service>("db-client", "the Service returns", |service| service.uid() != old).await;
    // The operator would turn authentication on before it adds a member.
    scene.scale("db", 2).await;
    let has_grown = |db: &EtcdCluster| db.status_or_default().ready_members == 2;
    let db = scene.wait_within("db", "the cluster grows", LIMIT, has_grown).await;
    assert!(!db.status_or_default().auth_enabled, "{}", message(&db));
    let is_closed = |service: &Service| json!(service.spec)["selector"].get(labels::AWAITS_AUTH).is_some();
    assert!(history.first(is_closed).is_none(), "the Service was closed");
    answers(&scene, "put /app/k v", None).await;

    secret(&scene, FIRST, "db").await;
    answers(&scene, "put /app/k v", Some("permission denied")).await;
    answers(&scene, &format!("put /app/k v --user=app:{FIRST}"), None).await;
    converged(&scene, "db", 2, LIMIT).await;
    scene.finish().await;
}

/// Removes all users, and waits until the watch of one of them has ended on each member.
async fn remove_users_beside_watches(scene: &Scene) {
    let mut watches = Vec::new();
    for endpoint in etcd::endpoints(scene, "db", true).await.values() {
        let mut client = etcd::client(endpoint).await.unwrap();
        let mut watch = client.watch("/app/k", None).await.unwrap();
        let created = watch.message().await.unwrap().unwrap();
        assert!(created.created() && !created.canceled(), "{created:?}");
        watches.push((client, watch));
    }
    let began = std::time::Instant::now();
    scene.edit("db", json!({"spec": {"auth": {"users": []}}})).await;
    for (_client, watch) in &mut watches {
        let ends = async { while matches!(watch.message().await, Ok(Some(_))) {} };
        tokio::time::timeout(LIMIT, ends).await.expect("the watch of a removed user ends");
    }
    println!("the last watch ended after {:?}", began.elapsed());
}

#[tokio::test]
async fn five_members_end_the_watches_of_a_removed_user() {
    tls::on();
    let scene = Scene::new("users-five").await;
    auth::wish(&scene, ROOT).await;
    let mut auth = json!(auth::with_root());
    auth["users"] = json!([{"name": "anyone", "roles": ["reader"]}]);
    auth["roles"] = json!([{"name": "reader", "permissions": [{"prefix": "/app/", "access": "read"}]}]);
    let auth = serde_json::from_value(auth).unwrap();
    let db = spec::cluster_with("db", 5, |spec| (spec.auth, spec.update_strategy) = (Some(auth), None));
    scene.create(&db).await;
    converged(&scene, "db", 5, LIMIT).await;
    wait_condition_within(&scene, "db", [USERS_READY, "True", "UsersApplied", ""], LIMIT).await;
    let pods = History::<Pod>::start(scene.api()).await;
    remove_users_beside_watches(&scene).await;
    converged(&scene, "db", 5, LIMIT).await;
    assert_eq!(pods.objects(), 10, "each member has restarted once");
    let is_hurried = |pod: &Pod| pod.metadata.deletion_grace_period_seconds == Some(4);
    assert!(pods.first(is_hurried).is_some(), "etcd may serve its watches until it has shut down");
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn users_of_the_spec_get_access_with_no_restart_and_lose_it_with_their_watches() {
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
        wait_condition_within(
            &scene,
            "db",
            [USERS_READY, "False", "UserPasswordUnusable", "Secret app"],
            LIMIT,
        )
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
        assert_eq!(
            revision(&scene).await,
            before + 1,
            "the next operator changes the password and nothing else"
        );

        assert_eq!(pods.objects(), 3, "new users and passwords restart no member");

        remove_users_beside_watches(&scene).await;
        answers(&scene, &put(SECOND), unknown).await;
        answers(&scene, "get /app/k", denied).await;
        wait_condition_within(&scene, "db", [USERS_READY, "True", "UsersApplied", ""], LIMIT).await;
        converged(&scene, "db", 3, LIMIT).await;
        assert_eq!(pods.objects(), 6, "each member has restarted once");
        auth::nowhere_to_be_read(&scene, &[ROOT, FIRST, SECOND]).await;
        scene.finish().await;
    }
}
