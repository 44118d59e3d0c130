//! The children of an idle cluster stop, and their successors know what they knew.

use crate::world::{World, millis, secs};

#[tokio::test(start_paused = true)]
async fn the_children_stop_and_an_event_starts_them_without_a_probe() {
    let world = World::with_formed(3).await;
    world.run_for(secs(300)).await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let probes = || world.at(|s| s.journal.looks.len());
    let idle = (tasks(), probes());
    world.touch("c");
    world.run_for(secs(1)).await;
    assert_eq!(tasks(), idle.0 + 4);
    world.run_for(secs(5)).await;
    assert_eq!((tasks(), probes()), idle);
    assert_eq!(world.counter("actor_restarts"), 0);
}

#[tokio::test(start_paused = true)]
async fn the_next_guard_does_not_wait_as_after_a_crash() {
    let world = World::with_formed(3).await;
    world.run_for(secs(300)).await;
    let (guards, calls) = (world.at(|s| s.guards), world.calls().len());
    world.scale("c", 4);
    world.until("a member is added", secs(3), |w| w.calls().len() > calls).await;
    assert_eq!(world.at(|s| s.guards), guards + 1);
}

#[tokio::test(start_paused = true)]
async fn an_hourly_probe_that_outlasts_the_release_is_neither_aborted_nor_repeated() {
    let world = World::with_formed(3).await;
    world.run_for(secs(300)).await;
    let leader = world.leader("c");
    let follower = world.members("c").into_iter().find(|name| *name != leader).unwrap();
    // Only its own probe shows the size of a follower, so that probe wakes the supervisor.
    let id = world.list("c").unwrap().members.iter().find(|m| m.name == follower).unwrap().id;
    let before = world.at(|s| {
        s.etcd.sizes.insert(id, (40_960, 40_000));
        s.knobs.etcd_read = millis(2_900);
        s.journal.looks.len()
    });
    world.until("it is probed", secs(4_400), |w| w.at(|s| s.journal.looks.len()) > before).await;
    world.run_for(secs(60)).await;
    assert_eq!(world.at(|s| s.journal.looks.len()), before + 3);
}
