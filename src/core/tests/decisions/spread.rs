//! Voters that share a node while another is free.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Part},
    nodes::{NodeView, Reach},
    reason::Reason,
    situation::*,
    time::Time,
    topics::{
        resources::shutdown,
        rollout_limit::{self, QueuePhase},
    },
    view::*,
    window::MaintenanceWindow,
};

use crate::{fixtures::*, steps::*};

fn node(name: char) -> NodeView {
    NodeView { name: name.into(), zone: None, unschedulable: false, down: false, deleted: false }
}

/// One letter for each member's node, and for each free node. The volumes can be mounted on `reachable`.
fn place(s: &mut ClusterSituation, nodes: &str, free: &str, reachable: &str) {
    let names = |all: &str| all.chars().map(String::from).collect::<Vec<_>>();
    s.nodes.volumes.clear();
    for (m, name) in s.members.iter_mut().zip(nodes.chars()) {
        pod_of(m).node = Some(name.into());
        s.nodes.of_members.insert(m.member.uid.clone(), node(name));
        s.nodes.volumes.insert(m.member.uid.clone(), Reach::Somewhere { free: names(reachable) });
    }
    (s.nodes.free, s.nodes.usable_nodes) = (names(free), nodes.len());
    s.crowded_since = (!free.is_empty()).then(|| s.crowded_since.unwrap_or(s.now));
}

/// Members with network volumes. The first one leads.
fn on(nodes: &str, free: &str) -> ClusterSituation {
    let mut s = healthy(nodes.len() as u64);
    place(&mut s, nodes, free, free);
    s
}

/// The member that is restarted to move, so many seconds later.
fn moves(s: &mut ClusterSituation, seconds: u64) -> Option<usize> {
    pass(s, seconds);
    record(s);
    match decide(s) {
        ClusterDecision::Act(ClusterAction::UpdateMember {
            part: Part::Restart,
            permit: Some(permit),
            ..
        }) => {
            assert_eq!((permit.reason, permit.changes_spec()), (Reason::VoterMoves, false));
            next(s)
        }
        _ => None,
    }
}

/// The member has a new Pod, and serves.
fn comes_back(s: &mut ClusterSituation, n: usize) {
    let pod = pod_of(&mut s.members[n]);
    (pod.uid, pod.created) = (format!("{}+", pod.uid).into(), s.now);
    record(s);
}

fn warning(s: &ClusterSituation) -> Option<String> {
    report(s).spec_warnings.filter(|it| it.reason == Reason::SingleFailureDomain).map(|it| it.message)
}

#[test]
fn a_follower_leaves_a_shared_node_after_five_minutes_without_a_warning() {
    let mut s = on("aab", "c");
    assert_eq!((moves(&mut s, 299), warning(&s)), (None, None));
    assert_eq!((moves(&mut s, 1), warning(&s)), (Some(1), None));
    place(&mut s, "acb", "", "");
    comes_back(&mut s, 1);
    assert_eq!((moves(&mut s, 900), &s.cluster.recorded.voter_move), (None, &None));
}

#[test]
fn the_most_crowded_node_gives_up_a_voter_first() {
    assert_eq!(moves(&mut on("aabbb", "c"), 300).map(|n| n >= 2), Some(true));
}

#[test]
fn a_voter_moves_only_once_the_status_names_it_and_this_process_has_waited() {
    let mut s = on("aab", "c");
    s.now = s.now + std::time::Duration::from_secs(900);
    assert_eq!(decide(&s), ClusterDecision::Settled, "the status names no voter yet");
    assert_eq!(moves(&mut s, 0), Some(1));
    s.crowded_since = Some(s.now);
    assert_eq!([moves(&mut s, 299), moves(&mut s, 1)], [None, Some(1)]);
}

#[test]
fn a_failed_move_is_repeated_only_for_another_node_or_spec_and_ever_later() {
    let mut s = on("aab", "c");
    assert_eq!(moves(&mut s, 300), Some(1));
    comes_back(&mut s, 1);
    assert_has(&warning(&s).unwrap(), &["did not choose node c"]);
    s.crowded_since = Some(s.now);
    assert_eq!(moves(&mut s, 900_000), None, "nor after a restart of the operator");
    place(&mut s, "aab", "dc", "dc");
    assert_eq!(moves(&mut s, 0), Some(1));
    comes_back(&mut s, 1);
    place(&mut s, "aab", "c", "c");
    assert_eq!(moves(&mut s, 1), None);
    place(&mut s, "aab", "ec", "ec");
    assert_eq!([moves(&mut s, 590), moves(&mut s, 10)], [None, Some(1)]);
    comes_back(&mut s, 1);
    edit(&mut s, |b| b.pod = "smaller requests".into());
    assert_eq!(settle(&mut s), 3);
    assert_eq!(moves(&mut s, 1_200), Some(1));
}

