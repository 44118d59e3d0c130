//! An idle cluster is not polled. The standing connection and Pod events make the operator probe it. The times are those of
//! the fake world.

use etcd_operator_core::guard::Call;

use crate::world::{World, secs};

async fn idle(replicas: usize) -> World {
    let world = World::with_formed(replicas).await;
    world.run_for(secs(300)).await;
    world
}

fn followers(world: &World) -> Vec<String> {
    let leader = world.leader("c");
    world.members("c").into_iter().filter(|name| *name != leader).collect()
}

#[tokio::test(start_paused = true)]
async fn a_quorum_that_is_lost_with_two_processes_is_reported_after_one_probe() {
    let world = idle(3).await;
    followers(&world).iter().for_each(|member| world.hold(member));
    world.until("it is reported", secs(4), |w| w.available("c") == "QuorumLost").await;
}

#[tokio::test(start_paused = true)]
async fn a_quorum_that_is_lost_with_two_nodes_is_reported_while_their_pods_are_ready() {
    for with_leader in [false, true] {
        let world = idle(3).await;
        // No Pod event helps.
        world.at(|s| s.faults.unheard_per_mille = 1_000);
        let mut lost = followers(&world);
        if with_leader {
            lost[0] = world.leader("c");
        }
        lost.iter().for_each(|member| world.lose_node(member));
        world.until("it is reported", secs(10), |w| w.available("c") == "QuorumLost").await;
        let message = world.status("c").unwrap().available.message;
        assert!(lost.iter().all(|member| message.contains(member)), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_in_the_status_and_the_cluster_stays_available() {
    let world = idle(3).await;
    let old = world.leader("c");
    world.lose_node(&old);
    let has_new_leader = |w: &World| {
        assert!(matches!(w.available("c"), "QuorumHealthy" | "QuorumAvailable"), "{:?}", w.status("c"));
        w.status("c").unwrap().field("leader").as_str().is_some_and(|leader| leader != old)
    };
    world.until("the status has the new leader", secs(10), has_new_leader).await;
}

#[tokio::test(start_paused = true)]
async fn an_alarm_is_reported_after_one_heartbeat() {
    let world = idle(3).await;
    world.at(|s| {
        let ids = s.etcd.instances[0].members.iter().map(|m| m.id);
        s.etcd.sizes = ids.map(|id| (id, (u64::MAX / 8, u64::MAX / 8))).collect();
        s.etcd.no_space = true;
    });
    world.until("it is reported", secs(15), |w| w.available("c") == "NoSpaceAlarm").await;
}

// In some rounds, the probe of the monitored member sees the end before the heartbeat does.
#[tokio::test(start_paused = true)]
async fn the_end_of_an_alarm_is_reported_after_one_heartbeat() {
    let world = idle(3).await;
    for round in 0..40 {
        world.at(|s| s.etcd.corrupt = Some(s.etcd.instances[0].members[1].id));
        world.run_for(secs(100 + round)).await;
        assert_eq!(world.degraded("c"), "CorruptAlarm");
        world.at(|s| s.etcd.corrupt = None);
        world.until("its end is reported", secs(15), |w| w.degraded("c") != "CorruptAlarm").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_database_that_grows_is_reported_after_one_heartbeat() {
    let world = idle(1).await;
    world.at(|s| s.etcd.sizes.insert(s.etcd.instances[0].members[0].id, (40_960, 40_000)));
    world.until("the metric shows it", secs(15), |w| w.metrics().contains("} 40960\n")).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_added_by_hand_is_reported_within_a_minute() {
    let world = idle(3).await;
    let now = world.now();
    world.at(|s| s.etcd.land(0, &Call::Add("http://foreign:2380".into()), now)).unwrap();
    world.until("it is reported", secs(60), |w| w.degraded("c") != "Reconciled").await;
}

// etcd forgets a token after five minutes without use, on each member by itself.
#[tokio::test(start_paused = true)]
async fn with_authentication_every_member_is_probed_before_it_forgets_the_token() {
    let world = World::with_formed(3).await;
    super::users::set_users(&world, "app");
    world.run_for(secs(300)).await;
    for _ in 0..40 {
        let before = world.at(|s| s.journal.looks.len());
        world.run_for(secs(290)).await;
        let probes = world.at(|s| s.journal.looks.len()) - before;
        assert!((3..=12).contains(&probes), "{probes} probes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_a_standing_connection_is_polled() {
    let world = idle(3).await;
    world.at(|s| s.faults.refuses_streams = true);
    world.run_for(secs(300)).await;
    let count = |w: &World| w.at(|s| (s.journal.looks.len(), s.journal.begun.len()));
    let before = count(&world);
    world.run_for(secs(3_600)).await;
    let (probes, writes) = (count(&world).0 - before.0, count(&world).1 - before.1);
    assert!((3 * 100..3 * 300).contains(&probes), "{probes} probes in an hour");
    assert_eq!(writes, 0);
}

// As while the rest of its Secrets are read.
#[tokio::test(start_paused = true)]
async fn the_standing_connection_stays_while_the_cluster_is_unknown() {
    let world = idle(3).await;
    let before = world.at(|s| s.journal.monitors);
    for is_unknown in [true, false] {
        world.at(|s| s.faults.clusters_unknown = is_unknown);
        world.touch("c");
        world.run_for(secs(10)).await;
    }
    assert_eq!(world.at(|s| s.journal.monitors), before);
}
