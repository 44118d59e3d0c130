//! Which member is defragmented next, the status of an EtcdDefrag, and what is done about NOSPACE.

use std::time::Duration;

use etcd_operator_core::{
    etcd::{MemberStatus, Probe},
    guard::Change,
    history::Compaction,
    kinds::defrag::{
        DefragAction, DefragMemory, DefragQueue, DefragView, MemberOutcome, Phase, Progress, Rule, next,
    },
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, ObservedList},
    time::Time,
    view::{Presence, PvcView},
};

use crate::{fixtures::*, steps};

const MIB: u64 = 1 << 20;

fn defrag(name: &str) -> DefragView {
    let rule = Rule { min_free_space: None, percent: 80, min_reclaim: None };
    DefragView {
        name: name.into(),
        uid: name.into(),
        rule: Ok(rule),
        is_forced: false,
        status: Progress::default(),
    }
}

fn view(defrags: Vec<DefragView>) -> DefragQueue {
    DefragQueue { defrags, ..DefragQueue::default() }
}

fn three() -> ClusterSituation {
    cluster(3, (0..3).map(voter).collect())
}

/// Whom the guard is asked about.
fn asked(view: &DefragQueue, s: &ClusterSituation, memory: &DefragMemory) -> Option<String> {
    match next(view, s, memory).action? {
        DefragAction::Defragment { member, .. } => Some(member.0),
        _ => panic!("there is no alarm"),
    }
}

/// What the first EtcdDefrag is to say.
fn said(view: &DefragQueue, s: &ClusterSituation) -> (Phase, Reason) {
    let (_, progress) = next(view, s, &DefragMemory::default()).status.expect("something to say");
    assert!(!progress.message.is_empty());
    (progress.phase, progress.reason.expect("a reason"))
}

const DONE: MemberOutcome = MemberOutcome::Defragmented { before: 300 * MIB, after: Some(100 * MIB) };

#[test]
fn each_member_has_its_turn_and_what_came_of_it_is_written_before_the_next() {
    let (s, mut memory, mut view) = (three(), DefragMemory::default(), view(vec![defrag("a")]));
    for member in ["m1", "m2", "m0"] {
        let Some(DefragAction::Defragment { member: asked, change, of }) = next(&view, &s, &memory).action
        else {
            panic!()
        };
        assert_eq!((asked.as_str(), of.clone()), (member, Some("a".into())), "m0 leads");
        memory.asked(&asked, &s);
        let end = if member == "m2" { MemberOutcome::Skipped { size: 7 } } else { DONE };
        memory.ended(of, asked, &change, end, NOW);
        let Some((_, progress)) = next(&view, &s, &memory).status else { panic!() };
        assert_eq!(next(&view, &s, &memory).action, None, "the status comes first");
        view.defrags[0].status = progress;
    }
    let told = &view.defrags[0].status;
    assert_eq!((told.phase, told.reason), (Phase::Complete, Some(Reason::Defragmented)));
    assert!(told.message.contains("2 of 3") && told.message.contains("400 MiB"), "{}", told.message);
    assert_eq!(
        told.members.iter().filter(|turn| turn.was_leader).map(|t| t.name.as_str()).collect::<Vec<_>>(),
        ["m0"]
    );
}

#[test]
fn a_failure_ends_it_and_names_the_member() {
    let (s, mut memory, view) = (three(), DefragMemory::default(), view(vec![defrag("a")]));
    let Some(DefragAction::Defragment { member, change, of }) = next(&view, &s, &memory).action else {
        panic!()
    };
    memory.ended(of, member, &change, MemberOutcome::Failed { before: 1, why: "no route".into() }, NOW);
    let next = next(&view, &s, &memory);
    let (_, progress) = next.status.unwrap();
    assert_eq!((progress.phase, progress.reason), (Phase::Failed, Some(Reason::DefragFailed)));
    assert!(progress.message.contains("m1") && progress.message.contains("no route"), "{}", progress.message);
    assert_eq!(next.action, None);
}

