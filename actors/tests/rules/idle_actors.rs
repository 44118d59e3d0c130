//! The actors of an idle cluster live, and only the supervisor has a timer.

use crate::world::{World, millis, secs};

#[tokio::test(start_paused = true)]
async fn each_member_of_an_idle_cluster_has_an_actor_and_no_timer() {
    // Each actor and each timer is one task.
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let world = World::with_formed(3).await;
    world.run_for(secs(300)).await;
    let probes = || world.at(|s| s.journal.looks.len());
    let idle = (tasks(), probes());
    world.touch("c");
    world.run_for(secs(1)).await;
    assert_eq!((tasks(), probes()), idle, "an event starts no actor and no probe");

    world.scale("c", 5);
    world.until_settled("c", 5, secs(60)).await;
    world.run_for(secs(300)).await;
    assert_eq!(tasks(), idle.0 + 2);
    assert_eq!((world.at(|s| s.guards), world.counter("actor_restarts")), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_hourly_probe_that_outlasts_the_view_is_neither_aborted_nor_repeated() {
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

#[tokio::test(start_paused = true)]
async fn a_removed_member_whose_pod_never_ends_is_not_probed_in_a_loop() {
    let mut world = World::new(1);
    world.lost_node_after = Some(secs(600));
    world.create_cluster("c", 3);
    world.start_operator().await;
    world.until_settled("c", 3, secs(120)).await;
    let victim = world.members("c")[1].clone();
    world.at(|s| s.knobs.terminate = secs(86_400));
    world.hold(&victim);
    world.delete_pod(&victim);
    world.run_for(secs(1_500)).await;
    assert_eq!((world.standing("c").voters, world.members("c").len()), (3, 4));
    let probes = || world.at(|s| s.journal.looks.len());
    let before = probes();
    world.run_for(secs(300)).await;
    assert!(probes() - before <= 40, "{} probes", probes() - before);
}
