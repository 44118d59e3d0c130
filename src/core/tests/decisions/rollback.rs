//! A member that fails with a spec goes back.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterDecision, MemberDecision, Wait},
    condition::ConditionStatus,
    etcd::Probe,
    reason::Reason,
    record::LastGood,
    situation::*,
    spec::{Blueprint, Drift},
    time::Time,
    version::EtcdVersion,
    view::*,
};

use crate::{fixtures::*, steps::*};

const NEXT_MINOR: Option<EtcdVersion> = Some(EtcdVersion::new(3, 7, 3));

pub(crate) fn bad(b: &mut Blueprint) {
    b.pod = "bad".into();
}

/// `m1` has just been restarted with the edit, and does not serve.
pub(crate) fn tried(change: fn(&mut Blueprint), trouble: Option<PodFailure>) -> ClusterSituation {
    let mut s = healthy(3);
    edit(&mut s, change);
    assert_eq!(restart(&mut s), 1);
    stop(&mut s, 1, trouble);
    s
}

/// `m1` keeps crashing with the edit.
pub(crate) fn failed(change: fn(&mut Blueprint)) -> ClusterSituation {
    let mut s = tried(change, None);
    crash_loop(&mut s, 1);
    s
}

pub(crate) fn rolled_back() -> ClusterSituation {
    let mut s = failed(bad);
    assert_eq!(settle(&mut s), 1);
    s
}

/// The seconds until the rollback is recorded.
pub(crate) fn takes(mut s: ClusterSituation) -> Option<u64> {
    (0..1_000).find(|second| {
        pass(&mut s, u64::from(*second > 0));
        s.rollback().is_some()
    })
}

#[test]
fn each_kind_of_failure_has_its_own_time_until_the_rollback() {
    let crash = |message: &str| Some(PodFailure::CrashLooping(message.into()));
    let no_node = || Some(PodFailure::Unschedulable("no node".into()));
    for (trouble, seconds) in [
        (crash("flag provided but not defined"), 0),
        (Some(PodFailure::ImageNotFound("etcd:v3.6.99: not found".into())), 20),
        (Some(PodFailure::OutOfMemory), 60),
        (crash("exit 2"), 60),
        (None, 60),
        (Some(PodFailure::ImagePull("i/o timeout".into())), 900),
        (Some(PodFailure::Misconfigured("secret \"late\" not found".into())), 900),
        (no_node(), 900),
    ] {
        assert_eq!(takes(tried(bad, trouble.clone())), Some(seconds), "{trouble:?}");
    }
    let mut refused = tried(bad, None);
    (refused.members[1].pod, refused.members[1].refused) = (Presence::Absent, Some("exceeded quota".into()));
    let mut no_sandbox = tried(bad, None);
    let pod = pod_of(&mut no_sandbox.members[1]);
    (pod.ip, pod.started) = (None, false);
    let mut impatient = tried(bad, no_node());
    impatient.cluster.pending_timeout = Duration::from_secs(30);
    assert_eq!([failed(bad), refused, no_sandbox, impatient].map(takes), [0, 20, 900, 30].map(Some));
    assert_eq!(takes(tried(bad, crash("walpb: crc mismatch"))), None, "no spec damages data");
}

#[test]
fn each_stage_of_a_slow_pod_starts_the_clock_again_and_only_a_third_crash_is_a_loop() {
    let (mut s, mut now) = (tried(bad, None), NOW);
    let mut memory = remembered(&s);
    let mut after = |seconds, change: fn(&mut PodView)| {
        now = now + Duration::from_secs(seconds);
        change(pod_of(&mut s.members[1]));
        let measured = ClusterSituation {
            sizes_outdated: false,
            ..(*memory.situation(&observed(&s), now).unwrap()).clone()
        };
        report(&measured).progressing.reason == Reason::RolledBack
    };
    assert!(!after(0, |pod| (pod.node, pod.ip, pod.started) = (None, None, false)));
    assert!(!after(899, |pod| pod.node = Some("new".into())));
    assert!(!after(899, |pod| pod.ip = Some([10, 0, 0, 9].into())));
    assert!(!after(899, |pod| pod.running = true));
    assert!(!after(59, |pod| (pod.running, pod.trouble) = (false, Some(PodFailure::OutOfMemory))));
    assert!(!after(600, |_| ()), "after a reboot, the container may wait for its volume");
    assert!(!after(1, |pod| pod.restarts = 1));
    assert!(!after(10, |pod| (pod.restarts, pod.running) = (2, true)));
    assert!(after(1, |pod| pod.running = false));
}

