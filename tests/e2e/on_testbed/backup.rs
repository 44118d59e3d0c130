//! Snapshots of a running cluster, and new clusters that are restored from them.

use etcd_operator_api::{
    EtcdCluster, EtcdMember, EtcdSnapshot, EtcdSnapshotStatus, SnapshotPhase, conditions,
};
use etcd_operator_testbed::{ObjectStore, object};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod, Secret};
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::support::converged::converged;
use crate::support::{LIMIT, Scene, etcd, spec, tls};

/// The machine's own address in the testbed, which Pods reach.
const HERE: [u8; 4] = [10, 99, 0, 1];

pub(crate) async fn create<K>(scene: &Scene, manifest: Value)
where
    K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + k8s_openapi::serde::Serialize
        + k8s_openapi::serde::de::DeserializeOwned,
{
    let object: K = serde_json::from_value(manifest).unwrap();
    scene.api::<K>().create(&PostParams::default(), &object).await.unwrap();
}

pub(crate) async fn complete(scene: &Scene, name: &str) -> EtcdSnapshotStatus {
    let done = |snapshot: Option<&EtcdSnapshot>| {
        let status = snapshot.and_then(|s| s.status.clone()).unwrap_or_default();
        assert_ne!(status.phase, Some(SnapshotPhase::Failed), "{status:?}");
        if status.phase == Some(SnapshotPhase::Complete) { Ok(status) } else { Err(format!("{status:?}")) }
    };
    object(scene.api::<EtcdSnapshot>(), name, "the snapshot is complete", LIMIT, done).await.unwrap()
}

/// Keys and leases of a cluster.
async fn content(scene: &Scene, cluster: &str) -> (Value, Value) {
    let keys = etcd::ask(scene, cluster, &["get", "--prefix", ""]).await.unwrap();
    let pairs = keys["kvs"].as_array().into_iter().flatten();
    let pairs = pairs.map(|pair| json!([pair["key"], pair["value"], pair["mod_revision"], pair["lease"]]));
    let leases = etcd::ask(scene, cluster, &["lease", "list"]).await.unwrap();
    (pairs.collect(), leases["leases"].clone())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn snapshots_in_a_bucket_and_on_a_volume_become_clusters_with_every_key_and_lease() {
        // What works with certificates works without.
        tls::on();
        let mut scene = Scene::without_operator("backup").await;
        scene.load_operator_image().await;
        scene.start(&[("OPERATOR_IMAGE", "etcd-operator:dev")]).await;
        // The Pods that take and restore snapshots pass the strictest standard.
        let strict = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
        let namespaces: Api<Namespace> = Api::all(scene.testbed.client());
        namespaces
            .patch(scene.namespace.name(), &PatchParams::default(), &Patch::Merge(strict))
            .await
            .unwrap();
        let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
        let store = ObjectStore::start(HERE.into(), &folder, None).await.unwrap();

        let db = scene.aged_cluster("db", 3).await;
        let lease = etcd::ask(&scene, "db", &["lease", "grant", "3600"]).await.unwrap()["ID"].to_string();
        let lease = format!("--lease={:x}", lease.parse::<i64>().unwrap());
        for n in 0..20 {
            etcd::ask(&scene, "db", &["put", &format!("key-{n}"), "value", &lease]).await.unwrap();
        }
        let before = content(&scene, "db").await;
        assert_eq!((before.0.as_array().unwrap().len(), before.1.as_array().unwrap().len()), (20, 1));

        create::<Secret>(
            &scene,
            json!({"metadata": {"name": "s3"}, "stringData": {
        "AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET}}),
        )
        .await;
        create::<PersistentVolumeClaim>(
            &scene,
            json!({"metadata": {"name": "snapshots"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "storageClassName": "testbed-net",
        "resources": {"requests": {"storage": "1Gi"}}}}),
        )
        .await;
        let s3 = |key: &str| {
            json!({"s3": {"endpoint": store.endpoint(), "bucket": ObjectStore::BUCKET, "key": key,
            "credentialsSecretRef": {"name": "s3"}, "forcePathStyle": true}})
        };
        let pvc = |path: &str| json!({"pvc": {"claimName": "snapshots", "subPath": path}});
        for (name, destination) in [("in-bucket", s3("prod")), ("on-volume", pvc("prod"))] {
            create::<EtcdSnapshot>(
                &scene,
                json!({"metadata": {"name": name},
            "spec": {"clusterRef": {"name": "db"}, "destination": destination}}),
            )
            .await;
        }
        for (name, uri) in [
            ("in-bucket", "s3://backups/prod/in-bucket.db"),
            ("on-volume", "file:///snapshot/data/prod/on-volume.db"),
        ] {
            let artifact = complete(&scene, name).await.artifact.expect("what was stored");
            assert_eq!(artifact.uri, uri);
            assert_eq!(artifact.cluster_id, db.status_or_default().cluster_id);
            assert_eq!(artifact.etcd_version, Some(spec::version()));
            assert!(artifact.revision > Some(20) && artifact.checksum.is_some(), "{artifact:?}");
        }

        let restored = |name: &str, replicas: i32, source: Value| {
            let version = spec::version();
            let spec = json!({"version": version, "replicas": replicas, "bootstrap": {"restore": {"source": source}}});
            let manifest = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
            "metadata": {"name": name}, "spec": spec});
            serde_json::from_value::<EtcdCluster>(manifest).unwrap()
        };
        scene.create(&restored("from-bucket", 3, s3("late.db"))).await;
        scene.create(&restored("from-volume", 1, pvc("prod/on-volume.db"))).await;
        // The object is not there yet. The condition says so, and the cluster forms once it is.
        let told = |cluster: Option<&EtcdCluster>| {
            let status = cluster.map(EtcdCluster::status_or_default).unwrap_or_default();
            let said =
                conditions::find(&status.conditions, conditions::PROGRESSING).map(|c| c.message.clone());
            let said = said.unwrap_or_default();
            if said.contains("there is no snapshot at s3://backups/late.db") { Ok(()) } else { Err(said) }
        };
        object(scene.api::<EtcdCluster>(), "from-bucket", "the missing object is named", LIMIT, told)
            .await
            .unwrap();
        std::fs::copy(store.file("prod/in-bucket.db"), store.file("late.db")).unwrap();
        for (name, voters) in [("from-volume", 1), ("from-bucket", 3)] {
            let status = converged(&scene, name, voters, LIMIT).await.status_or_default();
            assert_eq!(content(&scene, name).await, before, "{name}");
            assert_eq!(status.derived_quota_bytes, Some(204 << 20), "{name}");
        }
        // A restore is recorded before its member starts.
        let are_free = |all: &[EtcdMember]| all.iter().all(|member| member.spec.restore.is_none());
        scene.already_all("no member depends on a snapshot", are_free).await;
        scene.wait_all::<Pod>("no helper Pod is left", |pods| pods.len() == 7).await;
        scene.finish().await;
    }
}
