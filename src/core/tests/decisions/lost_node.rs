//! Members whose node is gone: replaced if the Node is deleted with the volume, or after the time that a person has set.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    condition::ConditionStatus,
    guard::GuardReport,
    lost_node::is_stranded,
    memory::ClusterMemory,
    nodes::{NodeView, NodesView, Reach},
    reason::Reason,
    situation::*,
    time::Time,
    view::*,
};

use crate::fixtures::*;

const AFTER: Duration = Duration::from_secs(60);
/// The words of Kubernetes 1.36, and of 1.34 and before.
const NOWHERE: [&str; 2] = [
    "0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity",
    "0/2 nodes are available: 2 node(s) had volume node affinity conflict.",
];

/// Stranded for as long as the fixtures' clock shows.
fn stranded(m: MemberFacts) -> MemberFacts {
    MemberFacts { stranded: Some(Time(0)), node_lost: Some(Time(0)), ..m }
}

/// No node takes its Pod, in these words.
fn unplaced(n: u64, message: &str) -> MemberFacts {
    let trouble = Some(PodFailure::Unschedulable(message.into()));
    let pod = PodView { trouble, node: None, ip: None, started: false, ready: false, ..pod(n) };
    MemberFacts { pod: Presence::Present(pod), probe: unknown(), ..voter(n) }
}

/// Its Pod was to end, and it does not answer.
fn not_ending(n: u64) -> MemberFacts {
    MemberFacts { pod: Presence::Present(PodView { deleting: true, ..idle_pod(n) }), ..dead(n) }
}

fn waiting(replicas: usize, members: Vec<MemberFacts>) -> ClusterSituation {
    ClusterSituation { lost_node_after: Some(AFTER), ..cluster(replicas, members) }
}

/// Who is replaced, under the limit of the whole fleet.
fn replaced(s: &ClusterSituation) -> Option<(String, Reason)> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::DeleteMember { name, why, lost: true, .. }) => {
            Some((name.0, why))
        }
        _ => None,
    }
}

#[test]
fn without_a_time_set_by_a_person_a_member_on_a_lost_node_is_told_and_never_replaced() {
    for m in [unplaced(2, TAINT), not_ending(2)] {
        let mut s = cluster(3, vec![voter(0), voter(1), stranded(m)]);
        s.now = Time(u64::MAX);
        assert_eq!(replaced(&s), None);
        assert_eq!(report(&s).degraded.status, ConditionStatus::True);
    }
}

#[test]
fn after_that_time_it_is_replaced_and_not_before() {
    for m in [unplaced(2, NOWHERE[0]), unplaced(2, NOWHERE[1]), not_ending(2)] {
        let mut s = waiting(3, vec![voter(0), voter(1), stranded(m)]);
        s.now = Time(59_999);
        assert_eq!(replaced(&s), None);
        s.now = Time(60_000);
        assert_eq!(replaced(&s), Some(("m2".into(), Reason::NodeLost)));
        let r = report(&s);
        assert_eq!((r.degraded.status, r.degraded.reason), (ConditionStatus::True, Reason::NodeLost));
    }
}

// What was seen in a previous operator process is not known in this one.
#[test]
fn a_member_that_has_not_been_watched_for_that_long_is_left_alone() {
    assert_eq!(replaced(&waiting(3, vec![voter(0), voter(1), unplaced(2, NOWHERE[0])])), None);
}

#[test]
fn a_node_that_came_back_a_moment_ago_is_not_gone() {
    for m in [voter(2), unplaced(2, "0/3 nodes are available: 3 Insufficient cpu")] {
        assert_eq!(replaced(&waiting(3, vec![voter(0), voter(1), stranded(m)])), None);
    }
}

