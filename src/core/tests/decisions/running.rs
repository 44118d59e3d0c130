//! Whether a member's process runs. A member that only the operator cannot reach is not restarted, replaced or removed.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberDecision, Wait},
    etcd::Probe,
    guard::Change,
    member::decide as decide_member,
    reason::Reason,
    running::{Running, weighed},
    situation::*,
    spec::*,
    time::Time,
    topics::membership::removal_check::departure,
    view::*,
};

use crate::fixtures::*;

fn edited() -> Blueprint {
    Blueprint { pod: "other resources".into(), ..blueprint() }
}

/// Its spec was edited, and the target taken up.
fn with_edit(mut s: ClusterSituation) -> ClusterSituation {
    s.cluster.blueprint = edited();
    let replicas = s.cluster.replicas;
    s.cluster.recorded.target = Some(Target { replicas, blueprint: edited() });
    s
}

fn in_pod(m: MemberFacts, change: impl FnOnce(&mut PodView)) -> MemberFacts {
    let mut pod = m.pod.present().cloned().unwrap();
    change(&mut pod);
    MemberFacts { pod: Presence::Present(pod), ..m }
}

/// It has the edited spec, and its restart is not over.
fn restarted(mut m: MemberFacts) -> MemberFacts {
    m.member.blueprint = edited();
    (m.member.generation, m.last_up) = (2, None);
    let pod_uid = Some(format!("old-{}", m.member.name).into());
    m.member.permit = Some(Permit { reason: Reason::SpecChanged, pod_uid, generation: 2 });
    if let Presence::Present(pod) = &mut m.pod {
        pod.made_from = 2;
    }
    m
}

fn rolled(s: &ClusterSituation) -> Option<String> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::UpdateMember { name, permit: Some(_), .. }) => Some(name.0),
        _ => None,
    }
}

#[test]
fn a_process_runs_if_it_answers_and_does_not_if_nobody_is_served_by_it() {
    let cases = [
        ("it answers", voter(1), Running::Yes),
        ("it answers without a quorum", MemberFacts { probe: answers(1), ..dead(1) }, Running::Yes),
        ("nobody is served", dead(1), Running::No),
        ("no Pod", MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(1) }, Running::No),
        ("its Pod has ended", in_pod(cut_off(1), |p| p.ended = true), Running::No),
        ("its Pod has no address", in_pod(cut_off(1), |p| p.ip = None), Running::No),
        ("only the operator is not served", cut_off(1), Running::Unknown),
        ("not looked at", MemberFacts { probe: unknown(), ..dead(1) }, Running::Unknown),
        ("no Pod known", MemberFacts { pod: Presence::Unknown, ..dead(1) }, Running::Unknown),
    ];
    for (what, m, expected) in cases {
        assert_eq!(m.running(), expected, "{what}");
    }
}

// By a NetworkPolicy, or on a node without a Pod network. The API server is still reached.
#[test]
fn an_edited_spec_ends_no_pod_while_the_operator_alone_is_cut_off() {
    let mut s = with_edit(cluster(3, (0..3).map(cut_off).collect()));
    s.list = ObservedList::Unknown { since: NOW };
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MembersUnhealthy));
    // One that had its permit before asks the guard, which has no list.
    let mut m = situation(restarted(cut_off(1)));
    m.list = ObservedList::Unknown { since: NOW };
    m.facts.member.permit.as_mut().unwrap().pod_uid = Some("pod1".into());
    let ask = Change::Restart { peer_url: url(1), pod_uid: "pod1".into() };
    assert_eq!(decide_member(&m), MemberDecision::Ask(ask));
}

#[test]
fn one_look_without_an_answer_ends_no_second_pod_while_a_restart_is_not_over() {
    let gone = restarted(MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(1) });
    let s = with_edit(cluster(3, vec![voter(0), gone, cut_off(2)]));
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::RollingUpdate));
}

// A version that does not start, and a second member that falls over by itself: its old spec brings it back.
#[test]
fn a_spec_that_keeps_one_member_down_does_not_reach_another_that_may_come_back() {
    let no_image = |p: &mut PodView| p.trouble = Some(PodFailure::ImageNotFound("not found".into()));
    let stuck = || restarted(in_pod(dead(1), no_image));
    let crashed = |restarts| {
        in_pod(dead(2), |p| {
            p.trouble = Some(PodFailure::CrashLooping("its process ended".into()));
            p.restarts = restarts;
        })
    };
    let gone = || MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(2) };
    for second in [dead(2), crashed(1), crashed(5), gone()] {
        let s = with_edit(cluster(3, vec![voter(0), stuck(), second]));
        assert_eq!(rolled(&s), None, "{:?}", s.members[2].pod);
    }
    // Without the new spec these stay down as well, and it may be what mends them.
    let for_long = |m| MemberFacts { no_progress_since: Some(Time(0)), crash_loop_at: Some(NOW), ..m };
    for second in [for_long(crashed(5)), for_long(in_pod(dead(2), no_image)), restarted(dead(2))] {
        let mut s = with_edit(cluster(3, vec![voter(0), for_long(stuck()), second]));
        s.members[2].member.blueprint = blueprint();
        assert_eq!(rolled(&s), Some("m2".into()), "{:?}", s.members[2].pod);
    }
}

#[test]
fn the_correction_of_a_spec_reaches_every_member_that_it_keeps_down() {
    let mut s = with_edit(cluster(3, (0..3).map(dead).map(restarted).collect()));
    s.list = ObservedList::Unknown { since: NOW };
    s.cluster.recorded.target.as_mut().unwrap().blueprint.pod = "corrected".into();
    for n in 0..3 {
        assert_eq!(rolled(&s), Some(format!("m{n}")));
        s.members[n].member.blueprint.pod = "corrected".into();
    }
    assert_eq!(rolled(&s), None);
}

#[test]
fn a_member_that_the_operator_alone_does_not_reach_neither_leaves_nor_is_chosen_to_leave() {
    let s = cluster(3, vec![voter(0), voter(1), leaving(cut_off(2))]);
    assert_eq!(departure(&s, &"m2".into()), RemovalCheck::Hold(Reason::NotKnownYet));
    let s = cluster(2, vec![voter(0), voter(1), cut_off(2)]);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MembersUnhealthy));
}

#[test]
fn the_guard_takes_silence_for_evidence_only_if_the_pod_is_not_ready() {
    let unknown = Probe::Unknown { since: NOW };
    assert_eq!(weighed(silent(), &pod(1)), unknown);
    assert_eq!(weighed(silent(), &idle_pod(1)), silent());
    assert_eq!(weighed(serves(1), &pod(1)), serves(1));
    assert_eq!(
        weighed(serves(1), &PodView { deleting: true, ..pod(1) }),
        unknown,
        "it serves no longer than its Pod"
    );
}

#[test]
fn without_a_quorum_a_corrected_spec_reaches_every_member_once_the_first_one_is_up_with_it() {
    let first = in_pod(restarted(MemberFacts { probe: answers(0), ..dead(0) }), |p| p.made_from = 2);
    let gone = |n| MemberFacts { pod: Presence::Absent, probe: unknown(), ..voter(n) };
    let mut s = with_edit(cluster(3, vec![first, gone(1), gone(2)]));
    s.list = ObservedList::Unknown { since: NOW };
    assert_eq!(rolled(&s), Some("m1".into()));
}
