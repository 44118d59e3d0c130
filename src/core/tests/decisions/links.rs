//! Voters that serve and cannot connect to each other.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    condition::ConditionStatus,
    links::{PeerMetrics, Peers},
    reason::Reason,
    situation::*,
    time::Time,
};

use crate::{fixtures::*, steps::*, update_checks::assert_held};

/// Reads all metrics. These directions have been down since `since`, and the others up.
pub(crate) fn read(s: &mut ClusterSituation, down: &[(u64, u64)], since: Time) {
    for (from, m) in (0..).zip(&mut s.members) {
        let up: Vec<u64> = (0..3).filter(|to| !down.contains(&(from, *to))).collect();
        m.peers = connected(&up, since, s.now);
    }
}

fn broken() -> ClusterSituation {
    let mut s = healthy(3);
    read(&mut s, &[(1, 2), (2, 1)], Time(0));
    s
}

#[test]
fn a_broken_link_degrades_the_cluster_and_allows_no_eviction() {
    let mut s = broken();
    let r = report(&s);
    assert_eq!((r.available.status, r.degraded.reason), (ConditionStatus::True, Reason::PeerUnreachable));
    assert_has(&r.degraded.message, &["from m1 to m2, from m2 to m1"]);
    let disruptions = r.disruptions.unwrap();
    assert_eq!((disruptions.status, disruptions.reason), (ConditionStatus::False, Reason::BudgetExhausted));
    assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::PutPdb { min_available: 3, .. })));
    settle(&mut s);
    read(&mut s, &[], Time(0));
    settle(&mut s);
    assert_eq!((s.pdb, report(&s)), (healthy(3).pdb, report(&healthy(3))));
}

#[test]
fn one_direction_may_be_down_for_a_minute_after_a_member_has_started() {
    let is_broken = |down: &[(u64, u64)], seconds| {
        let mut s = healthy(3);
        s.members[2].serving_since = Some(NOW);
        pass(&mut s, seconds);
        read(&mut s, down, NOW);
        !report(&s).record.broken_links.is_empty()
    };
    assert_eq!([59, 60].map(|seconds| is_broken(&[(1, 2)], seconds)), [false, true]);
    assert_eq!([1, 2].map(|seconds| is_broken(&[(1, 2), (2, 1)], seconds)), [false, true]);
}

#[test]
fn a_link_that_the_leadership_was_moved_for_allows_no_eviction_at_once() {
    let closes = |down: &[(u64, u64)], transferred| {
        let mut s = healthy(3);
        (s.members[2].serving_since, s.leader_transferred) = (Some(NOW), transferred);
        read(&mut s, down, NOW);
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::PutPdb { min_available: 3, .. }))
    };
    assert_eq!([None, Some(NOW)].map(|transferred| closes(&[(1, 2), (2, 1)], transferred)), [false, true]);
    assert!(!closes(&[], Some(NOW)), "a transfer for a slow disk");
}

#[test]
fn the_links_of_a_member_that_shuts_down_are_not_broken() {
    let mut s = broken();
    pod_of(&mut s.members[2]).deleting = true;
    assert_eq!(report(&s).record.broken_links, []);
}

#[test]
fn a_recorded_link_stays_broken_until_the_prober_confirms_it_or_an_end_has_left() {
    let mut s = broken();
    record(&mut s);
    let links = |s: &ClusterSituation| report(s).record.broken_links.len();
    s.members.iter_mut().for_each(|m| (m.peers, m.serving_since, m.probe) = (None, None, unknown()));
    assert_eq!(links(&s), 2, "the operator has restarted");
    (0..3).for_each(|n| serve(&mut s, n));
    read(&mut s, &[], NOW);
    assert_eq!(links(&s), 2, "etcd calls a peer active although packets are dropped");
    stop(&mut s, 2, None);
    assert_eq!((links(&s), report(&s).degraded.reason), (2, Reason::MembersUnhealthy));
    assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::PutPdb { min_available: 3, .. })));
    pass(&mut s, 60);
    assert!(!matches!(decide(&s), ClusterDecision::Act(_)), "its node can be drained");
    s.members.pop();
    assert_eq!(links(&s), 0);
}

#[test]
fn a_spec_that_breaks_a_link_reaches_one_member_and_is_taken_back() {
    let mut s = healthy(3);
    edit(&mut s, |b| b.pod = "other DNS settings".into());
    step(&mut s);
    s.members[1].serving_since = Some(NOW);
    pass(&mut s, 59);
    read(&mut s, &[(1, 2)], NOW);
    assert_eq!(step(&mut s), Some("PutBudget"), "drains wait too");
    assert_held(&s, "member m1 has not connected to member m2 yet");
    pass(&mut s, 1);
    read(&mut s, &[(1, 2)], NOW);
    record(&mut s);
    assert_eq!(target(&s), blueprint(), "the target goes back in the write that records the rollback");
    assert_eq!((settle(&mut s), target(&s)), (1, blueprint()));
    assert_has(&report(&s).progressing.message, &["m1 failed", "cannot connect to member m2"]);
}