#[test]
fn only_words_that_leave_no_node_with_the_volume_count() {
    let says = |message: &str| is_stranded(&unplaced(2, message));
    for message in NOWHERE {
        assert!(says(message), "{message}");
    }
    // Of the control plane, or down.
    assert!(says(
        "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 node(s) didn't match PersistentVolume's node affinity"
    ));
    assert!(says(
        "0/3 nodes are available: 1 node(s) had untolerated taint {node.kubernetes.io/unreachable: }, 2 node(s) had volume node affinity conflict"
    ));
    for message in [
        "",
        "no reason given",
        "0/3 nodes are available: ",
        "0/3 nodes are available: 3 node(s) had untolerated taint(s)",
        // It is there and full, cordoned, or excluded by the spec.
        "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) didn't match PersistentVolume's node affinity",
        "0/3 nodes are available: 1 node(s) were unschedulable, 2 node(s) didn't match PersistentVolume's node affinity",
        "0/3 nodes are available: 1 node(s) didn't match Pod's node affinity/selector, 2 node(s) had volume node affinity conflict",
        // Cut short.
        "0/3 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity, 1 Insuf",
        "pod has unbound immediate PersistentVolumeClaims",
        "0/3 nodes are available: 3 node(s) didn't find available persistent volumes to bind",
    ] {
        assert!(!says(message), "{message}");
    }
}

/// The message for members with a node pool, in a Kubernetes cluster with other nodes.
const POOL: &str = "0/9 nodes are available: 1 Insufficient cpu, 1 node(s) were unschedulable, 5 node(s) didn't match Pod's node affinity/selector, 2 node(s) didn't match PersistentVolume's node affinity";
const TAINT: &str = "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 node(s) didn't match PersistentVolume's node affinity";

/// Whether a Node is down. None while the operator cannot read Nodes.
type Seen = Option<bool>;
const DOWN: Seen = Some(true);
const READY: Seen = Some(false);

fn recorded(mut m: MemberFacts) -> MemberFacts {
    m.member.recorded.node = Some("n".into());
    m
}

/// Whether a new operator process replaces the member, after it has seen these views, `step` apart.
fn is_replaced_after(
    m: &MemberFacts,
    setting: Option<Duration>,
    views: &[NodesView],
    step: Duration,
) -> bool {
    let s = cluster(3, vec![voter(0), voter(1), m.clone()]);
    let (mut memory, mut now, mut last) = (ClusterMemory::new(NOW, setting), NOW, None);
    memory.on_guard_report(GuardReport::List(s.list.clone()));
    for m in &s.members {
        memory.member_mut(&m.member.uid).probed(m.pod.present().unwrap().uid.clone(), m.probe.clone());
    }
    for view in views {
        memory.set_nodes(view.clone(), now);
        last = memory.situation(&observed(&s), now);
        now = now + step;
    }
    let s = last.unwrap();
    etcd_operator_core::lost::lost(&s, &s.members[2]) == Some(Reason::NodeLost)
}

/// The view of the third member's Node and volume.
fn view(down: bool, deleted: bool, reach: Option<Reach>) -> NodesView {
    let (uid, node) =
        (voter(2).member.uid, NodeView { name: "n".into(), zone: None, unschedulable: true, down, deleted });
    let volumes = reach.map(|reach| (uid.clone(), reach)).into_iter().collect();
    NodesView { of_members: [(uid, node)].into(), volumes, ..NodesView::default() }
}

/// The same with `AFTER` set, for these states of its Node, half of `AFTER` apart.
fn is_replaced(m: &MemberFacts, states: &[Seen]) -> bool {
    let views = states.iter().map(|state| state.map(|down| view(down, false, None)).unwrap_or_default());
    is_replaced_after(m, Some(AFTER), &views.collect::<Vec<_>>(), AFTER / 2)
}

fn deleted(reach: Option<Reach>) -> NodesView {
    view(true, true, reach)
}

/// The same for one view that lasts for so many seconds.
fn is_replaced_in(m: &MemberFacts, setting: Option<u64>, view: &NodesView, seconds: u64) -> bool {
    let views = [view.clone(), view.clone()];
    is_replaced_after(
        &recorded(m.clone()),
        setting.map(Duration::from_secs),
        &views,
        Duration::from_secs(seconds),
    )
}

const FULL: &str = "0/2 nodes are available: 2 Insufficient cpu";

#[test]
fn a_voter_whose_node_was_deleted_with_its_volume_is_replaced_after_five_minutes() {
    let gone = deleted(Some(Reach::Nowhere));
    for m in [unplaced(2, NOWHERE[0]), unplaced(2, POOL), unplaced(2, FULL), not_ending(2), dead(2)] {
        assert_eq!(
            [299, 300].map(|seconds| is_replaced_in(&m, None, &gone, seconds)),
            [false, true],
            "{:?}",
            m.pod
        );
    }
    let m = MemberFacts { node_deleted: Some(Time(0)), ..unplaced(2, NOWHERE[0]) };
    let mut s = cluster(3, vec![voter(0), voter(1), m]);
    s.now = Time(300_000);
    assert_eq!(replaced(&s), Some(("m2".into(), Reason::NodeLost)));
    assert!(report(&s).degraded.message.contains("is deleted"), "{}", report(&s).degraded.message);
    s.members[1] = dead(1);
    assert_eq!(replaced(&s), None, "the others hold no quorum");
}

