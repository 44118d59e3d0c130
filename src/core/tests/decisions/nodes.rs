//! What follows from the state of the members' nodes.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    cluster::decide,
    memory::ClusterMemory,
    nodes::NodeView,
    reason::Reason,
    situation::*,
    status::report,
    time::Time,
    topics::resources::shutdown,
    view::*,
};

use crate::{fixtures::*, steps::*};

/// One letter for each member's node, which is cordoned if the letter is a capital.
fn on(nodes: &str, usable: usize) -> ClusterSituation {
    let mut s = healthy(nodes.len() as u64);
    (s.cluster.evacuate_after, s.nodes.usable_nodes) = (Some(Duration::from_secs(900)), usable);
    for (m, node) in s.members.iter().zip(nodes.chars()) {
        let view = NodeView { name: node.into(), zone: Some("z".into()), unschedulable: node.is_uppercase() };
        s.unschedulable_since.extend(view.unschedulable.then(|| (m.member.uid.clone(), NOW)));
        s.nodes.of_members.insert(m.member.uid.clone(), view);
    }
    s
}

fn evacuated(mut s: ClusterSituation, seconds: u64) -> Option<String> {
    pass(&mut s, seconds);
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
fn a_member_leaves_a_cordoned_node_on_request_after_its_time_if_there_is_room() {
    assert_eq!([899, 900].map(|seconds| evacuated(on("aBc", 3), seconds)), [None, Some("m1".into())]);
    for (nodes, usable, moves) in
        [("aBc", 2, false), ("aBcde", 4, false), ("aBccd", 3, true), ("Abb", 1, true), ("A", 1, true)]
    {
        assert_eq!(evacuated(on(nodes, usable), 90_000).is_some(), moves, "{nodes}");
    }
    let mut s = on("aBc", 3);
    s.cluster.evacuate_after = None;
    assert_eq!(evacuated(s, 900), None);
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
    let moves = |s: &ClusterSituation| shutdown::moves_leader(s, &s.members[0]);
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
    let skipped = [
        method("ab", |_| ()),
        method("aBcd", |_| ()),
        method("abcd", |s| s.members[1].member.memory = true),
        method("abcd", |s| pvc_of(&mut s.members[1]).deleting = true),
        method("abcd", |s| pass(s, 15)),
    ];
    assert_eq!(skipped, [Shutdown::Skip; 5]);
}

#[test]
fn a_removed_member_on_a_lost_node_holds_back_no_rollout() {
    let (mut s, mut left) = (healthy(3), dead(3));
    edit(&mut s, |b| b.pod = "new".into());
    (left.member.deleting, left.member.recorded.is_voter) = (Some(Time(0)), false);
    pod_of(&mut left).deleting = true;
    s.members.push(left);
    let mut memory = ClusterMemory::new(NOW, None);
    memory.listed(s.list.clone());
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
