//! When a paused rollout goes on.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    record::{Awaits, Retry},
    situation::*,
    version::EtcdVersion,
    view::*,
};

use crate::{
    fixtures::*,
    rollback::{bad, failed, rolled_back, takes, tried},
    steps::*,
};

/// The seconds until the rollback ends.
fn lasts(s: &mut ClusterSituation, every: u64) -> Option<u64> {
    let found = (1..=3_000).find(|_| {
        pass(s, every);
        s.rollback().is_none()
    });
    found.map(|times| times * every)
}

fn retry_of(s: &mut ClusterSituation) -> &mut Retry {
    s.cluster.recorded.last_good.as_mut().unwrap().retry.as_mut().unwrap()
}

#[test]
fn a_spare_voter_retries_a_crash_once_and_gets_more_time() {
    let mut s = rolled_back();
    assert_eq!(lasts(&mut s, 60), Some(120));
    record(&mut s);
    assert_eq!(restart(&mut s), 1);
    stop(&mut s, 1, None);
    assert_eq!(takes(s.clone()), Some(900));
    crash_loop(&mut s, 1);
    assert_eq!((settle(&mut s), lasts(&mut s, 600)), (1, None));
    assert!(!report(&s).progressing.message.contains("The operator tries"));
    edit(&mut s, |b| b.pod = "corrected".into());
    assert_eq!(s.cluster.recorded.last_good.unwrap().retry, None);
}

#[test]
fn no_attempt_after_a_crash_costs_a_write_and_none_follows_the_rollback_of_an_earlier_release() {
    for voters in [1, 2] {
        let mut s = healthy(voters);
        edit(&mut s, bad);
        let n = restart(&mut s);
        crash_loop(&mut s, n);
        assert_eq!((settle(&mut s), lasts(&mut s, 60)), (1, None));
        stop(&mut s, n, Some(PodFailure::Unschedulable("its node reboots".into())));
        pass(&mut s, 20);
        assert!(s.rollback().is_some());
        crash_loop(&mut s, n);
        assert_eq!(lasts(&mut s, 1), Some(1), "no write is taken anyway");
    }
    let mut one_away = rolled_back();
    stop(&mut one_away, 2, None);
    pod_of(&mut one_away.members[2]).deleting = true;
    let mut earlier = rolled_back();
    earlier.cluster.recorded.last_good.as_mut().unwrap().retry = None;
    assert_eq!([lasts(&mut one_away, 60), lasts(&mut earlier, 60)], [None; 2]);
}

#[test]
fn a_retry_for_a_member_that_is_down_is_no_request_although_an_earlier_release_has_recorded_it() {
    let mut s = rolled_back();
    retry_of(&mut s).awaits = None;
    crash_loop(&mut s, 1);
    assert!(lasts(&mut s, 60).is_some());
    assert_eq!(retry_of(&mut s).awaits, Some(Awaits::Request));
}

/// A member gets the spec, finds no node, and goes back.
fn fail_without_node(s: &mut ClusterSituation, why: &str) {
    let n = restart(s);
    stop(s, n, Some(PodFailure::Unschedulable(why.into())));
    pass(s, 900);
    assert_eq!(restart(s), n);
    serve(s, n);
    record(s);
}

fn had_no_node(voters: u64, why: &str) -> ClusterSituation {
    let mut s = healthy(voters);
    edit(&mut s, bad);
    fail_without_node(&mut s, why);
    s
}

/// Creates the trial that the operator asks for. Its Pod is unschedulable for this reason.
fn create_trial(s: &mut ClusterSituation, why: &str) {
    let ClusterDecision::Act(ClusterAction::CreateTrial { revision }) = decide(s) else {
        panic!("{:?}", decide(s))
    };
    let mut m = newcomer(9);
    (m.member.waiting, m.member.trial, m.member.created) = (true, Some(revision), s.now);
    let trouble = Some(PodFailure::Unschedulable(why.into()));
    m.pod = Presence::Present(PodView { node: None, ip: None, trouble, ..idle_pod(9) });
    s.trials.push(m);
}

/// The trial Pod starts, and its member is deleted.
fn pass_trial(s: &mut ClusterSituation) {
    let pod = pod_of(&mut s.trials[0]);
    (pod.node, pod.trouble, pod.waits_to_join) = (Some("new".into()), None, true);
    record(s);
    assert!(deletes_trial(s));
    s.trials.clear();
    record(s);
}

