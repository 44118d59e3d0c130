//! The documented tasks, done right, beside a backup schedule and a `doctor` that never stops. `tests/e2e/alarms.yaml` declares
//! only the alarms that are true for them.

use etcd_operator_api::{EtcdCluster, EtcdPrefixRestore, EtcdSnapshot, SnapshotPhase};
use etcd_operator_testbed::ObjectStore;
use serde_json::json;

use crate::backup::{complete, create};
use crate::continuous::{put, run, status};
use crate::support::converged::{converged, wait_condition};
use crate::support::{LIMIT, Scene, etcd, snapshots, spec, tls};

/// A new cluster with certificates from the operator, one key, and a continuous backup.
async fn created(name: &str, replicas: i32) -> (Scene, ObjectStore) {
    let mut scene = Scene::without_operator(name).await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.alarms.keep_asking_doctor();
    let signed = json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}});
    let cluster =
        spec::cluster_with("db", replicas, |spec| spec.tls = serde_json::from_value(signed).unwrap());
    scene.api::<EtcdCluster>().create(&Default::default(), &cluster).await.unwrap();
    // As from one folder of manifests.
    let schedule = json!({"clusterRef": {"name": "db"}, "schedule": "@every 6h", "continuous": {},
        "destination": snapshots::location(&store, "prod")});
    create::<etcd_operator_api::EtcdSnapshotSchedule>(
        &scene,
        json!({"metadata": {"name": "db"}, "spec": schedule}),
    )
    .await;
    tls::signed(&scene, "db").await;
    converged(&scene, "db", replicas as usize, LIMIT).await;
    put(&scene, "kept").await;
    run(&scene, "backup now db").await;
    (scene, store)
}

/// The key is there, and the schedule takes snapshots again.
async fn is_well(scene: Scene, replicas: usize) {
    converged(&scene, "db", replicas, LIMIT).await;
    assert_eq!(etcd::ask(&scene, "db", &["get", "kept"]).await.unwrap()["count"], 1);
    run(&scene, "backup now db").await;
    status(&scene, "the schedule is Ready", |status| {
        status.conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True")
    })
    .await;
    scene.finish().await;
}

#[tokio::test]
async fn a_cluster_is_created_paused_and_resumed() {
    let (scene, _store) = created("task-pause", 3).await;
    scene.scale("db", 0).await;
    wait_condition(&scene, "db", ["Available", "False", "Paused", ""]).await;
    scene.scale("db", 3).await;
    is_well(scene, 3).await;
}

#[tokio::test]
async fn a_backup_is_restored_into_a_new_cluster() {
    let (scene, _store) = created("task-copy", 1).await;
    run(&scene, "restore db --into copy --yes").await;
    scene
        .wait::<EtcdCluster>("copy", "it has formed", |copy| copy.status_or_default().ready_members == 1)
        .await;
    is_well(scene, 1).await;
}

#[tokio::test]
async fn a_backup_is_restored_in_place() {
    let (scene, _store) = created("task-in-place", 3).await;
    run(&scene, "restore db --in-place --yes").await;
    is_well(scene, 3).await;
}

#[tokio::test]
async fn a_prefix_is_restored() {
    let (scene, store) = created("task-prefix", 1).await;
    put(&scene, "/a/1").await;
    let spec = json!({"clusterRef": {"name": "db"}, "prefix": "/a/", "destination": snapshots::location(&store, "saved")});
    create::<EtcdSnapshot>(&scene, json!({"metadata": {"name": "a"}, "spec": spec})).await;
    complete(&scene, "a").await;
    let spec = json!({"clusterRef": {"name": "db"}, "prefix": "/a/", "existingKeys": "Replace",
        "source": snapshots::source(&store, "a")});
    create::<EtcdPrefixRestore>(&scene, json!({"metadata": {"name": "a"}, "spec": spec})).await;
    let is_complete = |restore: &EtcdPrefixRestore| {
        restore.status.as_ref().is_some_and(|it| it.phase == Some(SnapshotPhase::Complete))
    };
    scene.wait_within("a", "the prefix is restored", LIMIT, is_complete).await;
    is_well(scene, 1).await;
}
