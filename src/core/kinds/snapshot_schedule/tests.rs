//! Tests of when a schedule takes a snapshot, and which ones it keeps.

use proptest::prelude::*;

use super::*;
use crate::kinds::file_check::{self, CheckStep, Listing};

const HOUR: u64 = 3_600_000;

/// Each full hour.
fn hourly(time: Time) -> Option<Time> {
    Some(Time((time.0 / HOUR + 1) * HOUR))
}

/// A snapshot for this hour that was made in time.
fn taken(hour: u64, state: SnapshotState) -> ScheduledSnapshot {
    let due = Time(hour * HOUR);
    let created = due + Duration::from_secs(1);
    ScheduledSnapshot {
        name: format!("s{hour}"),
        due,
        created,
        former: false,
        spared_since: None,
        elsewhere: false,
        location: String::new(),
        on_volume: true,
        corrupt: false,
        extra: false,
        verified: false,
        deletion_failed: None,
        file: Default::default(),
        state,
    }
}

fn stored_at(hours: impl IntoIterator<Item = u64>) -> Vec<ScheduledSnapshot> {
    hours.into_iter().map(|hour| taken(hour, SnapshotState::Stored)).collect()
}

fn view(promised: u64, snapshots: Vec<ScheduledSnapshot>) -> ScheduleView {
    ScheduleView {
        suspended: false,
        cluster: ClusterState::Formed,
        members_differ: false,
        serves: true,
        restores: false,
        starts: false,
        promised: Some(Time(promised * HOUR)),
        snapshots,
        since: Time(0),
        keep_last: None,
        keep_for: None,
        removal: None,
        lookup: None,
        needs_extra: None,
        records: false,
        recorded_from: None,
        continuous: None,
        verification: VerificationView::default(),
    }
}

/// Half past that hour.
fn past(hour: u64) -> Time {
    Time(hour * HOUR + HOUR / 2)
}

