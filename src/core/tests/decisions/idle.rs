//! When a cluster is idle, which member is monitored, and what Available says right after a signal.

use std::time::Duration;

use etcd_operator_core::{
    condition::ConditionStatus,
    etcd::Probe,
    memory::idle::{is_idle, to_monitor},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, ObservedList},
    view::Presence,
};

use crate::fixtures::*;

fn three() -> ClusterSituation {
    cluster(3, vec![voter(2), voter(1), voter(0)])
}

fn without_leader(n: u64) -> MemberFacts {
    MemberFacts { probe: answers(n), ..voter(n) }
}

#[test]
fn only_a_healthy_cluster_with_nothing_to_do_is_idle() {
    assert!(is_idle(&three(), &report(&three())));
    let changes: [fn(&mut ClusterSituation); 6] = [
        |s| s.members[1] = dead(1),
        |s| s.members[1] = cut_off(1),
        |s| s.members[1] = MemberFacts { probe: serves(1), ..dead(1) },
        |s| s.list = ObservedList::default(),
        |s| s.fault = Some("an actor failed".into()),
        |s| s.cluster.recorded.target.as_mut().unwrap().replicas = 5,
    ];
    for (n, change) in changes.into_iter().enumerate() {
        let mut s = three();
        change(&mut s);
        assert!(!is_idle(&s, &report(&s)), "change {n}");
    }
}

#[test]
fn the_leader_is_monitored_unless_it_is_about_to_stop() {
    let mut s = three();
    let monitored = |s: &ClusterSituation| to_monitor(s).and_then(|m| m.member.recorded.member_id);
    assert_eq!(monitored(&s), s.leader());
    let leader = s.members.iter().position(|m| m.member.recorded.member_id == s.leader()).unwrap();
    let Presence::Present(pod) = &mut s.members[leader].pod else { panic!() };
    pod.deleting = true;
    assert!(monitored(&s).is_some_and(|id| Some(id) != s.leader()));
    assert_eq!(monitored(&cluster(3, vec![without_leader(1), dead(2), dead(3)])), None);
}

#[test]
fn an_election_is_no_lost_quorum_until_it_lasts() {
    let mut s = cluster(3, vec![dead(1), without_leader(2), without_leader(3)]);
    let now = s.now;
    s.members.iter_mut().for_each(|m| m.no_progress_since = Some(now));
    assert!(report(&s).available.keeps_previous());
    let mut one_is_probed = s.clone();
    one_is_probed.members[2] = voter(3);
    assert_eq!(report(&one_is_probed).available.status, ConditionStatus::True);
    s.now = now + Duration::from_secs(4);
    assert_eq!(report(&s).available.reason, Reason::QuorumLost);
    // One voter cannot win an election.
    (s.now, s.members[1]) = (now, dead(2));
    assert_eq!(report(&s).available.reason, Reason::QuorumLost);
}

#[test]
fn silent_voters_count_as_lost_only_if_the_others_have_lost_their_leader() {
    let available = |first: MemberFacts| {
        let mut s = cluster(3, vec![first, cut_off(2), cut_off(3)]);
        let at = s.now;
        s.members.iter_mut().filter(|m| m.probe.is_silent()).for_each(|m| m.probe = Probe::Silent { at });
        let available = report(&s).available;
        (available.status, available.reason)
    };
    assert_eq!(available(without_leader(1)), (ConditionStatus::False, Reason::QuorumLost));
    assert_eq!(available(voter(1)), (ConditionStatus::True, Reason::QuorumAvailable));
    let with_leader = Probe::Answered { at: NOW, status: status(1), linearizable: false };
    assert_eq!(available(MemberFacts { probe: with_leader, ..voter(1) }).0, ConditionStatus::Unknown);
    assert_eq!(available(cut_off(1)).0, ConditionStatus::Unknown);
}