fn deletes_trial(s: &ClusterSituation) -> bool {
    matches!(decide(s), ClusterDecision::Act(ClusterAction::DeleteMember { name, .. }) if name.as_str() == "m9")
}

#[test]
fn a_pod_without_a_node_is_retried_only_after_a_trial_pod_has_started_and_only_once() {
    for voters in [1, 2, 3] {
        let mut s = had_no_node(voters, "Insufficient cpu");
        create_trial(&mut s, "Insufficient cpu");
        assert_has(&report(&s).progressing.message, &["when a trial Pod has started"]);
        assert_eq!((lasts(&mut s, 600), decide(&s)), (None, ClusterDecision::Settled));
        pass_trial(&mut s);
        fail_without_node(&mut s, "Insufficient cpu");
        assert_eq!((lasts(&mut s, 600), decide(&s)), (None, ClusterDecision::Settled));
    }
}

#[test]
fn a_trial_pod_gives_way_to_a_voter_and_to_another_spec() {
    let mut s = had_no_node(3, "Insufficient cpu");
    create_trial(&mut s, "Insufficient cpu");
    let mut evicted = s.clone();
    stop(&mut evicted, 2, Some(PodFailure::Unschedulable("Insufficient cpu".into())));
    edit(&mut s, |b| b.pod = "corrected".into());
    assert!(deletes_trial(&evicted) && deletes_trial(&s));
}

#[test]
fn a_nomination_ends_a_trial_only_if_its_pod_may_preempt_a_voter() {
    let mut s = had_no_node(3, "Insufficient cpu");
    create_trial(&mut s, "Insufficient cpu");
    pod_of(&mut s.trials[0]).nominated = true;
    record(&mut s);
    assert!(!deletes_trial(&s));
    let pause = s.cluster.recorded.last_good.as_mut().unwrap().rollback.as_mut().unwrap();
    pause.why = "no PriorityClass with name high was found".into();
    record(&mut s);
    assert!(deletes_trial(&s));
    s.trials.clear();
    record(&mut s);
    assert_eq!(s.rollback(), None);
}

#[test]
fn no_trial_pod_speaks_for_a_member_that_its_volume_ties_to_a_full_node() {
    let why = "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had volume node affinity conflict.";
    let mut s = had_no_node(1, why);
    assert_eq!((lasts(&mut s, 600), decide(&s)), (None, ClusterDecision::Settled));
}

#[test]
fn a_spare_voter_retries_if_an_anti_affinity_keeps_the_trial_pod_out() {
    for (voters, retries) in [(3, true), (1, false)] {
        let mut s = had_no_node(voters, "Insufficient cpu");
        create_trial(&mut s, "3 node(s) didn't match pod anti-affinity rules");
        assert_eq!(lasts(&mut s, 60).is_some(), retries);
    }
}

#[test]
fn the_rollout_pauses_again_if_the_only_member_serves_before_a_retry_in_an_outage_has_reached_it() {
    let mut s = had_no_node(1, "no node");
    let cause = s.rollback().unwrap().1.why.clone();
    crash_loop(&mut s, 0);
    record(&mut s);
    serve(&mut s, 0);
    assert_eq!((s.rollback(), next(&s)), (None, None));
    record(&mut s);
    assert_eq!(s.rollback().unwrap().1.why, cause);
    assert_eq!((lasts(&mut s, 600), next(&s)), (None, None));
}

#[test]
fn the_retry_that_an_earlier_release_has_planned_needs_a_trial_pod_too() {
    let mut s = had_no_node(1, "no node");
    retry_of(&mut s).awaits = None;
    let mut older = s.clone();
    retry_of(&mut older).awaits = Some(Awaits::Request);
    assert_eq!((lasts(&mut older, 600), decide(&older)), (None, ClusterDecision::Settled));
    assert_eq!(decide(&s), ClusterDecision::Settled, "before the time that it has planned");
    assert_eq!(lasts(&mut s, 600), None);
    create_trial(&mut s, "no node");
    pass_trial(&mut s);
    assert_eq!(next(&s), Some(0));
}

#[test]
fn a_member_that_is_healthy_after_all_ends_the_rollback() {
    let mut s = healthy(1);
    edit(&mut s, bad);
    restart(&mut s);
    crash_loop(&mut s, 0);
    record(&mut s);
    serve(&mut s, 0);
    assert_eq!((settle(&mut s), target(&s).pod.as_str()), (0, "bad"));
}