#[test]
fn a_run_waits_and_says_for_what() {
    let one = || view(vec![defrag("a")]);
    let mut forming = three();
    forming.cluster.recorded.cluster_id = None;
    let mut stopped = three();
    stopped.cluster.paused = true;
    let joins = cluster(3, vec![voter(0), voter(1), joined(2)]);
    let saved = ClusterSituation { snapshot: Some("s".into()), ..three() };
    for (view, s, reason) in [
        (one(), forming, Reason::NotFormed),
        (one(), stopped, Reason::ReconcilePaused),
        (one(), joins, Reason::MemberJoining),
        (one(), cluster(3, vec![voter(0), voter(1), dead(2)]), Reason::VoterNotServing),
        (one(), cluster(3, vec![voter(0), voter(1)]), Reason::MemberJoining),
        (one(), saved, Reason::SnapshotRunning),
    ] {
        assert_eq!(said(&view, &s), (Phase::Pending, reason));
        assert_eq!(asked(&view, &s, &DefragMemory::default()), None, "{reason}");
    }
    // What the guard alone sees is said as well, and it is asked again.
    let mut memory = DefragMemory::default();
    memory.waits(Reason::LearnerPresent);
    let mut waiting = one();
    waiting.defrags[0].status = next(&waiting, &three(), &memory).status.unwrap().1;
    assert_eq!(waiting.defrags[0].status.reason, Some(Reason::LearnerPresent));
    assert_eq!(asked(&waiting, &three(), &memory).as_deref(), Some("m1"));
}

#[test]
fn one_runs_at_a_time_and_a_rule_that_makes_no_sense_fails_at_once() {
    let mut two = view(vec![defrag("a"), defrag("b")]);
    let say = next(&two, &three(), &DefragMemory::default()).status.unwrap();
    assert_eq!(
        (say.0.as_str(), say.1.phase, say.1.reason),
        ("b", Phase::Pending, Some(Reason::AnotherDefragFirst))
    );
    two.defrags[1].status = say.1;
    assert_eq!(asked(&two, &three(), &DefragMemory::default()).as_deref(), Some("m1"));
    let wrong = DefragView {
        rule: Err("rule.minReclaim is not a size: x. Write for example 100Mi".into()),
        ..defrag("a")
    };
    assert_eq!(said(&view(vec![wrong]), &three()), (Phase::Failed, Reason::InvalidSpec));
}

#[test]
fn a_member_under_way_is_named_and_its_silence_is_no_evidence() {
    let mut s = three();
    s.members[1] = MemberFacts { defragmenting: true, probe: unknown(), ..voter(1) };
    let view = view(vec![defrag("a")]);
    assert_eq!(said(&view, &s), (Phase::Running, Reason::Defragmenting));
    assert_eq!(asked(&view, &s, &DefragMemory::default()), None);
    assert!(!s.members[1].is_down());
}

/// A voter under the alarm whose database takes and uses so many MiB of 2048.
fn full(n: u64, size: u64, in_use: u64) -> MemberFacts {
    let errors = vec!["memberID:1 alarm:NOSPACE ".into()];
    let status = MemberStatus { db_size: size * MIB, db_size_in_use: in_use * MIB, errors, ..status(n) };
    MemberFacts { probe: Probe::Answered { at: NOW, status, linearizable: true }, ..voter(n) }
}

fn relief(s: &ClusterSituation, memory: &DefragMemory) -> Option<DefragAction> {
    next(&DefragQueue::default(), s, memory).action
}

