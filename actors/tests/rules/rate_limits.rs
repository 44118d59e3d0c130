//! Limits across clusters: concurrent replacements, starts per second, and Retry-After.

use etcd_operator_core::etcd::Refusal;
use etcd_operator_kubernetes::client::error::ApiFailure;

use crate::world::{Fault, World, millis, secs};

#[tokio::test(start_paused = true)]
async fn clusters_whose_new_members_find_no_node_do_not_hold_up_the_replacements_of_others() {
    let mut world = World::new(3);
    let names: Vec<String> = (0..6).map(|n| format!("c{n}")).collect();
    for name in &names {
        world.create_cluster(name, 3);
    }
    world.start_operator().await;
    for name in &names {
        world.until_settled(name, 3, secs(60)).await;
    }
    // As many as may replace a member at the same time.
    let (broken, whole) = names.split_at(5);
    for name in broken {
        world.leave_no_room(name);
        world.replace_volume(&world.members(name)[2]);
    }
    let begun = |w: &World| broken.iter().all(|name| w.standing(name).learners == 1);
    world.until("their new members wait for a node", secs(60), begun).await;
    let lost = world.members(&whole[0])[2].clone();
    world.replace_volume(&lost);
    world.until("it is being replaced", secs(30), |w| !w.members(&whole[0]).contains(&lost)).await;
    world.until_settled(&whole[0], 3, secs(60)).await;
    assert!(broken.iter().all(|name| world.standing(name).voters == 2));
}

#[tokio::test(start_paused = true)]
async fn a_member_list_that_is_too_long_to_be_read_is_reported_and_leads_to_nothing() {
    let world = World::with_formed(3).await;
    let message = "etcd's member list is longer than 64 KiB";
    world.fault(&["GuardList"], u32::MAX, Fault::Refuse(Refusal::Other(message.into())));
    // A heartbeat that cannot read the list ends the standing connection.
    world.at(|s| s.faults.refuses_streams = true);
    world.until("it is told", secs(60), |w| w.degraded("c") == "OperatorFault").await;
    assert_eq!(world.status("c").unwrap().degraded.message, message);
    let before = world.members("c");
    world.scale("c", 5);
    world.replace_volume(&before[1]);
    world.run_for(secs(1_200)).await;
    assert_eq!((world.members("c"), world.standing("c").voters), (before, 3));
    world.clear_faults();
    world.until_settled("c", 5, secs(120)).await;
}

#[tokio::test(start_paused = true)]
async fn the_work_on_a_fleet_begins_at_the_allowed_rate_however_often_it_is_touched() {
    let mut world = World::new(1);
    let names: Vec<String> = (0..60).map(|n| format!("c{n}")).collect();
    names.iter().for_each(|name| world.create_cluster(name, 1));
    world.run_for(secs(1)).await;
    world.start_operator().await;
    world.run_for(millis(25)).await;
    for expected in [20, 40, 60] {
        let begun = |name: &&String| world.at(|s| s.journal.begun.iter().any(|done| done.cluster == **name));
        assert_eq!(names.iter().filter(begun).count(), expected);
        world.touch_all();
        world.run_for(secs(1)).await;
    }
    assert_eq!(world.counter("starts_delayed"), 40);
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_a_cluster_that_needs_work_does_not_wait_for_the_settled_ones() {
    let mut world = World::new(1);
    let names: Vec<String> = (0..45).map(|n| format!("c{n}")).collect();
    names.iter().for_each(|name| world.create_cluster(name, 1));
    world.start_operator().await;
    world.run_for(secs(20)).await;
    world.stop_operator().await;
    world.create_cluster("z", 1);
    world.run_for(secs(1)).await;
    world.start_operator().await;
    world.run_for(millis(500)).await;
    assert!(world.at(|s| s.journal.begun.iter().any(|done| done.cluster == "z")));
}

#[tokio::test(start_paused = true)]
async fn clusters_that_wait_for_their_start_do_not_delay_a_stop() {
    let mut world = World::new(1);
    world.starts_per_second = 1_000;
    let names: Vec<String> = (0..40).map(|n| format!("c{n}")).collect();
    names.iter().for_each(|name| world.create_cluster(name, 1));
    world.start_operator().await;
    world.run_for(secs(20)).await;
    world.stop_operator().await;
    // Their first probes hang, so the clusters that have started keep their turns.
    names.iter().for_each(|name| world.cut_off(name, true));
    world.start_operator().await;
    world.run_for(millis(300)).await;
    let took = world.stop_operator().await;
    assert!(took < secs(10), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_replacement_that_waits_for_others_shows_in_a_metric() {
    let mut world = World::new(3);
    let names: Vec<String> = (0..6).map(|n| format!("c{n}")).collect();
    names.iter().for_each(|name| world.create_cluster(name, 3));
    world.start_operator().await;
    world.run_for(secs(60)).await;
    let delayed = |w: &World| w.counter("replacements_delayed") > 0;
    assert!(!delayed(&world));
    names.iter().for_each(|name| world.replace_volume(&world.members(name)[2]));
    world.until("the sixth waits", secs(30), delayed).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_tried_again_sooner_than_the_api_server_asks() {
    let world = World::with_cluster(1).await;
    world.fault(
        &[],
        u32::MAX,
        Fault::Api(ApiFailure::Throttled { retry_after: Some(secs(30)), message: "busy".into() }),
    );
    world.run_for(secs(5)).await;
    let tries = world.at(|s| s.journal.begun.len());
    world.clear_faults();
    world.run_for(secs(24)).await;
    assert_eq!(world.at(|s| s.journal.begun.len()), tries);
    world.until_settled("c", 1, secs(60)).await;
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_a_restart_every_cluster_is_monitored_before_the_other_members_are_probed() {
        let mut world = World::new(1);
        world.starts_per_second = 1_000;
        let names: Vec<String> = (100..220).map(|n| format!("c{n}")).collect();
        names.iter().for_each(|name| world.create_cluster(name, 2));
        world.start_operator().await;
        world.run_for(secs(10)).await;
        world.stop_operator().await;
        world.at(|s| (s.journal.looks, s.knobs.etcd_read) = (Vec::new(), millis(900)));
        world.start_operator().await;
        let probes =
            |w: &World, name: &String| w.at(|s| s.journal.looks.iter().filter(|(_, of)| of == name).count());
        world.until("each has had a probe", secs(10), |w| names.iter().all(|name| probes(w, name) > 0)).await;
        // The first 24 did not queue.
        assert_eq!(names.iter().filter(|name| probes(&world, name) == 1).count(), 96);
        // The last one fails, and no Pod event shows it.
        let last = world.at(|s| s.journal.looks.last().unwrap().1.clone());
        world.at(|s| s.faults.unheard_per_mille = 1_000);
        world.members(&last).iter().for_each(|member| world.hold(member));
        world.until("it does not wait for its turn", millis(2_500), |w| probes(w, &last) > 1).await;
        world
            .until("all members are probed", secs(10), |w| names.iter().all(|name| probes(w, name) > 1))
            .await;
    }
}
