//! Helpers for snapshots and defragmentation: the agent's image, an object store, EtcdSnapshots and EtcdDefrags.

use std::path::PathBuf;

use etcd_operator_api::{EtcdDefrag, EtcdSnapshot};
use etcd_operator_testbed::ObjectStore;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use serde_json::{Value, json};

use super::Scene;

/// The variable that names the agent's image to an operator.
pub const IMAGE: (&str, &str) = ("OPERATOR_IMAGE", "etcd-operator:dev");

/// Puts the agent's image on the nodes, and starts an object store that Pods reach, with its Secret.
pub async fn prepare(scene: &Scene) -> ObjectStore {
    scene.load_operator_image().await;
    let secret = json!({"metadata": {"name": "s3"}, "stringData": {
        "AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET}});
    let secret: Secret = serde_json::from_value(secret).unwrap();
    scene.api::<Secret>().create(&PostParams::default(), &secret).await.unwrap();
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    ObjectStore::start([10, 99, 0, 1].into(), &folder, None).await.unwrap()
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