#[test]
fn a_full_database_is_defragmented_if_that_makes_room_and_then_the_alarm_ends() {
    let full_of = |in_use| cluster(3, vec![full(0, 2_048, 900), full(1, 2_048, in_use), full(2, 1_000, 900)]);
    let none = DefragMemory::default();
    assert_eq!(relief(&full_of(1_900), &none), Some(DefragAction::Recount), "a person may have made room");
    let Some(DefragAction::Defragment { member, change, of: None }) = relief(&full_of(900), &none) else {
        panic!()
    };
    assert_eq!(member.as_str(), "m1", "the leader comes last");
    let Change::Defragment { threshold, .. } = &change else { panic!() };
    assert!(threshold.size > 1_800 * MIB && threshold.size < 1_900 * MIB, "{threshold:?}");
    let room = cluster(3, (0..3).map(|n| full(n, 1_000, 900)).collect());
    assert_eq!(relief(&room, &none), Some(DefragAction::EndAlarm));
    assert_eq!(relief(&three(), &none), None, "there is no alarm");
    let silent = cluster(3, vec![full(0, 1_000, 900), full(1, 1_000, 900), dead(2)]);
    assert_eq!(relief(&silent, &none), Some(DefragAction::EndAlarm), "a quorum has room");
    let absent = cluster(3, vec![full(0, 1_000, 900), full(1, 2_048, 900), dead(2)]);
    assert!(matches!(relief(&absent, &none), Some(DefragAction::Defragment { .. })));
    assert_eq!(relief(&cluster(3, vec![full(0, 1_000, 900), dead(1), dead(2)]), &none), None, "no quorum");
    let early = cluster(3, vec![full(0, 1_000, 900), full(1, 1_000, 900), voter(2)]);
    assert_eq!(relief(&early, &none), None, "one was last seen before the alarm, when it had room");

    let mut useless = none.clone();
    useless.asked(&member, &full_of(900));
    useless.ended(
        None,
        member.clone(),
        &change,
        MemberOutcome::Defragmented { before: 9, after: Some(2_000 * MIB) },
        NOW,
    );
    let mut ended = none.clone();
    ended.alarm_ended(NOW);
    let at = |s: &ClusterSituation, seconds| ClusterSituation {
        now: NOW + Duration::from_secs(seconds),
        ..s.clone()
    };
    assert_eq!(
        relief(&at(&full_of(900), 599), &useless),
        Some(DefragAction::Recount),
        "a user may have deleted keys"
    );
    assert!(
        matches!(relief(&full_of(850), &useless), Some(DefragAction::Defragment { .. })),
        "a user has deleted keys"
    );
    assert!(matches!(relief(&at(&full_of(900), 600), &useless), Some(DefragAction::Defragment { .. })));
    assert_eq!(relief(&room, &useless), Some(DefragAction::EndAlarm), "a user has made room");
    assert_eq!(relief(&at(&room, 4), &ended), None, "the probes are from before");
    assert_eq!(relief(&at(&room, 5), &ended), Some(DefragAction::EndAlarm));
    let mut useful = none;
    useful.ended(None, member, &change, DONE, NOW);
    assert_eq!(relief(&room, &useful), Some(DefragAction::EndAlarm));
}

#[test]
fn each_failure_against_the_alarm_doubles_the_pause_and_what_helps_otherwise_is_done_at_once() {
    let full_of = |in_use| cluster(1, vec![full(0, 2_048, in_use)]);
    let (s, mut memory) = (full_of(1_600), DefragMemory::default());
    let at = |s: &ClusterSituation, now| ClusterSituation { now, ..s.clone() };
    let mut now = NOW;
    for minutes in [10, 20, 40, 80, 160, 320, 640, 1_280, 1_440, 1_440] {
        let Some(DefragAction::Defragment { member, change, of: None }) = relief(&at(&s, now), &memory)
        else {
            panic!("after {minutes} minutes")
        };
        memory.asked(&member, &s);
        let end = MemberOutcome::Failed { before: 1, why: "no answer".into() };
        let told = memory.ended(None, member, &change, end, now).unwrap();
        assert!(told.contains("m0") && told.contains("no answer"), "{told}");
        assert!(told.contains(&format!("in {minutes} minutes")), "{told}");
        now = now + Duration::from_secs(minutes * 60);
        assert_eq!(relief(&at(&s, Time(now.0 - 1)), &memory), Some(DefragAction::Recount));
    }
    let early = |s: &ClusterSituation| relief(&at(s, Time(now.0 - 1)), &memory);
    assert!(
        matches!(early(&full_of(800)), Some(DefragAction::Defragment { .. })),
        "half of the data is gone"
    );
    let done_by_hand = cluster(1, vec![full(0, 1_600, 1_600)]);
    assert_eq!(early(&done_by_hand), Some(DefragAction::EndAlarm));
    // One that helps is a new beginning.
    let Some(DefragAction::Defragment { member, change, .. }) = relief(&at(&s, now), &memory) else {
        panic!()
    };
    assert_eq!(memory.ended(None, member.clone(), &change, DONE, now), None);
    let end = MemberOutcome::Failed { before: 1, why: String::new() };
    assert!(memory.ended(None, member, &change, end, now).unwrap().contains("in 10 minutes"));
}

