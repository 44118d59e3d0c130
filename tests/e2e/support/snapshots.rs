//! Helpers for snapshots and defragmentation: the agent's image, an object store, EtcdSnapshots and EtcdDefrags.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_operator_api::{EtcdDefrag, EtcdSnapshot};
use etcd_operator_test_support::certificates::Ca;
use etcd_operator_testbed::ObjectStore;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use serde_json::{Value, json};

use super::Scene;

/// The variable that names the agent's image to an operator.
pub const IMAGE: (&str, &str) = ("OPERATOR_IMAGE", "etcd-operator:dev");

/// Puts the agent's image on the nodes, and starts an object store that Pods reach, with its Secret.
pub async fn prepare(scene: &Scene) -> ObjectStore {
    start_store(scene, None).await
}

/// [`prepare`] for a store with TLS. The Secret `s3-ca` has its private CA.
pub async fn prepare_with_private_ca(scene: &Scene) -> ObjectStore {
    let (ca, folder) = (Ca::new("store"), scene.testbed.folder(scene.namespace.name()).unwrap());
    let (pair, certificate, key) =
        (ca.sign(&["10.99.0.1"]), folder.join("store.crt"), folder.join("store.key"));
    fs::write(&certificate, pair.certificate).unwrap();
    fs::write(&key, pair.key).unwrap();
    create_secret(scene, "s3-ca", json!({"ca.crt": ca.pem()})).await;
    start_store(scene, Some((&certificate, &key))).await
}

async fn start_store(scene: &Scene, tls: Option<(&Path, &Path)>) -> ObjectStore {
    scene.load_operator_image().await;
    let keys = json!({"AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET});
    create_secret(scene, "s3", keys).await;
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    ObjectStore::start([10, 99, 0, 1].into(), &folder, tls).await.unwrap()
}

async fn create_secret(scene: &Scene, name: &str, data: Value) {
    let secret = serde_json::from_value(json!({"metadata": {"name": name}, "stringData": data})).unwrap();
    scene.api::<Secret>().create(&PostParams::default(), &secret).await.unwrap();
}

/// This key in the store, as a source or a destination.
pub fn location(store: &ObjectStore, key: &str) -> Value {
    json!({"s3": {"endpoint": store.endpoint(), "bucket": ObjectStore::BUCKET, "key": key,
        "credentialsSecretRef": {"name": "s3"}, "forcePathStyle": true}})
}

/// Where the snapshot `name` is, as the source of a restore.
pub fn source(store: &ObjectStore, name: &str) -> Value {
    location(store, &format!("saved/{name}.db"))
}

/// The file that holds the snapshot `name`.
pub fn file(store: &ObjectStore, name: &str) -> PathBuf {
    store.file(&format!("saved/{name}.db"))
}

/// Creates the EtcdSnapshot `name`.
pub async fn snapshot(scene: &Scene, store: &ObjectStore, cluster: &str, name: &str) {
    let spec = json!({"clusterRef": {"name": cluster}, "destination": location(store, "saved")});
    let snapshot = EtcdSnapshot::new(name, serde_json::from_value(spec).unwrap());
    scene.api::<EtcdSnapshot>().create(&PostParams::default(), &snapshot).await.unwrap();
}

/// Creates the EtcdDefrag `name`, for every member.
pub async fn defrag(scene: &Scene, cluster: &str, name: &str) {
    let spec = json!({"clusterRef": {"name": cluster}, "rule": {"all": true}});
    let defrag = EtcdDefrag::new(name, serde_json::from_value(spec).unwrap());
    scene.api::<EtcdDefrag>().create(&PostParams::default(), &defrag).await.unwrap();
}