#[test]
fn a_new_member_that_waits_for_the_guard_has_not_failed() {
    let fails = |ip| {
        let mut s = healthy(3);
        edit(&mut s, bad);
        let pod = PodView { ip, started: false, instruction: Some(JoinInstruction::Wait), ..idle_pod(3) };
        s.members
            .push(MemberFacts { pod: Presence::Present(PodView { running: false, ..pod }), ..newcomer(3) });
        let (mut memory, seen) = (remembered(&s), observed(&s));
        memory.situation(&seen, NOW);
        let later = memory.situation(&seen, NOW + Duration::from_secs(900)).unwrap();
        matches!(later.members[3].state, etcd_operator_core::state::MemberState::Failed(_))
    };
    assert_eq!([pod(3).ip, None].map(fails), [false, true]);
}

#[test]
fn a_large_database_gets_the_time_to_load() {
    let mut s = tried(bad, None);
    fill(&mut s, 500);
    assert_eq!(takes(s), Some(60 + 104));
}

#[test]
fn the_failed_member_goes_back_and_the_status_says_why() {
    let mut s = rolled_back();
    pass(&mut s, 59);
    assert!(s.members.iter().all(|m| m.member.blueprint == blueprint()));
    let r = report(&s);
    assert_eq!(
        (decide(&s), r.accepted, r.degraded.status),
        (ClusterDecision::Settled, false, ConditionStatus::False)
    );
    assert_eq!((r.progressing.status, r.progressing.reason), (ConditionStatus::False, Reason::RolledBack));
    assert_has(&r.progressing.message, &["member m1", "more memory than its limit", "kubectl etcd restart"]);
}

#[test]
fn a_healthy_member_keeps_the_spec_also_while_it_is_evicted_and_the_rollout_ends_later() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    assert_eq!(restart(&mut s), 2);
    crash_loop(&mut s, 2);
    assert_eq!(settle(&mut s), 1);
    let mut evicted = s.clone();
    stop(&mut evicted, 1, Some(PodFailure::Unschedulable("no node".into())));
    assert_eq!((settle(&mut evicted), s.members[1].member.blueprint.pod.as_str()), (0, "bad"));
    pass(&mut s, 60);
    assert_eq!(settle(&mut s), 0, "no member has run with the spec for ten minutes");
    s.members[2].serving_since = Some(s.now);
    pass(&mut s, 540);
    assert_eq!(settle(&mut s), 0, "the member that has crashed has not served for ten minutes");
    pass(&mut s, 60);
    assert_eq!((settle(&mut s), s.cluster.recorded.last_good), (2, None));
}

#[test]
fn a_member_that_has_crashed_with_new_settings_holds_the_next_one_for_ten_minutes() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    s.members[1].starts.crashed = Some(s.now);
    pass(&mut s, 599);
    assert_eq!((next(&s), s.rollback()), (None, None));
    assert_has(
        &report(&s).progressing.message,
        &["crashed with the new settings", "member m1", "10 minutes"],
    );
    let mut corrected = s.clone();
    edit(&mut corrected, |b| b.pod = "more memory".into());
    pass(&mut s, 1);
    assert_eq!([next(&corrected), next(&s)], [Some(1), Some(2)]);
}

#[test]
fn a_pod_that_preempts_others_outlasts_their_grace_period_in_an_outage() {
    let mut s = tried(bad, Some(PodFailure::Unschedulable("Insufficient cpu".into())));
    stop(&mut s, 2, None);
    let pod = pod_of(&mut s.members[1]);
    (pod.node, pod.ip, pod.nominated) = (None, None, true);
    assert_eq!(takes(s), Some(60));
}

#[test]
fn the_only_member_does_not_restart_for_a_successor_that_other_pods_keep_out() {
    let mut s = cluster(1, vec![voter(0), joined(3)]);
    edit(&mut s, |b| b.pod = "another pool".into());
    s.members[1].member.blueprint = target(&s);
    stop(
        &mut s,
        1,
        Some(PodFailure::Unschedulable("didn't satisfy existing pods anti-affinity rules".into())),
    );
    pass(&mut s, 600);
    assert_ne!(next(&s), Some(0));
}

