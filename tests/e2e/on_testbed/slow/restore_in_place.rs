//! Restore in place: a snapshot replaces the data of a running cluster, and a corrupt snapshot changes nothing.

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, RestoreInPlacePhase, RestoreInPlaceStatus, conditions};
use etcd_operator_testbed::{ObjectStore, eventually, object};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::auth::{wish, with_root};
use crate::backup::complete;
use crate::outages::{followers, writable};
use crate::support::converged::{converged, message, wait_condition_within};
use crate::support::rollout::Rollout;
use crate::support::writer::Writer;
use crate::support::{LIMIT, SETTLE, Scene, etcd, resource_quota, snapshots, spec, tls};

const ROOT: &str = "--user=root:passw0rd";
const EXPIRED: [&str; 4] = [conditions::STALLED, "True", "RequestExpired", ""];

async fn begin(name: &str) -> (Scene, ObjectStore) {
    let mut scene = Scene::without_operator(name).await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    (scene, store)
}

async fn save(scene: &Scene, store: &ObjectStore) {
    snapshots::snapshot(scene, store, "db", "one").await;
    complete(scene, "one").await;
}

async fn restore(scene: &Scene, store: &ObjectStore, snapshot: &str) {
    let id = scene.get("db").await.status_or_default().cluster_id;
    let request = json!({"clusterID": id, "source": snapshots::source(store, snapshot),
        "snapshotBefore": {"destination": snapshots::location(store, "before")}});
    scene.edit("db", json!({"spec": {"restoreInPlace": request}})).await;
}

pub(super) async fn reaches(scene: &Scene, phase: RestoreInPlacePhase) -> RestoreInPlaceStatus {
    let began = std::time::Instant::now();
    let reached = |cluster: Option<&EtcdCluster>| {
        let cluster = cluster.expect("the cluster stays");
        println!("{} s: {}", began.elapsed().as_secs(), message(cluster));
        assert!(!message(cluster).contains("QuorumLost"), "a planned stop is reported as an outage");
        cluster
            .status_or_default()
            .restore_in_place
            .filter(|r| r.phase == phase)
            .ok_or_else(|| message(cluster))
    };
    object(scene.api::<EtcdCluster>(), "db", &format!("{phase:?}"), LIMIT * 2, reached).await.unwrap()
}

async fn ask(scene: &Scene, args: &[&str]) -> Value {
    eventually("etcd answers", SETTLE, async || etcd::ask(scene, "db", args).await).await.unwrap()
}

#[tokio::test]
async fn a_damaged_source_stops_no_member_and_leaves_nothing_when_it_is_withdrawn() {
    let (scene, store) = begin("in-place-damaged").await;
    scene.cluster("db", 1).await;
    let old = converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id;
    let pod = scene.pods().await.remove(0);
    save(&scene, &store).await;
    let mut content = std::fs::read(snapshots::file(&store, "one")).unwrap();
    content[5_000] ^= 1;
    std::fs::write(snapshots::file(&store, "damaged"), content).unwrap();

    restore(&scene, &store, "damaged").await;
    let held_back = [conditions::PROGRESSING, "False", "RestoreHeldBack", "damaged.db cannot be restored"];
    wait_condition_within(&scene, "db", held_back, LIMIT).await;
    ask(&scene, &["put", "meanwhile", "1"]).await;

    scene.edit("db", json!({"spec": {"restoreInPlace": null}})).await;
    reaches(&scene, RestoreInPlacePhase::Cancelled).await;
    assert_eq!(converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id, old);
    scene.already::<Pod>(&pod.name_any(), "the member keeps its Pod", |now| now.uid() == pod.uid()).await;
    assert_eq!(ask(&scene, &["get", "meanwhile"]).await["count"], 1);
    scene.finish().await;
}

