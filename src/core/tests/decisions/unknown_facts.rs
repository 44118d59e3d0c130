//! Unknown facts never destroy anything: in all small clusters without a probe or a member list, no decision deletes data.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision},
    etcd::Probe,
    guard::{Call, Change, Evidence, Verdict, judge},
    member,
    reason::Reason,
    situation::*,
    time::Time,
    view::*,
};

use crate::fixtures::*;

/// Every cluster of up to three members of these kinds.
fn clusters(kinds: &[fn(u64) -> MemberFacts]) -> Vec<Vec<MemberFacts>> {
    let mut all: Vec<Vec<MemberFacts>> = vec![vec![]];
    for n in 0..3 {
        let longer: Vec<_> = all
            .iter()
            .filter(|c| c.len() as u64 == n)
            .flat_map(|c| kinds.iter().map(move |kind| [c.clone(), vec![kind(n)]].concat()))
            .collect();
        all.extend(longer);
    }
    all
}

fn unseen(m: MemberFacts) -> MemberFacts {
    let pod = if m.pod.present().is_some() { m.pod.clone() } else { Presence::Unknown };
    MemberFacts { probe: unknown(), pod, ..m }
}

#[test]
fn with_everything_unknown_no_member_is_replaced() {
    let kinds: [fn(u64) -> MemberFacts; 4] = [voter, joined, newcomer, |n| leaving(voter(n))];
    for members in clusters(&kinds) {
        for replicas in 1..=3 {
            let mut s = cluster(replicas, members.iter().cloned().map(unseen).collect());
            s.list = ObservedList::Unknown { since: Time(0) };
            if let ClusterDecision::Act(action) = decide(&s) {
                let shrinks = matches!(&action, ClusterAction::DeleteMember { why: Reason::ScalingDown, name, .. }
                        if s.members.iter().any(|m| m.member.name == *name && !s.is_voter(m)));
                assert!(shrinks, "{action:?} for {replicas} replicas and {members:?}");
            }
        }
    }
}

#[test]
fn with_everything_unknown_no_pod_and_no_volume_is_deleted() {
    for facts in [voter(1), joined(1), leaving(voter(1)), leaving(joined(1))] {
        for (pod, pvc) in [
            (Presence::Unknown, facts.pvc.clone()),
            (facts.pod.clone(), Presence::Unknown),
            (Presence::Unknown, Presence::Unknown),
        ] {
            for removed in [false, true] {
                let mut s = situation(MemberFacts { pod: pod.clone(), pvc: pvc.clone(), ..facts.clone() });
                s.facts.probe = unknown();
                s.list = ObservedList::Unknown { since: Time(0) };
                s.removed = removed;
                s.departure =
                    if removed { RemovalCheck::Go } else { RemovalCheck::Hold(Reason::NotKnownYet) };
                let decision = member::decide(&s);
                assert!(
                    !matches!(
                        decision,
                        MemberDecision::Act(MemberAction::DeletePod { .. } | MemberAction::DeletePvc { .. })
                    ),
                    "{decision:?}"
                );
            }
        }
    }
}

#[test]
fn with_nobody_looked_at_no_voter_is_removed_and_nobody_promoted() {
    let probes = (0..4).map(|n| (id(n), Probe::Unknown { since: Time(0) })).collect();
    let members = list(vec![listed(0), listed(1), listed(2), learner(3)]);
    let evidence = Evidence {
        transfer_not_before: Time(0),
        stability: Default::default(),
        transferred_for_other: false,
        broken_links: vec![],
        now: NOW,
        cluster_id: Some(CLUSTER),
        list: &members,
        probes: &probes,
        second_probe: Some(&Probe::Unknown { since: Time(0) }),
        has_room: false,
        loses_data: false,
        restarting: None,
        ambiguous_call: None,
    };
    for n in 0..4 {
        let remove = Change::Remove { peer_url: url(n), id: Some(id(n)) };
        for change in [remove, Change::Promote { peer_url: url(n) }] {
            let verdict = judge(&change, &evidence);
            assert!(!matches!(verdict, Verdict::Allow(Call::Remove(_) | Call::Promote(_))), "{change:?}");
        }
    }
}