#[test]
fn a_link_that_was_broken_before_an_edit_excuses_no_other() {
    let mut s = broken();
    settle(&mut s);
    edit(&mut s, |b| b.pod = "other DNS settings".into());
    step(&mut s);
    record(&mut s);
    assert_eq!(s.rollback(), None);
    read(&mut s, &[(1, 2), (2, 1), (0, 1)], Time(0));
    record(&mut s);
    assert_has(&s.rollback().unwrap().1.why, &["m0 cannot connect to member m1"]);
}

#[test]
fn a_cure_is_not_blamed_for_the_member_that_lacks_it_and_refuses_the_others() {
    let mut s = healthy(3);
    (0..3).for_each(|n| s.members[n].probe = answers(n as u64));
    edit(&mut s, |b| b.pod = "cure".into());
    for n in 0..3 {
        serve(&mut s, n);
    }
    for n in 1..3 {
        s.members[n].member.blueprint = target(&s);
    }
    read(&mut s, &[(1, 0), (2, 0)], Time(0));
    record(&mut s);
    assert_eq!(s.rollback(), None);
    assert_eq!(s.cluster.recorded.last_good.as_ref().unwrap().broken_links.len(), 2);
    settle(&mut s);
    assert_eq!(s.members[0].member.blueprint.pod, "cure", "{}", report(&s).progressing.message);
}

#[test]
fn a_link_that_dies_long_after_a_restart_takes_no_member_back() {
    let mut s = healthy(3);
    edit(&mut s, |b| b.pod = "new".into());
    step(&mut s);
    pass(&mut s, 200);
    read(&mut s, &[(1, 2), (2, 1)], NOW + std::time::Duration::from_secs(100));
    record(&mut s);
    assert_eq!((s.rollback(), s.cluster.recorded.last_good.as_ref().unwrap().broken_links.len()), (None, 2));
}

#[test]
fn a_recorded_link_is_excused_although_one_end_is_down_at_the_edit() {
    let mut s = broken();
    settle(&mut s);
    stop(&mut s, 2, None);
    edit(&mut s, |b| b.pod = "more memory".into());
    assert_eq!(s.cluster.recorded.last_good.unwrap().broken_links.len(), 2);
}

#[test]
fn an_inactive_peer_is_linked_once_the_prober_has_passed_and_not_while_it_fails() {
    let down_at = |first: u64, period: u64, last: u64| {
        let read = |before: Option<Peers>, second: u64| {
            let checks =
                [(id(1), 2 * (second.checked_sub(first).map_or(0, |late| late / period + 1) + 1))].into();
            Some(Peers::read(
                before.as_ref(),
                &PeerMetrics { checks, ..PeerMetrics::default() },
                Time(second * 1_000),
            ))
        };
        (0..=last).fold(None, read).unwrap().to(id(1)).is_down()
    };
    assert!(down_at(3, 30, 30), "that check may report an earlier probe");
    assert!((1..=30).all(|first| !down_at(first, 30, 50) && !down_at(first, 30, 300)));
    assert!((1..=300).all(|last| down_at(30, 5, last)));
}

#[test]
fn an_edit_may_cure_a_link_that_was_broken_before_it() {
    let mut s = broken();
    settle(&mut s);
    edit(&mut s, |b| b.pod = "corrected DNS settings".into());
    let mut first = s.clone();
    let n = restart(&mut first);
    first.members[n].pod = s.members[n].pod.clone();
    assert_eq!(member_in(&first, n).restart, RestartMethod::Delete, "the PDB allows no eviction");
    assert_eq!((settle(&mut s), s.cluster.recorded.last_good), (3, None));
}

#[test]
fn a_check_from_before_its_restart_does_not_link_an_inactive_peer() {
    let mut s = healthy(3);
    edit(&mut s, |b| b.pod = "other DNS settings".into());
    step(&mut s);
    let mut peers = None;
    let mut read_until = |s: &mut ClusterSituation, seconds: std::ops::Range<u64>| {
        for second in seconds {
            pass(s, 1);
            read(s, &[], Time(0));
            let checks = [(id(1), second / 30)].into();
            let metrics = PeerMetrics { active: [id(2)].into(), checks, ..PeerMetrics::default() };
            peers = Some(Peers::read(peers.as_ref(), &metrics, s.now));
            s.members[0].peers.clone_from(&peers);
        }
    };
    s.members[1].serving_since = Some(s.now);
    read_until(&mut s, 0..61);
    assert_eq!(next(&s), Some(2));
    s.members[1].serving_since = Some(s.now);
    read_until(&mut s, 61..85);
    assert_eq!(step(&mut s), Some("PutBudget"));
    assert_held(&s, "member m0 has not connected to member m1 yet");
    read_until(&mut s, 85..100);
    assert_eq!(step(&mut s), Some("PutBudget"));
    assert_eq!(next(&s), Some(2));
}
