//! Scaling up and down while a client writes, including a spec that changes again and a leader that leaves or is partitioned.

use std::{collections::BTreeSet, time::Duration};

use etcd_operator_api::{EtcdMember, conditions, labels, names};
use etcd_operator_testbed::{Partition, eventually};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::DeleteParams;
use serde_json::json;

use crate::support::converged::{converged, wait_condition};
use crate::support::frozen::{self, Frozen};
use crate::support::history::History;
use crate::support::identity::{gone, identities};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, etcd, membership_log, snapshots, spec};

/// Waits until there are so many EtcdMembers.
async fn members(scene: &Scene, n: usize) {
    eventually(&format!("{n} EtcdMembers"), LIMIT, async || {
        let now = scene.members().await.len();
        if now == n { Ok(()) } else { Err(format!("{now}")) }
    })
    .await
    .unwrap();
}

/// Waits until etcd lists so many voters and learners.
async fn listed(scene: &Scene, counts: (usize, usize)) {
    eventually(&format!("{counts:?} voters and learners"), LIMIT, async || {
        let list = etcd::list(scene, "db").await?;
        if list.counts() == counts { Ok(()) } else { Err(format!("{list:?}")) }
    })
    .await
    .unwrap();
}

/// Waits until the objects are as many as a cluster of `n` needs.
async fn only_what_is_needed(scene: &Scene, n: usize) {
    eventually(&format!("no more than {n} members need"), LIMIT, async || {
        let count = scene.count().await;
        if count == [n, n, n, 2] { Ok(()) } else { Err(format!("{count:?}")) }
    })
    .await
    .unwrap();
}

// 1 → 3 → (5 → 3) → 5 → 3 → 1, with a client that writes all the while.
#[tokio::test]
async fn a_cluster_grows_to_five_and_shrinks_to_one_and_nothing_that_was_written_is_lost() {
    let scene = Scene::new("life").await;
    let volumes = History::<PersistentVolumeClaim>::start(scene.api()).await;
    let id = scene.aged_cluster("db", 1).await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;
    scene.scale("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;

    // A change of mind while the fourth member joins and the fifth waits.
    scene.scale("db", 5).await;
    members(&scene, 5).await;
    scene.scale("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    only_what_is_needed(&scene, 3).await;

    for n in [5, 3, 1] {
        scene.scale("db", n).await;
        let n = usize::try_from(n).unwrap();
        assert_eq!(converged(&scene, "db", n, LIMIT).await.status_or_default().cluster_id, id);
        only_what_is_needed(&scene, n).await;
    }
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    let (added, removed) = (counts["member-add"], counts["member-remove"]);
    assert!(counts["member-promote"] >= 4 && added == removed, "one member is left of 1 + {counts:?}");
    let names: BTreeSet<_> = volumes.all().iter().map(|v| v.object.name_any()).collect();
    assert_eq!(volumes.objects(), names.len(), "a volume was made a second time");
    scene.finish().await;
}

// There are three nodes and one member for each.
#[tokio::test]
async fn a_size_that_no_node_can_take_is_corrected_without_a_word_to_the_voters() {
    let scene = Scene::new("apart").await;
    let apart = spec::one_on_a_node("db");
    scene.create(&spec::cluster_with("db", 3, |spec| spec.affinity = Some(apart))).await;
    converged(&scene, "db", 3, LIMIT).await;
    let writer = Writer::start(&scene, "db").await;
    let pods = History::<Pod>::start(scene.api()).await;
    let voters = pods.objects();
    scene.scale("db", 5).await;
    listed(&scene, (3, 1)).await;
    // The fifth waits, until the learner has been unschedulable for a minute.
    only_what_is_needed(&scene, 5).await;
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "PodUnschedulable", "db-"]).await;
    // Three of five is a quorum that works, and no other member joins meanwhile.
    wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumAvailable", "3 of 5"]).await;
    listed(&scene, (3, 1)).await;

    scene.scale("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    only_what_is_needed(&scene, 3).await;
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!(
        (counts["member-add"], counts["member-promote"], counts["member-remove"]),
        (3, 2, 1),
        "{counts:?}"
    );
    assert_eq!(pods.objects() - voters, 2, "no voter's Pod was made anew");
    scene.finish().await;
}

// The leader loses its peers while a fourth member joins.
#[tokio::test]
async fn a_leader_cut_off_from_its_peers_during_a_join_delays_it_and_comes_back() {
    let scene = Scene::new("cut").await;
    let id = scene.aged_cluster("db", 3).await.status_or_default().cluster_id;
    let before = identities(&scene).await;
    let writer = Writer::start(&scene, "db").await;
    let (leader, endpoint) = etcd::leader(&scene, "db").await.unwrap();
    scene.scale("db", 5).await;
    eventually("a fourth member in etcd's list", LIMIT, async || {
        let list = etcd::list(&scene, "db").await?;
        if list.members.len() == 4 { Ok(()) } else { Err(format!("{list:?}")) }
    })
    .await
    .unwrap();
    let address =
        endpoint.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches(":2379");
    let cut = Partition::of(address).unwrap();
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "MembersUnhealthy", &leader]).await;
    wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumAvailable", ""]).await;
    // The fifth joins when all voters can be asked again, and nobody is removed for having been silent.
    let list = etcd::list(&scene, "db").await.unwrap();
    assert_eq!(list.members.len(), 4, "a change while a voter is cut off: {list:?}");
    let served = writer.count();
    eventually("writes while the leader is cut off", LIMIT, async || {
        let now = writer.count();
        if now > served { Ok(()) } else { Err(format!("{now}")) }
    })
    .await
    .unwrap();
    cut.heal().unwrap();
    let after = converged(&scene, "db", 5, LIMIT).await.status_or_default().cluster_id;
    assert_eq!(after, id);
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts["member-promote"]), (4, 4), "{counts:?}");
    assert_eq!(counts.get("member-remove"), None, "{counts:?}");
    let now = identities(&scene).await;
    assert!(before.iter().all(|(name, who)| now.get(name) == Some(who)), "{before:?}, then {now:?}");
    scene.finish().await;
}

