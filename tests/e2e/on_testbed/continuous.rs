//! A continuous, encrypted backup that one command sets up, and new clusters that start from its folder.

use std::time::Duration;

use etcd_operator_api::{
    EtcdCluster, EtcdSnapshot, EtcdSnapshotSchedule, EtcdSnapshotScheduleStatus, SnapshotPhase, conditions,
    labels,
};
use etcd_operator_testbed::{ObjectStore, eventually, object};
use k8s_openapi::api::{core::v1::Secret, events::v1::Event};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::backup::create;
use crate::plugin::plugin;
use crate::support::converged::converged;
use crate::support::{LIMIT, Scene, VERSION, etcd, snapshots, tls};

pub(crate) const KEY: &str = include_str!("../../fixtures/age/old.txt");

pub(crate) async fn run(scene: &Scene, line: &str) -> String {
    let (result, text) = plugin(scene, &line.split(' ').map(str::to_owned).collect::<Vec<_>>()).await;
    assert_eq!(result.unwrap(), 0, "{line}: {text}");
    println!("$ kubectl etcd {line}\n{text}");
    text
}

pub(crate) async fn status(scene: &Scene, what: &str, test: impl Fn(&EtcdSnapshotScheduleStatus) -> bool) {
    let passes = |schedule: Option<&EtcdSnapshotSchedule>| {
        let status = schedule.and_then(|schedule| schedule.status.clone()).unwrap_or_default();
        let is_current =
            schedule.is_some_and(|schedule| schedule.metadata.generation == status.observed_generation);
        if is_current && test(&status) { Ok(()) } else { Err(format!("{status:?}")) }
    };
    object(scene.api::<EtcdSnapshotSchedule>(), "db", what, LIMIT, passes).await.unwrap();
}

/// Backs up the cluster `db`, and returns when there is a window.
pub(crate) async fn back_up(scene: &Scene, store: &ObjectStore) {
    back_up_through(scene, &store.endpoint()).await;
}

pub(crate) async fn back_up_through(scene: &Scene, endpoint: &str) {
    create::<Secret>(scene, json!({"metadata": {"name": "age"}, "stringData": {"key.txt": KEY}})).await;
    let recipient = KEY.split_whitespace().find(|word| word.starts_with("age1")).unwrap();
    let flags =
        format!("--endpoint {endpoint} --secret s3 --keep-days 7 --recipient {recipient} --continuous");
    run(scene, &format!("backup schedule db --to s3://{}/prod {flags}", ObjectStore::BUCKET)).await;
    status(scene, "there is a window", |status| {
        status.continuous.as_ref().is_some_and(|own| own.windows.len() == 1)
            && conditions::is_true(&status.conditions, conditions::READY)
    })
    .await;
}

/// The source for a target in that backup.
pub(crate) fn source(store: &ObjectStore, key: &str, target: Value) -> Value {
    let mut source = snapshots::location(store, key);
    source["encryption"] = json!({"secretRef": {"name": "age"}});
    source["target"] = target;
    source
}

/// A time between the writes before this call and those after it. Marks are a second apart, and the API has whole seconds.
pub(crate) async fn moment() -> Timestamp {
    tokio::time::sleep(Duration::from_secs(5)).await;
    Timestamp::from_second(Timestamp::now().as_second()).unwrap()
}

async fn keys(scene: &Scene, cluster: &str) -> Value {
    etcd::ask(scene, cluster, &["get", "--prefix", ""]).await.unwrap()["kvs"].clone()
}

/// Returns the revision.
pub(crate) async fn put(scene: &Scene, key: &str) -> Value {
    etcd::ask(scene, "db", &["put", key, "1"]).await.unwrap()["header"]["revision"].clone()
}

/// The windows in the folder, once one of them ends at this revision.
pub(crate) async fn windows(scene: &Scene, store: &ObjectStore, last: &Value) -> Vec<Value> {
    let list = format!("backup list {} -o json", store.file("prod").display());
    eventually("the folder has every write", LIMIT, async || {
        let listed: Value = serde_json::from_str(&run(scene, &list).await).unwrap();
        let windows = listed["windows"].as_array().unwrap();
        if windows.iter().any(|window| window["toRevision"] == *last) {
            Ok(windows.clone())
        } else {
            Err(listed.to_string())
        }
    })
    .await
    .unwrap()
}

async fn snapshot_now(scene: &Scene) {
    // A schedule skips a time at which a snapshot runs, and a snapshot is in the folder before its status says so.
    let has_ended = |snapshot: &EtcdSnapshot| {
        let phase = snapshot.status.as_ref().and_then(|status| status.phase);
        matches!(phase, Some(SnapshotPhase::Complete | SnapshotPhase::Failed))
    };
    scene.wait_all("no snapshot runs", |all| all.iter().all(has_ended)).await;
    let due = Patch::Merge(json!({"status": {"nextScheduleTime": Timestamp::now()}}));
    scene.api::<EtcdSnapshotSchedule>().patch_status("db", &PatchParams::default(), &due).await.unwrap();
}