#[test]
fn an_explicit_time_wins_over_the_five_minutes_and_zero_replaces_no_voter() {
    let (m, gone) = (unplaced(2, NOWHERE[0]), deleted(Some(Reach::Nowhere)));
    let cases = [(60, 60), (7_200, 7_199), (7_200, 7_200), (0, 900_000)];
    assert_eq!(
        cases.map(|(set, waited)| is_replaced_in(&m, Some(set), &gone, waited)),
        [true, false, true, false]
    );
}

#[test]
fn by_default_a_voter_is_kept_while_its_node_exists_or_another_node_can_mount_its_volume() {
    let elsewhere = deleted(Some(Reach::Somewhere { free: vec![] }));
    for m in [unplaced(2, TAINT), unplaced(2, NOWHERE[0]), unplaced(2, POOL), not_ending(2)] {
        for view in [view(true, false, None), view(false, false, None), elsewhere.clone()] {
            assert!(!is_replaced_in(&m, None, &view, 900_000), "{view:?} {:?}", m.pod);
        }
    }
    assert!(!is_replaced_in(&voter(2), None, &deleted(Some(Reach::Nowhere)), 900_000), "it still serves");
}

#[test]
fn without_the_right_to_read_volumes_or_nodes_only_a_message_that_leaves_no_doubt_counts() {
    let cut_short = "0/3 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity";
    for (m, without_volumes, without_nodes) in [
        (unplaced(2, NOWHERE[0]), true, true),
        (unplaced(2, NOWHERE[1]), true, true),
        (unplaced(2, r#"nodeinfo not found for node name "gone""#), true, true),
        (unplaced(2, TAINT), true, false),
        (unplaced(2, cut_short), true, false),
        (unplaced(2, POOL), false, false),
        (unplaced(2, FULL), false, false),
        (not_ending(2), false, false),
    ] {
        let found = [deleted(None), NodesView::default()].map(|view| is_replaced_in(&m, None, &view, 300));
        assert_eq!(found, [without_volumes, without_nodes], "{:?}", m.pod);
    }
}

#[test]
fn the_five_minutes_begin_with_the_deletion_and_again_after_the_node_has_registered() {
    let (m, gone, exists) =
        (recorded(unplaced(2, TAINT)), deleted(Some(Reach::Nowhere)), view(true, false, None));
    let replaced = |views: [&NodesView; 4]| {
        is_replaced_after(&m, None, &views.map(NodesView::clone), Duration::from_secs(150))
    };
    assert!(!replaced([&exists, &exists, &gone, &gone]));
    assert!(!replaced([&gone, &exists, &gone, &gone]));
    assert!(replaced([&exists, &gone, &gone, &gone]));
}

#[test]
fn a_parked_member_is_not_replaced_for_its_node() {
    let mut m = dead(2);
    m.member.dormant = true;
    assert!(!is_replaced_in(&m, None, &deleted(Some(Reach::Nowhere)), 900_000));
}

#[test]
fn the_node_decides_whatever_the_scheduler_says_of_other_nodes() {
    for (m, without_nodes) in [(unplaced(2, POOL), false), (unplaced(2, TAINT), true), (not_ending(2), true)]
    {
        let found = [DOWN, READY, None].map(|state| is_replaced(&recorded(m.clone()), &[state; 3]));
        assert_eq!(found, [true, false, without_nodes], "{:?}", m.pod);
    }
}

#[test]
fn a_scheduler_before_1_31_considers_only_the_node_of_a_local_volume() {
    let unreachable =
        "0/3 nodes are available: 1 node(s) had untolerated taint {node.kubernetes.io/unreachable: }";
    for message in [unreachable, r#"nodeinfo not found for node name "gone""#] {
        let found = [DOWN, READY].map(|state| is_replaced(&recorded(unplaced(2, message)), &[state; 3]));
        assert_eq!(found, [true, false], "{message}");
    }
}

#[test]
fn a_member_that_may_only_wait_for_room_keeps_its_volume() {
    for m in [unplaced(2, "0/2 nodes are available: 2 Insufficient cpu"), dead(2), voter(2)] {
        assert!(!is_replaced(&recorded(m), &[DOWN; 3]));
    }
}

#[test]
fn the_node_for_which_a_volume_was_provisioned_counts_only_if_the_member_never_ran() {
    let mut m = unplaced(2, POOL);
    assert!(!is_replaced(&m, &[DOWN; 3]));
    assert!(is_replaced(&unplaced(2, NOWHERE[0]), &[DOWN; 3]), "the message suffices");
    m.member.recorded.member_id = None;
    assert!(is_replaced(&m, &[DOWN; 3]));
}

#[test]
fn time_on_a_ready_node_never_counts() {
    let m = recorded(unplaced(2, TAINT));
    for states in [[READY, READY, READY, None], [READY, READY, DOWN, DOWN], [DOWN, DOWN, READY, DOWN]] {
        assert!(!is_replaced(&m, &states), "{states:?}");
    }
}

#[test]
fn a_pod_that_ends_and_still_answers_holds_nobody() {
    let ending = MemberFacts { probe: serves(2), ..not_ending(2) };
    assert!(!is_stranded(&ending));
    assert!(!is_stranded(&MemberFacts { probe: unknown(), ..not_ending(2) }), "nobody has looked");
    let unplaced = PodView { node: None, ip: None, deleting: true, ..pod(2) };
    assert!(!is_stranded(&MemberFacts { pod: Presence::Present(unplaced), ..dead(2) }), "no node holds it");
    assert!(!is_stranded(&MemberFacts { pod: Presence::Unknown, ..dead(2) }));
    assert!(!is_stranded(&dead(2)), "silence alone is no evidence");
    let ready = PodView { deleting: true, ..pod(2) };
    assert!(
        !is_stranded(&MemberFacts { pod: Presence::Present(ready), ..dead(2) }),
        "only the operator is cut off"
    );
}

#[test]
fn nobody_is_replaced_for_a_lost_node_without_a_quorum_of_the_others() {
    let lost = |n| stranded(unplaced(n, NOWHERE[0]));
    let s = waiting(3, vec![voter(0), lost(1), lost(2)]);
    assert_eq!(replaced(&s), None);
    let r = report(&s);
    assert_eq!((r.degraded.status, r.degraded.reason), (ConditionStatus::True, Reason::NodeLost));
    assert!(r.degraded.message.contains("no member is replaced"), "{}", r.degraded.message);
    assert_eq!(replaced(&waiting(1, vec![lost(0)])), None, "it is the whole cluster");
}

// A learner has no vote, its data is a copy, and nobody else can join while it is there.
#[test]
fn a_learner_on_a_lost_node_is_replaced_after_five_minutes_whatever_a_person_has_set() {
    for pod in
        [PodView { deleting: true, ..idle_pod(2) }, unplaced(2, NOWHERE[0]).pod.present().unwrap().clone()]
    {
        let learner = MemberFacts { probe: silent(), pod: Presence::Present(pod), ..joined(2) };
        let mut s = cluster(3, vec![voter(0), voter(1), stranded(learner)]);
        s.now = Time(299_999);
        assert_eq!(replaced(&s), None);
        s.now = Time(300_000);
        assert_eq!(replaced(&s), Some(("m2".into(), Reason::NodeLost)));
        s.lost_node_after = Some(AFTER);
        s.now = Time(60_000);
        assert_eq!(replaced(&s), Some(("m2".into(), Reason::NodeLost)), "no longer than a voter");
    }
}

#[test]
fn two_members_on_lost_nodes_are_replaced_one_after_the_other() {
    let lost = |n| stranded(unplaced(n, NOWHERE[0]));
    let s = waiting(5, vec![voter(0), voter(1), voter(2), lost(3), lost(4)]);
    assert_eq!(replaced(&s), Some(("m3".into(), Reason::NodeLost)));
    let s = waiting(5, vec![voter(0), voter(1), voter(2), leaving(lost(3)), lost(4)]);
    assert_eq!(replaced(&s), None);
}
