//! Members that are prepared before their turn to join.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision, Wait},
    member,
    reason::Reason,
    situation::*,
    time::Time,
    view::*,
};

use crate::{fixtures::*, steps::*};

fn waiting(n: u64) -> MemberFacts {
    let mut m = newcomer(n);
    (m.member.waiting, m.member.recorded.pvc_uid) = (true, Some(pvc(n).uid));
    let pod = PodView {
        instruction: Some(JoinInstruction::Wait),
        started: false,
        voter_label: false,
        ..idle_pod(n)
    };
    MemberFacts { pod: Presence::Present(pod), pvc: Presence::Present(pvc(n)), ..m }
}

fn growing() -> ClusterSituation {
    ClusterSituation { waiting: vec![waiting(2)], ..cluster(3, vec![voter(0), joined(1)]) }
}

#[test]
fn a_member_is_prepared_behind_a_learner_and_admitted_after_its_promotion() {
    let unprepared = ClusterSituation { waiting: vec![], ..growing() };
    assert_eq!(decide(&unprepared), ClusterDecision::Act(ClusterAction::PrepareMember));
    assert_eq!(decide(&growing()), ClusterDecision::Wait(Wait::MemberJoining));
    assert_eq!(report(&growing()), report(&unprepared));

    let promoted = ClusterSituation { waiting: vec![waiting(2)], ..cluster(3, vec![voter(0), voter(1)]) };
    let admit = ClusterAction::AdmitMember { name: "m2".into(), uid: "uid2".into() };
    assert_eq!(decide(&promoted), ClusterDecision::Act(admit));
}

#[test]
fn a_waiting_member_gets_a_pod_and_asks_etcd_for_nothing() {
    let next = member::decide(&situation(MemberFacts { pod: Presence::Absent, ..waiting(3) }));
    assert!(matches!(
        next,
        MemberDecision::Act(MemberAction::CreatePod { instruction: JoinInstruction::Wait, .. })
    ));
    assert!(matches!(
        member::decide(&situation(waiting(3))),
        MemberDecision::Wait { reason: Reason::WaitingToJoin, .. }
    ));
}

#[test]
fn the_kubelet_is_reminded_at_doubling_intervals_until_the_pod_learns_of_its_turn() {
    let reminds = |reminders, seconds: u64| {
        let mut m = joined(2);
        (m.probe, m.no_progress_since) = (unknown(), Some(Time(NOW.0 - seconds * 1_000)));
        pod_of(&mut m).reminders = reminders;
        match member::decide(&situation(m)) {
            MemberDecision::Act(MemberAction::RemindKubelet { count, .. }) => Some(count),
            _ => None,
        }
    };
    for (sent, due) in [(0, 2), (1, 6), (2, 14)] {
        assert_eq!([reminds(Some(sent), due - 1), reminds(Some(sent), due)], [None, Some(sent + 1)]);
    }
    assert_eq!([reminds(None, 99), reminds(Some(u32::MAX), 99)], [None; 2]);
}

#[test]
fn a_waiting_member_goes_when_it_is_unwanted_outdated_evicted_or_in_the_way() {
    let changes: [fn(&mut ClusterSituation); 5] = [
        |s| s.cluster.replicas = 2,
        |s| s.cluster.blueprint.pod = "new".into(),
        |s| pod_of(&mut s.waiting[0]).deleting = true,
        |s| s.members[1].refused = Some("exceeded quota".into()),
        |s| stop(s, 0, Some(PodFailure::Unschedulable("no room".into()))),
    ];
    for change in changes {
        let mut s = growing();
        change(&mut s);
        record(&mut s);
        let next = decide(&s);
        assert!(
            matches!(&next, ClusterDecision::Act(ClusterAction::DeleteMember { name, .. }) if name.as_str() == "m2"),
            "{next:?}"
        );
    }
}