#[tokio::test]
async fn a_restore_with_the_older_version_undoes_an_upgrade() {
    let (scene, store) = begin("in-place-undo").await;
    scene.create(&spec::cluster_with("db", 1, |spec| spec.version = "3.5.37".to_owned())).await;
    converged(&scene, "db", 1, LIMIT).await;
    ask(&scene, &["put", "before", "1"]).await;
    save(&scene, &store).await;
    scene.edit("db", json!({"spec": {"version": "3.6.18"}})).await;
    let runs = |member: &EtcdMember, version: &str| json!(member.status)["version"] == version;
    let member = scene.members().await[0].name_any();
    scene.wait_within(&member, "it is upgraded", LIMIT, |member| runs(member, "3.6.18")).await;
    let id = converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id;

    let request = json!({"clusterID": id, "source": snapshots::source(&store, "one"), "skipSnapshot": true});
    scene.edit("db", json!({"spec": {"version": "3.5.37", "replicas": 2, "restoreInPlace": request}})).await;
    reaches(&scene, RestoreInPlacePhase::Restored).await;
    converged(&scene, "db", 2, LIMIT).await;
    scene.wait_all("each member runs the older version", |all| all.iter().all(|m| runs(m, "3.5.37"))).await;
    assert_eq!(ask(&scene, &["get", "before"]).await["count"], 1);
    scene.finish().await;
}

#[tokio::test]
async fn latest_is_not_the_copy_that_the_restore_takes_before_it_has_room_to_read_its_source() {
    let (mut scene, store) = begin("in-place-latest").await;
    scene.expect_refusals();
    let memory = |amount: &str| json!({"requests": {"memory": amount}});
    let mut cluster = spec::cluster_with("db", 1, |_| ());
    cluster.spec.resources = serde_json::from_value(memory("512Mi")).unwrap();
    cluster.spec.helper_pods = serde_json::from_value(json!({"resources": memory("64Mi")})).unwrap();
    scene.create(&cluster).await;
    let id = converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id;
    ask(&scene, &["put", "good", "1"]).await;
    save(&scene, &store).await;
    ask(&scene, &["del", "good"]).await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"requests.memory": "800Mi"}}});
    let quota: ResourceQuota = serde_json::from_value(quota).unwrap();
    scene.api::<ResourceQuota>().create(&PostParams::default(), &quota).await.unwrap();
    let counted =
        |quota: Option<&ResourceQuota>| quota.and_then(|q| q.status.clone()?.used).ok_or_else(String::new);
    object(scene.api::<ResourceQuota>(), "q", "the usage", LIMIT, counted).await.unwrap();

    let (folder, mut source) = (snapshots::location(&store, "saved"), snapshots::location(&store, "saved"));
    source["target"] = json!({"latest": true});
    let request = json!({"clusterID": id, "source": source, "snapshotBefore": {"destination": folder}});
    scene.edit("db", json!({"spec": {"restoreInPlace": request}})).await;
    wait_condition_within(
        &scene,
        "db",
        [conditions::PROGRESSING, "False", "RestoreHeldBack", "stopFirst"],
        LIMIT,
    )
    .await;
    scene.edit("db", json!({"spec": {"restoreInPlace": {"stopFirst": true}}})).await;
    let restored = reaches(&scene, RestoreInPlacePhase::Restored).await.restored.unwrap();
    assert!(restored.contains("/one.db (") && restored.contains("left out"), "{restored}");
    converged(&scene, "db", 1, LIMIT).await;
    assert_eq!(ask(&scene, &["get", "good"]).await["count"], 1);
    scene.finish().await;
}

