//! What holds a member's update back, and how the status says so.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision},
    member::decide as decide_member,
    reason::Reason,
    record::BrokenLink,
    situation::*,
    spec::Permit,
    version::EtcdVersion,
    view::*,
};

use crate::{fixtures::*, steps::*};

/// No member is updated, and Progressing says why.
#[track_caller]
pub(crate) fn assert_held(s: &ClusterSituation, why: &str) {
    assert!(!matches!(decide(s), ClusterDecision::Act(_)), "{:?}", decide(s));
    assert_has(&report(s).progressing.message, &[why]);
}

fn edited(mut s: ClusterSituation) -> ClusterSituation {
    edit(&mut s, |b| b.pod = "more memory".into());
    s
}

/// Gives the member the target and a permit for its present Pod.
pub(crate) fn permit(s: &mut ClusterSituation, n: usize) {
    let (wants, pod_uid) = (target(s), Some(pod_of(&mut s.members[n]).uid.clone()));
    let member = &mut s.members[n].member;
    (member.blueprint, member.generation, member.pod_generation) = (wants, 2, 2);
    member.permit = Some(Permit { reason: Reason::SpecChanged, pod_uid, generation: 2 });
}

#[test]
fn no_member_gets_the_next_minor_on_an_unpadded_log() {
    let mut s = healthy(3);
    edit(&mut s, |b| b.version = Some(EtcdVersion::new(3, 7, 3)));
    (s.padding, s.members[2].probe) = (1, unknown());
    assert_held(&s, "raft log is not padded");
    s.cluster.is_rolling_update = false;
    assert_eq!(next(&s), None, "nor for its next Pod");
    (s.cluster.is_rolling_update, s.members[2]) = (true, dead(2));
    assert_eq!(next(&s), None);
    s.members[1].member.blueprint = target(&s);
    assert_eq!(next(&s), Some(2), "an earlier process has padded it");
}

#[test]
fn no_working_member_restarts_while_members_differ() {
    let mut s = edited(healthy(3));
    raise(&mut s, "CORRUPT");
    assert_held(&s, "CORRUPT");
    stop(&mut s, 2, None);
    assert_eq!(next(&s), Some(2));
}

#[test]
fn a_member_that_receives_a_raft_snapshot_is_not_restarted() {
    let mut s = edited(healthy(3));
    stop(&mut s, 2, None);
    s.members[2].receiving = true;
    assert_held(&s, "the update of member m2 waits. Cause: it is receiving a raft snapshot");
    s.members[2].receiving = false;
    assert_eq!(next(&s), Some(2));
    permit(&mut s, 2);
    assert_eq!(member_in(&s, 2).restart, RestartMethod::Unguarded);
    s.members[2].receiving = true;
    s.members[2].member.recorded.ready = false;
    for granted in [false, true] {
        let decision = decide_member(&MemberSituation { granted, ..member_in(&s, 2) });
        assert!(
            matches!(decision, MemberDecision::Wait { .. }),
            "the permit is older than the transfer: {decision:?}"
        );
    }
}

#[test]
fn data_in_memory_is_given_up_only_if_the_others_have_a_quorum() {
    let mut s = edited(healthy(3));
    for m in &mut s.members {
        (m.member.memory, m.pvc) = (true, Presence::Absent);
    }
    stop(&mut s, 2, None);
    assert_held(&s, "would lose its data in memory");
    pass(&mut s, 60);
    assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { .. })));
    (s.members[0].probe, s.members[1].probe) = (answers(0), answers(1));
    assert_held(&s, "would lose its data in memory");
}

#[test]
fn members_in_memory_are_replaced_one_at_a_time_also_beside_a_broken_link() {
    let mut s = healthy(3);
    for m in &mut s.members {
        (m.member.memory, m.pvc) = (true, Presence::Absent);
    }
    s = edited(s);
    s.cluster.recorded.broken_links = vec![BrokenLink { from: "m1".into(), to: "m2".into() }];
    s.pdb = PdbState::Present { min_available: 3, right: true };
    assert!(
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { .. })),
        "{:?}",
        decide(&s)
    );
    s.members[1].member.deleting = Some(NOW);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { seed: false }));
}

