//! What happens next with an EtcdSnapshotSchedule: when a snapshot is taken, which old ones go, and what the status says.
//! The first check that applies decides. Pure.
//!
//! The status promises when the next snapshot is due, and that is all that is remembered. A promise whose time has passed is
//! kept once, however many times have passed since. A promise that lies ahead is made again at each look, so a clock that was
//! wrong for a while puts nothing off.

use std::time::Duration;

use crate::{
    reason::Reason,
    snapshot::ClusterState,
    time::Time,
    verification::{Step, VerificationView},
    view::SnapshotState,
};

/// The finest that cron has.
const MINUTE: u64 = 60_000;
/// Failed snapshots that are kept, so that a person can see why. They have no stored file.
const FAILURES: usize = 3;

/// An EtcdSnapshotSchedule as it is seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleView {
    /// Whether it is to do nothing.
    pub suspended: bool,
    /// Its cluster.
    pub cluster: ClusterState,
    /// Whether etcd says that its members hold different data.
    pub members_differ: bool,
    /// Whether a quorum serves. Without one, it is unknown whether members hold different data.
    pub serves: bool,
    /// When the next snapshot is due, as the status says.
    pub promised: Option<Time>,
    /// Its snapshots in the order in which they were made. No clock decides this order: what is deleted does not come back.
    pub snapshots: Vec<Taken>,
    /// When a snapshot was last stored, or the schedule began, if none of its snapshots tells.
    pub since: Time,
    /// How many of the newest stored snapshots are kept.
    pub keep_last: Option<usize>,
    /// For how long before the newest stored snapshot the others are kept.
    pub keep_for: Option<Duration>,
    /// The Pod that deletes a stored file.
    pub removal: Option<Removal>,
    /// Its sample restores.
    pub verification: VerificationView,
}

/// A snapshot that the schedule made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken {
    /// Its name.
    pub name: String,
    /// The time that it was due.
    pub due: Time,
    /// When it was created, by the API server's clock.
    pub created: Time,
    /// Whether it is of a former cluster of the same name, or from before a recovery from lost quorum or a restore in place.
    pub former: bool,
    /// Whether the schedule names another destination by now.
    pub elsewhere: bool,
    /// Current phase.
    pub state: SnapshotState,
}

/// The Pod that deletes a stored file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    /// The snapshot. None if it is gone.
    pub snapshot: Option<String>,
    /// When the Pod was created.
    pub begun: Time,
    /// Current phase.
    pub state: RemovalState,
}

/// How far a deletion is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemovalState {
    /// Under way.
    Running,
    /// A try failed or cannot begin, and the next one may succeed. Why.
    Failed(String),
    /// What is stored there is not the snapshot's, so it stays. Why.
    Refused(String),
    /// The file is gone.
    Done,
    /// The Pod has ended without a result.
    Ended,
}

/// What happens next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Create the EtcdSnapshot that was due at this time.
    Take(Time),
    /// Make the Pod that deletes the file of `expired`, if that of `newest` is there.
    DeleteFile {
        /// The snapshot that is not kept.
        expired: String,
        /// The newest one that is stored.
        newest: String,
    },
    /// Delete the EtcdSnapshot of this name. What became of its file.
    Forget(String, String),
    /// Delete the Pod that deletes a file.
    DeletePod,
    /// A step of a sample restore.
    Verify(Step),
    /// The status says this, and nothing happens before the next snapshot is due or there is news.
    Say(Said),
}

/// What the status says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// When the next snapshot is due.
    pub due: Option<Time>,
    /// Why the schedule is as it is.
    pub reason: Reason,
    /// The same for a person.
    pub words: String,
}

/// Decides. `after` is the schedule's calendar: its first time after another one.
pub fn next(schedule: &ScheduleView, now: Time, after: &dyn Fn(Time) -> Option<Time>) -> Next {
    match take_or_expire(schedule, now, after) {
        // Last, so that a sample restore holds up neither a snapshot nor the deletions that make room for one.
        said @ Next::Say(_) => verify(schedule, now).map_or(said, Next::Verify),
        next => next,
    }
}

