//! What follows from the state of the members' nodes.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision},
    guard::GuardReport,
    memory::ClusterMemory,
    nodes::{NodeView, Successor},
    reason::Reason,
    situation::*,
    time::Time,
    topics::{
        leadership,
        resources::{pdb, shutdown},
    },
    view::*,
};

use crate::{fixtures::*, steps::*};

/// One letter for each member's node, which is cordoned if the letter is a capital.
fn on(nodes: &str, usable: usize) -> ClusterSituation {
    let mut s = healthy(nodes.len() as u64);
    (s.cluster.evacuate_after, s.nodes.usable_nodes) = (Some(Duration::from_secs(900)), usable);
    for (m, node) in s.members.iter().zip(nodes.chars()) {
        let view = NodeView {
            name: node.into(),
            zone: Some("z".into()),
            unschedulable: node.is_uppercase(),
            down: false,
            deleted: false,
        };
        s.unschedulable_since.extend(view.unschedulable.then(|| (m.member.uid.clone(), NOW)));
        s.nodes.of_members.insert(m.member.uid.clone(), view);
    }
    s
}

/// A waiting member whose Pod has a node.
fn successor() -> MemberFacts {
    let mut m =
        MemberFacts { pod: Presence::Present(idle_pod(9)), pvc: Presence::Present(pvc(9)), ..newcomer(9) };
    m.member.waiting = true;
    m
}

fn evacuated(s: ClusterSituation, seconds: u64) -> Option<String> {
    evacuated_for(s, seconds, successor())
}

fn evacuated_for(mut s: ClusterSituation, seconds: u64, successor: MemberFacts) -> Option<String> {
    pass(&mut s, seconds);
    s.waiting.push(successor);
    match decide(&s) {
        ClusterDecision::Act(ClusterAction::DeleteMember {
            name, why: Reason::NodeUnschedulable, ..
        }) => Some(name.0),
        _ => None,
    }
}

fn warning(s: &ClusterSituation) -> Option<Reason> {
    report(s).spec_warnings.map(|warning| warning.reason)
}

#[test]
fn a_member_leaves_a_cordoned_node_on_request_after_its_time_if_its_successor_has_a_node() {
    assert_eq!([899, 900].map(|seconds| evacuated(on("aBc", 3), seconds)), [None, Some("m1".into())]);
    let refused =
        MemberFacts { pod: Presence::Absent, refused: Some("exceeded quota".into()), ..successor() };
    for (nodes, usable, moves) in
        [("aBc", 2, false), ("aBcde", 4, false), ("aBccd", 3, true), ("Abb", 1, true), ("A", 1, true)]
    {
        assert_eq!(evacuated_for(on(nodes, usable), 90_000, refused.clone()).is_some(), moves, "{nodes}");
    }
    let mut s = on("aBc", 3);
    s.cluster.evacuate_after = None;
    assert_eq!(evacuated(s, 900), None);
}

#[test]
fn an_evacuation_begins_with_a_pending_pod_that_needs_its_own_node_and_blocks_nothing() {
    for is_drained in [false, true] {
        let mut s = on("aBc", 2);
        if is_drained {
            stop(&mut s, 1, Some(PodFailure::Unschedulable("volume node affinity conflict".into())));
        }
        pass(&mut s, 900);
        assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::PrepareMember));
        let mut pending = successor();
        pod_of(&mut pending).node = None;
        s.waiting.push(pending.clone());
        assert!(!matches!(decide(&s), ClusterDecision::Act(_)), "{:?}", decide(&s));

        let mut memory = remembered(&s);
        memory.set_nodes(s.nodes.clone(), NOW);
        let all = ClusterSituation { members: [s.members.clone(), vec![pending]].concat(), ..s.clone() };
        let rules = memory.member(&observed(&all), &"uid9".into(), s.now).unwrap().successor.unwrap();
        let (staying, leaving) = (vec!["m0".into(), "m2".into()], vec!["m1".into()]);
        assert_eq!(rules, Successor { staying, leaving, needs_own_node: true });
        if !is_drained {
            edit(&mut s, |b| b.metadata = "a label".into());
            s.cluster.restart = Some("now".into());
            s.members.iter_mut().for_each(|m| m.member.blueprint.metadata = "a label".into());
            assert_eq!(next(&s), Some(1));
        }
    }
}

