//! Pause and resume: every member stays, dormant, with its volume. Nothing is made over what was lost.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision, Wait},
    condition::ConditionStatus,
    member::decide as decide_member,
    reason::Reason,
    situation::*,
    spec::*,
    topics::membership::{pause::is_paused, removal_check::departure},
    view::*,
};

use crate::fixtures::*;

fn parked(n: u64) -> MemberFacts {
    let mut m = voter(n);
    m.member.dormant = true;
    m.member.recorded.ready = false;
    MemberFacts { pod: Presence::Absent, probe: unknown(), ..m }
}

fn paused() -> ClusterSituation {
    let mut s = cluster(0, vec![parked(1)]);
    s.list = ObservedList::Unknown { since: NOW };
    s.pdb = PdbState::Absent;
    s
}

fn scaled(mut s: ClusterSituation, replicas: usize) -> ClusterSituation {
    s.cluster.replicas = replicas;
    s.cluster.recorded.target = cluster(replicas, vec![]).cluster.recorded.target;
    s
}

/// Carries out the decisions that park or wake a member, or write the PDB. Returns the first other decision.
fn follow(s: &mut ClusterSituation) -> ClusterDecision {
    loop {
        let (name, dormant) = match decide(s) {
            ClusterDecision::Act(ClusterAction::ParkMember { name, .. }) => (name, true),
            ClusterDecision::Act(ClusterAction::WakeMember { name, .. }) => (name, false),
            ClusterDecision::Act(ClusterAction::DeletePdb) => {
                s.pdb = PdbState::Absent;
                continue;
            }
            ClusterDecision::Act(ClusterAction::PutPdb { min_available, .. }) => {
                assert!(min_available >= 2, "the PDB allows evictions down to {min_available}");
                s.pdb = PdbState::Present { min_available, right: true };
                continue;
            }
            other => return other,
        };
        let m = s.members.iter_mut().find(|m| m.member.name == name).unwrap();
        assert_ne!(std::mem::replace(&mut m.member.dormant, dormant), dormant);
    }
}

fn three_paused() -> ClusterSituation {
    let s = cluster(0, vec![parked(0), parked(1), parked(2)]);
    ClusterSituation { list: ObservedList::Unknown { since: NOW }, pdb: PdbState::Absent, ..s }
}

#[test]
fn a_pause_parks_every_member_and_deletes_none_whatever_the_cluster_is_doing() {
    let mut restarting = voter(2);
    restarting.member.permit = Permit::from_text("SpecChanged/2/pod2");
    let outage = cluster(0, vec![voter(0), dead(1), dead(2)]);
    for (what, mut s) in [
        ("at rest", cluster(0, vec![voter(0), voter(1), voter(2)])),
        ("a join", cluster(0, vec![voter(0), voter(1), joined(2)])),
        ("a removal", cluster(0, vec![voter(0), voter(1), voter(2), leaving(voter(3))])),
        ("a rollout", cluster(0, vec![voter(0), voter(1), restarting])),
        ("an outage", ClusterSituation { list: ObservedList::Unknown { since: NOW }, ..outage }),
    ] {
        assert_eq!(follow(&mut s), ClusterDecision::Wait(Wait::Other(Reason::PodTerminating)), "{what}");
        assert!(s.members.iter().all(|m| m.member.dormant) && s.pdb == PdbState::Absent, "{what}");
        assert_eq!(report(&s).available.reason, Reason::Dormant, "{what}");
    }
}

#[test]
fn a_cluster_that_was_paused_with_one_member_or_with_three_is_left_as_it_is() {
    for s in [paused(), three_paused()] {
        assert!(is_paused(&s));
        assert_eq!(decide(&s), ClusterDecision::Settled);
    }
    let r = report(&three_paused());
    assert!(r.available.message.contains("data-m0, data-m1, data-m2"), "{}", r.available.message);
    assert_eq!(r.disruptions.unwrap().reason, Reason::Paused);
}

