//! The files, schedules and helper Pods of a release.

use etcd_operator_api::{
    EtcdCluster, EtcdPrefixRestore, EtcdSnapshot, EtcdSnapshotSchedule, RestoreInPlacePhase, SnapshotPhase,
};
use etcd_operator_testbed::{ObjectStore, eventually, object};
use futures::future::join_all;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::{Release, Restarts, ask, rests};
use crate::backup::{complete, create};
use crate::schedules::missed;
use crate::slow::restore_in_place::reaches;
use crate::support::converged::converged;
use crate::support::{LIMIT, Scene, apply_crds, snapshots, spec};

/// Lets the release create the cluster `db` with two keys under `/a/`, and its snapshot `one`.
async fn saved(release: &Release, scene: &mut Scene) -> ObjectStore {
    let store = snapshots::prepare(scene).await;
    release.start(scene, "").await;
    scene.cluster("db", 1).await;
    rests(scene, "db", 1).await;
    for key in ["/a/1", "/a/2"] {
        ask(scene, "db", &["put", key, key]).await;
    }
    snapshots::snapshot(scene, &store, "db", "one").await;
    complete(scene, "one").await;
    store
}

async fn has_the_keys(scene: &Scene, cluster: &str, prefix: &str) {
    let found = ask(scene, cluster, &["get", "--prefix", prefix]).await;
    let values = Vec::from_iter(found["kvs"].as_array().into_iter().flatten().map(|pair| &pair["value"]));
    // In base64.
    assert_eq!(values, ["L2EvMQ==", "L2EvMg=="], "{prefix} in {cluster}");
}

fn restored(name: &str, source: Value) -> EtcdCluster {
    let bootstrap = serde_json::from_value(json!({"restore": {"source": source}})).unwrap();
    spec::cluster_with(name, 1, |spec| spec.bootstrap = bootstrap)
}

/// Asks to restore the prefix file into `/<name>/` of `db`.
async fn restore_prefix(scene: &Scene, store: &ObjectStore, name: &str) {
    let source = snapshots::source(store, "prefix");
    let spec = json!({"clusterRef": {"name": "db"}, "source": source, "prefix": format!("/{name}/")});
    create::<EtcdPrefixRestore>(scene, json!({"metadata": {"name": name}, "spec": spec})).await;
}

async fn prefix_is_restored(scene: &Scene, name: &str) {
    let complete = |restore: Option<&EtcdPrefixRestore>| {
        let status = restore.and_then(|restore| restore.status.clone()).unwrap_or_default();
        assert_ne!(status.phase, Some(SnapshotPhase::Failed), "{status:?}");
        if status.phase == Some(SnapshotPhase::Complete) { Ok(()) } else { Err(format!("{status:?}")) }
    };
    object(scene.api::<EtcdPrefixRestore>(), name, "the prefix is restored", LIMIT, complete).await.unwrap();
    has_the_keys(scene, "db", &format!("/{name}/")).await;
}

async fn verified(scene: &Scene, snapshot: &str) {
    let verified =
        |schedule: &EtcdSnapshotSchedule| json!(schedule.status)["lastVerified"]["name"] == snapshot;
    scene.wait_within("yearly", "the snapshot is verified", LIMIT, verified).await;
}

async fn wait_pods(scene: &Scene, wanted: usize) {
    let counted = async || {
        let pods = scene.pods().await.len();
        if pods == wanted { Ok(()) } else { Err(pods.to_string()) }
    };
    eventually(&format!("{wanted} Pods"), LIMIT, counted).await.unwrap();
}

