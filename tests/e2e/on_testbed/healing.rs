//! Replacement of members that cannot recover: the data is lost or corrupt, the PVC is being deleted, or etcd has removed the
//! member. A client writes throughout.

use std::time::Instant;

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, names};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams};

use crate::support::converged::{REPLACED, converged, wait_condition};
use crate::support::history::History;
use crate::support::identity::{gone_within, identities};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, data_dir, etcd, frozen, membership_log, spec};

/// Fails unless the reason of this member's loss was told: by Degraded, or by the Event of its departure where the cause was
/// gone before the next status.
pub(crate) async fn assert_told(scene: &Scene, clusters: &History<EtcdCluster>, reason: &str, member: &str) {
    // Events are written in the background.
    let told = async || {
        let status = clusters.first(|cluster| {
            let status = cluster.status_or_default();
            conditions::find(&status.conditions, conditions::DEGRADED)
                .is_some_and(|c| c.status == "True" && c.reason == reason && c.message.contains(member))
        });
        let note = format!("{member} is being removed: {reason}");
        let events = scene.api::<Event>().list(&ListParams::default()).await.unwrap().items;
        let event = events.iter().any(|e| e.note.as_deref().is_some_and(|said| said.contains(&note)));
        if status.is_some() || event { Ok(()) } else { Err("no condition and no Event".to_owned()) }
    };
    eventually(&format!("{reason} of {member} is reported"), crate::support::SETTLE, told).await.unwrap();
}

/// Waits until the member of this name is gone and the cluster is whole again without it.
pub(crate) async fn replaced(scene: &Scene, name: &str, n: usize, since: Instant) -> EtcdCluster {
    gone_within(scene, name, REPLACED).await;
    let cluster = converged(scene, "db", n, REPLACED).await;
    println!("{name} was replaced in {:?}", since.elapsed());
    cluster
}

// The one that formed the cluster is nobody special.
#[tokio::test]
async fn a_member_whose_data_directory_was_emptied_is_replaced_the_first_one_as_well() {
    let scene = Scene::new("wipe").await;
    let id = scene.aged_cluster("db", 3).await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;
    let clusters = scene.history().await;
    let first = scene.members().await.into_iter().find(|m| m.spec.bootstrap).expect("the seed").name_any();
    for turn in 0..2 {
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let victim = if turn == 0 { first.clone() } else { leader };
        let start = Instant::now();
        data_dir::wipe(&victim);
        let after = replaced(&scene, &victim, 3, start).await;
        assert_eq!(after.status_or_default().cluster_id, id, "it is the same cluster");
        assert_told(&scene, &clusters, "DataDirectoryEmpty", &victim).await;
    }
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts["member-remove"]), (4, 2), "{counts:?}");
    scene.finish().await;
}

async fn one_damaged(version: &str) {
    let scene = Scene::new("crc").await;
    scene.create(&spec::cluster_with("db", 3, |spec| spec.version = version.to_owned())).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;
    let clusters = scene.history().await;
    let pods = History::<Pod>::start(scene.api()).await;
    let (victim, _) = etcd::leader(&scene, "db").await.unwrap();
    let start = Instant::now();
    data_dir::damage(&victim);
    let after = replaced(&scene, &victim, 3, start).await;
    let message = data_dir::termination_message(&pods, &victim).expect("last words");
    println!("{version}: {}", message.lines().last().unwrap_or_default());
    assert_eq!(after.status_or_default().cluster_id, id, "it is the same cluster");
    assert_told(&scene, &clusters, "DataDamaged", &victim).await;
    writer.finish(&scene).await;
    membership_log::check(&scene, &[]);
    scene.finish().await;
}

/// Waits until the member's container has been started so many times more and is ready.
pub(crate) async fn back(scene: &Scene, member: &str, restarts: i32) {
    let is_back = |pod: &Pod| {
        let container = pod.status.as_ref().and_then(|s| s.container_statuses.as_ref()?.last());
        container.is_some_and(|container| container.restart_count == restarts && container.ready)
    };
    scene.wait_within(member, &format!("{member} back after {restarts} ends"), LIMIT, is_back).await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_member_whose_log_is_damaged_is_replaced_and_its_words_are_passed_on() {
        one_damaged(&spec::version()).await;
    }
}

mod slow {
    use super::*;