#[test]
fn one_working_member_restarts_at_a_time() {
    let mut s = edited(healthy(3));
    permit(&mut s, 1);
    assert_held(&s, "member m1 is being restarted");
    assert_eq!(member_in(&s, 1).restart, RestartMethod::Evict);
    s.list = ObservedList::Unknown { since: NOW };
    assert_eq!(member_in(&s, 1).restart, RestartMethod::Evict, "the PDB counts without a member list too");
    permit(&mut s, 2);
    assert_eq!(member_in(&s, 2).restart, RestartMethod::Withdraw);
}

#[test]
fn three_voters_that_are_to_be_five_restart_without_the_pdb() {
    let mut s = edited(healthy(3));
    permit(&mut s, 1);
    s.cluster.replicas = 5;
    s.cluster.recorded.target.as_mut().unwrap().replicas = 5;
    assert_eq!(member_in(&s, 1).restart, RestartMethod::Delete);
}

#[test]
fn one_member_that_is_down_tries_a_spec_and_the_others_follow_when_it_is_up() {
    let mut s = edited(healthy(5));
    stop(&mut s, 3, None);
    stop(&mut s, 4, Some(PodFailure::Unschedulable("no node".into())));
    assert_eq!(restart(&mut s), 3);
    pod_of(&mut s.members[3]).started = false;
    assert_held(&s, "the spec has not worked on member m3 yet");
    serve(&mut s, 3);
    assert_eq!(next(&s), Some(4));
}

#[test]
fn a_member_that_the_quorum_needs_keeps_its_spec_until_it_fails_with_it() {
    let mut s = edited(healthy(1));
    stop(&mut s, 0, None);
    assert_held(&s, "the quorum needs it");
    pass(&mut s, 60);
    assert_eq!(next(&s), Some(0));
}

#[test]
fn the_next_member_waits_until_the_last_has_served_for_min_ready_seconds() {
    let mut s = edited(healthy(3));
    step(&mut s);
    let began = s.now;
    s.members[1].serving_since = Some(began);
    for (seconds, restarts) in [(9, None), (1, Some(2))] {
        assert_held(&s, "member m1 has not been healthy for 10 s yet");
        pass(&mut s, seconds);
        s.members.iter_mut().for_each(|m| m.peers = connected(&[0, 1, 2], began, s.now));
        assert_eq!(next(&s), restarts);
    }
}

#[test]
fn five_voters_end_the_watches_of_a_revoked_permission_without_the_default_wait() {
    for (voters, min_ready, waits) in [(5, 10, false), (5, 11, true), (4, 10, true)] {
        let mut s = healthy(voters);
        s.cluster.min_ready = std::time::Duration::from_secs(min_ready);
        s.cluster.recorded.revoked_pods = [s.members[2].pod.present().unwrap().uid.clone()].into();
        let (began, all) = (s.now, Vec::from_iter(0..voters));
        s.members[1].serving_since = Some(began);
        s.members.iter_mut().for_each(|m| m.peers = connected(&all, began, began));
        assert_eq!(next(&s), (!waits).then_some(2), "{voters} voters, {min_ready} s");
    }
}

#[test]
fn a_permit_waits_for_a_voter_that_has_got_new_settings_since_it_was_given() {
    let mut s = edited(healthy(4));
    step(&mut s);
    permit(&mut s, 2);
    s.members[1].serving_since = Some(s.now);
    assert_eq!(member_in(&s, 2).restart, RestartMethod::Later);
    pass(&mut s, 10);
    assert_eq!(member_in(&s, 2).restart, RestartMethod::Evict);
}