#[tokio::test]
async fn files_are_restored_the_schedule_goes_on_and_running_helper_pods_finish() {
    let release = Release::last();
    let mut scene = release.scenes(&["files"]).await.remove(0);
    let mut store = saved(&release, &mut scene).await;
    let (db, destination) = (json!({"name": "db"}), snapshots::location(&store, "saved"));
    let prefix = json!({"clusterRef": db, "prefix": "/a/", "destination": destination});
    create::<EtcdSnapshot>(&scene, json!({"metadata": {"name": "prefix"}, "spec": prefix})).await;
    let schedule = json!({"clusterRef": db, "schedule": "0 0 1 1 *", "retention": {"keepLast": 1}, "verify": {},
        "destination": destination});
    create::<EtcdSnapshotSchedule>(&scene, json!({"metadata": {"name": "yearly"}, "spec": schedule})).await;
    let first = missed(&scene, None).await;
    verified(&scene, &first.name).await;
    let before = [complete(&scene, "one").await.artifact, complete(&scene, "prefix").await.artifact];
    wait_pods(&scene, 1).await;
    let restarts = Restarts::watch(&scene).await;

    // Without the store, three Pods of the release keep retrying.
    store.kill().await.unwrap();
    snapshots::snapshot(&scene, &store, "db", "late").await;
    restore_prefix(&scene, &store, "begun").await;
    scene.create(&restored("begun", snapshots::source(&store, "one"))).await;
    wait_pods(&scene, 4).await;
    scene.stop().await;
    apply_crds(&scene.testbed).await;
    scene.start(&[snapshots::IMAGE]).await;
    store.restart().await.unwrap();

    restore_prefix(&scene, &store, "later").await;
    scene.create(&restored("later", snapshots::source(&store, &first.name))).await;
    let late = complete(&scene, "late").await.artifact.unwrap();
    let size = std::fs::metadata(snapshots::file(&store, "late")).unwrap().len();
    assert_eq!(late.size_bytes, i64::try_from(size).ok());
    for name in ["begun", "later"] {
        prefix_is_restored(&scene, name).await;
        converged(&scene, name, 1, LIMIT).await;
        has_the_keys(&scene, name, "/a/").await;
    }

    let other_day = Patch::Merge(json!({"spec": {"schedule": "0 0 2 1 *"}}));
    scene.api::<EtcdSnapshotSchedule>().patch("yearly", &PatchParams::default(), &other_day).await.unwrap();
    verified(&scene, &missed(&scene, Some(&first.name)).await.name).await;
    eventually("retention deletes the release's snapshot and its file", LIMIT, async || {
        let left = scene.api::<EtcdSnapshot>().get_opt(&first.name).await.unwrap();
        let gone = left.is_none() && !snapshots::file(&store, &first.name).exists();
        if gone { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await
    .unwrap();
    assert_eq!([complete(&scene, "one").await.artifact, complete(&scene, "prefix").await.artifact], before);
    assert!(["one", "prefix"].iter().all(|name| snapshots::file(&store, name).exists()));
    wait_pods(&scene, 3).await;
    converged(&scene, "db", 1, LIMIT).await;
    restarts.check(&scene, "db", 0, 0).await;
    scene.finish().await;
}

/// Lets the release restore `db` in place, and kills it in this phase.
async fn restore_until(release: &Release, scene: &mut Scene, phase: RestoreInPlacePhase) -> ObjectStore {
    let store = saved(release, scene).await;
    ask(scene, "db", &["put", "/a/3", "after the snapshot"]).await;
    let id = scene.get("db").await.status_or_default().cluster_id;
    let request = json!({"clusterID": id, "source": snapshots::source(&store, "one"),
        "snapshotBefore": {"destination": snapshots::location(&store, "before")}});
    scene.edit("db", json!({"spec": {"replicas": 2, "restoreInPlace": request}})).await;
    reaches(scene, phase).await;
    scene.operator.take().unwrap().kill().await.unwrap();
    store
}

#[tokio::test]
async fn a_restore_in_place_is_finished_from_each_phase() {
    use RestoreInPlacePhase::{Fencing, Growing, Preparing, Restored, Saving, Starting};
    let release = Release::last();
    let mut scenes = release.scenes(&["preparing", "saving", "fencing", "starting", "growing"]).await;
    let phases = scenes.iter_mut().zip([Preparing, Saving, Fencing, Starting, Growing]);
    let _stores = join_all(phases.map(|(scene, phase)| restore_until(&release, scene, phase))).await;
    apply_crds(&scenes[0].testbed).await;
    join_all(scenes.into_iter().map(async |mut scene| {
        scene.start(&[snapshots::IMAGE]).await;
        let record = reaches(&scene, Restored).await;
        converged(&scene, "db", 2, LIMIT).await;
        has_the_keys(&scene, "db", "/a/").await;
        complete(&scene, &record.snapshot.unwrap()).await;
        scene.finish().await;
    }))
    .await;
}