// The file is emptied again before the container has read it, which leaves what a kubelet leaves that has missed the change.
#[tokio::test]
async fn a_member_joins_although_the_kubelet_has_left_its_file_stale() {
    let mut scene = Scene::without_operator("stale").await;
    scene.load_operator_image().await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.aged_cluster("db", 1).await;
    scene.edit("db", json!({"spec": {"replicas": 3}})).await;
    let waiting = eventually("a waiting Pod", LIMIT, async || {
        let pods = scene.api::<Pod>().list(&Default::default()).await.unwrap().items;
        let waits = |pod: &Pod| json!(pod.spec)["initContainers"][1]["name"] == names::WAIT_CONTAINER;
        pods.into_iter().find(waits).ok_or("none".to_owned())
    });
    let pod = waiting.await.unwrap();
    let (name, uid) = (pod.name_any(), pod.uid().unwrap());
    scene.edit("db", json!({"metadata": {"annotations": {labels::RECONCILE_PAUSED: "true"}}})).await;
    let container = eventually("its container", LIMIT, async || {
        let in_pod = Vec::from_iter(frozen::find("environ", |word| word == format!("HOSTNAME={name}")));
        let mut waiters = frozen::find("cmdline", |word| word == names::WAIT_CONTAINER);
        waiters.find(|(waiter, _)| in_pod.iter().any(|(id, _)| id == waiter)).ok_or("none".to_owned())
    });
    let frozen = Frozen::these(vec![container.await.unwrap().0]);
    scene.edit("db", json!({"metadata": {"annotations": {labels::RECONCILE_PAUSED: null}}})).await;

    let file = format!("pods/{uid}/volumes/kubernetes.io~downward-api/join/existing");
    let filled = eventually("its turn", LIMIT, async || {
        frozen::find("cmdline", |word| word.starts_with("--root-dir="))
            .map(|(kubelet, flag)| {
                format!("/proc/{kubelet}/root{}/{file}", flag.trim_start_matches("--root-dir="))
            })
            .find(|path| std::fs::metadata(path).is_ok_and(|file| file.len() > 0))
            .ok_or("the file is empty".to_owned())
    });
    std::fs::write(filled.await.unwrap(), "").unwrap();
    drop(frozen);
    // The kubelet's periodic sync comes after a minute at the earliest.
    let starts = eventually("etcd's start", Duration::from_secs(50), async || {
        frozen::of(std::slice::from_ref(&name)).pop().ok_or("no process".to_owned())
    });
    starts.await.unwrap();
    let pod = scene.api::<Pod>().get(&name).await.unwrap();
    assert!(pod.annotations().contains_key(labels::JOIN_REMINDERS), "{:?}", pod.annotations());
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    // Who leads is sent away; somebody else leads before it goes.
    #[tokio::test]
    async fn a_leader_that_is_to_leave_hands_over_first() {
        let scene = Scene::new("lead").await;
        scene.aged_cluster("db", 2).await;
        let writer = Writer::start(&scene, "db").await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let id = scene.api::<EtcdMember>().get(&leader).await.unwrap().status.unwrap().member_id.unwrap();
        scene.api::<EtcdMember>().delete(&leader, &DeleteParams::default()).await.unwrap();
        gone(&scene, &leader).await;
        converged(&scene, "db", 2, LIMIT).await;
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        let sent = membership_log::sent_so_far(&scene);
        let at = |change: &str| sent.iter().position(|(sent, _)| sent == change);
        let removed = sent.iter().position(|(change, of)| change == "member-remove" && *of == id);
        assert!(at("move-leader").is_some() && at("move-leader") < removed, "{sent:?}");
        assert!(at("member-promote") < removed, "its replacement votes before it goes: {sent:?}");
        scene.finish().await;
    }
}