fn report(schedule: &ScheduleView, now: Time) -> (Option<u64>, Reason) {
    match next(schedule, now, &hourly) {
        ScheduleDecision::SetStatus(report) => (report.due.map(|due| due.0 / HOUR), report.reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_snapshot_is_taken_when_it_is_due_and_the_next_one_is_promised() {
    let mut schedule = view(10, stored_at([9]));
    assert_eq!(report(&schedule, past(9)), (Some(10), Reason::ScheduleActive));
    assert_eq!(next(&schedule, Time(10 * HOUR), &hourly), ScheduleDecision::Take(Time(10 * HOUR)));
    // Created, and the status does not know it yet: as after a crash.
    schedule.snapshots.push(taken(10, SnapshotState::Running(None)));
    assert_eq!(report(&schedule, Time(10 * HOUR + 1)), (Some(11), Reason::ScheduleActive));
}

#[test]
fn extra_snapshots_wait_only_after_a_failure_or_too_many_and_do_not_count_towards_keep_last() {
    let extra = |hour| ScheduledSnapshot { extra: true, ..taken(hour, SnapshotState::Stored) };
    let mut schedule = ScheduleView { keep_last: Some(2), ..view(10, stored_at([6, 7])) };
    schedule.snapshots.extend([extra(8), extra(9)]);
    let soon = Time(9 * HOUR + 5_000);
    schedule.needs_extra = Some(1);
    assert_eq!(report(&schedule, soon), (Some(10), Reason::ScheduleActive));
    assert_eq!(next(&schedule, past(9), &hourly), ScheduleDecision::TakeExtra);
    let mut recovered = schedule.clone();
    recovered.snapshots.iter_mut().for_each(|snapshot| snapshot.former = true);
    assert_eq!(next(&recovered, soon, &hourly), ScheduleDecision::TakeExtra);
    schedule.needs_extra = Some(2);
    assert_eq!(next(&schedule, soon, &hourly), ScheduleDecision::TakeExtra);
    let mut failed = schedule.clone();
    failed.snapshots[3].state = SnapshotState::Failed("refused".into());
    assert_eq!(report(&failed, soon).1, Reason::SnapshotFailed);
    schedule.needs_extra = None;
    schedule.snapshots.insert(0, extra(5));
    let expired = ScheduleDecision::DeleteFile { expired: "s5".into(), newest: "s9".into() };
    assert_eq!(next(&schedule, past(9), &hourly), expired);
}

#[test]
fn a_new_schedule_begins_with_its_first_time_and_not_at_once() {
    let schedule = ScheduleView { promised: None, since: past(9), ..view(0, vec![]) };
    assert_eq!(report(&schedule, past(9)), (Some(10), Reason::ScheduleActive));
}

#[test]
fn any_number_of_missed_times_is_one_snapshot_for_the_last_of_them() {
    let mut schedule = view(10, stored_at([9]));
    let now = past(10_000);
    assert_eq!(next(&schedule, now, &hourly), ScheduleDecision::Take(Time(10_000 * HOUR)));
    schedule.snapshots.push(taken(10_000, SnapshotState::Stored));
    assert_eq!(report(&schedule, now), (Some(10_001), Reason::ScheduleActive));
}

#[test]
fn a_clock_that_was_set_back_repeats_nothing_and_puts_nothing_off() {
    let schedule = view(12, stored_at([10, 11]));
    assert_eq!(report(&schedule, past(9)).0, Some(10));
    let schedule = view(10, stored_at([10, 11]));
    assert_eq!(report(&schedule, past(10)), (Some(11), Reason::ScheduleActive));
    // It had been years ahead.
    let schedule = view(90_000, stored_at([10, 90_000]));
    assert_eq!(report(&schedule, past(11)).0, Some(12));
}

#[test]
fn one_that_still_runs_lets_the_next_one_be_skipped_and_that_is_said() {
    let schedule = view(11, vec![taken(9, SnapshotState::Stored), taken(10, SnapshotState::Running(None))]);
    let now = Time(11 * HOUR);
    assert_eq!(report(&schedule, now), (Some(12), Reason::StaleBackup));
    let schedule = view(11, vec![taken(10, SnapshotState::Running(None))]);
    let schedule = ScheduleView { since: past(10), ..schedule };
    assert_eq!(report(&schedule, now), (Some(12), Reason::SnapshotSkipped));
}

#[test]
fn a_cluster_that_cannot_be_saved_gets_its_snapshot_when_it_can() {
    for (cluster, reason) in [
        (ClusterState::Absent, Reason::ClusterNotFound),
        (ClusterState::Forming, Reason::NotFormed),
        (ClusterState::Paused, Reason::Paused),
    ] {
        let mut schedule = ScheduleView { cluster, keep_last: Some(1), ..view(10, stored_at([8, 9])) };
        assert_eq!(report(&schedule, past(20)), (Some(10), reason), "the promise stands");
        schedule.cluster = ClusterState::Formed;
        assert_eq!(next(&schedule, past(20), &hourly), ScheduleDecision::Take(Time(20 * HOUR)));
    }
}

#[test]
fn a_suspended_schedule_does_nothing_and_makes_up_for_nothing() {
    let mut schedule = ScheduleView { suspended: true, keep_last: Some(1), ..view(10, stored_at([8, 9])) };
    assert_eq!(report(&schedule, past(20)), (None, Reason::ScheduleSuspended));
    (schedule.suspended, schedule.promised, schedule.keep_last) = (false, None, None);
    assert_eq!(report(&schedule, past(20)), (Some(21), Reason::ScheduleActive));
    schedule.snapshots.push(taken(21, SnapshotState::Running(None)));
    assert_eq!(report(&schedule, past(21)).1, Reason::ScheduleActive);
    schedule.snapshots[2].state = SnapshotState::Failed("no such bucket".into());
    assert_eq!(report(&schedule, past(21)).1, Reason::StaleBackup);
}

#[test]
fn after_a_wait_for_its_cluster_a_schedule_is_stale_only_if_the_missed_snapshot_fails_or_hangs() {
    for before in [stored_at([9]), vec![]] {
        let mut schedule = ScheduleView { starts: true, serves: false, ..view(10, before) };
        assert_eq!(report(&schedule, past(20)), (Some(10), Reason::NotFormed));
        (schedule.starts, schedule.serves) = (false, true);
        assert_eq!(next(&schedule, past(20), &hourly), ScheduleDecision::Take(Time(20 * HOUR)));
        schedule.promised = None;
        let with = |state, now| {
            let mut schedule = schedule.clone();
            schedule.snapshots.push(ScheduledSnapshot { created: past(20), ..taken(20, state) });
            report(&schedule, now).1
        };
        assert_eq!(with(SnapshotState::Running(None), past(20)), Reason::ScheduleActive);
        assert_eq!(with(SnapshotState::Running(None), Time(21 * HOUR)), Reason::ScheduleActive);
        assert_eq!(with(SnapshotState::Stored, past(20)), Reason::ScheduleActive);
        assert_eq!(with(SnapshotState::Running(None), Time(22 * HOUR)), Reason::StaleBackup);
        assert_eq!(with(SnapshotState::Failed("no such bucket".into()), past(20)), Reason::StaleBackup);
    }
}

#[test]
fn a_corrected_destination_ends_a_stale_backup_without_waiting_for_the_next_time() {
    let failed = |hour| taken(hour, SnapshotState::Failed("the file exists".into()));
    let mut schedule = view(12, vec![taken(9, SnapshotState::Stored), failed(10), failed(11)]);
    assert_eq!(report(&schedule, past(11)).1, Reason::StaleBackup);
    schedule.snapshots.iter_mut().for_each(|snapshot| snapshot.elsewhere = true);
    assert_eq!(next(&schedule, past(11), &hourly), ScheduleDecision::TakeExtra);
    let running = taken(11, SnapshotState::Running(None));
    schedule.snapshots.push(ScheduledSnapshot { extra: true, due: past(11), created: past(11), ..running });
    assert_eq!(report(&schedule, past(11)).1, Reason::StaleBackup);
    schedule.snapshots[3].state = SnapshotState::Stored;
    assert_eq!(report(&schedule, past(11)).1, Reason::ScheduleActive);
}

#[test]
fn retention_waits_only_for_a_snapshot_that_is_being_written_to_a_volume() {
    let full = Some((Reason::SnapshotRetried, "no space left. Make room".to_owned()));
    for (on_volume, trouble, deletes) in [(true, None, false), (true, full, true), (false, None, true)] {
        let mut schedule = ScheduleView { keep_last: Some(1), ..view(11, stored_at([8, 9])) };
        schedule
            .snapshots
            .push(ScheduledSnapshot { on_volume, ..taken(10, SnapshotState::Running(trouble)) });
        let deletion = ScheduleDecision::DeleteFile { expired: "s8".into(), newest: "s9".into() };
        assert_eq!(next(&schedule, past(10), &hourly) == deletion, deletes, "{schedule:?}");
        let state = FilePodState::Starting;
        schedule.removal = Some(FilePod { snapshot: Some("s8".into()), begun: past(10), state });
        assert_eq!(
            next(&schedule, past(10), &hourly) != ScheduleDecision::DeletePod,
            deletes,
            "{schedule:?}"
        );
    }
}

#[test]
fn a_failure_is_told_with_its_cause_and_a_second_one_says_that_the_backup_is_old() {
    let failed = |hour| taken(hour, SnapshotState::Failed("no such bucket".into()));
    let mut schedule = view(11, vec![taken(9, SnapshotState::Stored), failed(10)]);
    let ScheduleDecision::SetStatus(first) = next(&schedule, past(10), &hourly) else { panic!() };
    assert_eq!(first.reason, Reason::SnapshotFailed);
    schedule.snapshots.push(failed(11));
    let ScheduleDecision::SetStatus(second) = next(&schedule, past(11), &hourly) else { panic!() };
    assert_eq!(second.reason, Reason::StaleBackup);
    assert!(first.message.contains("no such bucket") && second.message.contains("no such bucket"));
    // Those that have failed do not pile up.
    schedule.snapshots.extend([failed(12), failed(13)]);
    assert!(
        matches!(next(&schedule, past(10), &hourly), ScheduleDecision::DeleteSnapshot(name, _) if name == "s10")
    );
}

fn expired(schedule: &ScheduleView, now: Time) -> Option<String> {
    match next(schedule, now, &hourly) {
        ScheduleDecision::DeleteFile { expired, newest } => {
            assert_eq!(newest, schedule.snapshots.last().unwrap().name);
            Some(expired)
        }
        ScheduleDecision::SetStatus(_) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_oldest_goes_first_and_a_snapshot_stays_that_either_rule_keeps() {
    let schedule = |keep_last, hours: Option<u64>| ScheduleView {
        keep_last,
        keep_for: hours.map(|hours| Duration::from_secs(hours * 3_600)),
        ..view(21, stored_at(11..=20))
    };
    let gone = |keep_last, hours| expired(&schedule(keep_last, hours), past(20));
    assert_eq!(gone(None, None), None);
    assert_eq!(gone(Some(9), None).as_deref(), Some("s11"));
    assert_eq!(gone(Some(10), None), None);
    assert_eq!(gone(None, Some(8)).as_deref(), Some("s11"));
    assert_eq!(gone(None, Some(9)), None);
    assert_eq!(gone(Some(1), Some(9)), None);
    assert_eq!(gone(Some(10), Some(1)), None);
}

#[test]
fn snapshots_of_a_former_cluster_of_the_same_name_stay_at_first() {
    let mut schedule = ScheduleView { keep_last: Some(1), ..view(21, stored_at(11..=20)) };
    schedule.snapshots[..5].iter_mut().for_each(|snapshot| snapshot.former = true);
    assert_eq!(expired(&schedule, past(20)).as_deref(), Some("s16"));
    schedule.snapshots[..9].iter_mut().for_each(|snapshot| snapshot.former = true);
    assert_eq!(expired(&schedule, past(20)), None);
}

/// Takes a snapshot each hour, records what is spared and deletes what expires. Returns the hours at which former ones went.
fn live(schedule: &mut ScheduleView, hours: std::ops::Range<u64>) -> Vec<u64> {
    let mut gone = Vec::new();
    schedule.promised = None;
    for hour in hours {
        schedule.snapshots.push(taken(hour, SnapshotState::Stored));
        while let Some(name) = expired(schedule, past(hour)) {
            let at = schedule.snapshots.iter().position(|snapshot| snapshot.name == name).unwrap();
            gone.extend(schedule.snapshots.remove(at).former.then_some(hour));
        }
        while let Some((name, since)) = unrecorded_sparing(schedule, past(hour)) {
            let at = schedule.snapshots.iter().position(|snapshot| snapshot.name == name).unwrap();
            schedule.snapshots[at].spared_since = since;
        }
    }
    gone
}

fn restore(schedule: &mut ScheduleView) {
    schedule.snapshots.iter_mut().for_each(|snapshot| snapshot.former = true);
}

#[test]
fn former_snapshots_are_counted_and_expire_after_keep_days_or_else_after_thirty_days() {
    let day = Some(Duration::from_secs(24 * 3_600));
    for (keep_last, keep_for, hours) in [(Some(2), None, 720), (None, day, 24), (Some(2), day, 24)] {
        for records in [false, true] {
            // The restore was long ago, under an operator that recorded nothing.
            let mut schedule = ScheduleView { keep_last, keep_for, records, ..view(0, stored_at([1, 2])) };
            restore(&mut schedule);
            assert_eq!(live(&mut schedule, 9_000..9_001 + hours), []);
            assert_eq!(spared(&schedule).count(), 2);
            assert_eq!(live(&mut schedule, 9_001 + hours..9_004 + hours).len(), 2);
            assert_eq!(spared(&schedule).count(), 0);
        }
    }
    let mut for_ever = view(0, stored_at([1, 2]));
    restore(&mut for_ever);
    assert_eq!((live(&mut for_ever, 3..800), spared(&for_ever).count()), (vec![], 0));
}

#[test]
fn a_second_restore_does_not_prolong_the_time_of_the_first() {
    let mut schedule = ScheduleView { keep_last: Some(1), ..view(0, stored_at([1])) };
    restore(&mut schedule);
    live(&mut schedule, 2..100);
    restore(&mut schedule);
    assert_eq!(live(&mut schedule, 100..900), [723, 821]);
}

#[test]
fn a_former_snapshot_goes_only_for_a_good_one_of_the_current_data() {
    let mut schedule = ScheduleView { keep_last: Some(1), ..view(9_001, stored_at([1, 9_000])) };
    (schedule.snapshots[0].former, schedule.snapshots[0].spared_since) = (true, Some(past(2)));
    assert_eq!(expired(&schedule, past(9_000)).as_deref(), Some("s1"));
    let changes: [fn(&mut ScheduleView); 5] = [
        |s| s.snapshots[1].former = true,
        |s| s.snapshots[1].corrupt = true,
        |s| s.snapshots[1].state = SnapshotState::Failed("no such bucket".into()),
        |s| s.keep_last = Some(2),
        |s| s.restores = true,
    ];
    for change in changes {
        let mut changed = schedule.clone();
        change(&mut changed);
        assert_eq!(expired(&changed, past(9_000)), None, "{changed:?}");
    }
    schedule.snapshots[0].former = false;
    assert_eq!(unrecorded_sparing(&schedule, past(9_000)), Some(("s1", None)));
}

#[test]
fn while_members_differ_snapshots_are_taken_and_none_is_deleted_and_that_is_said() {
    let mut schedule = ScheduleView { keep_last: Some(1), ..view(21, stored_at(11..=20)) };
    schedule.members_differ = true;
    assert_eq!(report(&schedule, past(20)), (Some(21), Reason::CorruptAlarm));
    assert_eq!(next(&schedule, past(21), &hourly), ScheduleDecision::Take(Time(21 * HOUR)));
    // A deletion that was to be tried again is not.
    let state = FilePodState::Failed("no route".into());
    schedule.removal = Some(FilePod { snapshot: Some("s11".into()), begun: past(20), state });
    assert_eq!(next(&schedule, past(20), &hourly), ScheduleDecision::DeletePod);
    (schedule.members_differ, schedule.serves, schedule.removal) = (false, false, None);
    assert_eq!(expired(&schedule, past(20)), None, "without a quorum nobody can say whether they differ");
    schedule.serves = true;
    assert_eq!(expired(&schedule, past(20)).as_deref(), Some("s11"));
}

#[test]
fn a_snapshot_that_cannot_begin_goes_when_the_destination_is_corrected() {
    let trouble = Some((Reason::PodCannotStart, "Secret s3 does not exist".to_owned()));
    let mut schedule =
        view(11, vec![taken(9, SnapshotState::Stored), taken(10, SnapshotState::Running(trouble))]);
    assert_eq!(report(&schedule, past(10)).1, Reason::PodCannotStart);
    schedule.snapshots.iter_mut().for_each(|snapshot| snapshot.elsewhere = true);
    assert!(
        matches!(next(&schedule, past(10), &hourly), ScheduleDecision::DeleteSnapshot(name, _) if name == "s10")
    );
}

#[test]
fn neither_an_outage_nor_a_clock_that_jumped_makes_all_snapshots_old_at_once() {
    let day = Some(Duration::from_secs(24 * 3_600));
    // The newest one was made years later, or a clock said so.
    let mut snapshots = stored_at((1..=20).chain([90_000]));
    let schedule = ScheduleView { keep_for: day, ..view(90_001, snapshots.clone()) };
    assert_eq!(expired(&schedule, past(90_000)), None);
    // The clock was put right, and the newest one has an earlier time than the one before it.
    snapshots.push(taken(22, SnapshotState::Stored));
    let schedule =
        ScheduleView { keep_last: Some(21), keep_for: Some(Duration::ZERO), ..view(23, snapshots) };
    assert_eq!(expired(&schedule, past(22)).as_deref(), Some("s1"));
}

#[test]
fn a_file_goes_before_its_snapshot_and_a_deletion_that_began_ends_whatever_happens() {
    let removal = |state| Some(FilePod { snapshot: Some("s8".into()), begun: past(9), state });
    let mut schedule = ScheduleView { keep_last: Some(1), ..view(10, stored_at([8, 9])) };
    assert_eq!(expired(&schedule, past(9)).as_deref(), Some("s8"));
    schedule.removal = removal(FilePodState::Running);
    assert_eq!(report(&schedule, past(9)), (Some(10), Reason::ScheduleActive));
    schedule.removal = removal(FilePodState::Failed("no route".into()));
    assert_eq!(report(&schedule, past(9)), (Some(10), Reason::SnapshotNotDeleted));
    let changes_of_mind = [
        ScheduleView { suspended: true, ..schedule.clone() },
        ScheduleView { keep_last: Some(2), ..schedule.clone() },
        ScheduleView { cluster: ClusterState::Absent, ..schedule.clone() },
    ];
    for changed in changes_of_mind {
        assert_eq!(next(&changed, past(9), &hourly), ScheduleDecision::DeletePod, "{changed:?}");
    }
    // It does not hold off what matters more.
    assert_eq!(next(&schedule, past(10), &hourly), ScheduleDecision::Take(Time(10 * HOUR)));
    schedule.snapshots.push(taken(10, SnapshotState::Stored));
    assert_eq!(
        next(&schedule, past(10), &hourly),
        ScheduleDecision::DeletePod,
        "it begins again with what is true now"
    );
    schedule.suspended = true;
    schedule.removal = removal(FilePodState::Done);
    assert!(
        matches!(next(&schedule, past(10), &hourly), ScheduleDecision::DeleteSnapshot(name, _) if name == "s8")
    );
    schedule.removal = schedule.removal.map(|removal| FilePod { snapshot: None, ..removal });
    assert_eq!(next(&schedule, past(10), &hourly), ScheduleDecision::DeletePod);
}

#[test]
fn a_deletion_whose_pod_hangs_is_reported_and_begun_again_and_not_carried_out_after_a_suspension() {
    let minutes = |n: u64| past(9) + Duration::from_secs(60 * n);
    let pending = Some(crate::kinds::snapshot::Pending { since: past(9), waits_for: "its volumes".into() });
    let pod = AgentView { pending, ..AgentView::default() };
    let with = |pod: &AgentView, now| {
        let state = FilePodState::of(pod, false, now);
        let removal = Some(FilePod { snapshot: Some("s8".into()), begun: past(9), state });
        ScheduleView { keep_last: Some(1), removal, ..view(10, stored_at([8, 9])) }
    };
    let starting = with(&pod, minutes(1));
    assert_eq!(report(&starting, minutes(1)).1, Reason::ScheduleActive);
    assert_eq!(
        next(&ScheduleView { suspended: true, ..starting }, minutes(1), &hourly),
        ScheduleDecision::DeletePod
    );
    assert_eq!(report(&with(&pod, minutes(2)), minutes(2)).1, Reason::SnapshotNotDeleted);
    assert_eq!(next(&with(&pod, minutes(10)), minutes(10), &hourly), ScheduleDecision::DeletePod);
    // Its node is lost.
    let mut pod = AgentView { deleting: Some(minutes(10)), ..pod };
    assert_eq!(report(&with(&pod, minutes(14)), minutes(14)).1, Reason::ScheduleActive);
    assert_eq!(next(&with(&pod, minutes(15)), minutes(15), &hourly), ScheduleDecision::DeletePod);
    pod.forced = true;
    assert_eq!(report(&with(&pod, minutes(16)), minutes(16)).1, Reason::SnapshotNotDeleted);
}

#[test]
fn snapshots_from_under_the_alarm_corrupt_push_no_good_one_out_and_go_in_their_turn() {
    for (keep_last, keep_for) in [(Some(2), None), (None, Some(Duration::from_secs(3_600)))] {
        let mut schedule = ScheduleView { keep_last, keep_for, ..view(21, stored_at(11..=20)) };
        schedule.snapshots[2..].iter_mut().for_each(|snapshot| snapshot.corrupt = true);
        assert_eq!(expired(&schedule, past(20)), None);
        for (hour, goes) in [(21, 11..=11), (22, 12..=20)] {
            schedule.snapshots.push(taken(hour, SnapshotState::Stored));
            schedule.promised = None;
            for old in goes {
                assert_eq!(expired(&schedule, past(hour)), Some(format!("s{old}")));
                schedule.snapshots.remove(0);
            }
            assert_eq!(expired(&schedule, past(hour)), None);
        }
    }
}

#[test]
fn a_file_in_another_place_goes_only_after_the_newest_was_found_in_its_own() {
    let mut schedule = ScheduleView { keep_last: Some(1), ..view(10, stored_at([8, 9])) };
    schedule.snapshots[0].location = "before".into();
    assert_eq!(next(&schedule, past(9), &hourly), ScheduleDecision::FindFile("s9".into()));
    let lookup = |state| Some(FilePod { snapshot: Some("s9".into()), begun: past(9), state });
    schedule.lookup = lookup(FilePodState::Running);
    assert_eq!(report(&schedule, past(9)).1, Reason::ScheduleActive);
    schedule.lookup = lookup(FilePodState::Failed("it is missing".into()));
    assert_eq!(report(&schedule, past(9)).1, Reason::SnapshotNotDeleted);
    schedule.lookup = lookup(FilePodState::Done);
    assert_eq!(expired(&schedule, past(9)).as_deref(), Some("s8"));
    let changes: [fn(&mut ScheduleView); 5] = [
        |s| s.suspended = true,
        |s| s.snapshots.retain(|taken| taken.name != "s8"),
        |s| s.snapshots.push(taken(10, SnapshotState::Running(None))),
        |s| s.snapshots.push(taken(10, SnapshotState::Stored)),
        |s| s.lookup.as_mut().unwrap().state = FilePodState::Ended,
    ];
    for change in changes {
        let mut changed = schedule.clone();
        change(&mut changed);
        assert_eq!(next(&changed, past(9), &hourly), ScheduleDecision::DeleteLookupPod, "{changed:?}");
    }
}

proptest! {
    /// A schedule lives through jumps of both clocks, outages and failures.
    #[test]
    fn the_newest_stored_snapshot_never_goes_and_no_more_go_than_new_ones_come(
        keep_last in proptest::option::of(1_usize..5),
        hours in proptest::option::of(1_u64..5),
        steps in proptest::collection::vec((0_u64..20, any::<bool>(), any::<bool>()), 1..60),
    ) {
        let mut schedule = ScheduleView {
            keep_last,
            keep_for: hours.map(|hours| Duration::from_secs(hours * 3_600)),
            promised: None,
            ..view(0, vec![])
        };
        let mut now = Time(10_000 * HOUR + 1);
        let mut count = 0;
        for (jump, back, works) in steps {
            now = Time(if back { now.0 - jump * HOUR } else { now.0 + jump * HOUR });
            let before = stored(&schedule).count();
            let mut taken = 0;
            loop {
                match next(&schedule, now, &hourly) {
                    ScheduleDecision::Take(due) => {
                        prop_assert!(due <= now);
                        prop_assert!(schedule.snapshots.iter().all(|s| s.due != due), "one was taken twice");
                        taken += 1;
                        count += 1;
                        let state = if works { SnapshotState::Stored } else { SnapshotState::Failed(String::new()) };
                        schedule.snapshots.push(ScheduledSnapshot { name: count.to_string(), due, created: now, ..self::taken(0, state) });
                    }
                    ScheduleDecision::DeleteFile { expired, newest } => {
                        prop_assert_eq!(&newest, &stored(&schedule).next_back().unwrap().name);
                        prop_assert_ne!(&expired, &newest);
                        schedule.snapshots.retain(|s| s.name != expired);
                    }
                    ScheduleDecision::DeleteSnapshot(name, _) => schedule.snapshots.retain(|s| s.name != name),
                    ScheduleDecision::TakeExtra | ScheduleDecision::DeletePod | ScheduleDecision::Verify(_) | ScheduleDecision::FindFile(_) | ScheduleDecision::DeleteLookupPod => prop_assert!(false, "there is none"),
                    ScheduleDecision::SetStatus(report) => {
                        prop_assert!(report.due > Some(now));
                        schedule.promised = report.due;
                        break;
                    }
                }
            }
            prop_assert!(taken <= 1, "a burst");
            prop_assert!(stored(&schedule).count() >= before, "more than one went for a new one");
        }
    }
}

#[test]
fn a_continuous_backup_keeps_the_snapshot_before_its_recovery_window() {
    let keep_for = Some(Duration::from_millis(HOUR / 2));
    let schedule = |hours| ScheduleView { keep_for, records: true, ..view(10, stored_at(hours)) };
    assert_eq!(report(&schedule(8..10), past(9)).1, Reason::ScheduleActive);
    let expired = ScheduleDecision::DeleteFile { expired: "s7".into(), newest: "s9".into() };
    assert_eq!(next(&schedule(7..10), past(9), &hourly), expired);
}

#[test]
fn files_that_cannot_be_deleted_hold_up_no_other_and_take_turns_after_each_snapshot() {
    let mut schedule = ScheduleView { keep_last: Some(1), ..view(5, stored_at(1..=4)) };
    let mut attempts = Vec::new();
    for hour in 4..7 {
        let mut now = past(hour);
        for _ in 0..30 {
            now = now + Duration::from_secs(1);
            if let Some((name, at)) = failed_deletion(&schedule) {
                let failed = schedule.snapshots.iter().position(|snapshot| snapshot.name == name).unwrap();
                schedule.snapshots[failed].deletion_failed = Some(at);
            }
            match next(&schedule, now, &hourly) {
                ScheduleDecision::DeleteFile { expired, .. } => {
                    let is_locked = ["s1", "s2"].contains(&expired.as_str());
                    let state =
                        if is_locked { FilePodState::Failed("locked".into()) } else { FilePodState::Done };
                    schedule.removal = Some(FilePod { snapshot: Some(expired.clone()), begun: now, state });
                    attempts.push(expired);
                }
                ScheduleDecision::DeleteSnapshot(name, _) => {
                    schedule.snapshots.retain(|snapshot| snapshot.name != name);
                    schedule.removal = None;
                }
                ScheduleDecision::DeletePod => schedule.removal = None,
                _ => {}
            }
        }
        assert_eq!(report(&schedule, now).1, Reason::SnapshotNotDeleted);
        schedule.snapshots.extend(stored_at([hour + 1]));
        schedule.promised = Some(Time((hour + 2) * HOUR));
    }
    assert_eq!(attempts.join(" "), "s1 s2 s3 s2 s4 s1 s5 s2");
}

#[test]
fn a_lost_newest_file_is_reported_and_replaced_and_pushes_no_older_one_out() {
    let mut schedule = ScheduleView { keep_last: Some(2), ..view(10, stored_at([7, 8, 9])) };
    schedule.snapshots[2].file.missing = true;
    assert_eq!(next(&schedule, past(9), &hourly), ScheduleDecision::TakeExtra);
    let saving = taken(9, SnapshotState::Running(None));
    schedule.snapshots.push(ScheduledSnapshot {
        name: "new".into(),
        extra: true,
        on_volume: false,
        ..saving
    });
    assert_eq!(report(&schedule, past(9)).1, Reason::BackupFileMissing);
    schedule.snapshots[3].state = SnapshotState::Stored;
    assert_eq!(report(&schedule, past(9)).1, Reason::ScheduleActive);
}

#[test]
fn a_listing_counts_only_for_files_that_it_could_have_seen() {
    let mut schedule = ScheduleView { records: true, ..view(10, stored_at([9])) };
    let (completed, listed_as) = (Some(Time(9 * HOUR)), Some("s9.db".to_owned()));
    schedule.snapshots[0].file = StoredFile { bytes: Some(7), completed, listed_as, ..Default::default() };
    let step = |schedule: &ScheduleView, listing| file_check::next(schedule, Some(&listing), None, past(20));
    let empty = || Listing { at: past(9), ..Default::default() };
    let with = |size| Listing { files: [("s9.db".to_owned(), size)].into(), ..empty() };
    let missing = Some(CheckStep::Missing("s9".into()));
    assert_eq!([empty(), with(6), with(7)].map(|it| step(&schedule, it)), [missing.clone(), missing, None]);
    let newer = || Listing { files: [("s99.db".to_owned(), 7)].into(), ..empty() };
    for (keep_last, expected) in
        [(None, CheckStep::Expired("s9".into())), (Some(3), CheckStep::Missing("s9".into()))]
    {
        assert_eq!(
            step(&ScheduleView { keep_last, keep_for: None, ..schedule.clone() }, newer()),
            Some(expected)
        );
    }
    assert_eq!(step(&schedule, Listing { at: Time(9 * HOUR), ..empty() }), None);
    assert_eq!(step(&schedule, Listing { from: "t".into(), ..empty() }), None);
    let removal = Some(FilePod { snapshot: Some("s9".into()), begun: past(9), state: FilePodState::Running });
    assert_eq!(step(&ScheduleView { removal, ..schedule.clone() }, empty()), None);
    schedule.snapshots[0].file.missing = true;
    assert_eq!(
        [empty(), with(7)].map(|it| step(&schedule, it)),
        [None, Some(CheckStep::Returned("s9".into()))]
    );
}

#[test]
fn without_a_recorder_a_pod_looks_for_the_newest_file_each_hour() {
    let mut schedule = view(30, stored_at([8, 9]));
    let step = |schedule: &ScheduleView, state: Option<FilePodState>, hour| {
        let pod = state.map(|state| FilePod { snapshot: Some("s9".into()), begun: past(10), state });
        file_check::next(schedule, None, pod.as_ref(), past(hour))
    };
    assert_eq!([9, 10].map(|hour| step(&schedule, None, hour)), [None, Some(CheckStep::Begin("s9".into()))]);
    assert_eq!(step(&ScheduleView { suspended: true, ..schedule.clone() }, None, 10), None);
    for (state, expected) in [
        (FilePodState::Done, Some(CheckStep::Found("s9".into()))),
        (FilePodState::Refused("is missing".into()), Some(CheckStep::Missing("s9".into()))),
        (FilePodState::Failed("timed out".into()), None),
    ] {
        assert_eq!(step(&schedule, Some(state), 10), expected);
    }
    schedule.snapshots[1].file.checked = Some(past(10));
    assert_eq!(step(&schedule, Some(FilePodState::Done), 10), Some(CheckStep::DeletePod));
    assert_eq!(file_check::due(&schedule, past(10)), Some(past(11)));
}