#[test]
fn no_voter_moves_if_that_costs_the_quorum_or_the_user_restarts_members() {
    let unmoved = |mut s: ClusterSituation, change: fn(&mut ClusterSituation)| {
        change(&mut s);
        assert_eq!((moves(&mut s, 900), &s.cluster.recorded.voter_move), (None, &None));
        assert!(!matches!(decide(&s), ClusterDecision::Act(_)), "{:?}", decide(&s));
        warning(&s).unwrap_or_default()
    };
    unmoved(on("aa", "c"), |_| ());
    unmoved(on("aab", "c"), |s| stop(s, 2, None));
    unmoved(on("aab", "c"), |s| s.nodes.of_members.values_mut().for_each(|node| node.unschedulable = true));
    assert_eq!(unmoved(on("aaa", ""), |s| s.nodes.usable_nodes = 1), "", "a laptop");
    assert_has(&unmoved(on("aab", "c"), |s| s.cluster.is_rolling_update = false), &["OnDelete"]);
    assert_has(&unmoved(on("aab", "c"), |s| s.nodes.volumes.clear()), &["PersistentVolumes"]);
}

#[test]
fn a_move_waits_for_the_maintenance_window_and_the_limit_on_rollouts() {
    for reachable in ["c", ""] {
        let mut s = healthy(3);
        place(&mut s, "aab", "c", reachable);
        s.window = MaintenanceWindow::Closed { opens: Time(u64::MAX), text: "later".into() };
        assert_eq!((moves(&mut s, 900), decide(&s)), (None, ClusterDecision::Settled));
        assert_eq!(report(&s).progressing.reason, Reason::OutsideMaintenanceWindow);
        s.window = MaintenanceWindow::Open;
        assert!(matches!(decide(&s), ClusterDecision::Act(_)));
    }
    let mut s = on("aab", "c");
    assert_eq!((moves(&mut s, 300), rollout_limit::rollout(&s)), (Some(1), Some(QueuePhase::Due)));
    s.rollout_held = true;
    assert_eq!(moves(&mut s, 0), None);
}

/// A cluster with local volumes, whose successor's Pod is on this node.
fn with_successor(on: Option<char>) -> ClusterSituation {
    let mut s = healthy(3);
    place(&mut s, "aab", "c", "");
    add_successor(&mut s, on);
    s
}

/// The cluster prepares a successor at once, whose Pod is on this node.
fn add_successor(s: &mut ClusterSituation, on: Option<char>) {
    assert_eq!((moves(s, 0), decide(s)), (None, ClusterDecision::Act(ClusterAction::PrepareMember)));
    let pod = PodView { node: on.map(String::from), ip: on.and(pod(9).ip), ..idle_pod(9) };
    let mut m = MemberFacts { pod: Presence::Present(pod), pvc: Presence::Present(pvc(9)), ..newcomer(9) };
    (m.member.waiting, m.member.created) = (true, s.now);
    s.nodes.of_members.extend(on.map(|name| (m.member.uid.clone(), node(name))));
    s.waiting.push(m);
    record(s);
}

fn deleted(s: &ClusterSituation) -> Option<String> {
    let ClusterDecision::Act(ClusterAction::DeleteMember { name, .. }) = decide(s) else { return None };
    Some(name.0)
}

#[test]
fn a_voter_on_a_local_volume_is_never_restarted_and_leaves_once_its_successor_has_a_free_node() {
    let mut s = with_successor(Some('c'));
    assert_eq!(deleted(&s), Some("m1".into()));
    stop(&mut s, 2, None);
    assert_eq!(deleted(&s), None);
}

#[test]
fn a_restart_for_another_reason_does_not_end_the_move_of_a_voter_on_a_local_volume() {
    let mut s = with_successor(Some('c'));
    comes_back(&mut s, 1);
    assert_eq!((deleted(&s), warning(&s)), (Some("m1".into()), None));
}

#[test]
fn a_successor_without_a_free_node_is_discarded_and_no_other_follows() {
    let mut pending = with_successor(None);
    assert_eq!((moves(&mut pending, 599), deleted(&pending)), (None, None));
    pass(&mut pending, 1);
    for mut s in [with_successor(Some('b')), pending] {
        assert_eq!(deleted(&s), Some("m9".into()));
        s.waiting.clear();
        assert_eq!((moves(&mut s, 900_000), decide(&s)), (None, ClusterDecision::Settled));
        assert!(warning(&s).is_some());
    }
}

