//! Defragmentations, drains, volumes and removals beside other changes.

use etcd_operator_core::{
    action::MemberAction,
    guard::Answer,
    history::Compaction,
    kinds::defrag::{self, DefragAction, DefragMemory, DefragQueue, DefragView, MemberOutcome, Rule},
    reconcile::DefragReconciler,
    topics::membership::removal_check::departure,
};

use super::*;

fn defragments(queue: &DefragQueue, s: &ClusterSituation) -> bool {
    defrag::next(queue, &assessed(s), &DefragMemory::default()).action.is_some()
}

fn scattered(s: ClusterSituation) -> ClusterSituation {
    ClusterSituation { compaction: Compaction::Scattered, ..s }
}

#[test]
fn an_etcd_defrag_waits_for_a_third_voter_and_for_a_restart_while_the_cluster_acts() {
    let request = DefragView {
        name: "a".into(),
        uid: "a".into(),
        rule: Ok(Rule { min_free_space: None, percent: 80, min_reclaim: None }),
        is_forced: false,
        status: defrag::Progress::default(),
    };
    let queue = DefragQueue { defrags: vec![request], ..DefragQueue::default() };
    assert!(!defragments(&queue, &cluster(3, vec![voter(0), voter(1)])));
    let mut s = ClusterSituation { pdb: PdbState::Absent, ..healthy(3) };
    assert!(defragments(&queue, &s));
    permit_restart(&mut s, 2, false);
    assert!(!defragments(&queue, &s));
}

#[test]
fn scattered_pages_wait_while_the_cluster_acts_or_a_voter_has_crashed_with_new_settings() {
    let (queue, mut s) = (DefragQueue::default(), scattered(one_ahead()));
    assert!(defragments(&queue, &s));
    assert!(!defragments(&queue, &ClusterSituation { pdb: PdbState::Absent, ..s.clone() }));
    s.members[1].starts.crashed = Some(NOW);
    assert!(!defragments(&queue, &s));
}

#[test]
fn the_pdb_allows_no_eviction_from_before_a_defragmentation_until_its_end() {
    let (queue, mut s) = (DefragQueue::default(), scattered(healthy(3)));
    let (mut reconciler, mut memory) = (DefragReconciler::default(), remembered(&s));
    memory.set_defrag_due(reconciler.step(&queue, &s).is_due);
    s.now = NOW + Duration::from_secs(4);
    let waiting = reconciler.step(&queue, &s);
    assert_eq!(
        (waiting.action, waiting.requeue),
        (None, Some(Duration::from_secs(2))),
        "before the PDB opens"
    );
    s.defrag_is_due = memory.situation(&observed(&s), s.now).unwrap().defrag_is_due;
    assert_eq!(step(&mut s), Some("PutBudget"));
    let Some(DefragAction::Defragment { member, change, of }) = reconciler.step(&queue, &s).action else {
        panic!("the defragmentation does not begin")
    };
    let done = Answer::Defragmented(MemberOutcome::Defragmented { before: 2, after: Some(1) });
    reconciler.on_answer((member, of), &change, done, s.now);
    s.snapshot = Some("keeps the next member from its turn".into());
    assert!(!reconciler.step(&queue, &s).is_due);
}

#[test]
fn the_pdb_is_not_blamed_for_a_restart_that_waits_while_a_voter_connects() {
    let is_blamed = |down: &[(u64, u64)]| {
        let mut s = healthy(3);
        permit_restart(&mut s, 1, false);
        (s.pdb_refuses, s.pdb_awaited_since, s.members[2].serving_since) = (true, Some(NOW), Some(NOW));
        s.now = NOW + Duration::from_secs(20);
        links::read(&mut s, down, NOW);
        report(&s).degraded.message.contains("cannot be evicted")
    };
    assert!(is_blamed(&[]) && !is_blamed(&[(1, 2)]));
}

#[test]
fn no_voter_leaves_while_one_that_was_down_is_about_to_lose_its_pod() {
    let check = |was_down, is_refused| {
        let mut s = cluster(3, vec![voter(0), voter(1), voter(2), leaving(voter(3))]);
        permit_restart(&mut s, 1, was_down);
        if is_refused {
            refuse_next_pod(&mut s, 1, NOW);
        }
        departure(&assessed(&s), &"m3".into())
    };
    assert_eq!(check(true, false), RemovalCheck::Hold(Reason::VoterNotServing));
    assert_eq!([check(false, false), check(true, true)], [RemovalCheck::Go, RemovalCheck::Go]);
}

#[test]
fn the_kubelet_is_not_reminded_once_etcd_answers() {
    let reminds = |probe| {
        let mut m = MemberFacts { probe, no_progress_since: Some(Time(0)), ..joined(2) };
        pod_of(&mut m).reminders = Some(0);
        let s = member_in(&cluster(3, vec![voter(0), voter(1), m]), 2);
        matches!(member::decide(&s), MemberDecision::Act(MemberAction::RemindKubelet { .. }))
    };
    assert_eq!([silent(), learns(2)].map(reminds), [true, false]);
}

#[test]
fn under_nospace_a_volume_grows_although_it_is_to_be_replaced() {
    let mut s = healthy(3);
    edit(&mut s, |b| (b.class, b.size) = (Some("fast".into()), Some(2 * SIZE)));
    assert_eq!(next_part(&s), None);
    raise(&mut s, "NOSPACE");
    assert_eq!(next_part(&s), Some(Part::Size));
}

#[test]
fn a_change_of_the_class_lasts_while_a_waiting_member_has_the_old_one() {
    let mut s = healthy(3);
    edit(&mut s, |b| b.class = Some("fast".into()));
    let wanted = target(&s);
    s.members.iter_mut().for_each(|m| create_with(m, &wanted));
    assert!(report(&s).record.volume_replacement.is_none());
    let mut successor = newcomer(9);
    successor.member.waiting = true;
    s.waiting.push(successor);
    assert!(report(&s).record.volume_replacement.is_some());
}