#[test]
fn etcd_that_loads_its_database_after_a_crash_gets_its_time_in_an_outage() {
    let mut s = healthy(1);
    edit(&mut s, bad);
    restart(&mut s);
    stop(&mut s, 0, Some(PodFailure::OutOfMemory));
    s.members[0].crash_loop_at = None;
    let mut loading = s.clone();
    pod_of(&mut loading.members[0]).running = true;
    assert_eq!([s, loading].map(takes), [Some(45), Some(900)]);
}

#[test]
fn two_voters_restart_beside_a_stalled_member_only_on_request_or_if_they_keep_it_out() {
    let restarts = |why: &str, request: Option<&str>| {
        let mut s = cluster(3, vec![voter(0), voter(1), joined(3)]);
        s.cluster.restart = request.map(Into::into);
        edit(&mut s, |b| b.pod = "relaxed".into());
        (s.members[2].member.blueprint, s.members[2].member.restart) =
            (target(&s), s.cluster.restart.clone());
        stop(&mut s, 2, Some(PodFailure::Unschedulable(why.into())));
        pass(&mut s, 60);
        next(&s)
    };
    let kept_out = "0/2 nodes are available: 2 node(s) didn't satisfy existing pods anti-affinity rules.";
    assert_eq!(
        [restarts("no node", None), restarts("no node", Some("now")), restarts(kept_out, None)],
        [None, Some(1), Some(1)]
    );
}

#[test]
fn a_member_that_went_back_gets_its_time_while_another_tries_the_spec() {
    let mut s = failed(bad);
    crash_loop(&mut s, 2);
    record(&mut s);
    assert_eq!(restart(&mut s), 1);
    stop(&mut s, 1, Some(PodFailure::Unschedulable("no node yet".into())));
    record(&mut s);
    record(&mut s);
    assert_eq!((restart(&mut s), next(&s)), (2, None));
}

#[test]
fn a_lost_member_is_replaced_whatever_min_ready_seconds_says() {
    for (is_lost, creates) in [(true, true), (false, false)] {
        let mut s = tried(bad, None);
        serve(&mut s, 1);
        (s.cluster.min_ready, s.members[1].serving_since) = (Duration::from_secs(1_800), Some(s.now));
        if is_lost {
            s.members.pop();
            s.list = cluster(0, s.members.clone()).list;
        } else {
            s.cluster.replicas = 4;
        }
        settle(&mut s);
        assert_eq!(s.members.len() == s.cluster.replicas, creates);
    }
}

#[test]
fn a_member_that_crashes_with_both_specs_is_replaced_although_no_other_has_the_old_one() {
    let mut s = healthy(3);
    edit(&mut s, bad);
    (0..2).for_each(|_| _ = step(&mut s));
    assert_eq!(restart(&mut s), 0);
    crash_loop(&mut s, 0);
    record(&mut s);
    assert_eq!(restart(&mut s), 0);
    stop(&mut s, 0, Some(PodFailure::CrashLooping("exit 2".into())));
    let pod = pod_of(&mut s.members[0]);
    pod.restarts = 5;
    s.members[0].last_up = Some(last_up(pod.uid.clone().as_str(), 0));
    assert_eq!(step(&mut s), Some("DeleteMember"));
}

#[test]
fn a_member_that_knows_the_leader_and_never_serves_goes_back_through_the_guard() {
    let mut s = tried(bad, None);
    s.members[1].probe = Probe::Answered { at: NOW, status: status(1), linearizable: false };
    pass(&mut s, 60);
    record(&mut s);
    let mut permitted = s.clone();
    assert_eq!((restart(&mut permitted), target(&s)), (1, blueprint()));
    permitted.members[1].pod = s.members[1].pod.clone();
    assert_eq!(member_in(&permitted, 1).restart, RestartMethod::Evict);
}

#[test]
fn a_failed_edit_that_is_taken_back_leaves_no_trace() {
    let mut s = rolled_back();
    edit(&mut s, |b| *b = blueprint());
    assert_eq!((settle(&mut s), s.cluster.recorded), (0, healthy(3).cluster.recorded));
}

