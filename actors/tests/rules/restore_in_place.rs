//! Restore in place. The fake world fails a test if old and restored members run together, or if a volume is deleted too
//! early.

use etcd_operator_core::{
    record::RestoreStage,
    view::{InPlaceRequest, SnapshotState},
};

use crate::world::{World, millis, secs};

const NEW: &str = "c-new";

fn ask(world: &World, name: &str, snapshot: Option<SnapshotState>, stop_first: bool) {
    world.edit_cluster("c", |c| {
        let (replaces, names) = (c.recorded.cluster_id, vec![name.into()]);
        c.in_place = Some(Box::new(InPlaceRequest {
            id: "a".into(),
            made: None,
            is_saving: false,
            replaces,
            source: "a.db".into(),
            names,
            snapshot,
            stop_first,
            from_member: false,
        }));
    });
}

fn stage(world: &World) -> Option<RestoreStage> {
    Some(world.status("c")?.record.in_place?.stage)
}

async fn reaches(world: &World, wanted: RestoreStage) {
    world.until(&format!("{wanted:?}"), secs(200), |w| stage(w) == Some(wanted)).await;
}

/// Kills the operator after each effect and each new stage, until the cluster has settled in the stage `end`. Returns the stages.
async fn die_at_every_step(world: &mut World, end: RestoreStage) -> Vec<RestoreStage> {
    let progress =
        |w: &World| (stage(w), w.at(|s| s.journal.done.len() - s.journal.count("c", "WriteStatus")));
    let (began, mut before, mut stages) = (world.now(), progress(world), vec![]);
    while before.0 != Some(end) || !world.is_settled("c", 3) {
        assert!(world.now().since(began) < secs(600), "{stages:?}: {:?}", world.status("c"));
        // Less than the answer to a call takes.
        world.run_for(millis(4)).await;
        let now = progress(world);
        if now != before {
            before = now;
            stages.extend(now.0);
            world.kill_operator().await;
            world.start_operator().await;
        }
    }
    stages.dedup();
    stages
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_dies_at_every_step_restores_once() {
    use RestoreStage::{Fencing, Growing, Preparing, Restored, Saving, Starting};
    for stop_first in [false, true] {
        let mut world = World::with_formed(3).await;
        let old = world.members("c");
        ask(&world, NEW, Some(SnapshotState::Stored), stop_first);
        let stages = die_at_every_step(&mut world, Restored).await;
        assert_eq!(stages, [Preparing, Saving, Fencing, Starting, Growing, Restored]);
        // The request still stands.
        world.run_for(secs(120)).await;
        assert!(world.is_settled("c", 3) && world.members("c").iter().all(|m| !old.contains(m)));
        let made =
            world.at(|s| (s.journal.count("c", "StageMember"), s.etcd.instances.len(), s.truth.pvcs.len()));
        assert_eq!(made, (1, 2, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_is_withdrawn_at_any_stage_leaves_the_old_members_with_their_data() {
    for at in [RestoreStage::Preparing, RestoreStage::Saving, RestoreStage::Fencing, RestoreStage::Starting] {
        let mut world = World::with_formed(3).await;
        let old = world.list("c");
        ask(&world, NEW, (at == RestoreStage::Saving).then_some(SnapshotState::Running(None)), false);
        reaches(&world, at).await;
        if matches!(at, RestoreStage::Preparing | RestoreStage::Starting) {
            world.until("it has a Pod", secs(60), |w| w.at(|s| s.truth.pods.contains_key(NEW))).await;
        }
        world.edit_cluster("c", |c| c.in_place = None);
        die_at_every_step(&mut world, RestoreStage::Cancelled).await;
        assert_eq!(world.list("c"), old, "{at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_serves_and_heals_while_the_source_is_damaged() {
    let world = World::with_formed(3).await;
    let lost = world.members("c").remove(1);
    world.at(|s| s.held.insert(NEW.to_owned()));
    ask(&world, NEW, None, false);
    world.run_for(secs(120)).await;
    let said = world.status("c").unwrap().progressing;
    assert!(said.reason.as_str() == "RestoreHeldBack" && said.message.contains("cut short"), "{said:?}");
    assert_eq!((world.available("c"), world.at(|s| s.journal.count("c", "DeletePod"))), ("QuorumHealthy", 0));
    world.replace_volume(&lost);
    let healed = |w: &World| !w.members("c").contains(&lost) && w.standing("c").serving == 3;
    world.until("the lost member is replaced", secs(200), healed).await;
    world.release(NEW);
    reaches(&world, RestoreStage::Restored).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_a_quorum_is_restored_and_then_restored_again() {
    let world = World::with_formed(3).await;
    for member in &world.members("c")[..2] {
        world.hold(member);
    }
    for name in [NEW, "c-newer"] {
        ask(&world, name, None, false);
        reaches(&world, RestoreStage::Fencing).await;
        reaches(&world, RestoreStage::Restored).await;
        world.until_settled("c", 3, secs(120)).await;
        assert_eq!(world.leader("c"), name);
    }
}