#[test]
fn a_deleted_member_is_not_removed_during_a_pause_although_it_looks_dead() {
    for m in [voter(2), parked(2)] {
        let s = cluster(0, vec![voter(0), voter(1), leaving(m)]);
        assert_eq!(departure(&s, &"m2".into()), RemovalCheck::Hold(Reason::Paused));
    }
}

#[test]
fn no_member_is_deleted_for_a_count_that_zero_has_replaced() {
    let mut s = cluster(1, vec![voter(0), voter(1), voter(2)]);
    s.cluster.replicas = 0;
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::InProgress));
}

#[test]
fn all_members_wake_before_the_cluster_is_scaled_to_any_count() {
    for replicas in [1, 2, 3, 5] {
        let mut s = scaled(three_paused(), replicas);
        assert!(matches!(follow(&mut s), ClusterDecision::Wait(_)), "{replicas}: {:?}", decide(&s));
        assert!(s.members.iter().all(|m| !m.member.dormant), "{replicas}");
    }
}

#[test]
fn a_joining_member_wakes_only_once_a_voter_serves() {
    let mut s = scaled(three_paused(), 3);
    (s.members[2].member.recorded.member_id, s.members[2].member.recorded.is_voter) = (None, false);
    follow(&mut s);
    assert_eq!(Vec::from_iter(s.members.iter().map(|m| m.member.dormant)), [false, false, true]);
    (s.members[0], s.members[1]) = (voter(0), voter(1));
    follow(&mut s);
    assert!(!s.members[2].member.dormant);
}

#[test]
fn a_cluster_is_available_with_a_quorum_and_not_degraded_while_its_last_member_wakes() {
    let mut starting = parked(2);
    starting.member.dormant = false;
    let fresh = |m: MemberFacts| {
        let pod = PodView { created: NOW, ..m.pod.present().unwrap().clone() };
        MemberFacts { pod: Presence::Present(pod), ..m }
    };
    let mut s = cluster(3, vec![fresh(voter(0)), fresh(voter(1)), starting]);
    s.cluster.was_scaled_to_zero = true;
    let r = report(&s);
    assert_eq!((r.available.status, r.degraded.status), (ConditionStatus::True, ConditionStatus::False));
    s.now = NOW + std::time::Duration::from_secs(60);
    assert_eq!(report(&s).degraded.status, ConditionStatus::True);
}

#[test]
fn one_of_three_volumes_lost_during_the_pause_asks_for_no_recovery() {
    let mut s = three_paused();
    s.members[0].pvc = Presence::Absent;
    let r = report(&s);
    assert_eq!((r.degraded.status, r.degraded.reason), (ConditionStatus::True, Reason::VolumeMissing));
    assert!(r.degraded.message.contains("The other members have the data"), "{}", r.degraded.message);
    assert!(r.available.message.contains("PVC data-m1, data-m2."), "{}", r.available.message);
}

#[test]
fn a_paused_cluster_wakes_with_the_member_that_it_has() {
    let mut s = paused();
    s.cluster.replicas = 3;
    s.cluster.recorded.target = cluster(3, vec![]).cluster.recorded.target;
    s.pdb = PdbState::Present { min_available: 2, right: true };
    let wake = ClusterAction::WakeMember { name: "m1".into(), uid: "uid1".into() };
    assert_eq!(decide(&s), ClusterDecision::Act(wake));
}

#[test]
fn a_cluster_created_at_zero_makes_nothing_and_says_so() {
    let mut s = unformed(vec![]);
    s.cluster.replicas = 0;
    s.cluster.recorded.target = cluster(0, vec![]).cluster.recorded.target;
    assert_eq!(decide(&s), ClusterDecision::Settled);
    let r = report(&s);
    assert_eq!((r.available.status, r.available.reason), (ConditionStatus::False, Reason::Paused));
    assert!(r.available.message.contains("no data"), "{}", r.available.message);
}