#[test]
fn a_correction_is_not_blamed_for_the_failure_before_it_and_keeps_the_last_good_spec() {
    let mut s = failed(bad);
    edit(&mut s, |b| b.pod = "corrected".into());
    record(&mut s);
    assert_eq!((restart(&mut s), target(&s).pod.as_str()), (1, "corrected"));
    pass(&mut s, 60);
    assert_eq!(s.rollback().unwrap().0, &blueprint());
}

#[test]
fn a_correction_that_waits_for_database_sizes_is_not_blamed_either() {
    let mut s = ClusterSituation { sizes_outdated: true, ..failed(bad) };
    s.cluster.has_quota = true;
    fill(&mut s, 150);
    edit(&mut s, |b| (b.pod, b.quota) = ("corrected".into(), 100 << 20));
    assert_eq!((target(&s).pod.as_str(), s.rollback().is_some()), ("bad", false));
    s.sizes_outdated = false;
    record(&mut s);
    assert_eq!((restart(&mut s), target(&s).pod.as_str()), (1, "corrected"));
}

#[test]
fn the_quota_and_the_number_of_members_are_not_taken_back() {
    let mut s = failed(|b| (b.pod, b.quota) = ("bad".into(), 3 * GIB));
    s.cluster.replicas = 5;
    settle(&mut s);
    assert_eq!((target(&s), s.members.len()), (Blueprint { quota: 3 * GIB, ..blueprint() }, 5));
}

#[test]
fn a_minor_is_taken_back_only_while_a_member_has_never_run_it() {
    let mut first = failed(|b| b.version = NEXT_MINOR);
    assert_eq!((settle(&mut first), target(&first)), (1, blueprint()));
    for (trouble, version) in [
        (PodFailure::OutOfMemory, NEXT_MINOR),
        (PodFailure::ImageNotFound("not found".into()), blueprint().version),
    ] {
        let mut s = healthy(1);
        s.members[0].member.recorded.version = blueprint().version;
        edit(&mut s, |b| b.version = NEXT_MINOR);
        restart(&mut s);
        stop(&mut s, 0, Some(trouble));
        pass(&mut s, 60);
        record(&mut s);
        assert_eq!(target(&s).version, version);
        assert_eq!(report(&s).progressing.reason == Reason::RolledBack, version != NEXT_MINOR);
    }
}

#[test]
fn a_failure_after_the_member_has_served_again_does_not_bring_the_failed_spec_back() {
    let mut s = rolled_back();
    crash_loop(&mut s, 1);
    record(&mut s);
    record(&mut s);
    assert!(s.rollback().is_some() && target(&s).pod != "bad");
}

#[test]
fn a_correction_is_not_blamed_for_the_refusal_of_the_pod_before_it() {
    let mut s = healthy(3);
    let m = &mut s.members[1];
    (m.pod, m.probe, m.refused) = (Presence::Absent, unknown(), Some("forbidden".into()));
    edit(&mut s, bad);
    bad(&mut s.members[1].member.blueprint);
    assert_eq!(takes(s), None);
}

#[test]
fn a_spec_that_hangs_is_taken_back_and_reaches_no_other_member_although_the_quorum_goes_meanwhile() {
    let mut s = tried(bad, None);
    stop(&mut s, 0, None);
    stop(&mut s, 2, Some(PodFailure::Unschedulable("no node".into())));
    pass(&mut s, 61);
    assert!(s.rollback().is_some());
}

#[test]
fn a_spec_that_hangs_reaches_no_second_member_with_a_larger_quota() {
    let mut s = healthy(3);
    fill(&mut s, 2_000);
    raise(&mut s, "NOSPACE");
    s.cluster.has_quota = true;
    edit(&mut s, |b| (b.pod, b.quota) = ("bad".into(), b.quota * 2));
    let first = restart(&mut s);
    stop(&mut s, first, None);
    pass(&mut s, 120);
    assert_eq!(next(&s), None);
}

#[test]
fn members_that_run_and_find_no_leader_all_get_an_edit_before_it_counts_as_failed() {
    let mut s = healthy(3);
    (0..3).for_each(|n| stop(&mut s, n, None));
    pass(&mut s, 60);
    edit(&mut s, bad);
    for _ in 0..3 {
        pass(&mut s, 1_000);
        assert_eq!(s.rollback(), None);
        restart(&mut s);
    }
    pass(&mut s, 1_000);
    assert!(s.rollback().is_some());
}