fn verify(schedule: &ScheduleView, now: Time) -> Option<Step> {
    let saving = is_running(schedule);
    if let Some(step) = schedule.verification.finish(saving, now) {
        return Some(step);
    }
    if saving || schedule.suspended || schedule.cluster != ClusterState::Formed {
        return None;
    }
    let all: Vec<_> = stored(schedule).map(|snapshot| (snapshot.name.as_str(), snapshot.due)).collect();
    schedule.verification.begin(&all, now)
}

fn take_or_expire(schedule: &ScheduleView, now: Time, after: &dyn Fn(Time) -> Option<Time>) -> Next {
    let say = |due, reason, words: &str| Next::Say(Said { due, reason, words: words.to_owned() });
    // What has begun is brought to its end first, so that no EtcdSnapshot is left without its file.
    if let Some(next) = schedule.removal.as_ref().and_then(|removal| finish(schedule, removal, after)) {
        return next;
    }
    if schedule.suspended {
        let words = "the schedule is suspended: no snapshot is taken and none is deleted";
        return say(None, Reason::ScheduleSuspended, words);
    }
    let Some(upcoming) = after(now) else {
        let words = "no time within four years matches spec.schedule. Correct it";
        return say(None, Reason::InvalidSpec, words);
    };
    let missed = schedule.promised.filter(|due| *due <= now);
    // While there is nothing to save, the promise stands. And what is stored stays, since it may be the last of the cluster.
    let waits = |reason, words| say(missed.or(Some(upcoming)), reason, words);
    match schedule.cluster {
        ClusterState::Absent => {
            return waits(
                Reason::ClusterNotFound,
                "there is no EtcdCluster of the name in clusterRef. The schedule waits for it, and deletes no snapshot",
            );
        }
        ClusterState::Forming => {
            return waits(Reason::NotFormed, "the cluster has not formed. The schedule waits for it");
        }
        ClusterState::Paused => {
            return waits(
                Reason::Paused,
                "the cluster is paused. If a snapshot is due meanwhile, it is taken when the cluster runs again",
            );
        }
        ClusterState::Formed => {}
    }
    // What the schedule says by now may be the correction.
    let stuck =
        |snapshot: &&Taken| snapshot.elsewhere && matches!(snapshot.state, SnapshotState::Running(Some(_)));
    if let Some(stuck) = schedule.snapshots.iter().find(stuck) {
        let words = "it could not be stored, and the schedule has another destination by now";
        return Next::Forget(stuck.name.clone(), words.to_owned());
    }
    let running = is_running(schedule);
    if let Some(missed) = missed.filter(|_| !running) {
        let due = latest(missed, now, after);
        if schedule.snapshots.iter().all(|snapshot| snapshot.due != due) {
            return Next::Take(due);
        }
    }
    // Not at once with a snapshot: both may need a volume that only one node can have.
    if !running
        && schedule.removal.is_none()
        && let Some(next) = expire(schedule, after)
    {
        return next;
    }
    let (reason, words) = health(schedule, now, after);
    Next::Say(Said { due: Some(upcoming), reason, words })
}

/// What follows from the Pod that deletes a file. None while it works.
fn finish(schedule: &ScheduleView, removal: &Removal, after: &dyn Fn(Time) -> Option<Time>) -> Option<Next> {
    match (&removal.state, &removal.snapshot) {
        (RemovalState::Running, _) => None,
        (RemovalState::Ended, _) | (_, None) => Some(Next::DeletePod),
        (RemovalState::Done, Some(name)) => {
            Some(Next::Forget(name.clone(), "its stored file is deleted".to_owned()))
        }
        (RemovalState::Refused(why), Some(name)) => Some(Next::Forget(name.clone(), why.clone())),
        (RemovalState::Failed(_), Some(name)) => {
            // It must not succeed later, when the snapshot is to stay after all. And it looks for the one that was the newest
            // when it began.
            let still = !schedule.suspended
                // That one may need the volume.
                && !is_running(schedule)
                && schedule.cluster == ClusterState::Formed
                && matches!(expire(schedule, after), Some(Next::DeleteFile { expired, .. }) if expired == *name)
                && stored(schedule).all(|snapshot| snapshot.created <= removal.begun);
            (!still).then_some(Next::DeletePod)
        }
    }
}