#[test]
fn a_new_member_without_a_node_holds_back_a_rollout_until_it_stalls() {
    let mut s = cluster(3, vec![voter(0), voter(1), leaving(voter(2)), joined(3)]);
    edit(&mut s, |b| b.pod = "new".into());
    stop(&mut s, 3, Some(PodFailure::Unschedulable("no node".into())));
    let pod = pod_of(&mut s.members[3]);
    (pod.node, pod.created) = (None, NOW);
    assert_eq!(restart(&mut s), 3);
    for (seconds, restarts) in [(59, None), (1, Some(1))] {
        pass(&mut s, seconds);
        assert_eq!(next(&s), restarts);
    }
    s.members[2] = MemberFacts {
        member: MemberView { blueprint: target(&s), ..s.members[2].member.clone() },
        ..voter(2)
    };
    assert_eq!(settle(&mut s), 2);
    pass(&mut s, 900);
    assert_eq!(s.cluster.recorded.last_good, None);
}

#[test]
fn a_successor_on_a_cordoned_node_is_discarded() {
    let (mut s, successor) = (on("aBc", 3), successor());
    pass(&mut s, 900);
    s.unschedulable_since.insert(successor.member.uid.clone(), s.now);
    assert_eq!(evacuated_for(s, 0, successor), Some("m9".into()));
}

#[test]
fn a_successor_that_took_the_node_of_a_restarting_member_is_discarded_once_that_member_is_back() {
    let deleted = |nodes: &str, usable, change: fn(&mut ClusterSituation)| {
        let (mut s, mut successor) = (on(nodes, usable), successor());
        pod_of(&mut successor).node = Some("a".into());
        change(&mut s);
        pass(&mut s, 900);
        s.waiting.push(successor);
        match decide(&s) {
            ClusterDecision::Act(ClusterAction::DeleteMember { name, .. }) => Some(name.0),
            _ => None,
        }
    };
    assert_eq!(deleted("aBc", 2, |_| ()), Some("m9".into()));
    let restarts = |s: &mut ClusterSituation| {
        stop(s, 1, Some(PodFailure::Unschedulable("volume node affinity conflict".into())));
        pod_of(&mut s.members[0]).deleting = true;
    };
    assert_eq!(deleted("aBc", 2, restarts), None, "the drained member stays too");
    assert_eq!(deleted("aBccd", 3, |_| ()), Some("m1".into()), "members share nodes already");
}

#[test]
fn the_only_member_is_evacuated_and_stays_until_its_successor_votes() {
    let mut s = on("A", 1);
    assert_has(&report(&s).disruptions.unwrap().message, &["spec.evacuation"]);
    assert_eq!(evacuated(s.clone(), 900), Some("m0".into()));
    s.members[0].member.deleting = Some(NOW);
    let departure = etcd_operator_core::topics::membership::removal_check::departure(&s, &"m0".into());
    assert_eq!(departure, RemovalCheck::Hold(Reason::ReplacementFirst));
    assert_ne!(report(&s).degraded.reason, Reason::LastMemberKept);
    s.cluster.evacuate_after = None;
    assert_eq!(report(&s).degraded.reason, Reason::LastMemberKept);
}

#[test]
fn the_node_is_recorded_with_any_other_change_and_alone_only_for_an_evacuation() {
    let recorded = |records_node, was_ready| {
        let mut m = voter(0);
        (pod_of(&mut m).node, m.member.recorded.ready) = (Some("a".into()), was_ready);
        match etcd_operator_core::member::decide(&MemberSituation { records_node, ..situation(m) }) {
            MemberDecision::Record(record) => record.node,
            _ => None,
        }
    };
    let node = Some("a".to_owned());
    assert_eq!(
        [recorded(false, true), recorded(false, false), recorded(true, true)],
        [None, node.clone(), node]
    );
}

#[test]
fn one_end_of_a_broken_link_can_be_drained() {
    let released = |nodes: &str, change: fn(&mut ClusterSituation)| {
        let mut s = on(nodes, 9);
        crate::links::read(&mut s, &[(1, 2), (2, 1)], Time(0));
        settle(&mut s);
        change(&mut s);
        pdb::released(&s).map(|m| m.member.name.to_string())
    };
    assert_eq!(
        ["abC", "aBC", "abc", "Abc"].map(|nodes| released(nodes, |_| ())),
        [Some("m2".into()), Some("m1".into()), None, None]
    );
    assert_eq!(released("abC", |s| stop(s, 1, None)), None);
    assert_eq!(released("aBC", |s| pod_of(&mut s.members[2]).voter_label = false), None);
    let mut s = on("abC", 9);
    crate::links::read(&mut s, &[(1, 2), (2, 1)], Time(0));
    settle(&mut s);
    s.cluster.restart = Some("now".into());
    assert_eq!(next(&s), Some(1), "a cordon holds back no restart");
    let unlabels =
        etcd_operator_core::member::decide(&MemberSituation { is_released: true, ..situation(voter(2)) });
    assert!(
        matches!(unlabels, MemberDecision::Act(MemberAction::PatchPod { voter_label: false, .. })),
        "{unlabels:?}"
    );
}

