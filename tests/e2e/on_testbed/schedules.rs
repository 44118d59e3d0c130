//! Scheduled snapshots and their retention. No test waits for the clock: each writes a missed run into the status, as after
//! an operator outage.

use etcd_operator_api::{EtcdSnapshot, EtcdSnapshotSchedule, StoredSnapshot};
use etcd_operator_testbed::{ObjectStore, eventually, object};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::support::{LIMIT, Scene};

/// The machine's own address in the testbed, which Pods reach.
const HERE: [u8; 4] = [10, 99, 0, 1];

/// Lets the operator find a time that it has missed, and returns the snapshot that it takes instead of `before`.
pub(crate) async fn missed(scene: &Scene, before: Option<&str>) -> StoredSnapshot {
    let api = scene.api::<EtcdSnapshotSchedule>();
    let past = Patch::Merge(json!({"status": {"nextScheduleTime": "2020-01-01T00:00:00Z"}}));
    api.patch_status("yearly", &PatchParams::default(), &past).await.unwrap();
    object(api, "yearly", "another snapshot is stored", LIMIT, |schedule: Option<&EtcdSnapshotSchedule>| {
        let status = schedule.and_then(|schedule| schedule.status.clone()).unwrap_or_default();
        let stored = status.last_success.clone().filter(|stored| Some(stored.name.as_str()) != before);
        stored.ok_or_else(|| format!("{status:?}"))
    })
    .await
    .unwrap()
}

async fn snapshots(scene: &Scene) -> Vec<String> {
    let all = scene.api::<EtcdSnapshot>().list(&ListParams::default()).await.unwrap();
    all.items.iter().map(|snapshot| snapshot.name_any()).collect()
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_missed_time_is_one_snapshot_and_the_one_that_is_not_kept_goes_with_its_file() {
        let mut scene = Scene::without_operator("schedules").await;
        scene.load_operator_image().await;
        scene.start(&[("OPERATOR_IMAGE", "etcd-operator:dev")]).await;
        let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
        let store = ObjectStore::start(HERE.into(), &folder, None).await.unwrap();
        let create = PostParams::default();
        let secret: Value = json!({"metadata": {"name": "s3"}, "stringData": {
        "AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET}});
        scene.api::<Secret>().create(&create, &serde_json::from_value(secret).unwrap()).await.unwrap();
        scene.aged_cluster("db", 1).await;

        let schedule = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdSnapshotSchedule",
        "metadata": {"name": "yearly"},
        "spec": {"clusterRef": {"name": "db"}, "schedule": "0 0 1 1 *", "retention": {"keepLast": 1},
            "destination": {"s3": {"endpoint": store.endpoint(), "bucket": ObjectStore::BUCKET, "key": "prod",
                "credentialsSecretRef": {"name": "s3"}, "forcePathStyle": true}}}});
        let api = scene.api::<EtcdSnapshotSchedule>();
        api.create(&create, &serde_json::from_value(schedule).unwrap()).await.unwrap();
        let first = missed(&scene, None).await;
        assert!(first.name.ends_with("0101-0000") && first.size_bytes > Some(0), "{first:?}");
        assert_eq!(first.uri, Some(format!("s3://{}/prod/{}.db", ObjectStore::BUCKET, first.name)));
        let is_alone = |all: &[EtcdSnapshot]| matches!(all, [one] if one.name_any() == first.name);
        scene.already_all("one, however many years were missed", is_alone).await;

        let other = Patch::Merge(json!({"spec": {"schedule": "0 0 2 1 *"}}));
        api.patch("yearly", &PatchParams::default(), &other).await.unwrap();
        let second = missed(&scene, Some(&first.name)).await;
        let file = |snapshot: &StoredSnapshot| store.file(&format!("prod/{}.db", snapshot.name));
        eventually("only the second snapshot is left, and no Pod of either", LIMIT, async || {
            let (left, pods) =
                (snapshots(&scene).await, scene.api::<Pod>().list(&ListParams::default()).await);
            let pods = pods.unwrap().items.len();
            if left == [second.name.clone()] && pods == 1 {
                Ok(())
            } else {
                Err(format!("{left:?}, {pods} Pods"))
            }
        })
        .await
        .unwrap();
        assert!(file(&second).exists() && !file(&first).exists());
        scene.finish().await;
    }
}
