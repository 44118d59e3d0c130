//! A member is replaced for a crash loop, but not for one crash of an old Pod.

use crate::world::{World, fatal, secs};

#[tokio::test(start_paused = true)]
async fn one_crash_of_an_old_pod_replaces_nobody_and_many_in_a_row_do() {
    let mut world = World::with_formed(3).await;
    let victim = world.members("c").remove(1);
    let ended = |world: &World, restarts| {
        world.edit_pod_state(&victim, |p| (p.restarts, p.failure) = (restarts, fatal("etcd exited")));
    };
    // It has run for months.
    world.edit_pod_state(&victim, |p| p.restarts = 9);
    world.run_for(secs(60)).await;
    world.hold(&victim);
    for restarts in 10..14 {
        ended(&world, restarts);
        world.run_for(secs(60)).await;
        assert!(world.members("c").contains(&victim), "{restarts}");
    }
    world.kill_operator().await;
    world.start_operator().await;
    world.run_for(secs(60)).await;
    ended(&world, 17);
    world.run_for(secs(60)).await;
    assert!(world.members("c").contains(&victim), "another life of the operator counts anew");
    ended(&world, 18);
    world.until("it is replaced", secs(120), |w| !w.members("c").contains(&victim)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_data_is_damaged_is_rebuilt_within_a_minute() {
    let world = World::with_formed(3).await;
    let leader = world.leader("c");
    world.hold(&leader);
    let failure = fatal("failed to read WAL, cannot be repaired: wal: crc mismatch");
    world.edit_pod_state(&leader, |p| (p.restarts, p.failure) = (1, failure));
    let is_rebuilt = |w: &World| !w.members("c").contains(&leader) && w.is_settled("c", 3);
    world.until("it is rebuilt", secs(60), is_rebuilt).await;
}