#[tokio::test]
async fn a_blocked_restore_expires_and_replaces_no_data_until_it_is_asked_for_again() {
    let (mut scene, store) = begin("in-place-expires").await;
    scene.expect_refusals();
    scene.cluster("db", 1).await;
    let old = converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id;
    save(&scene, &store).await;
    let quotas = resource_quota(&scene, "q", json!({"pods": "1"})).await;

    let request = json!({"clusterID": old, "source": snapshots::source(&store, "one"), "skipSnapshot": true});
    scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 60, "restoreInPlace": request}})).await;
    wait_condition_within(&scene, "db", EXPIRED, LIMIT).await;
    ask(&scene, &["put", "later", "1"]).await;

    // Neither room, nor another operator process, nor an edit of another field revives the request.
    scene.stop().await;
    quotas.delete("q", &DeleteParams::default()).await.unwrap();
    scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 600, "replicas": 2}})).await;
    scene.start(&[snapshots::IMAGE]).await;
    let has_grown = |db: &EtcdCluster| db.status_or_default().ready_members == 2;
    scene.wait_within("db", "the old cluster grows", LIMIT, has_grown).await;
    wait_condition_within(&scene, "db", EXPIRED, SETTLE).await;
    assert_eq!(ask(&scene, &["get", "later"]).await["count"], 1);

    scene.edit("db", json!({"spec": {"restoreInPlace": null}})).await;
    assert_eq!(converged(&scene, "db", 2, LIMIT).await.status_or_default().cluster_id, old);
    scene.edit("db", json!({"spec": {"restoreInPlace": request}})).await;
    reaches(&scene, RestoreInPlacePhase::Restored).await;
    converged(&scene, "db", 2, LIMIT).await;
    assert_eq!(ask(&scene, &["get", "later"]).await["kvs"], Value::Null);
    scene.finish().await;
}

#[tokio::test]
async fn stop_first_stops_no_member_while_a_quota_lacks_room_for_the_new_volumes() {
    let (mut scene, store) = begin("in-place-quota").await;
    scene.expect_refusals();
    scene.cluster("db", 2).await;
    let id = converged(&scene, "db", 2, LIMIT).await.status_or_default().cluster_id;
    let pods = Vec::from_iter(scene.pods().await.iter().map(|pod| pod.uid()));
    save(&scene, &store).await;

    // Each volume has 1Gi. First no new volume fits, then only one of the two.
    for size in ["2Gi", "3Gi"] {
        let quotas = resource_quota(&scene, "q", json!({"requests.storage": size})).await;
        let request = json!({"clusterID": id, "source": snapshots::source(&store, "one"), "skipSnapshot": true,
            "stopFirst": true});
        scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 60, "restoreInPlace": request}})).await;
        let ends_or_stops = |db: &EtcdCluster| {
            let phase = db.status_or_default().restore_in_place.map(|restore| restore.phase);
            message(db).contains("RequestExpired") || phase == Some(RestoreInPlacePhase::Fencing)
        };
        let db = scene.wait_within("db", "the request expires", LIMIT, ends_or_stops).await;
        assert!(
            message(&db).contains("RequestExpired") && message(&db).contains("quota"),
            "{}",
            message(&db)
        );
        let are_kept = |all: &[Pod]| all.iter().map(|pod| pod.uid()).eq(pods.iter().cloned());
        scene.already_all("the members keep their Pods", are_kept).await;
        scene.already_all("no volume is created", |all: &[PersistentVolumeClaim]| all.len() == 2).await;
        ask(&scene, &["put", "meanwhile", size]).await;

        scene.edit("db", json!({"spec": {"restoreInPlace": null}})).await;
        assert_eq!(converged(&scene, "db", 2, LIMIT).await.status_or_default().cluster_id, id);
        quotas.delete("q", &DeleteParams::default()).await.unwrap();
    }
    scene.finish().await;
}

/// With a finalizer, a deleted Pod stays Terminating, as on a dead node.
async fn set_finalizers(scene: &Scene, pod: &str, finalizers: &[&str]) {
    let patch = Patch::Merge(json!({"metadata": {"finalizers": finalizers}}));
    scene.api::<Pod>().patch(pod, &PatchParams::default(), &patch).await.unwrap();
}