#[test]
fn another_revision_or_a_requested_restart_tries_again() {
    let again: [fn(&mut ClusterSituation); 2] = [
        |s| edit(s, |b| b.version = Some(EtcdVersion::new(3, 6, 17))),
        |s| s.cluster.restart = Some("noon".into()),
    ];
    for change in again {
        let mut s = rolled_back();
        change(&mut s);
        assert_eq!((settle(&mut s), target(&s).pod.as_str()), (3, "bad"));
        assert_eq!(s.cluster.recorded.last_good, None);
    }
}

#[test]
fn a_member_that_fails_with_both_specs_alternates() {
    let mut s = failed(bad);
    record(&mut s);
    assert_eq!(restart(&mut s), 1);
    assert_eq!(lasts(&mut s, 1), Some(60));
    record(&mut s);
    assert_eq!((restart(&mut s), target(&s).pod.as_str()), (1, "bad"));
}

#[test]
fn a_spec_is_tried_again_at_once_if_members_fail_without_it_in_an_outage() {
    let stands = |down: &[usize], trouble: Option<PodFailure>| {
        let mut s = rolled_back();
        for n in down {
            stop(&mut s, *n, trouble.clone());
            s.members[*n].crash_loop_at = Some(s.now);
        }
        pass(&mut s, 30);
        s.rollback().is_some()
    };
    let killed = || Some(PodFailure::OutOfMemory);
    assert!(!stands(&[0, 2], killed()) && !stands(&[0, 1, 2], killed()));
    assert!(stands(&[0], killed()), "there is a quorum");
    assert!(stands(&[0, 2], None), "their nodes may be rebooting");
    assert!(!stands(&[0, 2], Some(PodFailure::Unschedulable("no node".into()))));
    assert!(stands(&[0, 2], Some(PodFailure::CrashLooping("walpb: crc mismatch".into()))));
}

#[test]
fn a_pause_of_an_earlier_release_restarts_no_member_and_ends_with_any_edit() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    assert_eq!(restart(&mut s), 2);
    crash_loop(&mut s, 2);
    settle(&mut s);
    // It recorded the last good settings as the target, and no digest.
    s.cluster.recorded.target.as_mut().unwrap().blueprint = blueprint();
    s.cluster.recorded.last_good.as_mut().unwrap().rollback.as_mut().unwrap().revision.clear();
    assert_eq!((next(&s), settle(&mut s), s.rollback().is_some()), (None, 0, true));
    edit(&mut s, |_| {});
    assert_eq!(settle(&mut s), 2);
}

#[test]
fn a_crash_during_a_pause_counts_against_the_next_retry() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    assert_eq!(restart(&mut s), 2);
    stop(&mut s, 2, Some(PodFailure::ImageNotFound("not found".into())));
    pass(&mut s, 60);
    let crashed =
        |s: &ClusterSituation| s.cluster.recorded.last_good.as_ref().unwrap().retry.unwrap().crashed;
    assert!(!crashed(&s));
    stop(&mut s, 1, Some(PodFailure::CrashLooping("etcd exited with code 255".into())));
    record(&mut s);
    assert!(!crashed(&s), "its node may have rebooted");
    stop(&mut s, 1, Some(PodFailure::OutOfMemory));
    record(&mut s);
    assert!(crashed(&s));
}

#[test]
fn a_second_crash_uses_up_the_retry_whichever_member_has_paused_the_rollout() {
    for first in [1, 2] {
        let mut s = tried(bad, None);
        serve(&mut s, 1);
        assert_eq!(restart(&mut s), 2);
        crash_loop(&mut s, first);
        record(&mut s);
        assert!(s.rollback().is_some());
        (retry_of(&mut s).attempts, retry_of(&mut s).awaits) = (1, None);
        crash_loop(&mut s, 3 - first);
        record(&mut s);
        assert_eq!(retry_of(&mut s).awaits, Some(Awaits::Request), "{first}");
    }
}

#[test]
fn a_pod_that_predates_its_spec_restarts_in_a_pause_only_for_a_quota_or_certificates() {
    let restarts = |change: fn(&mut PodView)| {
        let mut s = rolled_back();
        let pod = pod_of(&mut s.members[2]);
        pod.outdated = true;
        change(pod);
        next(&s)
    };
    assert_eq!(restarts(|_| {}), None);
    assert_eq!(restarts(|pod| pod.lacks_certificates = true), Some(2));
    assert_eq!(restarts(|pod| pod.quota = Some(GIB)), Some(2));
}
