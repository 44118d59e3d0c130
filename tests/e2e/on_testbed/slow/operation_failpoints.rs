//! The operator crashes before and after each effect of a snapshot, a restore and a defragmentation.

use std::collections::BTreeSet;

use etcd_operator_api::{
    DefragPhase, EtcdDefrag, EtcdMember, EtcdSnapshot, SnapshotPhase, conditions, names,
};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::backup::complete;
use crate::support::converged::{check, converged, wait_condition_within};
use crate::support::history::History;
use crate::support::{LIMIT, Scene, etcd, failpoint_chain, frozen, snapshots, spec};

async fn start(scene: &mut Scene, point: &str) {
    let env = [("ETCD_OPERATOR_FAILPOINTS", point), failpoint_chain::IDENTITY, snapshots::IMAGE];
    match &mut scene.operator {
        Some(operator) => operator.restart_with(&env).await.unwrap(),
        None => scene.start(&env).await,
    }
}

/// Lets one operator after the other end before and after each effect. None runs afterwards.
async fn end_around(scene: &mut Scene, effects: &[&str]) {
    for point in failpoint_chain::points(effects) {
        println!("the operator is to end at {point}");
        let read = scene.operator_log().len();
        start(scene, &point).await;
        let status = scene.operator().wait(LIMIT).await.unwrap();
        let reached = format!("failpoint {point} reached, aborting");
        assert!(scene.operator_log()[read..].contains(&reached), "it ended with {status}, not at {point}");
    }
}

pub(super) async fn ask(scene: &Scene, cluster: &str, args: &[&str]) -> Value {
    eventually("etcd answers", LIMIT, async || etcd::ask(scene, cluster, args).await).await.unwrap()
}

/// Waits until the EtcdDefrag `all` has ended, and checks that it is complete with so many members.
pub(super) async fn defragmented(scene: &Scene, members: i32) {
    let ended = |defrag: Option<&EtcdDefrag>| {
        let status = defrag.and_then(|d| d.status.clone()).unwrap_or_default();
        let ended = matches!(status.phase, Some(DefragPhase::Complete | DefragPhase::Failed));
        if ended { Ok(status) } else { Err(format!("{status:?}")) }
    };
    let status = object(scene.api::<EtcdDefrag>(), "all", "it has ended", LIMIT, ended).await.unwrap();
    assert_eq!((status.phase, status.defragmented), (Some(DefragPhase::Complete), members), "{status:?}");
}

async fn same_data(scene: &Scene, cluster: &str) {
    let same = async || etcd::same_data_everywhere(scene, cluster).await;
    eventually("the same data on every member", LIMIT, same).await.unwrap();
}

/// A cluster `db` with one key.
async fn formed(prefix: &str, voters: u8) -> Scene {
    let mut scene = Scene::without_operator(prefix).await;
    start(&mut scene, "").await;
    scene.cluster("db", voters.into()).await;
    converged(&scene, "db", voters.into(), LIMIT).await;
    ask(&scene, "db", &["put", "key-before", "1"]).await;
    scene
}

/// How many Pods there ever were with a container of this name.
fn ever(pods: &History<Pod>, container: &str) -> usize {
    let has = |pod: &Pod| pod.spec.iter().flat_map(|spec| &spec.containers).any(|c| c.name == container);
    let all = pods.all();
    let uids: BTreeSet<_> =
        all.iter().filter(|seen| has(&seen.object)).map(|seen| seen.object.uid()).collect();
    uids.len()
}

#[tokio::test]
async fn a_snapshot_is_taken_once_although_the_store_is_killed_and_the_operator_ends_at_each_step() {
    let mut scene = formed("cut-snapshot", 1).await;
    let mut store = snapshots::prepare(&scene).await;
    let pods = History::start(scene.api::<Pod>()).await;
    scene.operator().kill().await.unwrap();
    store.kill().await.unwrap();
    snapshots::snapshot(&scene, &store, "db", "one").await;
    end_around(&mut scene, &["create-pod"]).await;

    start(&mut scene, "").await;
    let retried = |snapshot: Option<&EtcdSnapshot>| {
        let status = snapshot.and_then(|s| s.status.clone()).unwrap_or_default();
        let named = status.conditions.iter().any(|c| c.message.contains("s3://backups/saved/one.db"));
        if named { Ok(status.phase) } else { Err(format!("{status:?}")) }
    };
    let phase = object(scene.api::<EtcdSnapshot>(), "one", "the failure is named", LIMIT, retried).await;
    assert_eq!(phase.unwrap(), Some(SnapshotPhase::Started));

    // The next try needs no operator.
    scene.operator().kill().await.unwrap();
    store.restart().await.unwrap();
    let uid = scene.api::<EtcdSnapshot>().get("one").await.unwrap().uid().unwrap();
    let pod = names::snapshot_pod("one", &uid);
    let succeeded = |pod: &Pod| json!(pod.status)["phase"] == "Succeeded";
    scene.wait_within(&pod, "the Pod has succeeded", LIMIT, succeeded).await;
    end_around(&mut scene, &["other-status", "delete-pod"]).await;

    start(&mut scene, "").await;
    let artifact = complete(&scene, "one").await.artifact.expect("what was stored");
    let size = std::fs::metadata(snapshots::file(&store, "one")).unwrap().len();
    assert_eq!(artifact.size_bytes, i64::try_from(size).ok());
    assert!(artifact.revision >= Some(2), "{artifact:?}");
    converged(&scene, "db", 1, LIMIT).await;
    assert_eq!(ever(&pods, names::SNAPSHOT_CONTAINER), 1);
    scene.finish().await;
}