pub(crate) fn restored(name: &str, source: Value) -> EtcdCluster {
    let spec = json!({"version": VERSION, "replicas": 1, "bootstrap": {"restore": {"source": source}}});
    serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn one_command_backs_up_every_write_and_a_new_cluster_starts_at_a_time_or_empty() {
        // What works with certificates works without.
        tls::on();
        let mut scene = Scene::without_operator("continuous").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        // The same manifest serves before and after a disaster.
        scene
            .create(&restored("db", source(&store, "prod", json!({"latest": true, "allowEmpty": true}))))
            .await;
        converged(&scene, "db", 1, LIMIT).await;
        back_up(&scene, &store).await;

        put(&scene, "kept").await;
        let (before, time) = (keys(&scene, "db").await, moment().await);
        etcd::ask(&scene, "db", &["del", "kept"]).await.unwrap();
        let last = put(&scene, "later").await;

        // The next snapshot gets a sample restore through the segments, and a recorder that is replaced leaves no gap.
        let api = scene.api::<EtcdSnapshotSchedule>();
        let edit = json!({"spec": {"verify": {}, "continuous": {"intervalSeconds": 1},
        "destination": {"encryption": {"secretRef": {"name": "age"}}}}});
        api.patch("db", &PatchParams::default(), &Patch::Merge(edit)).await.unwrap();
        windows(&scene, &store, &last).await;
        snapshot_now(&scene).await;

        scene.create(&restored("copy", source(&store, "prod", json!({"time": time})))).await;
        converged(&scene, "copy", 1, LIMIT).await;
        assert_eq!(keys(&scene, "copy").await, before);
        let says = |event: &Event| event.note.as_ref().is_some_and(|note| note.starts_with("revision 2 ("));
        scene.wait_all("an Event says what was restored", |all| all.iter().any(says)).await;
        let snapshots = scene.wait_all("a second snapshot", |all: &[EtcdSnapshot]| all.len() > 1).await;
        let [first, second] = &snapshots[..] else { panic!("{snapshots:?}") };
        assert!(first.annotations().contains_key(labels::UNSCHEDULED));
        status(&scene, "the second snapshot is verified", |status| {
            assert_eq!(status.failed_verification, None);
            status.last_verified.as_ref().is_some_and(|verified| verified.name == second.name_any())
        })
        .await;

        let (scratch, folder) = (tempfile::tempdir().unwrap(), store.file("prod").display().to_string());
        let (file, key) = (
            scratch.path().join("out.db"),
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/age/old.txt"),
        );
        run(&scene, &format!("backup export {folder} {} --at 3 -i {key}", file.display())).await;
        run(&scene, &format!("snapshot status {}", file.display())).await;
        assert_eq!(
            run(&scene, &format!("backup list {folder}")).await.matches("/db").count(),
            3,
            "two snapshots, one window"
        );

        api.patch("db", &PatchParams::default(), &Patch::Merge(json!({"spec": {"continuous": null}})))
            .await
            .unwrap();
        eventually("only the two members are left", LIMIT, async || {
            let pods: Vec<String> = scene.pods().await.iter().map(|pod| pod.name_any()).collect();
            if pods.len() == 2 { Ok(()) } else { Err(pods.join(" ")) }
        })
        .await
        .unwrap();
        scene.finish().await;
    }
}

mod slow {
    use std::fs;

    use super::*;
    use crate::on_call::fails;
    use crate::recovery::{lose, members, recover, recovered};
    use crate::support::shell::sh;

    /// Deletes the file of the only snapshot, and waits until the operator has stored another.
    async fn lose_the_only_snapshot(scene: &Scene, store: &ObjectStore) {
        let api = scene.api::<EtcdSnapshot>();
        let snapshots = scene.wait_all("one snapshot", |all: &[EtcdSnapshot]| all.len() == 1).await;
        let name = snapshots[0].name_any();
        assert!(run(scene, "backup verify db").await.contains("1 snapshot"));
        let file = snapshots[0].spec.destination.file_name(&name);
        fs::remove_file(store.file(&format!("prod/{file}"))).unwrap();
        assert!(fails(scene, "backup verify db").await.contains(&file));

        // The hourly check is due at once.
        let earlier = json!({"status": {"completedAt": Timestamp::now() - Duration::from_secs(7_200)}});
        api.patch_status(&name, &PatchParams::default(), &Patch::Merge(earlier)).await.unwrap();
        let is_marked = |it: &EtcdSnapshot| json!(it.status)["artifact"]["missingSince"].is_string();
        scene.wait_within(&name, "the loss is noticed", LIMIT, is_marked).await;
        let tells = |event: &Event| event.reason.as_deref() == Some("BackupFileMissing");
        scene.wait_all("an Event says so", |all| all.iter().any(tells)).await;
        status(scene, "a new snapshot is stored", |status| {
            status.last_success.as_ref().is_some_and(|last| last.name != name)
                && conditions::is_true(&status.conditions, conditions::READY)
        })
        .await;
    }