/// Node a is cordoned, and a drain has evicted these members. Their local volumes keep them Pending.
fn drained(nodes: &str, free: &str, evicted: &[usize]) -> ClusterSituation {
    let mut s = healthy(nodes.len() as u64);
    place(&mut s, nodes, free, "");
    s.nodes.of_members.values_mut().for_each(|node| node.unschedulable = node.name == "a");
    evicted.iter().for_each(|n| evict(&mut s, *n));
    s
}

fn evict(s: &mut ClusterSituation, n: usize) {
    let why =
        "0/3 nodes are available: 1 node(s) were unschedulable, 2 node(s) had volume node affinity conflict";
    stop(s, n, Some(PodFailure::Unschedulable(why.into())));
    pod_of(&mut s.members[n]).node = None;
}

#[test]
fn a_voter_that_a_drain_has_evicted_from_a_shared_node_is_replaced_at_once_also_outside_the_window() {
    for window in
        [MaintenanceWindow::Open, MaintenanceWindow::Closed { opens: Time(u64::MAX), text: "later".into() }]
    {
        let mut s = ClusterSituation { window, ..drained("baa", "c", &[1]) };
        add_successor(&mut s, Some('c'));
        assert_eq!(deleted(&s), Some("m1".into()));
    }
}

#[test]
fn a_voter_leaves_a_shared_node_that_is_cordoned_before_it_is_evicted() {
    let mut s = drained("baa", "c", &[]);
    add_successor(&mut s, Some('c'));
    assert!(deleted(&s).is_some_and(|name| name != "m0" && name != "m9"));
}

#[test]
fn an_evicted_voter_is_replaced_although_its_neighbour_has_begun_to_move() {
    let mut s = drained("baa", "c", &[]);
    add_successor(&mut s, Some('c'));
    s.members[2].member.deleting = Some(s.now);
    (s.nodes.free, s.nodes.volumes) = Default::default();
    evict(&mut s, 1);
    assert_eq!(deleted(&s), Some("m1".into()));
}

#[test]
fn an_evicted_voter_makes_way_for_a_member_that_awaits_its_add_if_a_node_is_free() {
    for (usable_nodes, is_deleted) in [(2, true), (1, false)] {
        let mut s = drained("bbaa", "c", &[3]);
        (s.cluster.replicas, s.nodes.usable_nodes) = (5, usable_nodes);
        s.members.push(newcomer(9));
        record(&mut s);
        assert_eq!(deleted(&s), is_deleted.then(|| "m3".into()));
    }
}

#[test]
fn an_evicted_voter_keeps_its_data_unless_a_successor_can_join() {
    let mut pending = drained("baa", "c", &[1]);
    add_successor(&mut pending, None);
    assert_eq!((moves(&mut pending, 9_000), deleted(&pending)), (None, None));
    for nodes in ["baa", "bdeaa"] {
        let mut s = drained(nodes, "c", &[nodes.len() - 1]);
        add_successor(&mut s, Some('c'));
        stop(&mut s, 0, None);
        assert_eq!(deleted(&s), None, "{nodes}");
    }
    // No node is free, the voter had a node of its own, or the other voter is no quorum.
    for mut s in [
        drained("baa", "", &[1]),
        drained("dabb", "c", &[1]),
        drained("aa", "c", &[1]),
        drained("a", "c", &[0]),
    ] {
        assert_eq!(moves(&mut s, 9_000), None);
        assert!(!matches!(decide(&s), ClusterDecision::Act(_)), "{:?}", decide(&s));
    }
}

#[test]
fn a_voter_that_leaves_a_shared_node_stays_under_the_pdb_until_it_is_removed() {
    let mut s = cluster(3, vec![voter(0), voter(1), leaving(voter(2)), voter(3)]);
    place(&mut s, "baac", "", "");
    s.nodes.of_members.values_mut().for_each(|node| node.unschedulable = node.name == "a");
    for (min_available, expected) in [(2, Shutdown::Wait), (3, Shutdown::KeepLabel)] {
        s.pdb = PdbState::Present { min_available, right: true };
        assert_eq!(shutdown::method(&s, &s.members[2]), expected);
    }
}

#[test]
fn only_a_successor_that_took_the_node_of_an_absent_voter_has_tried_no_free_node() {
    for (node, is_repeated) in [('b', true), ('a', false)] {
        let mut s = healthy(3);
        place(&mut s, "aab", "c", "");
        pod_of(&mut s.members[2]).created = s.now;
        add_successor(&mut s, Some(node));
        assert_eq!(deleted(&s), Some("m9".into()));
        s.waiting.clear();
        assert_eq!(moves(&mut s, 300), None);
        assert_eq!(decide(&s) == ClusterDecision::Act(ClusterAction::PrepareMember), is_repeated, "{node}");
    }
}