#[test]
fn a_member_that_keeps_the_file_of_each_failed_try_gets_two_for_one_alarm() {
    let (mut s, mut memory) = (cluster(1, vec![full(0, 2_048, 1_600)]), DefragMemory::default());
    let Probe::Answered { status, .. } = &mut s.members[0].probe else { panic!() };
    status.version = "3.7.3".parse().ok();
    for last in [false, true] {
        let Some(DefragAction::Defragment { member, change, .. }) = relief(&s, &memory) else { panic!() };
        memory.asked(&member, &s);
        let end = MemberOutcome::Failed { before: 1, why: "no answer".into() };
        assert_eq!(memory.ended(None, member, &change, end, s.now).unwrap().contains("db.tmp"), last);
        s.now = s.now + Duration::from_secs(100_000);
    }
    assert_eq!(relief(&s, &memory), Some(DefragAction::Recount));
    memory.alarm_ended(NOW);
    assert!(matches!(relief(&s, &memory), Some(DefragAction::Defragment { .. })));
}

#[test]
fn a_larger_quota_counts_when_every_pod_runs_with_it() {
    let mut s = cluster(3, (0..3).map(|n| full(n, 2_048, 2_000)).collect());
    s.cluster.recorded.target.as_mut().unwrap().blueprint.quota = 8 * GIB;
    for m in &mut s.members {
        m.member.blueprint.quota = 8 * GIB;
    }
    assert_eq!(relief(&s, &DefragMemory::default()), Some(DefragAction::EndAlarm));
    crate::steps::pod_of(&mut s.members[1]).quota = Some(2 * GIB);
    assert_eq!(relief(&s, &DefragMemory::default()), Some(DefragAction::Recount));
    let message = crate::fixtures::report(&s).degraded.message;
    assert!(message.contains("member m1 takes 2048 MiB of a quota of 2048 MiB"), "{message}");
}

#[test]
fn a_database_near_its_quota_is_a_warning_that_does_not_change_with_each_write() {
    let warning = |m| {
        let mut s = cluster(3, vec![voter(0), m, voter(2)]);
        s.cluster.never_compacts = true;
        crate::fixtures::report(&s).spec_warnings
    };
    let takes = |mib: u64| {
        let status = MemberStatus { db_size: mib * MIB, ..status(1) };
        warning(MemberFacts { probe: Probe::Answered { at: NOW, status, linearizable: true }, ..voter(1) })
    };
    assert_eq!(takes(1_638), None);
    assert_eq!(takes(1_639).unwrap().reason, Reason::DatabaseNearQuota);
    assert_eq!(takes(1_639), takes(2_000));
    assert_eq!(warning(full(1, 2_048, 2_000)), None, "the alarm says more");
}

#[test]
fn a_full_database_is_told_with_its_numbers_and_both_ways_out() {
    let s = cluster(3, vec![full(0, 1_000, 900), full(1, 2_047, 1_950), full(2, 1_000, 900)]);
    let told = crate::fixtures::report(&s).degraded;
    assert_eq!(told.reason, Reason::NoSpaceAlarm);
    for part in ["m1", "2047 MiB", "2048 MiB", "1950 MiB", "options.quotaBackendBytes", "delete keys"] {
        assert!(told.message.contains(part), "{part}: {}", told.message);
    }
}

#[test]
fn a_snapshot_is_interrupted_only_if_that_can_free_space() {
    let with = |in_use, compacted| {
        let s = cluster(3, vec![full(0, 1_000, 900), full(1, 2_047, in_use), full(2, 1_000, 900)]);
        ClusterSituation { snapshot: Some("nightly".into()), compacted, ..s }
    };
    let (mut memory, interrupt) =
        (DefragMemory::default(), Some(DefragAction::InterruptSnapshot("nightly".into())));
    assert_eq!(relief(&with(1_950, 7), &memory), interrupt);
    memory.snapshot_interrupted(7);
    assert_eq!(
        relief(&with(1_950, 7), &memory),
        Some(DefragAction::Recount),
        "a full cluster gets its backup"
    );
    assert_eq!(relief(&with(1_950, 8), &memory), interrupt);
    assert_eq!(relief(&with(900, 7), &memory), interrupt);
}