#[test]
fn a_paused_cluster_is_unavailable_healthy_and_names_the_volume_that_has_its_data() {
    let s = paused();
    assert!(is_paused(&s));
    let r = report(&s);
    assert_eq!((r.available.status, r.available.reason), (ConditionStatus::False, Reason::Paused));
    assert_eq!((r.progressing.status, r.progressing.reason), (ConditionStatus::False, Reason::Paused));
    assert_eq!((r.degraded.status, r.degraded.reason), (ConditionStatus::False, Reason::Paused));
    assert_eq!((r.record.progress_deadline, r.broken_members), (None, 0));
    assert!(r.available.message.contains("data-m1"), "{}", r.available.message);
}

#[test]
fn a_pause_of_data_in_memory_promises_no_volume() {
    let mut s = paused();
    s.members[0].member.memory = true;
    let message = report(&s).available.message;
    assert!(message.contains("gone") && !message.contains("data-m1"), "{message}");
}

#[test]
fn a_volume_lost_during_the_pause_is_told_and_nothing_starts_over_it() {
    let mut s = paused();
    s.members[0].pvc = Presence::Absent;
    let r = report(&s);
    assert_eq!((r.degraded.status, r.degraded.reason), (ConditionStatus::True, Reason::VolumeMissing));
    assert!(r.degraded.message.contains("restore a backup"), "{}", r.degraded.message);
    let mut woken = situation(parked(1));
    woken.facts.member.dormant = false;
    woken.facts.pvc = Presence::Absent;
    woken.list = ObservedList::Unknown { since: NOW };
    assert!(matches!(decide_member(&woken), MemberDecision::Wait { reason: Reason::VolumeMissing, .. }));
}

#[test]
fn no_member_stops_while_the_quorum_needs_a_deleted_pvc_that_goes_with_its_pod() {
    let doomed = |n| MemberFacts { pvc: Presence::Present(PvcView { deleting: true, ..pvc(n) }), ..voter(n) };
    for members in [vec![doomed(0)], vec![doomed(0), voter(1)], vec![doomed(0), doomed(1), voter(2)]] {
        assert_eq!(decide(&cluster(0, members)), ClusterDecision::Wait(Wait::Other(Reason::VolumeMissing)));
    }
    let mut s = cluster(0, vec![doomed(0), voter(1), voter(2)]);
    follow(&mut s);
    assert!(s.members.iter().all(|m| m.member.dormant));
    let mut asleep = situation(s.members.remove(0));
    assert!(matches!(decide_member(&asleep), MemberDecision::Wait { reason: Reason::VolumeMissing, .. }));
    asleep.scales_to_zero = true;
    assert!(matches!(decide_member(&asleep), MemberDecision::Act(MemberAction::DeletePod { .. })));
}

#[test]
fn a_dormant_members_pod_goes_and_none_is_made() {
    let mut s = situation(voter(1));
    s.facts.member.dormant = true;
    assert_eq!(decide_member(&s), MemberDecision::Settled, "set by hand while the cluster is wanted");
    s.scales_to_zero = true;
    let delete =
        MemberAction::DeletePod { pod_uid: "pod1".into(), ready: true, grace: None, why: Reason::Paused };
    assert_eq!(decide_member(&s), MemberDecision::Act(delete));
    let mut s = situation(parked(1));
    s.scales_to_zero = true;
    assert!(matches!(decide_member(&s), MemberDecision::Wait { reason: Reason::Paused, .. }));
}

#[test]
fn a_pause_in_the_middle_of_a_restart_leaves_no_permit_behind() {
    let mut s = situation(parked(1));
    s.scales_to_zero = true;
    s.facts.member.permit = Permit::from_text("SpecChanged/2/pod1");
    assert_eq!(decide_member(&s), MemberDecision::Act(MemberAction::ClearPermit));
}

#[test]
fn a_late_member_of_a_paused_cluster_is_parked_too() {
    let mut s = paused();
    s.pdb = PdbState::Present { min_available: 1, right: true };
    s.members.push(newcomer(2));
    assert_eq!(
        decide(&s),
        ClusterDecision::Act(ClusterAction::ParkMember { name: "m2".into(), uid: "uid2".into() })
    );
}