#[test]
fn a_revert_keeps_the_last_good_spec_while_a_member_is_ahead() {
    let mut s = healthy(3);
    edit(&mut s, bad);
    step(&mut s);
    let second = restart(&mut s);
    crash_loop(&mut s, second);
    assert_eq!(settle(&mut s), 1);
    edit(&mut s, |b| *b = blueprint());
    record(&mut s);
    edit(&mut s, |b| b.pod = "worse".into());
    let first = restart(&mut s);
    crash_loop(&mut s, first);
    assert_eq!((settle(&mut s), target(&s)), (1, blueprint()));
}

#[test]
fn a_pending_member_goes_back_within_seconds_if_another_fault_costs_the_quorum() {
    let mut s = tried(bad, Some(PodFailure::Unschedulable("no node".into())));
    stop(&mut s, 2, None);
    s.members[2].pod = Presence::Absent;
    assert_eq!(takes(s), Some(23));
}

#[test]
fn a_new_member_that_reaches_no_peer_with_the_spec_pauses_it_if_no_voter_can_try() {
    let mut s = cluster(3, vec![voter(0), voter(1), joined(3)]);
    edit(&mut s, bad);
    let wants = target(&s);
    create_with(&mut s.members[2], &wants);
    stop(&mut s, 2, Some(PodFailure::CrashLooping("cannot fetch cluster info from peer urls".into())));
    s.members[2].member.recorded.member_id = None;
    assert_eq!(takes(s), Some(60));
}

#[test]
fn after_a_takeover_members_go_back_to_what_they_ran_and_not_to_the_spec_that_they_never_had() {
    let mut s = healthy(3);
    s.cluster.recorded.drift = Some(Drift::Accepted);
    s.members.iter_mut().for_each(|m| m.member.blueprint.pod = "older".into());
    edit(&mut s, bad);
    let n = restart(&mut s);
    crash_loop(&mut s, n);
    assert_eq!((settle(&mut s), target(&s).pod.as_str()), (1, "older"));
}

#[test]
fn a_minor_that_the_last_member_is_starting_is_reverted_only_if_that_member_fails() {
    for (trouble, version) in [(None, NEXT_MINOR), (Some(PodFailure::OutOfMemory), blueprint().version)] {
        let mut s = healthy(1);
        s.members[0].member.recorded.version = blueprint().version;
        edit(&mut s, |b| b.version = NEXT_MINOR);
        restart(&mut s);
        stop(&mut s, 0, trouble);
        edit(&mut s, |b| *b = blueprint());
        assert_eq!(target(&s).version, version);
    }
}

#[test]
fn after_a_takeover_the_spec_of_a_member_that_is_down_is_no_good_one() {
    let mut s = healthy(3);
    s.cluster.recorded.drift = Some(Drift::Accepted);
    bad(&mut s.members[2].member.blueprint);
    stop(&mut s, 2, None);
    edit(&mut s, |b| b.metadata = "another label".into());
    assert_eq!(s.cluster.recorded.last_good, None);
}

#[test]
fn a_rollback_stands_while_the_failed_pod_terminates() {
    let mut s = tried(bad, Some(PodFailure::ImageNotFound("not found".into())));
    pass(&mut s, 60);
    record(&mut s);
    let failed = s.members[1].pod.clone();
    restart(&mut s);
    (s.members[1].pod, s.members[1].stranded) = (failed, Some(s.now));
    pod_of(&mut s.members[1]).deleting = true;
    pass(&mut s, 1);
    assert!(s.rollback().is_some());
}

#[test]
fn a_minor_is_reverted_while_the_restart_of_the_last_member_is_only_permitted() {
    let mut s = healthy(1);
    s.members[0].member.recorded.version = blueprint().version;
    edit(&mut s, |b| b.version = NEXT_MINOR);
    let old = s.members[0].pod.clone();
    restart(&mut s);
    s.members[0].pod = old;
    edit(&mut s, |b| *b = blueprint());
    assert_eq!((target(&s), next(&s)), (blueprint(), Some(0)));
}