/// The member, on a volume of so many MiB.
fn on_volume(m: MemberFacts, mib: u64) -> MemberFacts {
    MemberFacts { pvc: Presence::Present(PvcView { capacity: Some(mib * MIB), ..pvc(0) }), ..m }
}

#[test]
fn a_full_database_is_not_defragmented_on_a_volume_without_room_for_the_copy() {
    let of = |in_use, volume| cluster(1, vec![on_volume(full(0, 2_048, in_use), volume)]);
    let defragments =
        |s| matches!(relief(&s, &DefragMemory::default()), Some(DefragAction::Defragment { .. }));
    let told = |s| crate::fixtures::report(&s).degraded.message;
    assert_eq!(
        relief(&of(1_024, 2_432), &DefragMemory::default()),
        Some(DefragAction::Recount),
        "keys may be deleted"
    );
    for part in
        ["2432 MiB has no room", "1024 MiB in use", "storage.size to 3840Mi", "storage.size above 5120Mi"]
    {
        assert!(told(of(1_024, 2_432)).contains(part), "{part}: {}", told(of(1_024, 2_432)));
    }
    assert!(defragments(of(1_024, 3_840)) && !defragments(of(1_024, 3_455)));
    assert!(defragments(of(10, 2_432)), "nearly all keys were deleted");
    assert!(defragments(of(1_024, 1_024)), "this volume holds more than its capacity");
    assert!(!told(of(1_950, 8_192)).contains("storage.size"), "a higher quota fits");
}

#[test]
fn an_etcd_defrag_fails_before_it_fills_a_volume_unless_the_member_is_skipped_or_a_user_takes_the_risk() {
    let of = |in_use: u64| {
        let status = MemberStatus { db_size: 1_400 * MIB, db_size_in_use: in_use * MIB, ..status(0) };
        let probe = Probe::Answered { at: NOW, status, linearizable: true };
        cluster(1, vec![on_volume(MemberFacts { probe, ..voter(0) }, 2_048)])
    };
    let (view, memory) = (view(vec![defrag("a")]), DefragMemory::default());
    let refused = next(&view, &of(700), &memory);
    let (_, progress) = refused.status.unwrap();
    assert_eq!(
        (progress.phase, progress.reason, refused.action),
        (Phase::Failed, Some(Reason::DefragFailed), None)
    );
    assert!(progress.message.contains("Raise storage.size to 2760Mi"), "{}", progress.message);
    for in_use in [200, 1_390] {
        assert_eq!(asked(&view, &of(in_use), &memory).as_deref(), Some("m0"));
    }
    let forced = DefragQueue { defrags: vec![DefragView { is_forced: true, ..defrag("a") }], ..view };
    assert_eq!(asked(&forced, &of(700), &memory).as_deref(), Some("m0"));
}

#[test]
fn without_a_list_nobody_is_taken_for_done() {
    let mut s = three();
    s.list = ObservedList::Unknown { since: Time(0) };
    s.members.iter_mut().for_each(|m| m.probe = silent());
    assert_eq!(asked(&view(vec![defrag("a")]), &s, &DefragMemory::default()), None);
}

#[test]
fn scattered_pages_are_defragmented_before_the_alarm_and_the_leader_goes_last() {
    let (mut s, mut memory) = (three(), DefragMemory::default());
    assert_eq!(relief(&s, &memory), None);
    s.compaction = Compaction::Scattered;
    let mut order = Vec::new();
    while let Some(DefragAction::Defragment { member, change, of: None }) = relief(&s, &memory) {
        // The measured member may be the first.
        s.compaction = Compaction::Idle;
        memory.asked(&member, &s);
        let done = MemberOutcome::Defragmented { before: 2, after: Some(1) };
        memory.ended(None, member.clone(), &change, done, s.now);
        order.push(member.0);
    }
    assert_eq!(order, ["m1", "m2", "m0"]);
    s.compaction = Compaction::Scattered;
    steps::stop(&mut s, 2, None);
    assert_eq!(relief(&s, &memory), None);
}