/// The last time of the calendar that has come, if `first` has. Found by halves, so that a year of minutes costs no more than
/// an hour of them.
pub(crate) fn latest(first: Time, now: Time, after: &dyn Fn(Time) -> Option<Time>) -> Time {
    let (mut found, mut end) = (first, now.0);
    // None is due between `end` and `now`.
    while end.saturating_sub(found.0) >= MINUTE {
        let middle = found.0 + (end - found.0) / 2;
        match after(Time(middle)).filter(|due| *due <= now) {
            Some(due) => found = due,
            None => end = middle,
        }
    }
    found
}

fn is_running(schedule: &ScheduleView) -> bool {
    schedule.snapshots.iter().any(|snapshot| matches!(snapshot.state, SnapshotState::Running(_)))
}

fn stored(schedule: &ScheduleView) -> impl DoubleEndedIterator<Item = &Taken> {
    schedule.snapshots.iter().filter(|snapshot| snapshot.state == SnapshotState::Stored)
}

/// The oldest snapshot that is not kept. A list that lacks some of the snapshots lets no other one go than the whole list.
fn expire(schedule: &ScheduleView, after: &dyn Fn(Time) -> Option<Time>) -> Option<Next> {
    let is_failed = |snapshot: &&Taken| matches!(snapshot.state, SnapshotState::Failed(_));
    if let Some(old) = schedule.snapshots.iter().rev().filter(is_failed).nth(FAILURES) {
        return Some(Next::Forget(old.name.clone(), "it had failed, and newer ones are kept".to_owned()));
    }
    let (last, time) = (schedule.keep_last, schedule.keep_for);
    if last.is_none() && time.is_none() {
        return None;
    }
    // A new snapshot may be of the member that is wrong. Only a person can tell which ones are good.
    if schedule.members_differ || !schedule.serves {
        return None;
    }
    let newest = stored(schedule).next_back()?;
    let (mut newer, mut age, mut expired) = (newest, Duration::ZERO, None);
    for (rank, snapshot) in stored(schedule).rev().enumerate().skip(1) {
        // From one snapshot to the next no more time counts than the schedule leaves between them. So neither an outage nor a
        // clock that jumped makes all of them old at once.
        let planned = after(snapshot.due).map_or(Duration::MAX, |next| next.since(snapshot.due));
        let passed = newer.created.0.checked_sub(snapshot.created.0);
        age = age.saturating_add(passed.map_or(planned, |passed| planned.min(Duration::from_millis(passed))));
        newer = snapshot;
        // What is stored of a cluster that was deleted may be all that is left of it, and so may be what is from before a
        // recovery, which gives writes up. A person decides.
        let old = last.is_none_or(|last| rank >= last) && time.is_none_or(|time| age > time);
        if old && !snapshot.former && !schedule.verification.keeps(&snapshot.name) {
            expired = Some(snapshot);
        }
    }
    Some(Next::DeleteFile { expired: expired?.name.clone(), newest: newest.name.clone() })
}

/// When the backup is stale unless another snapshot is stored: at the second time of the calendar after the last success.
pub fn stale_at(success: Time, after: &dyn Fn(Time) -> Option<Time>) -> Option<Time> {
    after(after(success)?)
}

