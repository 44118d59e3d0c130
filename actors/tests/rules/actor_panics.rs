//! A panic crashes only one actor, which is restarted with backoff. All other actors keep running.

use etcd_operator_core::time::{Time, timeouts};

use crate::world::{Fault, MembershipCall, Rule, World, secs};

/// The pauses between panics, in whole seconds.
fn pauses(panics: &[Time]) -> Vec<u64> {
    panics.windows(2).map(|w| w[1].since(w[0]).as_secs()).collect()
}

const DOUBLING: [u64; 19] =
    [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300, 300, 300, 300, 300, 300, 300, 300];

async fn survives_twenty_panics(point: &'static str) {
    let mut world = World::with_formed(3).await;
    world.create_cluster("other", 1);
    world.until_settled("other", 1, secs(30)).await;
    let member = (point == "MemberTurn").then(|| world.members("c")[0].clone());
    let rule = Rule { verbs: vec![point], cluster: Some("c".into()), member, times: 20, fault: Fault::Panic };
    world.at(|s| s.faults.rules.push(rule));
    // An idle cluster would not reconcile, and so not panic.
    world.at(|s| s.faults.refuses_streams = true);
    world.until("the first panic", secs(60), |w| w.at(|s| !s.journal.panics.is_empty())).await;
    // The neighbours do not feel it.
    world.scale("other", 3);
    world.until_settled("other", 3, secs(30)).await;
    let told = |w: &World| w.degraded("c") == "OperatorFault";
    // A supervisor that fails in each turn cannot write the status; the log and the metric tell.
    if point != "SupervisorTurn" {
        world.until("it is told", secs(30), told).await;
    }
    world.until("twenty panics", secs(6_000), |w| w.at(|s| s.journal.panics.len()) == 20).await;
    let panics = world.at(|s| s.journal.panics.clone());
    // A turn that fails comes at once after the start, or, the guard's, with the next question.
    for (pause, least) in pauses(&panics).into_iter().zip(DOUBLING) {
        let late = if point == "GuardList" { 40 } else { 1 };
        assert!((least..=least + late).contains(&pause), "{:?}", pauses(&panics));
    }
    assert!(world.operator_lives());
    world.until("it is told", secs(301), told).await;
    world.until("it is started again", secs(301), |w| w.counter("actor_restarts") == 20).await;
    world.run_for(secs(301)).await;
    world.scale("c", 4);
    world.until_settled("c", 4, secs(60)).await;
    world.until("the fault is over", secs(120), |w| w.degraded("c") == "Reconciled").await;
    world.stop_operator().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_actor_that_panics_twenty_times_is_started_again_each_time_and_alone() {
    survives_twenty_panics("MemberTurn").await;
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_panics_twenty_times_is_started_again_each_time_and_alone() {
    survives_twenty_panics("GuardList").await;
}

#[tokio::test(start_paused = true)]
async fn a_supervisor_that_panics_twenty_times_is_started_again_each_time_and_alone() {
    survives_twenty_panics("SupervisorTurn").await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_inside_an_effect_is_a_fault_like_any_other() {
    for verb in ["WriteStatus", "CreateMember", "CreatePvc", "CreatePod", "PatchPod", "WriteMemberStatus"] {
        let world = World::with_cluster(1).await;
        world.fault(&[verb], 1, Fault::Panic);
        world.until_settled("c", 1, secs(120)).await;
        assert_eq!(world.at(|s| s.journal.panics.len()), 1, "{verb}");
        assert_eq!(world.counter("actor_restarts"), 1, "{verb}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_actor_that_outlived_a_guard_asks_the_next_one() {
    let world = World::with_formed(1).await;
    world.scale("c", 3);
    world.fault(&["GuardList"], 1, Fault::Panic);
    world.until("the guard fell", secs(60), |w| w.at(|s| s.journal.panics.len()) == 1).await;
    let fallen = world.at(|s| s.guards);
    world.until_settled("c", 3, secs(60)).await;
    assert_eq!(world.at(|s| s.guards), fallen + 1);
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_dies_during_a_promotion_is_restarted_and_no_other_change_overlaps_it() {
    // The promotion is carried out after the death, and the fifth member then wants to be added.
    let late = Fault::Late { answer: secs(7), lands: secs(2) };
    for (actor, fault, dies_in) in [
        ("member", late.clone(), Some("Probe")),
        ("guard", Fault::PanicInFlight(secs(2)), None),
        ("supervisor", late, Some("SupervisorTurn")),
    ] {
        let world = World::with_formed(3).await;
        let before = world.calls().len();
        world.fault(&["MemberPromote"], 1, fault);
        world.scale("c", 5);
        let promotion = |w: &World| w.calls().into_iter().skip(before).find(|c| c.verb == "MemberPromote");
        world.until("a promotion is sent", secs(30), |w| promotion(w).is_some()).await;
        let MembershipCall { member, sent, .. } = promotion(&world).unwrap();
        if let Some(verb) = dies_in {
            let member = (actor == "member").then(|| member.clone());
            let rule = Rule { verbs: vec![verb], cluster: None, member, times: 1, fault: Fault::Panic };
            world.at(|s| s.faults.rules.push(rule));
            world.touch("c");
        }
        world.until_settled("c", 5, secs(120)).await;

        let died = world.at(|s| s.journal.panics.clone());
        assert!(died.len() == 1 && died[0] < sent + secs(2), "{actor}: {died:?} after {sent:?}");
        assert!(world.metrics().contains(&format!("actor_restarts_total{{actor=\"{actor}\"}} 1")), "{actor}");
        let is_other =
            |c: &MembershipCall| c.sent >= sent && (c.verb, &c.member) != ("MemberPromote", &member);
        let next = world.calls().into_iter().find(is_other).unwrap();
        assert!(next.sent >= sent + timeouts::AMBIGUOUS_CALL, "{actor}: {next:?} after {sent:?}");
    }
}
