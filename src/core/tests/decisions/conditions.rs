//! Conditions that must not hide one fact behind another.

use etcd_operator_core::{
    condition::ConditionStatus,
    diagnosis::problem_of,
    reason::Reason,
    situation::ClusterSituation,
    view::{ObjectState, Owned, PodFailure, PodView, Presence, ServiceKind},
};

use crate::{fixtures::*, steps::*};

#[test]
fn an_edit_of_the_client_service_is_in_progress_until_it_is_written_or_refused() {
    let mut s = healthy(3);
    s.cluster.client_service_differs = true;
    assert_eq!(report(&s).progressing.status, ConditionStatus::True);
    hold_all(&mut s);
    assert_eq!(report(&s).progressing.status, ConditionStatus::True, "the first attempt has failed");
    s.refused = Some("forbidden".into());
    assert_eq!(report(&s).degraded.status, ConditionStatus::True);
    assert_ne!(report(&s).progressing.status, ConditionStatus::True);
}

#[test]
fn an_alarm_comes_first_in_degraded_and_hides_no_member_that_is_down() {
    for (alarm, reason) in [("NOSPACE", Reason::NoSpaceAlarm), ("CORRUPT", Reason::CorruptAlarm)] {
        let mut s = healthy(3);
        raise(&mut s, alarm);
        assert!(!report(&s).degraded.message.contains("Also"));
        stop(&mut s, 2, Some(PodFailure::Unschedulable("no node".into())));
        let said = report(&s).degraded;
        assert_eq!((said.status, said.reason), (ConditionStatus::True, reason));
        assert_has(said.message.split_once("Also: ").unwrap().1, &["m2", "no node"]);
    }
}

#[test]
fn a_pod_that_waits_for_its_new_volume_is_a_problem_only_after_half_a_minute() {
    let unbound = "0/3 nodes are available: pod has unbound immediate PersistentVolumeClaims";
    let not_cached = "0/3 nodes are available: persistentvolumeclaim \"data-m3\" not found";
    let pending = |why: &str| {
        let mut s = cluster(4, vec![voter(0), voter(1), voter(2), joined(3)]);
        let trouble = Some(PodFailure::Unschedulable(why.into()));
        s.members[3].pod = Presence::Present(PodView { trouble, created: s.now, ..idle_pod(3) });
        s.members[3].member.created = s.now;
        s
    };
    let lost = pending("persistentvolumeclaim \"data-m3\" bound to non-existent persistentvolume \"pvc-1\"");
    assert_eq!(report(&lost).degraded.reason, Reason::PodUnschedulable);
    for why in [unbound, not_cached, "0/3 nodes are available: persistentvolume \"pvc-1\" not found"] {
        let mut s = pending(why);
        assert_ne!(report(&s).degraded.reason, Reason::PodUnschedulable);
        let left = etcd_operator_core::status::stuck_in(&s).unwrap();
        assert_eq!(left.as_secs(), 30);
        s.now = s.now + left;
        pod_of(&mut s.members[3]).created = s.now;
        assert_eq!(report(&s).degraded.reason, Reason::PodUnschedulable, "a new Pod gets no more time");
    }
}

#[test]
fn disruptions_are_allowed_only_while_a_voter_can_be_spared() {
    let reason = |s: &ClusterSituation| report(s).disruptions.unwrap().reason;
    for (voters, down, expected) in [
        (3, 0, Reason::BudgetLeavesQuorum),
        (3, 1, Reason::BudgetExhausted),
        (3, 3, Reason::BudgetExhausted),
        (5, 1, Reason::BudgetLeavesQuorum),
        (5, 2, Reason::BudgetExhausted),
    ] {
        let mut s = healthy(voters);
        (0..down).for_each(|n| stop(&mut s, n, None));
        assert_eq!(reason(&s), expected, "{down} of {voters}");
    }
    let mut s = healthy(3);
    s.members.iter_mut().for_each(|m| m.probe = unknown());
    assert_eq!(reason(&s), Reason::BudgetLeavesQuorum, "the operator has restarted");
    s.members[1].defragmenting = true;
    assert_eq!(reason(&s), Reason::BudgetExhausted);
}

#[test]
fn progressing_names_what_blocks_the_first_member() {
    let mut s = unformed(vec![]);
    assert_eq!(report(&s).progressing.message, "the first member is starting");
    s.objects.insert(Owned::Service(ServiceKind::Headless), ObjectState::Foreign);
    let said = report(&s).progressing;
    assert_eq!(said.reason, Reason::WaitingForSeed);
    assert_has(&said.message, &["Service c"]);
}

#[test]
fn the_problem_is_the_cause_behind_a_condition_whatever_its_message_says() {
    let mut s = cluster(4, vec![voter(0), voter(1), voter(2), joined(3)]);
    s.members[3].member.recorded.member_id = None;
    let trouble = Some(PodFailure::CrashLooping("cannot fetch cluster info from peer urls".into()));
    (s.members[3].pod, s.members[3].probe) =
        (Presence::Present(PodView { trouble, ..idle_pod(3) }), silent());
    let mut report = report(&s);
    report.degraded.message.clear();
    report.progressing.message.clear();
    assert_eq!(
        (report.degraded.reason, problem_of(&report)),
        (Reason::PodCrashLooping, Some(Reason::CannotJoin))
    );
}

#[test]
fn a_new_operator_keeps_the_status_until_it_knows_whether_deletions_are_refused() {
    let mut s = healthy(3);
    for is_unknown in [false, true] {
        s.cluster.is_protection_unknown = is_unknown;
        assert_eq!(etcd_operator_core::status::is_provisional(&s, &report(&s)), is_unknown);
    }
}
