//! The status is correct within seconds, even while actions are slow or failing.

use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::json;

use crate::world::{Fault, Kind, World, secs};

/// Everything but the status itself.
const EFFECTS: [&str; 12] = [
    "PutService",
    "CreateMember",
    "DeleteMember",
    "CreatePvc",
    "CreatePod",
    "PatchPod",
    "DeletePod",
    "EvictPod",
    "DeletePvc",
    "RecordJoin",
    "Release",
    "WriteMemberStatus",
];

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_members_are_all_silent_is_unreachable_within_seconds() {
    let world = World::with_formed(3).await;
    world.run_for(secs(100)).await;
    world.mute("c", true);
    let took = world.until("it is told", secs(60), |w| w.available("c") == "ClusterUnreachable").await;
    assert!(took <= secs(15), "{took:?}");
    let pods = world.all(Kind::Pod).len();
    let looks = |w: &World| w.at(|s| s.journal.looks.len());
    let before = looks(&world);
    world.run_for(secs(3_600)).await;
    // Once in ten seconds for each member, less a fifth of jitter.
    let an_hour = looks(&world) - before;
    assert!(an_hour <= 3 * 500, "{an_hour} looks in an hour");
    assert_eq!(world.all(Kind::Pod).len(), pods, "nothing is rebuilt without being asked");
    world.mute("c", false);
    let took = world.until("it is told", secs(60), |w| w.available("c") == "QuorumHealthy").await;
    assert!(took <= secs(15), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_is_reported_within_seconds() {
    let world = World::with_formed(3).await;
    world.run_for(secs(100)).await;
    let members = world.members("c");
    world.hold(&members[0]);
    world.hold(&members[2]);
    let took = world.until("it is told", secs(60), |w| w.available("c") == "QuorumLost").await;
    assert!(took <= secs(15), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn the_status_stays_true_while_every_other_write_fails() {
    for fault in [
        Fault::Api(ApiFailure::Forbidden("no".into())),
        Fault::Api(ApiFailure::Unreachable("refused".into())),
        Fault::LostRequest(secs(10)),
        Fault::Never,
    ] {
        let world = World::with_formed(3).await;
        world.fault(&EFFECTS, u32::MAX, fault.clone());
        world.scale("c", 5);
        world.run_for(secs(100)).await;
        world.mute("c", true);
        let took = world.until("it is told", secs(60), |w| w.available("c") == "ClusterUnreachable").await;
        assert!(took <= secs(15), "{fault:?}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_are_refused_are_reported_with_the_servers_message() {
    let world = World::with_formed(1).await;
    world.fault(&["CreateMember"], u32::MAX, Fault::Api(ApiFailure::Forbidden("etcdmembers".into())));
    world.scale("c", 3);
    world.until("it is told", secs(60), |w| w.degraded("c") == "ObjectRefused").await;
    assert!(world.status("c").unwrap().degraded.message.contains("etcdmembers"));
    world.clear_faults();
    world.until_settled("c", 3, secs(180)).await;
    world.until("it is over", secs(120), |w| w.degraded("c") == "Reconciled").await;
}

// A quota or a policy refuses a member's Pod.
#[tokio::test(start_paused = true)]
async fn a_refused_pod_is_reported_with_the_servers_message_and_the_member() {
    let world = World::with_formed(1).await;
    let message = "exceeded quota: pods=1".to_owned();
    world.fault(&["CreatePod"], u32::MAX, Fault::Api(ApiFailure::Forbidden(message.clone())));
    world.scale("c", 2);
    let took = world.until("it is told", secs(60), |w| w.degraded("c") == "ObjectRefused").await;
    assert!(took <= secs(15), "{took:?}");
    let told = world.status("c").unwrap().degraded.message;
    let newcomer = world.members("c").pop().unwrap();
    assert!(told.contains(&message) && told.contains(&newcomer), "{told}");
    assert_eq!(world.available("c"), "QuorumAvailable", "one of two wanted serves");
    world.clear_faults();
    world.until_settled("c", 2, secs(180)).await;
    world.until("it is over", secs(120), |w| w.degraded("c") == "Reconciled").await;
}

#[tokio::test(start_paused = true)]
async fn a_situation_that_does_not_change_is_written_once() {
    let world = World::with_formed(3).await;
    world.hold(&world.members("c")[0].clone());
    world.run_for(secs(60)).await;
    let before = world.done().len();
    world.run_for(secs(3_600)).await;
    assert_eq!(world.done().len(), before, "{:?}", world.done().split_off(before));
}

#[tokio::test(start_paused = true)]
async fn a_status_converges_while_somebody_else_writes_the_cluster_every_second() {
    let world = World::with_cluster(3).await;
    for second in 0..120 {
        world.run_for(secs(1)).await;
        world.annotate("c", "example.com/second", &second.to_string());
    }
    assert!(world.is_settled("c", 3), "{:?}", world.status("c"));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_operator_whose_first_probes_time_out_writes_nothing() {
    let mut world = World::with_formed(3).await;
    world.kill_operator().await;
    let written = |w: &World| (w.done().len(), w.at(|s| s.journal.told.len()));
    let before = written(&world);
    world.cut_off("c", true);
    world.start_operator().await;
    world.run_for(secs(20)).await;
    // The members' next probes come at different times.
    world.cut_off("c", false);
    world.run_for(secs(120)).await;
    assert_eq!(written(&world), before, "{:?}", world.done().split_off(before.0));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_operator_reports_a_lost_quorum_within_seconds() {
    let mut world = World::with_formed(3).await;
    world.kill_operator().await;
    world.members("c")[..2].iter().for_each(|member| world.hold(member));
    world.start_operator().await;
    world.until("it is told", secs(5), |w| w.available("c") == "QuorumLost").await;
}

// By Event, log and metric, under the one reason that the condition gives.
#[tokio::test(start_paused = true)]
async fn a_spec_that_may_do_harm_is_reported_once_and_again_after_it_has_changed() {
    let mut world = World::with_formed(1).await;
    let told =
        |w: &World| w.at(|s| s.journal.told.iter().filter(|t| t.contains("RetentionNotRevisions")).count());
    let metric =
        r#"{namespace="ns",etcd_cluster="c",condition="SpecWarnings",reason="RetentionNotRevisions"} 1"#;
    let retain = |world: &World, retention: &str| {
        let options = json!({"autoCompactionMode": "revision", "autoCompactionRetention": retention});
        world.edit_spec("c", json!({"options": options}));
    };
    assert!(!world.metrics().contains("SpecWarnings"));
    retain(&world, "1h");
    world.run_for(secs(600)).await;
    assert_eq!((told(&world), world.counter("spec_warnings")), (1, 1));
    assert!(world.metrics().contains(metric), "{}", world.metrics());
    retain(&world, "2h");
    world.run_for(secs(600)).await;
    assert_eq!((told(&world), world.counter("spec_warnings")), (2, 2));
    world.kill_operator().await;
    world.start_operator().await;
    world.run_for(secs(600)).await;
    assert_eq!(told(&world), 2, "a restart sends no Event");
    retain(&world, "1000");
    world.run_for(secs(60)).await;
    assert_eq!(told(&world), 2);
    assert!(!world.metrics().contains("SpecWarnings"), "it is over");
}