#[test]
fn after_a_takeover_the_last_good_spec_is_that_of_a_quorum_and_no_upgrade() {
    let mut s = healthy(3);
    s.cluster.recorded.drift = Some(Drift::Accepted);
    s.members[0].member.blueprint.version = NEXT_MINOR;
    let mut most = s.clone();
    most.members[1].member.blueprint.version = NEXT_MINOR;
    [&mut s, &mut most].into_iter().for_each(|s| edit(s, bad));
    assert_eq!(
        (s.cluster.recorded.last_good.unwrap().blueprint, most.cluster.recorded.last_good),
        (blueprint(), None)
    );
}

#[test]
fn a_rollback_stands_while_the_good_pod_waits_for_a_node() {
    let mut s = failed(bad);
    record(&mut s);
    record(&mut s);
    restart(&mut s);
    stop(&mut s, 1, Some(PodFailure::Unschedulable("no node".into())));
    for _ in 0..10 {
        pass(&mut s, 60);
        assert!(s.rollback().is_some());
    }
}

#[test]
fn a_member_that_failed_before_does_not_excuse_an_image_that_cannot_be_pulled() {
    let mut s = healthy(3);
    crash_loop(&mut s, 1);
    edit(&mut s, bad);
    restart(&mut s);
    stop(&mut s, 1, Some(PodFailure::ImageNotFound("not found".into())));
    assert_eq!(takes(s), Some(20));
}

#[test]
fn a_minor_that_never_started_is_taken_back_after_a_further_edit_and_one_that_did_is_not() {
    let typo = || Some(PodFailure::ImageNotFound("not found".into()));
    for (first, version) in [(typo(), blueprint().version), (None, NEXT_MINOR)] {
        let mut s = healthy(1);
        s.members[0].member.recorded.version = blueprint().version;
        edit(&mut s, |b| b.version = NEXT_MINOR);
        restart(&mut s);
        stop(&mut s, 0, first);
        edit(&mut s, |b| b.pod = "a pull secret".into());
        restart(&mut s);
        stop(&mut s, 0, typo());
        pass(&mut s, 60);
        record(&mut s);
        assert_eq!(target(&s).version, version);
    }
}

#[test]
fn nothing_is_taken_back_with_on_delete() {
    let mut s = failed(bad);
    s.cluster.is_rolling_update = false;
    assert_eq!(takes(s), None);
}

#[test]
fn a_rollout_can_be_taken_back_until_its_last_member_has_been_healthy() {
    let mut s = healthy(3);
    edit(&mut s, bad);
    for _ in 0..3 {
        step(&mut s);
    }
    s.members[0].serving_since = Some(s.now);
    record(&mut s);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::RollingUpdate));
    assert_has(&report(&s).progressing.message, &["member m0 has not been healthy"]);
    let mut proved = s.clone();
    pass(&mut proved, 60);
    for (mut s, seconds) in [(s, Some(0)), (proved, None)] {
        crash_loop(&mut s, 0);
        assert_eq!(takes(s), seconds);
    }
}

#[test]
fn a_failed_pod_of_an_earlier_edit_goes_back_if_the_next_one_would_be_refused() {
    let mut s = failed(bad);
    edit(&mut s, |b| b.pod = "refused".into());
    let m = &mut s.members[1].member;
    m.permit.as_mut().unwrap().generation = 9;
    (m.blueprint.pod, m.generation, m.pod_generation) = ("refused".into(), 9, 9);
    assert_eq!(takes(s.clone()), None);
    s.members[1].dry_run = Some(DryRun::new(s.now, Some("forbidden".into())));
    assert_eq!(takes(s), Some(20));
}

#[test]
fn a_member_that_is_leaving_goes_back_only_if_the_quorum_needs_it() {
    let mut s = failed(bad);
    s.members[1].member.deleting = Some(s.now);
    assert_eq!(takes(s.clone()), None);
    stop(&mut s, 2, None);
    s.members[0].probe = answers(0);
    assert_eq!(takes(s), Some(0));
}

#[test]
fn a_new_member_that_finds_no_quorum_does_not_take_the_cure_back() {
    let mut s = healthy(1);
    edit(&mut s, bad);
    let mut new = MemberFacts { pod: Presence::Present(idle_pod(1)), ..newcomer(1) };
    new.member.blueprint = target(&s);
    s.members.push(new);
    crash_loop(&mut s, 1);
    assert_eq!(takes(s.clone()), Some(0));
    crash_loop(&mut s, 0);
    assert_eq!(takes(s), None);
}

