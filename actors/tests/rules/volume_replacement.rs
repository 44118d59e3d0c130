//! A change of StorageClass: members are replaced one at a time, and no failure costs a voter.

use std::cell::Cell;

use serde_json::json;

use crate::world::{Kind, World, millis, secs};

fn edit(world: &World, class: Option<&str>) {
    world.edit_spec("c", json!({"storage": {"storageClassName": class}}));
}

async fn formed(seed: u64, replicas: usize) -> World {
    let mut world = World::new(seed);
    world.create_cluster("c", replicas);
    world.start_operator().await;
    world.until_settled("c", replicas, secs(120)).await;
    world
}

fn on(world: &World, class: &str) -> usize {
    world.all(Kind::Pvc).iter().filter(|pvc| pvc["spec"]["storageClassName"] == class).count()
}

/// Waits until all volumes have this class. Meanwhile there is never a voter less than wanted, and at most one more.
async fn until_all_on(world: &World, class: &str, replicas: usize) {
    let done = |w: &World| {
        let standing = w.standing("c");
        assert!(standing.serving >= replicas && standing.voters <= replicas + 1, "{standing:?}");
        let over = w.status("c").is_some_and(|status| status.field("volumeReplacement").is_null());
        over && w.is_settled("c", replicas) && on(w, class) == replicas
    };
    world.until("all members have the class", secs(1_800), done).await;
}

fn count(world: &World, verb: &str) -> usize {
    world.at(|s| s.journal.count("c", verb))
}

#[tokio::test(start_paused = true)]
async fn a_class_that_does_not_exist_leaves_the_members_alone_until_the_spec_is_corrected() {
    for (corrected, class) in [(None, "standard"), (Some("fast"), "fast")] {
        let world = formed(1, 3).await;
        let old = world.members("c");
        edit(&world, Some("missing"));
        world.run_for(secs(900)).await;
        let said = world.status("c").unwrap().progressing;
        assert!(said.message.contains("StorageClass missing exists"), "{said:?}");
        assert_eq!((count(&world, "DeleteMember"), world.standing("c").serving), (0, 3));
        edit(&world, corrected);
        until_all_on(&world, class, 3).await;
        assert_eq!(world.members("c") == old, corrected.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_spare_node_no_member_leaves_and_the_edit_can_be_taken_back() {
    let world = formed(1, 3).await;
    let old = world.members("c");
    world.leave_no_room("c");
    edit(&world, Some("fast"));
    world.run_for(secs(900)).await;
    assert_eq!(world.degraded("c"), "PodUnschedulable");
    edit(&world, None);
    until_all_on(&world, "standard", 3).await;
    assert_eq!(world.members("c"), old);
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_is_taken_back_midway_keeps_the_members_that_have_not_moved() {
    let world = formed(1, 3).await;
    let old = world.members("c");
    edit(&world, Some("fast"));
    world.until("one has moved", secs(120), |w| on(w, "standard") == 2).await;
    edit(&world, None);
    until_all_on(&world, "standard", 3).await;
    assert_eq!(world.members("c").iter().filter(|m| old.contains(m)).count(), 2);
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn every_member_is_replaced_once_wherever_the_operator_is_killed() {
        for replicas in [1, 3] {
            let effects = Cell::new(1);
            for nth in (0..).step_by(replicas).take_while(|nth| *nth < effects.get()) {
                let mut world = formed(1, replicas).await;
                let before = world.done().len();
                edit(&world, Some("fast"));
                // The first run counts the effects.
                if nth > 0 {
                    let reached = |w: &World| w.at(|s| s.journal.done.len()) >= before + nth;
                    while !(reached(&world)
                        || (on(&world, "standard") == 0 && world.is_settled("c", replicas)))
                    {
                        world.run_for(millis(5)).await;
                    }
                    world.kill_operator().await;
                    world.start_operator().await;
                }
                until_all_on(&world, "fast", replicas).await;
                assert_eq!(count(&world, "MemberRemove"), replicas, "killed after {nth} effects");
                if nth == 0 {
                    effects.set(world.done().len() - before);
                }
                world.kill_operator().await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_replacement_ends_although_a_tenth_of_all_calls_fail() {
        for seed in 0..10 {
            let mut world = formed(seed, 3).await;
            world.at(|s| (s.faults.api_per_mille, s.faults.etcd_per_mille) = (100, 100));
            edit(&world, Some("fast"));
            until_all_on(&world, "fast", 3).await;
            world.kill_operator().await;
        }
    }
}