/// How the snapshots get on.
fn health(schedule: &ScheduleView, now: Time, after: &dyn Fn(Time) -> Option<Time>) -> (Reason, String) {
    let passed = |time| after(time).filter(|due| *due <= now);
    let newest = schedule.snapshots.last();
    let trouble = newest.and_then(|newest| match &newest.state {
        SnapshotState::Failed(why) => Some((Reason::SnapshotFailed, format!("EtcdSnapshot {}: {why}", newest.name))),
        SnapshotState::Running(Some((reason, why))) => {
            Some((*reason, format!("EtcdSnapshot {}: {why}", newest.name)))
        }
        SnapshotState::Running(None) if passed(newest.due).is_some() => {
            let words = "it still runs, so those that are due meanwhile are skipped. If this lasts, take snapshots less often or \
                         use a faster store";
            Some((Reason::SnapshotSkipped, format!("EtcdSnapshot {}: {words}", newest.name)))
        }
        SnapshotState::Running(None) | SnapshotState::Stored => None,
    });
    // A clock that was ahead may have put the time that it was due far into the future.
    let due = |snapshot: &Taken| snapshot.due.min(snapshot.created + Duration::from_millis(MINUTE));
    let success = stored(schedule).next_back().map_or(schedule.since, due);
    if stale_at(success, after).is_some_and(|at| at <= now) {
        let why = trouble.map_or_else(String::new, |(_, why)| format!(". {why}"));
        let words = format!(
            "no snapshot has been stored for two or more times of the schedule{why}. Correct the cause before you need a backup"
        );
        return (Reason::StaleBackup, words);
    }
    if let Some(trouble) = trouble {
        return trouble;
    }
    if schedule.members_differ {
        let words = "etcd has raised the alarm CORRUPT: members hold different data. Snapshots are taken and none is deleted, because \
                     the older ones may be the only good ones. Before you end the alarm, suspend the schedule if you may need them";
        return (Reason::CorruptAlarm, words.to_owned());
    }
    if let Some(words) = schedule.verification.trouble() {
        return (Reason::VerificationFailed, words);
    }
    if let Some(Removal { snapshot: Some(name), state: RemovalState::Failed(why), .. }) = &schedule.removal {
        return (
            Reason::SnapshotNotDeleted,
            format!("cannot delete the file of expired EtcdSnapshot {name}: {why}. The operator tries again"),
        );
    }
    (Reason::ScheduleActive, "snapshots are taken as the schedule says".to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: u64 = 3_600_000;

    /// Each full hour.
    fn hourly(time: Time) -> Option<Time> {
        Some(Time((time.0 / HOUR + 1) * HOUR))
    }

    /// A snapshot for this hour that was made in time.
    fn taken(hour: u64, state: SnapshotState) -> Taken {
        let due = Time(hour * HOUR);
        let created = due + Duration::from_secs(1);
        Taken { name: format!("s{hour}"), due, created, former: false, elsewhere: false, state }
    }

    fn stored_at(hours: impl IntoIterator<Item = u64>) -> Vec<Taken> {
        hours.into_iter().map(|hour| taken(hour, SnapshotState::Stored)).collect()
    }

    fn view(promised: u64, snapshots: Vec<Taken>) -> ScheduleView {
        ScheduleView {
            suspended: false,
            cluster: ClusterState::Formed,
            members_differ: false,
            serves: true,
            promised: Some(Time(promised * HOUR)),
            snapshots,
            since: Time(0),
            keep_last: None,
            keep_for: None,
            removal: None,
            verification: VerificationView::default(),
        }
    }

    /// Half past that hour.
    fn past(hour: u64) -> Time {
        Time(hour * HOUR + HOUR / 2)
    }

    fn said(schedule: &ScheduleView, now: Time) -> (Option<u64>, Reason) {
        match next(schedule, now, &hourly) {
            Next::Say(said) => (said.due.map(|due| due.0 / HOUR), said.reason),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_snapshot_is_taken_when_it_is_due_and_the_next_one_is_promised() {
        let mut schedule = view(10, stored_at([9]));
        assert_eq!(said(&schedule, past(9)), (Some(10), Reason::ScheduleActive));
        assert_eq!(next(&schedule, Time(10 * HOUR), &hourly), Next::Take(Time(10 * HOUR)));
        // Created, and the status does not know it yet: as after a crash.
        schedule.snapshots.push(taken(10, SnapshotState::Running(None)));
        assert_eq!(said(&schedule, Time(10 * HOUR + 1)), (Some(11), Reason::ScheduleActive));
    }

    #[test]
    fn a_new_schedule_begins_with_its_first_time_and_not_at_once() {
        let schedule = ScheduleView { promised: None, since: past(9), ..view(0, vec![]) };
        assert_eq!(said(&schedule, past(9)), (Some(10), Reason::ScheduleActive));
    }

    #[test]
    fn any_number_of_missed_times_is_one_snapshot_for_the_last_of_them() {
        let mut schedule = view(10, stored_at([9]));
        let now = past(10_000);
        assert_eq!(next(&schedule, now, &hourly), Next::Take(Time(10_000 * HOUR)));
        schedule.snapshots.push(taken(10_000, SnapshotState::Stored));
        assert_eq!(said(&schedule, now), (Some(10_001), Reason::ScheduleActive));
    }

    #[test]
    fn a_clock_that_was_set_back_repeats_nothing_and_puts_nothing_off() {
        let schedule = view(12, stored_at([10, 11]));
        assert_eq!(said(&schedule, past(9)).0, Some(10));
        let schedule = view(10, stored_at([10, 11]));
        assert_eq!(said(&schedule, past(10)), (Some(11), Reason::ScheduleActive));
        // It had been years ahead.
        let schedule = view(90_000, stored_at([10, 90_000]));
        assert_eq!(said(&schedule, past(11)).0, Some(12));
    }

    #[test]
    fn one_that_still_runs_lets_the_next_one_be_skipped_and_that_is_said() {
        let schedule =
            view(11, vec![taken(9, SnapshotState::Stored), taken(10, SnapshotState::Running(None))]);
        let now = Time(11 * HOUR);
        assert_eq!(said(&schedule, now), (Some(12), Reason::StaleBackup));
        let schedule = view(11, vec![taken(10, SnapshotState::Running(None))]);
        let schedule = ScheduleView { since: past(10), ..schedule };
        assert_eq!(said(&schedule, now), (Some(12), Reason::SnapshotSkipped));
    }

    #[test]
    fn a_cluster_that_cannot_be_saved_gets_its_snapshot_when_it_can() {
        for (cluster, reason) in [
            (ClusterState::Absent, Reason::ClusterNotFound),
            (ClusterState::Forming, Reason::NotFormed),
            (ClusterState::Paused, Reason::Paused),
        ] {
            let mut schedule = ScheduleView { cluster, keep_last: Some(1), ..view(10, stored_at([8, 9])) };
            assert_eq!(said(&schedule, past(20)), (Some(10), reason), "the promise stands");
            schedule.cluster = ClusterState::Formed;
            assert_eq!(next(&schedule, past(20), &hourly), Next::Take(Time(20 * HOUR)));
        }
    }

    #[test]
    fn a_suspended_schedule_does_nothing_and_makes_up_for_nothing() {
        let mut schedule =
            ScheduleView { suspended: true, keep_last: Some(1), ..view(10, stored_at([8, 9])) };
        assert_eq!(said(&schedule, past(20)), (None, Reason::ScheduleSuspended));
        (schedule.suspended, schedule.promised, schedule.keep_last) = (false, None, None);
        assert_eq!(said(&schedule, past(20)), (Some(21), Reason::StaleBackup));
    }

    #[test]
    fn a_failure_is_told_with_its_cause_and_a_second_one_says_that_the_backup_is_old() {
        let failed = |hour| taken(hour, SnapshotState::Failed("no such bucket".into()));
        let mut schedule = view(11, vec![taken(9, SnapshotState::Stored), failed(10)]);
        let Next::Say(first) = next(&schedule, past(10), &hourly) else { panic!() };
        assert_eq!(first.reason, Reason::SnapshotFailed);
        schedule.snapshots.push(failed(11));
        let Next::Say(second) = next(&schedule, past(11), &hourly) else { panic!() };
        assert_eq!(second.reason, Reason::StaleBackup);
        assert!(first.words.contains("no such bucket") && second.words.contains("no such bucket"));
        // Those that have failed do not pile up.
        schedule.snapshots.extend([failed(12), failed(13)]);
        assert!(matches!(next(&schedule, past(10), &hourly), Next::Forget(name, _) if name == "s10"));
    }

    fn expired(schedule: &ScheduleView, now: Time) -> Option<String> {
        match next(schedule, now, &hourly) {
            Next::DeleteFile { expired, newest } => {
                assert_eq!(newest, schedule.snapshots.last().unwrap().name);
                Some(expired)
            }
            Next::Say(_) => None,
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
    fn snapshots_of_a_former_cluster_of_the_same_name_stay() {
        let mut schedule = ScheduleView { keep_last: Some(1), ..view(21, stored_at(11..=20)) };
        schedule.snapshots[..5].iter_mut().for_each(|snapshot| snapshot.former = true);
        assert_eq!(expired(&schedule, past(20)).as_deref(), Some("s16"));
        schedule.snapshots[..9].iter_mut().for_each(|snapshot| snapshot.former = true);
        assert_eq!(expired(&schedule, past(20)), None);
    }

    #[test]
    fn while_members_differ_snapshots_are_taken_and_none_is_deleted_and_that_is_said() {
        let mut schedule = ScheduleView { keep_last: Some(1), ..view(21, stored_at(11..=20)) };
        schedule.members_differ = true;
        assert_eq!(said(&schedule, past(20)), (Some(21), Reason::CorruptAlarm));
        assert_eq!(next(&schedule, past(21), &hourly), Next::Take(Time(21 * HOUR)));
        // A deletion that was to be tried again is not.
        let state = RemovalState::Failed("no route".into());
        schedule.removal = Some(Removal { snapshot: Some("s11".into()), begun: past(20), state });
        assert_eq!(next(&schedule, past(20), &hourly), Next::DeletePod);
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
        assert_eq!(said(&schedule, past(10)).1, Reason::PodCannotStart);
        schedule.snapshots.iter_mut().for_each(|snapshot| snapshot.elsewhere = true);
        assert!(matches!(next(&schedule, past(10), &hourly), Next::Forget(name, _) if name == "s10"));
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
        let removal = |state| Some(Removal { snapshot: Some("s8".into()), begun: past(9), state });
        let mut schedule = ScheduleView { keep_last: Some(1), ..view(10, stored_at([8, 9])) };
        assert_eq!(expired(&schedule, past(9)).as_deref(), Some("s8"));
        schedule.removal = removal(RemovalState::Running);
        assert_eq!(said(&schedule, past(9)), (Some(10), Reason::ScheduleActive));
        schedule.removal = removal(RemovalState::Failed("no route".into()));
        assert_eq!(said(&schedule, past(9)), (Some(10), Reason::SnapshotNotDeleted));
        let changes_of_mind = [
            ScheduleView { suspended: true, ..schedule.clone() },
            ScheduleView { keep_last: Some(2), ..schedule.clone() },
            ScheduleView { cluster: ClusterState::Absent, ..schedule.clone() },
        ];
        for changed in changes_of_mind {
            assert_eq!(next(&changed, past(9), &hourly), Next::DeletePod, "{changed:?}");
        }
        // It does not hold off what matters more.
        assert_eq!(next(&schedule, past(10), &hourly), Next::Take(Time(10 * HOUR)));
        schedule.snapshots.push(taken(10, SnapshotState::Stored));
        assert_eq!(
            next(&schedule, past(10), &hourly),
            Next::DeletePod,
            "it begins again with what is true now"
        );
        schedule.suspended = true;
        schedule.removal = removal(RemovalState::Done);
        assert!(matches!(next(&schedule, past(10), &hourly), Next::Forget(name, _) if name == "s8"));
        schedule.removal = schedule.removal.map(|removal| Removal { snapshot: None, ..removal });
        assert_eq!(next(&schedule, past(10), &hourly), Next::DeletePod);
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
                        Next::Take(due) => {
                            prop_assert!(due <= now);
                            prop_assert!(schedule.snapshots.iter().all(|s| s.due != due), "one was taken twice");
                            taken += 1;
                            count += 1;
                            let state = if works { SnapshotState::Stored } else { SnapshotState::Failed(String::new()) };
                            schedule.snapshots.push(Taken { name: count.to_string(), due, created: now, former: false, elsewhere: false, state });
                        }
                        Next::DeleteFile { expired, newest } => {
                            prop_assert_eq!(&newest, &stored(&schedule).next_back().unwrap().name);
                            prop_assert_ne!(&expired, &newest);
                            schedule.snapshots.retain(|s| s.name != expired);
                        }
                        Next::Forget(name, _) => schedule.snapshots.retain(|s| s.name != name),
                        Next::DeletePod | Next::Verify(_) => prop_assert!(false, "there is none"),
                        Next::Say(said) => {
                            prop_assert!(said.due > Some(now));
                            schedule.promised = said.due;
                            break;
                        }
                    }
                }
                prop_assert!(taken <= 1, "a burst");
                prop_assert!(stored(&schedule).count() >= before, "more than one went for a new one");
            }
        }
    }
}