#[test]
fn a_voter_that_is_down_does_not_wait_for_a_member_that_etcd_does_not_list() {
    let mut s = healthy(3);
    edit(&mut s, bad);
    let mut new = MemberFacts { pod: Presence::Present(idle_pod(3)), ..newcomer(3) };
    new.member.blueprint = target(&s);
    s.members.push(new);
    stop(&mut s, 1, Some(PodFailure::CrashLooping("exit 2".into())));
    pass(&mut s, 30);
    assert_eq!(next(&s), Some(1), "{:?}", decide(&s));
}

#[test]
fn no_member_is_added_while_a_voter_has_just_started_with_an_earlier_edit() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    s.members[1].serving_since = Some(s.now);
    s.cluster.replicas = 5;
    edit(&mut s, |b| b.pod = "other".into());
    assert_eq!(step(&mut s), Some("PutBudget"));
    assert_ne!(step(&mut s.clone()), Some("CreateMember"));
    pass(&mut s, 10);
    assert_eq!(step(&mut s), Some("CreateMember"));
}

#[test]
fn no_member_is_added_while_a_voter_has_crashed_with_an_edit_that_was_taken_back() {
    let adds = |has_crashed: bool| {
        let mut s = tried(bad, None);
        serve(&mut s, 1);
        s.members[1].starts.crashed = has_crashed.then_some(s.now);
        s.cluster.replicas = 5;
        edit(&mut s, |b| b.pod = blueprint().pod);
        assert_eq!(step(&mut s), Some("PutBudget"));
        pass(&mut s, 10);
        step(&mut s) == Some("CreateMember")
    };
    assert_eq!([true, false].map(adds), [false, true]);
}

#[test]
fn no_learner_is_promoted_while_a_voter_has_yet_to_be_healthy_with_the_spec() {
    let asks = |spec_unproved| {
        let s = MemberSituation { spec_unproved, ..situation(joined(3)) };
        matches!(etcd_operator_core::member::decide(&s), MemberDecision::Ask(_))
    };
    assert_eq!([true, false].map(asks), [false, true]);
}

/// The last member has started the next minor with `change`, and has not answered.
fn upgraded(voters: u64, change: fn(&mut Blueprint)) -> ClusterSituation {
    let mut s = healthy(voters);
    s.members.iter_mut().for_each(|m| m.member.recorded.version = blueprint().version);
    change(&mut s.cluster.blueprint);
    edit(&mut s, |b| b.version = NEXT_MINOR);
    for n in 1..s.members.len() {
        step(&mut s);
        s.members[n].member.recorded.version = NEXT_MINOR;
    }
    assert_eq!(restart(&mut s), 0);
    stop(&mut s, 0, None);
    record(&mut s);
    record(&mut s);
    s
}

#[test]
fn a_mistyped_version_after_an_upgrade_goes_back_to_the_release_that_has_started() {
    for voters in [1, 3] {
        let mut s = upgraded(voters, |_| {});
        edit(&mut s, |b| b.version = Some(EtcdVersion::new(3, 7, 333)));
        assert_eq!(restart(&mut s), 0);
        stop(&mut s, 0, Some(PodFailure::ImageNotFound("not found".into())));
        pass(&mut s, 60);
        assert_eq!((target(&s).version, next(&s)), (NEXT_MINOR, Some(0)));
        assert_has(&report(&s).progressing.message, &["with etcd 3.7.3"]);
    }
}

#[test]
fn a_link_that_breaks_after_a_rollback_that_kept_the_minor_blocks_no_new_member() {
    let mut s = upgraded(3, bad);
    crash_loop(&mut s, 0);
    assert_eq!((settle(&mut s), target(&s)), (1, Blueprint { version: NEXT_MINOR, ..blueprint() }));
    crate::links::read(&mut s, &[(1, 2), (2, 1)], Time(0));
    s.cluster.replicas = 4;
    settle(&mut s);
    assert_eq!(s.members.len(), 4);
}

#[test]
fn a_minor_that_has_started_can_be_set_again_after_a_revert_that_fails() {
    let mut s = upgraded(1, |_| {});
    crash_loop(&mut s, 0);
    edit(&mut s, |b| *b = blueprint());
    restart(&mut s);
    stop(&mut s, 0, Some(PodFailure::CrashLooping("exit 2".into())));
    pass(&mut s, 5);
    edit(&mut s, |b| (b.version, b.pod) = (NEXT_MINOR, "more memory".into()));
    s.padding = 100;
    assert_eq!((target(&s).version, next(&s)), (NEXT_MINOR, Some(0)));
}

