//! Restore in place. The fake world fails a test if old and restored members run together, or if a volume is deleted too
//! early.

use etcd_operator_api::RestoreInPlacePhase as Phase;
use serde_json::{Value, json};

use crate::world::{Kind, World, millis, secs, text};

fn ask(world: &World, saves_first: bool, stop_first: bool) {
    let snapshot_before = saves_first.then(|| json!({"destination": {"gcs": {"bucket": "a"}}}));
    let request = json!({"clusterID": world.status("c").unwrap().field("clusterID"),
        "source": {"gcs": {"bucket": "a", "key": "a.db"}}, "stopFirst": stop_first,
        "skipSnapshot": !saves_first, "snapshotBefore": snapshot_before});
    world.edit_spec("c", json!({"restoreInPlace": request}));
}

/// A field of `status.restoreInPlace`.
fn recorded(world: &World, field: &str) -> Value {
    world.status("c").unwrap().field("restoreInPlace")[field].clone()
}

fn stage(world: &World) -> Option<Phase> {
    serde_json::from_value(recorded(world, "phase")).unwrap()
}

/// Completes the snapshot that the restore waits for, as its controller would.
fn store_snapshot(world: &World) {
    let spec = json!({"clusterRef": {"name": "c"}, "destination": {"gcs": {"bucket": "a"}}});
    let snapshot = json!({"spec": spec, "status": {"phase": "Complete"}});
    world.create(Kind::Snapshot, text(&recorded(world, "snapshot")), snapshot);
}

async fn reaches(world: &World, wanted: Phase) {
    world.until(&format!("{wanted:?}"), secs(200), |w| stage(w) == Some(wanted)).await;
}

/// Kills the operator after each effect and each new stage, until the cluster has settled in the stage `end`. Returns the stages.
async fn die_at_every_step(world: &mut World, end: Phase) -> Vec<Phase> {
    let progress =
        |w: &World| (stage(w), w.at(|s| s.journal.done.len() - s.journal.count("c", "WriteStatus")));
    let (began, mut before, mut stages) = (world.now(), progress(world), vec![]);
    while before.0 != Some(end) || !world.is_settled("c", 3) {
        assert!(world.now().since(began) < secs(600), "{stages:?}: {:?}", world.status("c"));
        // Less than the answer to a call takes.
        world.run_for(millis(4)).await;
        let now = progress(world);
        if now != before {
            if now.0 == Some(Phase::Saving) && before.0 != now.0 {
                store_snapshot(world);
            }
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
async fn a_restore_that_is_withdrawn_at_any_stage_leaves_the_old_members_with_their_data() {
    for at in [Phase::Preparing, Phase::Saving, Phase::Fencing, Phase::Starting] {
        let mut world = World::with_formed(3).await;
        let old = world.list("c");
        ask(&world, at == Phase::Saving, false);
        reaches(&world, at).await;
        if matches!(at, Phase::Preparing | Phase::Starting) {
            world
                .until("it has a Pod", secs(60), |w| w.get(Kind::Pod, text(&recorded(w, "member"))).is_some())
                .await;
        }
        world.edit_spec("c", json!({"restoreInPlace": null}));
        die_at_every_step(&mut world, Phase::Cancelled).await;
        assert_eq!(world.list("c"), old, "{at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_serves_and_heals_while_the_source_is_damaged() {
    let world = World::with_formed(3).await;
    let lost = world.members("c").remove(1);
    world.at(|s| s.faults.snapshot_is_damaged = true);
    ask(&world, false, false);
    world.run_for(secs(120)).await;
    let said = world.status("c").unwrap().progressing;
    assert!(said.reason.as_str() == "RestoreHeldBack" && said.message.contains("cut short"), "{said:?}");
    assert_eq!((world.available("c"), world.at(|s| s.journal.count("c", "DeletePod"))), ("QuorumHealthy", 0));
    world.replace_volume(&lost);
    let healed = |w: &World| !w.members("c").contains(&lost) && w.standing("c").serving == 3;
    world.until("the lost member is replaced", secs(200), healed).await;
    world.at(|s| s.faults.snapshot_is_damaged = false);
    reaches(&world, Phase::Restored).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_a_quorum_is_restored_and_then_restored_again() {
    let world = World::with_formed(3).await;
    for member in &world.members("c")[..2] {
        world.hold(member);
    }
    for _ in 0..2 {
        let old = world.members("c");
        ask(&world, false, false);
        reaches(&world, Phase::Fencing).await;
        reaches(&world, Phase::Restored).await;
        world.until_settled("c", 3, secs(120)).await;
        assert_eq!(recorded(&world, "member"), world.leader("c"));
        assert!(!old.contains(&world.leader("c")));
    }
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_operator_that_dies_at_every_step_restores_once() {
        use Phase::{Fencing, Growing, Preparing, Restored, Saving, Starting};
        for stop_first in [false, true] {
            let mut world = World::with_formed(3).await;
            let old = world.members("c");
            ask(&world, true, stop_first);
            let stages = die_at_every_step(&mut world, Restored).await;
            assert_eq!(stages, [Preparing, Saving, Fencing, Starting, Growing, Restored]);
            // The request still stands.
            world.run_for(secs(120)).await;
            assert!(world.is_settled("c", 3) && world.members("c").iter().all(|m| !old.contains(m)));
            let made = world.at(|s| (s.journal.count("c", "StageMember"), s.etcd.instances.len()));
            assert_eq!((made, world.all(Kind::Pvc).len()), ((1, 2), 3));
        }
    }
}