#[tokio::test]
async fn one_member_is_restored_once_although_the_store_is_killed_and_the_operator_ends_at_each_step() {
    let mut scene = formed("cut-restore", 1).await;
    let mut store = snapshots::prepare(&scene).await;
    snapshots::snapshot(&scene, &store, "db", "one").await;
    complete(&scene, "one").await;
    // Its deletion would reach a failpoint below.
    eventually("the snapshot's Pod is gone", LIMIT, async || match scene.pods().await.len() {
        1 => Ok(()),
        n => Err(format!("{n} Pods")),
    })
    .await
    .unwrap();

    let pods = History::start(scene.api::<Pod>()).await;
    scene.operator().kill().await.unwrap();
    store.kill().await.unwrap();
    let bootstrap = json!({"restore": {"source": snapshots::source(&store, "one")}});
    let copy =
        spec::cluster_with("copy", 3, |spec| spec.bootstrap = serde_json::from_value(bootstrap).unwrap());
    scene.create(&copy).await;
    end_around(&mut scene, &["create-pod"]).await;
    start(&mut scene, "").await;
    let waits = [conditions::PROGRESSING, "True", "WaitingForSeed", "s3://backups/saved/one.db"];
    wait_condition_within(&scene, "copy", waits, LIMIT).await;

    scene.operator().kill().await.unwrap();
    store.restart().await.unwrap();
    end_around(&mut scene, &["patch-member", "delete-pod", "create-pod"]).await;
    // Nothing needs the snapshot from here on.
    store.kill().await.unwrap();
    start(&mut scene, "").await;
    converged(&scene, "copy", 3, LIMIT).await;

    println!("the first member gets another Pod");
    ask(&scene, "copy", &["put", "key-after", "1"]).await;
    let members = scene.members().await;
    let seed = members.iter().find(|m| m.spec.bootstrap && m.spec.cluster_name == "copy").unwrap().name_any();
    let old = scene.api::<Pod>().get(&seed).await.unwrap().uid();
    scene.api::<Pod>().delete(&seed, &DeleteParams::default()).await.unwrap();
    scene.wait_within::<Pod>(&seed, "another Pod", LIMIT, |pod| pod.uid() != old).await;
    eventually("three voters again", LIMIT, async || check(&scene, "copy", 3).await).await.unwrap();
    same_data(&scene, "copy").await;
    assert_eq!(ask(&scene, "copy", &["get", "--prefix", "key"]).await["count"], 2);
    assert_eq!(ever(&pods, names::RESTORE_CONTAINER), 1);
    scene.finish().await;
}

#[tokio::test]
async fn every_member_is_defragmented_and_kept_although_one_is_killed_and_the_operator_ends_at_each_step() {
    let mut scene = formed("cut-defrag", 3).await;
    let members = Vec::from_iter(scene.members().await.iter().map(EtcdMember::name_any));
    scene.operator().kill().await.unwrap();
    snapshots::defrag(&scene, "db", "all").await;
    end_around(&mut scene, &["defragment", "other-status", "move-leader"]).await;
    frozen::kill(&members[..1]);

    start(&mut scene, "").await;
    defragmented(&scene, 3).await;
    eventually("three voters again", LIMIT, async || check(&scene, "db", 3).await).await.unwrap();
    same_data(&scene, "db").await;
    assert_eq!(ask(&scene, "db", &["get", "key-before"]).await["count"], 1);
    let is_old = |member: &EtcdMember| members.contains(&member.name_any());
    scene
        .already_all("no member was replaced", |now| now.len() == members.len() && now.iter().all(is_old))
        .await;
    scene.finish().await;
}