#[test]
fn a_minor_is_taken_back_while_the_old_pod_of_the_last_member_serves() {
    let mut s = healthy(3);
    s.members[0].member.recorded.version = blueprint().version;
    edit(&mut s, |b| b.version = NEXT_MINOR);
    step(&mut s);
    step(&mut s);
    let old = s.members[0].pod.clone();
    restart(&mut s);
    s.members[0].pod = old;
    crash_loop(&mut s, 1);
    record(&mut s);
    assert_eq!((target(&s), next(&s)), (blueprint(), Some(0)));
}

#[test]
fn a_minor_stays_if_all_pods_are_lost_while_the_last_member_starts_it() {
    let mut s = healthy(3);
    s.members[0].member.recorded.version = blueprint().version;
    edit(&mut s, |b| (b.version, b.pod) = (NEXT_MINOR, "bad".into()));
    step(&mut s);
    step(&mut s);
    assert_eq!(restart(&mut s), 0);
    (1..3).for_each(|n| s.members[n].member.recorded.version = NEXT_MINOR);
    (0..3).for_each(|n| stop(&mut s, n, Some(PodFailure::Unschedulable("no node".into()))));
    pass(&mut s, 900);
    record(&mut s);
    assert!(s.rollback().is_some());
    assert_eq!(target(&s), Blueprint { version: NEXT_MINOR, ..blueprint() });
}

#[test]
fn a_rollback_ends_if_the_minor_starts_after_all() {
    let mut s = healthy(1);
    s.members[0].member.recorded.version = blueprint().version;
    edit(&mut s, |b| b.version = NEXT_MINOR);
    restart(&mut s);
    stop(&mut s, 0, Some(PodFailure::ImageNotFound("not found".into())));
    pass(&mut s, 60);
    assert!(s.rollback().is_some());
    serve(&mut s, 0);
    record(&mut s);
    assert_eq!((s.rollback(), target(&s).version), (None, NEXT_MINOR));
}

#[test]
fn an_older_minor_that_fails_at_its_start_is_taken_back() {
    let mut s = healthy(1);
    let newer = Blueprint { version: NEXT_MINOR, ..blueprint() };
    s.cluster.recorded.last_good = Some(Box::new(LastGood::of(newer, 1)));
    s.members[0].member.recorded.version = NEXT_MINOR;
    crash_loop(&mut s, 0);
    record(&mut s);
    assert_eq!((target(&s).version, next(&s)), (NEXT_MINOR, Some(0)));
}

#[test]
fn a_spec_with_which_etcd_runs_and_never_passes_its_startup_probe_is_taken_back() {
    for (voters, seconds) in [(3, 60), (1, 90 + 20)] {
        let mut s = healthy(voters);
        edit(&mut s, bad);
        let n = restart(&mut s);
        stop(&mut s, n, None);
        let pod = pod_of(&mut s.members[n]);
        (pod.started, pod.running, pod.quota) = (false, true, Some(100_000_000));
        assert_eq!(takes(s), Some(seconds));
    }
}

#[test]
fn a_member_that_is_ahead_gets_a_larger_quota_and_keeps_its_revision() {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    assert_eq!(restart(&mut s), 2);
    crash_loop(&mut s, 2);
    assert_eq!(settle(&mut s), 1);
    s.cluster.has_quota = true;
    edit(&mut s, |b| b.quota = 3 * GIB);
    assert_eq!((settle(&mut s), s.rollback().is_some()), (3, true));
    let has =
        Vec::from_iter(s.members.iter().map(|m| (m.member.blueprint.pod.as_str(), m.member.blueprint.quota)));
    assert_eq!(has, [("p", 3 * GIB), ("bad", 3 * GIB), ("p", 3 * GIB)]);
}

#[test]
fn the_target_stays_during_a_pause_and_the_digest_of_its_revision_never_changes() {
    let s = rolled_back();
    assert_eq!((s.target().unwrap().pod.as_str(), target(&s).pod.as_str()), ("bad", "p"));
    assert_eq!(s.rollback().unwrap().1.revision, "19bba88dd0c02c79");
}
