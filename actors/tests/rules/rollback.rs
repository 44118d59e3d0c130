//! A spec with which etcd does not run costs one member a restart, and a spare voter one more.

use std::collections::BTreeSet;

use etcd_operator_api::{conditions, labels};
use etcd_operator_core::reason::Reason;
use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::json;

use crate::world::{Fault, Fields as _, Kind, TOO_LITTLE_MEMORY, World, millis, secs};

fn all_run_with(world: &World, memory_limit: &str, replicas: usize) -> bool {
    world.all(Kind::Pod).iter().all(|pod| pod.memory_limit() == memory_limit)
        && world.all(Kind::Member).iter().all(|member| member.annotation(labels::PERMIT).is_none())
        && world.standing("c").serving == replicas
}

/// The members whose Pods were ended, in their order.
fn restarted(world: &World) -> Vec<String> {
    let ended = world.done().into_iter().filter(|done| matches!(done.verb, "DeletePod" | "EvictPod"));
    ended.map(|done| done.member).collect()
}

async fn until_rolled_back(world: &World, replicas: usize) {
    let is_back = |w: &World| {
        assert!(w.standing("c").serving + 1 >= replicas, "{:?}", w.standing("c"));
        let said = w.status("c").unwrap().progressing.reason.as_str();
        said == "RolledBack" && all_run_with(w, "", replicas)
    };
    world.until("all members run with the last good spec", secs(100), is_back).await;
}

#[tokio::test(start_paused = true)]
async fn a_bad_edit_is_rolled_back_until_the_spec_is_corrected() {
    for replicas in [1, 3] {
        let mut world = World::with_formed(replicas).await;
        world.limit_memory("c", TOO_LITTLE_MEMORY);
        until_rolled_back(&world, replicas).await;
        world.run_for(secs(3_600)).await;
        until_rolled_back(&world, replicas).await;
        // A single member cannot be spared for a retry.
        let attempts = if replicas == 1 { 1 } else { 2 };
        let ended = restarted(&world);
        assert!(ended.len() == 2 * attempts && ended.iter().all(|m| *m == ended[0]), "{ended:?}");
        let status = world.status("c").unwrap();
        assert!(status.progressing.message.contains(&ended[0]), "{status:?}");
        assert_eq!(status.reason(conditions::READY), Some(Reason::RolledBack));
        assert_eq!((world.available("c"), world.degraded("c")), ("QuorumHealthy", "Reconciled"));
        let events =
            world.at(|s| s.journal.told.iter().filter(|told| told.starts_with("c: RolledBack")).count());
        // The message changes when the only member serves again.
        assert!((1..=attempts.max(2)).contains(&events), "{events}");

        world.limit_memory("c", "1Gi");
        let is_rolled = |w: &World| all_run_with(w, "1Gi", replicas) && w.is_settled("c", replicas);
        world.until("all have the corrected spec", secs(120), is_rolled).await;
        world
            .until("nothing is left to go back to", secs(5), |w| {
                w.status("c").unwrap().field("lastGood").is_null()
            })
            .await;
        world.kill_operator().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_cure_for_a_refused_pod_is_tried_at_once_and_is_not_blamed_for_the_refusal() {
    let world = World::with_formed(1).await;
    world.fault(
        &["CreatePod"],
        u32::MAX,
        Fault::Api(ApiFailure::Forbidden("must specify limits.cpu".into())),
    );
    world.delete_pod(&world.members("c")[0]);
    world.run_for(secs(300)).await;
    assert_eq!(world.degraded("c"), "ObjectRefused");
    world.clear_faults();
    world.limit_memory("c", "1Gi");
    world.until("it runs with the cure", secs(10), |w| all_run_with(w, "1Gi", 1)).await;
    world.until_settled("c", 1, secs(60)).await;
    assert!(world.at(|s| s.journal.told.iter().all(|told| !told.starts_with("c: RolledBack"))));
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bad_edit_reaches_one_member_only_wherever_the_operator_is_killed() {
        for nth in 1.. {
            let mut world = World::with_formed(3).await;
            let before = world.done().len();
            world.limit_memory("c", TOO_LITTLE_MEMORY);
            let reached = |w: &World| w.at(|s| s.journal.done.len()) >= before + nth;
            let limit = world.now() + secs(30);
            while !reached(&world) && world.now() < limit {
                world.run_for(millis(5)).await;
            }
            world.kill_operator().await;
            if !reached(&world) {
                assert!(nth > 5, "a rollback has more effects");
                break;
            }
            world.start_operator().await;
            until_rolled_back(&world, 3).await;
            world.run_for(secs(120)).await;
            until_rolled_back(&world, 3).await;
            assert_eq!(BTreeSet::from_iter(restarted(&world)).len(), 1, "killed after {nth} effects");
            assert!(all_run_with(&world, "", 3), "killed after {nth} effects");
            world.kill_operator().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_higher_limit_waits_for_no_timer_when_all_are_out_of_memory() {
        for outage in (0..20).map(|n| millis(500 + 37 * n * n * n)) {
            let mut world =
                World::with_formed_spec(3, json!({"resources": {"limits": {"memory": "1Gi"}}})).await;
            world.at(|s| s.knobs.memory_needed = 2 << 30);
            for member in world.members("c") {
                world.hold(&member);
                world.release(&member);
            }
            world.run_for(outage).await;
            assert_eq!((world.standing("c").serving, restarted(&world).len()), (0, 0));
            world.limit_memory("c", "2Gi");
            let has_it = |w: &World| w.all(Kind::Pod).iter().any(|pod| pod.memory_limit() == "2Gi");
            world.until(&format!("a Pod has it after an outage of {outage:?}"), secs(1), has_it).await;
            world.until("all serve", secs(60), |w| all_run_with(w, "2Gi", 3)).await;
            world.kill_operator().await;
        }
    }
}