#[tokio::test]
async fn a_pod_that_is_stuck_terminating_does_not_keep_the_old_members_from_serving() {
    let (scene, store) = begin("in-place-stuck").await;
    scene.cluster("db", 3).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    save(&scene, &store).await;
    let (writer, roll) = (Writer::start(&scene, "db").await, Rollout::watch_cluster(&scene, "db").await);
    let followers = followers(&scene).await;
    let [early, late] = [0, 1].map(|n| followers[n].name_any());
    for pod in [&early, &late] {
        set_finalizers(&scene, pod, &["example.com/stuck"]).await;
    }

    // One Pod is stuck before the request.
    scene.api::<Pod>().delete(&early, &DeleteParams::default()).await.unwrap();
    let has_ended = |pod: &Pod| json!(pod.status)["phase"] != "Running";
    scene.wait_within(&early, "its etcd has exited", LIMIT, has_ended).await;
    let request = json!({"clusterID": id, "source": snapshots::source(&store, "one"), "skipSnapshot": true});
    scene.edit("db", json!({"spec": {"restoreInPlace": request}})).await;
    wait_condition_within(&scene, "db", [conditions::PROGRESSING, "False", "RestoreHeldBack", &early], LIMIT)
        .await;
    let is_restored =
        |db: &EtcdCluster| db.status_or_default().restore_in_place.is_some_and(|r| r.restored.is_some());
    scene.wait_within("db", "the new member has its data", LIMIT, is_restored).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(roll.restarted(), [early.as_str()]);
    println!("beside the first Pod, the longest time without writes was {:?}", writer.longest_gap());

    // The restore goes on, and the other Pod gets stuck when the members stop.
    set_finalizers(&scene, &early, &[]).await;
    reaches(&scene, RestoreInPlacePhase::Fencing).await;
    wait_condition_within(&scene, "db", [conditions::STALLED, "True", "RequestExpired", &late], LIMIT).await;
    writable(&scene).await;
    set_finalizers(&scene, &late, &[]).await;
    scene.edit("db", json!({"spec": {"restoreInPlace": null}})).await;
    assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
    println!("beside the second Pod, it was {:?}", writer.finish(&scene).await);
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_cluster_with_tls_and_a_password_gets_its_keys_and_leases_back_and_a_watcher_must_start_over() {
        tls::on();
        let (scene, store) = begin("in-place").await;
        wish(&scene, "passw0rd").await;
        scene.create(&spec::cluster_with("db", 3, |spec| spec.auth = Some(with_root()))).await;
        let old = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
        let service = scene.api::<Service>().get("db-client").await.unwrap().uid();
        let lease = ask(&scene, &[ROOT, "lease", "grant", "3600"]).await["ID"].as_i64().unwrap();
        let lease = format!("--lease={lease:x}");
        ask(&scene, &[ROOT, "put", "leased", "1", &lease]).await;
        ask(&scene, &[ROOT, "put", "plain", "1"]).await;
        let all = [ROOT, "get", "--prefix", ""];
        let before = ask(&scene, &all).await;
        save(&scene, &store).await;
        ask(&scene, &[ROOT, "del", "plain"]).await;
        let seen = ask(&scene, &[ROOT, "put", "later", "1"]).await["header"]["revision"].as_i64().unwrap();

        restore(&scene, &store, "one").await;
        let record = reaches(&scene, RestoreInPlacePhase::Restored).await;
        // It also checks that no old member and no old volume is left.
        let status = converged(&scene, "db", 3, LIMIT).await.status_or_default();
        assert_ne!(status.cluster_id, old);
        assert_eq!(
            status.restore_in_place.as_ref(),
            Some(&record),
            "the request stands, and is not taken up again"
        );
        scene.already::<Service>("db-client", "the Service was kept", |now| now.uid() == service).await;
        let after = ask(&scene, &all).await;
        assert_eq!(after["kvs"], before["kvs"]);
        assert_eq!(after["header"]["revision"].as_i64(), Some(record.revision));
        // etcd refuses a lease that it does not have.
        ask(&scene, &[ROOT, "put", "more", "1", &lease]).await;
        assert!(etcd::ask(&scene, "db", &["get", "plain"]).await.is_err(), "etcd asks for no password");

        let from = format!("--rev={}", seen + 1);
        let watched =
            tokio::time::timeout(SETTLE, etcd::ask(&scene, "db", &[ROOT, "watch", "plain", &from])).await;
        let ended = watched.expect("the watch goes on as if nothing had happened").unwrap_err();
        assert!(ended.contains("compacted"), "{ended}");
        let saved = complete(&scene, &record.snapshot.unwrap()).await.artifact.unwrap();
        assert!(saved.cluster_id == old && saved.revision >= Some(seen), "{saved:?}");
        scene.finish().await;
    }
}