#[test]
fn a_drained_member_goes_first_and_none_goes_while_one_restarts() {
    let mut s = on("ABC", 3);
    stop(&mut s, 2, None);
    assert_eq!(evacuated(s.clone(), 900), None);
    stop(&mut s, 2, Some(PodFailure::Unschedulable("volume node affinity conflict".into())));
    assert_eq!(evacuated(s, 900), Some("m2".into()));
}

#[test]
fn a_quorum_in_one_failure_domain_is_reported_if_it_is_avoidable() {
    assert_eq!(
        [on("aab", 3), on("aab", 2), on("abc", 3)].map(|s| warning(&s)),
        [Some(Reason::SingleFailureDomain), None, None]
    );
    let mut s = on("abc", 3);
    s.nodes.usable_zones = 3;
    assert_eq!(warning(&s), Some(Reason::SingleFailureDomain));
    s.nodes = Default::default();
    assert_eq!(warning(&s), Some(Reason::NodesUnknown));
}

#[test]
fn the_leader_hands_over_at_a_cordon_or_an_eviction() {
    let moves = |s: &ClusterSituation| leadership::transfer(s, &s.members[0]).is_some();
    assert_eq!(["Abc", "aBc", "ABC"].map(|nodes| moves(&on(nodes, 3))), [true, false, false]);
    let mut s = healthy(3);
    pod_of(&mut s.members[0]).deleting = true;
    assert!(moves(&s));
}

#[test]
fn a_member_shuts_down_before_its_removal_only_if_it_can_be_spared_and_could_return() {
    let method = |nodes: &str, change: fn(&mut ClusterSituation)| {
        let mut s = on(nodes, 9);
        s.members[1].member.deleting = Some(NOW);
        change(&mut s);
        shutdown::method(&s, &s.members[1])
    };
    assert_eq!(
        (method("abcd", |_| ()), method("abcd", |s| s.pdb_refuses = true)),
        (Shutdown::Evict, Shutdown::Wait)
    );
    let of_three = |s: &mut ClusterSituation| s.pdb = PdbState::Present { min_available: 2, right: true };
    assert_eq!(method("abcd", of_three), Shutdown::Wait, "the PDB has yet to rise for the successor");
    let skipped = [
        method("ab", |_| ()),
        method("ab", |s| s.pdb = PdbState::Present { min_available: 1, right: true }),
        method("aBcd", |_| ()),
        method("abcd", |s| s.members[1].member.memory = true),
        method("abcd", |s| pvc_of(&mut s.members[1]).deleting = true),
        method("abcd", |s| pass(s, 15)),
        method("abcd", |s| {
            edit(s, |b| b.pod = "new".into());
            (s.members[2].member.blueprint, s.members[2].serving_since) = (target(s), Some(s.now));
        }),
    ];
    assert_eq!(skipped, [Shutdown::Skip; 7]);
}

#[test]
fn a_removed_member_on_a_lost_node_holds_back_no_rollout() {
    let (mut s, mut left) = (healthy(3), dead(3));
    edit(&mut s, |b| b.pod = "new".into());
    (left.member.deleting, left.member.recorded.is_voter) = (Some(Time(0)), false);
    pod_of(&mut left).deleting = true;
    s.members.push(left);
    let mut memory = ClusterMemory::new(NOW, None);
    memory.on_guard_report(GuardReport::List(s.list.clone()));
    let mut s = ClusterSituation::clone(&memory.situation(&observed(&s), NOW).unwrap());
    (0..3).for_each(|n| serve(&mut s, n));
    assert_eq!(settle(&mut s), 3);
    assert_has(&report(&s).progressing.message, &["removed member m3"]);
}

#[test]
fn a_working_member_is_not_restarted_on_a_cordoned_node_if_that_could_be_for_good() {
    for (nodes, usable, evacuates, restarts) in
        [("A", 1, false, 0), ("ABC", 0, false, 0), ("aBc", 3, true, 2), ("aBc", 3, false, 3)]
    {
        let mut s = on(nodes, usable);
        s.cluster.evacuate_after.take_if(|_| !evacuates);
        edit(&mut s, |b| b.pod = "new".into());
        assert_eq!(settle(&mut s), restarts, "{nodes}");
        assert_eq!(report(&s).progressing.message.contains("Uncordon"), restarts < nodes.len());
        s.cluster.restart = Some("now".into());
        assert!(next(&s).is_some());
    }
}

#[test]
fn a_restart_that_waits_for_a_cordon_holds_back_no_new_member() {
    let mut s = on("aBc", 9);
    s.cluster.replicas = 5;
    edit(&mut s, |b| b.pod = "new".into());
    assert_eq!((settle(&mut s), s.members.len()), (2, 5));
}