    #[tokio::test]
    async fn a_lost_snapshot_is_noticed_by_the_recorder_and_replaced() {
        let mut scene = Scene::without_operator("unlisted").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        back_up(&scene, &store).await;
        lose_the_only_snapshot(&scene, &store).await;
        scene.finish().await;
    }

    #[tokio::test]
    async fn a_lost_snapshot_is_noticed_without_a_recorder_and_replaced() {
        let mut scene = Scene::without_operator("unfound").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        let to = format!("s3://{}/prod --endpoint {}", ObjectStore::BUCKET, store.endpoint());
        run(&scene, &format!("backup schedule db --to {to} --secret s3 --keep-days 7")).await;
        lose_the_only_snapshot(&scene, &store).await;
        scene.finish().await;
    }

    #[tokio::test]
    async fn the_advice_for_a_time_in_a_gap_loses_no_recorded_write() {
        let mut scene = Scene::without_operator("gap").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        back_up(&scene, &store).await;
        windows(&scene, &store, &put(&scene, "recorded").await).await;
        assert!(run(&scene, "backup list db").await.contains("  now  1-now"));
        let (recorded, api) = (keys(&scene, "db").await, scene.api::<EtcdSnapshotSchedule>());
        let suspend = async |suspend: bool| {
            let edit = Patch::Merge(json!({"spec": {"suspend": suspend}}));
            api.patch("db", &PatchParams::default(), &edit).await.unwrap();
        };
        suspend(true).await;
        scene
            .wait_all("only the member runs", |all: &[k8s_openapi::api::core::v1::Pod]| all.len() == 1)
            .await;
        put(&scene, "unrecorded").await;
        let time = moment().await;
        put(&scene, "later").await;
        run(&scene, "compact db --yes").await;
        suspend(false).await;
        status(&scene, "there is a gap", |it| {
            it.continuous.as_ref().is_some_and(|own| own.windows.len() == 2)
        })
        .await;

        let restore = "restore db --into copy --identity-secret age --yes";
        let refusal = fails(&scene, &format!("{restore} --at {time}")).await;
        let early = fails(&scene, &format!("{restore} --at -1h")).await;
        assert!(early.contains("ONLY IF"), "{early}");
        // The second attempt does not wait for the garbage collector.
        sh(&scene, &format!("kubectl {}", early.rsplit("To give up, run kubectl ").next().unwrap())).await;
        run(&scene, &format!("{restore} {}", refusal.rsplit(": ").next().unwrap())).await;
        assert_eq!(keys(&scene, "copy").await, recorded);
        scene.finish().await;
    }

    #[tokio::test]
    async fn a_recovery_begins_a_new_window_and_retention_deletes_only_segments_of_that() {
        let mut scene = Scene::without_operator("chains").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        scene.cluster("db", 3).await;
        converged(&scene, "db", 3, LIMIT).await;
        back_up(&scene, &store).await;
        let former = put(&scene, "before").await;
        windows(&scene, &store, &former).await;

        let all = members(&scene, "db").await;
        lose(&scene, "db", &all[..2]).await;
        recover(&scene, "db", &all[2]).await;
        recovered(&scene, "db").await;
        converged(&scene, "db", 3, LIMIT).await;
        windows(&scene, &store, &put(&scene, "after").await).await;
        let kept = put(&scene, "kept").await;
        assert_eq!(windows(&scene, &store, &kept).await.len(), 2);

        let edit = Patch::Merge(json!({"spec": {"retention": {"keepDays": null, "keepLast": 1}}}));
        scene.api::<EtcdSnapshotSchedule>().patch("db", &PatchParams::default(), &edit).await.unwrap();
        snapshot_now(&scene).await;
        eventually("only the former chain has its first segment", LIMIT, async || {
            let chains =
                fs::read_dir(store.file("prod/segments")).unwrap().map(|chain| chain.unwrap().path());
            let whole: Vec<_> = chains.filter(|chain| chain.join("000000000000").exists()).collect();
            if whole.len() == 1 && whole[0].to_string_lossy().ends_with(".0_db") {
                Ok(())
            } else {
                Err(format!("{whole:?}"))
            }
        })
        .await
        .unwrap();
        let left = windows(&scene, &store, &put(&scene, "last").await).await;
        assert!(left.iter().any(|window| window["fromRevision"] == kept), "{left:?}");

        scene.create(&restored("copy", source(&store, "prod", json!({"latest": true})))).await;
        scene.create(&restored("old", source(&store, "prod", json!({"revision": former})))).await;
        converged(&scene, "copy", 1, LIMIT).await;
        converged(&scene, "old", 1, LIMIT).await;
        let now = keys(&scene, "db").await;
        assert_eq!(keys(&scene, "copy").await, now);
        let first = now.as_array().unwrap().iter().find(|pair| pair["mod_revision"] == former);
        assert_eq!(keys(&scene, "old").await, json!([first]));
        scene.finish().await;
    }
}
