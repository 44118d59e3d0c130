//! Packets between two followers are dropped. Both serve through the leader, their Pods stay Ready, and no event tells.

use etcd_operator_api::conditions;
use etcd_operator_core::reason::Reason;

use crate::world::{World, items, secs};

/// A cluster that has long been idle, and the two followers whose link has just died.
async fn with_dead_link(replicas: usize, followers: [usize; 2]) -> (World, [String; 2]) {
    let world = World::with_formed(replicas).await;
    world.run_for(secs(300)).await;
    let mut all = world.members("c");
    all.retain(|name| *name != world.leader("c"));
    let ends = followers.map(|n| all[n].clone());
    world.drop_packets([&ends[0], &ends[1]]);
    (world, ends)
}

fn probes(world: &World) -> usize {
    world.at(|s| s.journal.looks.len())
}

#[tokio::test(start_paused = true)]
async fn a_dead_link_in_an_idle_cluster_is_reported_and_blocks_evictions_until_it_works_again() {
    for (replicas, followers) in [(3, [0, 1]), (5, [0, 3]), (5, [1, 2])] {
        let (mut world, ends) = with_dead_link(replicas, followers).await;
        let blocks =
            |w: &World| w.degraded("c") == "PeerUnreachable" && w.min_available("c") == Some(replicas);
        world.until("it is reported", secs(70), blocks).await;
        world.run_for(secs(600)).await;
        assert!(blocks(&world));
        let status = world.status("c").unwrap();
        assert!(ends.iter().all(|end| status.degraded.message.contains(end)), "{status:?}");
        assert_eq!(items(status.field("brokenLinks")).len(), 2, "{status:?}");
        assert_eq!(status.reason(conditions::DISRUPTIONS_ALLOWED), Some(Reason::BudgetExhausted));

        world.mend_links();
        let is_over =
            |w: &World| w.degraded("c") == "Reconciled" && w.min_available("c") == Some(replicas / 2 + 1);
        world.until("it is over", secs(25), is_over).await;
        assert!(items(world.status("c").unwrap().field("brokenLinks")).is_empty());
        world.run_for(secs(300)).await;
        let before = probes(&world);
        world.run_for(secs(600)).await;
        assert!(probes(&world) - before <= replicas, "the cluster is idle again");
        world.kill_operator().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_restart_does_not_lower_the_pdb_while_the_link_is_dead() {
    let (mut world, _) = with_dead_link(3, [0, 1]).await;
    world.run_for(secs(120)).await;
    world.kill_operator().await;
    world.start_operator().await;
    for _ in 0..120 {
        world.run_for(secs(1)).await;
        assert_eq!((world.degraded("c"), world.min_available("c")), ("PeerUnreachable", Some(3)));
    }
}
