//! An application connects with nothing but its Secret, and stays connected while authentication is turned on.

use etcd_operator_api::conditions::{CLIENTS_READY, READY};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use serde_json::{from_value, json};

use crate::auth;
use crate::support::converged::{message, wait_condition_within};
use crate::support::history::History;
use crate::support::{LIMIT, Scene, VERSION, spec};

const SECRET: &str = "db-client-orders";

/// Writes a key with the files in the client's Secret. etcdctl verifies that the server's certificate has `address`.
async fn put(scene: &Scene, address: &str, key: &str) -> Result<(), String> {
    let data = scene.api::<Secret>().get(SECRET).await.unwrap().data.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let flags = [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")].map(|(flag, file)| {
        std::fs::write(folder.path().join(file), &data[file].0).unwrap();
        format!("--{flag}={}", folder.path().join(file).display())
    });
    let address = if address.contains(':') { &format!("[{address}]") } else { address };
    let endpoint = String::from_utf8_lossy(&data["endpoints"].0);
    let endpoint = endpoint.replace(&format!("db-client.{}.svc", scene.namespace.name()), address);
    let words =
        Vec::from_iter(flags.iter().map(String::as_str).chain(["--command-timeout=20s", "put", key, "v"]));
    scene.testbed.etcdctl(VERSION, &[&endpoint], &words).await.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_client_writes_with_its_secret_under_an_added_address_while_authentication_is_turned_on() {
    let scene = Scene::new("clients").await;
    let cluster = spec::cluster_with("db", 1, |spec| {
        spec.tls = from_value(json!({"client": {"selfSigned": {}}})).unwrap();
        spec.clients = from_value(json!([{"name": "orders"}])).unwrap();
    });
    scene.create(&cluster).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    let pods = History::<Pod>::start(scene.api()).await;
    let service = async || scene.api::<Service>().get("db-client").await.unwrap().spec.unwrap();
    let address = service().await.cluster_ip.unwrap();
    scene
        .edit("db", json!({"spec": {"clientService": {"type": "NodePort", "ipAddresses": [address]}}}))
        .await;
    eventually("the address in the certificate", LIMIT, async || put(&scene, &address, "/other").await)
        .await
        .unwrap();
    assert_eq!(service().await.type_.as_deref(), Some("NodePort"));

    auth::wish(&scene, "r00t-passw0rd").await;
    let auth = json!({"enabled": true, "rootCredentialsSecretRef": {"name": "db-root"},
        "users": [{"name": "orders", "roles": ["own"]}],
        "roles": [{"name": "own", "permissions": [{"prefix": "/orders/", "access": "readwrite"}]}]});
    scene.edit("db", json!({"spec": {"auth": auth}})).await;
    eventually("authentication", LIMIT, async || {
        let cluster = scene.get("db").await;
        // etcd refuses a write that it accepted just before the switch and applies after it.
        if let Err(why) = put(&scene, &address, "/orders/1").await {
            assert!(why.contains("user name is empty"), "{why}");
        }
        if cluster.status_or_default().auth_enabled { Ok(()) } else { Err(message(&cluster)) }
    })
    .await
    .unwrap();
    put(&scene, &address, "/orders/2").await.unwrap();
    assert!(put(&scene, &address, "/other").await.unwrap_err().contains("permission denied"));

    scene.edit("db", json!({"spec": {"clients": [{"name": "stranger"}], "clientService": null}})).await;
    wait_condition_within(
        &scene,
        "db",
        [CLIENTS_READY, "False", "ClientSecretIncomplete", "auth.users"],
        LIMIT,
    )
    .await;
    eventually("the end of the Secret and of the NodePort", LIMIT, async || {
        let left = (scene.api::<Secret>().get_opt(SECRET).await.unwrap().is_some(), service().await.type_);
        if left == (false, Some("ClusterIP".into())) { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await
    .unwrap();
    assert_eq!(pods.objects(), 1, "no member has restarted");
    auth::nowhere_to_be_read(&scene, &["r00t-passw0rd"]).await;
    scene.finish().await;
}