    // It still serves, so its replacement votes first.
    #[tokio::test]
    async fn a_member_whose_volume_was_deleted_under_it_serves_until_its_replacement_votes() {
        let scene = Scene::new("pvc").await;
        scene.aged_cluster("db", 3).await;
        let writer = Writer::start(&scene, "db").await;
        let clusters = scene.history().await;
        let pods = History::<Pod>::start(scene.api()).await;
        let (victim, _) = etcd::leader(&scene, "db").await.unwrap();
        let start = Instant::now();
        let volumes = scene.api::<PersistentVolumeClaim>();
        volumes.delete(&names::pvc(&victim), &DeleteParams::default()).await.unwrap();
        replaced(&scene, &victim, 3, start).await;
        assert_told(&scene, &clusters, "VolumeTerminating", &victim).await;
        assert_eq!(pods.objects(), 4, "one Pod was made, the replacement's");
        let few = clusters.first(|c| c.status_or_default().ready_members < 3);
        assert!(few.is_none(), "fewer than three served: {few:?}");
        writer.finish(&scene).await;
        // A refused one is sent again.
        let sent: Vec<String> =
            membership_log::sent_so_far(&scene).into_iter().map(|(change, _)| change).collect();
        let removed = sent.iter().position(|c| c == "member-remove").expect("it was removed");
        assert!(!sent[removed..].iter().any(|c| c == "member-promote"), "it went first: {sent:?}");
        let counts = membership_log::check(&scene, &[]);
        assert_eq!((counts["member-promote"], counts["member-remove"]), (3, 1), "{counts:?}");
        scene.finish().await;
    }

    // Etcd's word counts; what it has removed can never come back.
    #[tokio::test]
    async fn a_member_that_somebody_removed_from_etcd_is_replaced() {
        let scene = Scene::new("removed").await;
        scene.aged_cluster("db", 3).await;
        let writer = Writer::start(&scene, "db").await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let ids = identities(&scene).await;
        let (victim, [_, id, _]) = ids.into_iter().find(|(name, _)| *name != leader).unwrap();
        let id = id.expect("a member ID");
        let start = Instant::now();
        // etcd refuses until its voters have been connected for a while.
        eventually("removed", LIMIT, async || etcd::ask(&scene, "db", &["member", "remove", &id]).await)
            .await
            .unwrap();
        replaced(&scene, &victim, 3, start).await;
        writer.finish(&scene).await;
        let counts = membership_log::check(&scene, &[&id]);
        assert_eq!((counts["member-add"], counts.get("member-remove")), (3, None), "{counts:?}");
        scene.finish().await;
    }

    // No quorum, no replacement, however clear the evidence is.
    #[tokio::test]
    async fn two_emptied_members_of_three_are_told_and_nobody_is_removed() {
        let scene = Scene::new("both").await;
        scene.aged_cluster("db", 3).await;
        let before = identities(&scene).await;
        let victims: Vec<String> = before.keys().take(2).cloned().collect();
        data_dir::wipe_all(&victims);
        wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "QuorumLost", ""]).await;
        wait_condition(
            &scene,
            "db",
            [conditions::DEGRADED, "True", "DataDirectoryEmpty", "no member is replaced"],
        )
        .await;
        eventually("three ends of each process", LIMIT, async || {
            let pods = scene.pods().await.into_iter().filter(|p| victims.contains(&p.name_any()));
            let ends: Vec<i32> =
                pods.filter_map(|p| Some(p.status?.container_statuses?.pop()?.restart_count)).collect();
            if ends.iter().all(|n| *n >= 3) { Ok(()) } else { Err(format!("{ends:?}")) }
        })
        .await
        .unwrap();
        wait_condition(
            &scene,
            "db",
            [conditions::DEGRADED, "True", "DataDirectoryEmpty", "no member is replaced"],
        )
        .await;
        assert_eq!(identities(&scene).await, before);
        let stay = |all: &[EtcdMember]| all.iter().all(|m| m.metadata.deletion_timestamp.is_none());
        scene.already_all("no member is being deleted", stay).await;
        scene.finish().await;
    }

    #[tokio::test]
    async fn a_member_that_serves_again_after_each_of_six_ends_is_never_replaced() {
        let scene = Scene::new("often").await;
        scene.aged_cluster("db", 3).await;
        let before = identities(&scene).await;
        let writer = Writer::start(&scene, "db").await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let victim = before.keys().find(|name| **name != leader).unwrap().clone();
        // With peer TLS it may have ended before DNS knew its address.
        let status = scene.api::<Pod>().get(&victim).await.unwrap().status.unwrap();
        let earlier = status.container_statuses.unwrap()[0].restart_count;
        for end in 1..=6 {
            frozen::kill(std::slice::from_ref(&victim));
            back(&scene, &victim, earlier + end).await;
            converged(&scene, "db", 3, LIMIT).await;
        }
        assert_eq!(identities(&scene).await, before, "its identity or its volume is another one");
        writer.finish(&scene).await;
        let counts = membership_log::check(&scene, &[]);
        assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
        scene.finish().await;
    }

    #[tokio::test]
    async fn a_damaged_log_is_known_by_the_words_of_3_5() {
        one_damaged("3.5.37").await;
    }

    #[tokio::test]
    async fn a_damaged_log_is_known_by_the_words_of_3_7() {
        one_damaged("3.7.5").await;
    }
}