#[test]
fn metrics_that_cannot_be_read_delay_a_restart_by_a_minute() {
    let mut s = edited(healthy(3));
    step(&mut s);
    s.members[1].serving_since = Some(s.now);
    pass(&mut s, 59);
    assert_eq!(next(&s), None);
    pass(&mut s, 1);
    assert_eq!(next(&s), Some(2));
}

#[test]
fn more_memory_reaches_one_killed_member_at_once_and_the_others_when_that_is_up() {
    let mut s = healthy(3);
    (0..3).for_each(|n| stop(&mut s, n, Some(PodFailure::OutOfMemory)));
    s = edited(s);
    assert_eq!(restart(&mut s), 0);
    pod_of(&mut s.members[0]).trouble = None;
    record(&mut s);
    assert_held(&s, "the spec has not worked on member m0 yet");
    (pod_of(&mut s.members[0]).started, s.members[0].probe) = (true, answers(0));
    assert_eq!([restart(&mut s), restart(&mut s)], [1, 2]);
}

#[test]
fn after_a_limit_that_is_still_too_low_the_next_edit_goes_at_once() {
    let mut s = healthy(3);
    (0..3).for_each(|n| stop(&mut s, n, Some(PodFailure::OutOfMemory)));
    s = edited(s);
    assert_eq!(restart(&mut s), 0);
    pass(&mut s, 600);
    edit(&mut s, |b| b.pod = "much more memory".into());
    assert_eq!(next(&s), Some(0));
}

/// Five voters under the NOSPACE alarm, of which `m4` is down. The spec has a larger quota.
pub(crate) fn full_without_one() -> ClusterSituation {
    let mut s = healthy(5);
    stop(&mut s, 4, Some(PodFailure::Unschedulable("no node".into())));
    pass(&mut s, 60);
    fill(&mut s, 2_048);
    raise(&mut s, "NOSPACE");
    edit(&mut s, |b| b.quota = 3 * GIB);
    s
}

#[test]
fn a_larger_quota_against_nospace_does_not_wait_for_an_absent_member() {
    let mut s = full_without_one();
    assert_eq!(restart(&mut s), 4);
    pass(&mut s, 60);
    for n in [1, 2, 3, 0] {
        assert_eq!(restart(&mut s), n);
        if n != 0 {
            assert_held(&s, &format!("member m{n} is being restarted"));
        }
        serve(&mut s, n);
    }
}

#[test]
fn a_restart_against_nospace_waits_for_that_of_a_voter_which_is_down_unless_it_has_stalled() {
    let mut s = full_without_one();
    permit(&mut s, 1);
    permit(&mut s, 4);
    assert_eq!(member_in(&s, 1).restart, RestartMethod::Evict);
    stop(&mut s, 2, None);
    permit(&mut s, 2);
    assert_eq!(member_in(&s, 1).restart, RestartMethod::Later);
}

#[test]
fn a_restart_against_nospace_does_not_wait_for_a_pdb_that_the_absent_member_exhausts() {
    let mut s = full_without_one();
    permit(&mut s, 1);
    s.pdb_refuses = true;
    let granted = decide_member(&MemberSituation { granted: true, ..member_in(&s, 1) });
    assert!(matches!(granted, MemberDecision::Act(MemberAction::DeletePod { .. })), "{granted:?}");
    assert!(matches!(decide_member(&member_in(&s, 1)), MemberDecision::Ask(_)));
    raise(&mut s, "none");
    assert_eq!(member_in(&s, 1).restart, RestartMethod::AwaitPdb);
}

#[test]
fn a_refused_part_of_the_spec_does_not_hide_what_holds_back_a_cure() {
    let mut s = healthy(3);
    raise(&mut s, "NOSPACE");
    edit(&mut s, |b| b.quota = 3 * GIB);
    let first = restart(&mut s);
    s.members[first].probe = unknown();
    edit(&mut s, |b| b.size = Some(1 << 20));
    let progressing = report(&s).progressing;
    assert_eq!(progressing.reason, Reason::StorageChangeRefused);
    assert_has(&progressing.message, &[". Also, the update of member", "is being restarted"]);
}
