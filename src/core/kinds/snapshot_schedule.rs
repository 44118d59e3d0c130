//! The decisions for an EtcdSnapshotSchedule: when a snapshot is taken, which old ones are deleted, and the status. The
//! first check that applies decides.
//!
//! The status records when the next snapshot is due, and nothing else is remembered. A due time that has passed causes one
//! snapshot, however many scheduled times were missed. A due time in the future is recomputed at each reconcile, so a clock
//! that was wrong for a while delays nothing.

use std::time::Duration;

use crate::{
    kinds::{
        snapshot::{AgentView, ClusterState, TerminationMessage},
        stored_file::{StoredFile, describe_loss},
        verification::{VerificationStep, VerificationView},
    },
    reason::Reason,
    time::Time,
    view::SnapshotState,
};

/// The finest resolution of a schedule, with `@every`.
const SECOND: u64 = 1_000;
/// Failed snapshots that are kept, so that the user can see why. They have no stored file.
const KEPT_FAILURES: usize = 3;
/// The time between unscheduled snapshots after a failure, or when there have been too many.
const EXTRA_PAUSE: Duration = Duration::from_secs(600);
/// Unscheduled snapshots in an hour up to which a lost file is replaced at once. A store may lose every file.
const FOR_LOSSES: usize = 6;
/// A snapshot has the data of its last attempt, which begins at most this long after its creation.
const LAST_ATTEMPT: Duration = Duration::from_secs(900);
/// A snapshot that is created later than this after its time makes up for a missed one.
const ON_TIME: Duration = Duration::from_secs(5);

/// How long snapshots of former data are spared without keepDays. A few new snapshots may be a matter of minutes, and lost
/// writes may be missed only at the end of a month.
const SPARED_FOR: Duration = Duration::from_secs(30 * 24 * 3_600);

/// A cron schedule: returns its first time after the given time.
pub type Cron<'a> = &'a dyn Fn(Time) -> Option<Time>;

/// The observed state of an EtcdSnapshotSchedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleView {
    /// Whether the schedule is suspended.
    pub suspended: bool,
    /// Its cluster.
    pub cluster: ClusterState,
    /// Whether etcd has raised the CORRUPT alarm.
    pub members_differ: bool,
    /// Whether a quorum serves. Without one, it is unknown whether members hold different data.
    pub serves: bool,
    /// Whether a restore in place or a recovery is pending. It may need any snapshot.
    pub restores: bool,
    /// Whether the schedule has waited for its cluster to form or resume, and no member serves yet.
    pub starts: bool,
    /// When the next snapshot is due, as the status says.
    pub promised: Option<Time>,
    /// Its snapshots in the order of their creation. No clock decides this order, because a deletion cannot be undone.
    pub snapshots: Vec<ScheduledSnapshot>,
    /// When a snapshot was last stored, or the schedule began. Used if no stored snapshot is left.
    pub since: Time,
    /// How many of the newest stored snapshots are kept.
    pub keep_last: Option<usize>,
    /// For how long before the newest stored snapshot the others are kept.
    pub keep_for: Option<Duration>,
    /// The Pod that deletes a stored file.
    pub removal: Option<FilePod>,
    /// The Pod that checks that a newer file exists, before a file in another location is deleted.
    pub lookup: Option<FilePod>,
    /// Its sample restores.
    pub verification: VerificationView,
    /// Whether a snapshot is needed outside the schedule, and up to how many such snapshots in an hour it is taken at once.
    pub needs_extra: Option<usize>,
    /// Whether it has a continuous backup.
    pub records: bool,
    /// The revision after which its recorder's segments have no gap.
    pub recorded_from: Option<i64>,
    /// What is wrong with its continuous backup.
    pub continuous: Option<(Reason, String)>,
}

/// A snapshot that the schedule created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduledSnapshot {
    /// Its name.
    pub name: String,
    /// The time that it was due.
    pub due: Time,
    /// When it was created, by the API server's clock.
    pub created: Time,
    /// Whether it is of a former cluster of the same name, or from before a recovery from lost quorum, a restore in place, or
    /// a request for one that has expired.
    pub former: bool,
    /// When the operator first found it to be former, as its status records.
    pub spared_since: Option<Time>,
    /// Whether the schedule names another destination by now.
    pub elsewhere: bool,
    /// Its location, as one comparable string.
    pub location: String,
    /// Whether its location is a PVC.
    pub on_volume: bool,
    /// Whether it was taken under the alarm CORRUPT.
    pub corrupt: bool,
    /// Whether it was taken outside the schedule.
    pub extra: bool,
    /// Whether it has passed a sample restore.
    pub verified: bool,
    /// When the last Pod was created that failed to delete its file.
    pub deletion_failed: Option<Time>,
    /// Its file.
    pub file: StoredFile,
    /// Current phase.
    pub state: SnapshotState,
}

impl ScheduledSnapshot {
    /// Whether a restore may choose it, once it is stored.
    fn is_good(&self) -> bool {
        !self.corrupt && !self.file.missing
    }
}

/// A Pod that deletes a stored file, or checks that one exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePod {
    /// The snapshot. None if it is gone.
    pub snapshot: Option<String>,
    /// When the Pod was created.
    pub begun: Time,
    /// Current phase.
    pub state: FilePodState,
}

/// The state of a [`FilePod`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilePodState {
    /// The Pod has not started yet.
    Starting,
    /// Under way.
    Running,
    /// An attempt failed or cannot begin, with this message. The next may succeed.
    Failed(String),
    /// The file belongs to something else and stays. Has the agent's message.
    Refused(String),
    /// The file is deleted, or was found.
    Done,
    /// The Pod will bring no result, and is to be deleted.
    Ended,
    /// The Pod is deleted, and a finalizer keeps it.
    Held,
}

impl FilePodState {
    /// The state of this Pod. `succeeded` is whether its container has exited with code 0.
    pub fn of(pod: &AgentView, succeeded: bool, now: Time) -> Self {
        match (&pod.last_failure, pod.given_up()) {
            _ if pod.needs_force(now) => Self::Ended,
            (_, Some(at)) if at <= now => Self::Held,
            // A Pod on a lost node must not block anything.
            (_, Some(_)) => Self::Running,
            _ if succeeded => Self::Done,
            (Some(TerminationMessage::Refused(why)), _) => Self::Refused(why.clone()),
            _ if pod.ended || pod.needs_recreation(now) => Self::Ended,
            (Some(TerminationMessage::Failed(why)), _) => Self::Failed(why.clone()),
            _ => match pod.obstacle(now) {
                Some(trouble) => Self::Failed(trouble.message().to_owned()),
                None if pod.pending.is_some() => Self::Starting,
                None => Self::Running,
            },
        }
    }
}

/// What happens next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScheduleDecision {
    /// Create the EtcdSnapshot that was due at this time.
    Take(Time),
    /// Create an EtcdSnapshot outside the schedule.
    TakeExtra,
    /// Create the Pod that deletes the file of `expired`, if the file of `newest` exists.
    DeleteFile {
        /// The snapshot that is not kept.
        expired: String,
        /// The newest good one. If `expired` has passed a sample restore, the newest one that has passed.
        newest: String,
    },
    /// Create the Pod that checks that this snapshot's file exists.
    FindFile(String),
    /// Delete that Pod.
    DeleteLookupPod,
    /// Delete the EtcdSnapshot of this name. The message says what happened to its file.
    DeleteSnapshot(String, String),
    /// Delete the Pod that deletes a file.
    DeletePod,
    /// A step of a sample restore.
    Verify(VerificationStep),
    /// Write this status, and wait until the next snapshot is due or a watch event comes.
    SetStatus(ScheduleReport),
}

/// The status of a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleReport {
    /// When the next snapshot is due.
    pub due: Option<Time>,
    /// The reason of the condition.
    pub reason: Reason,
    /// The message for the reason.
    pub message: String,
}

/// The next step.
pub fn next(schedule: &ScheduleView, now: Time, after: Cron<'_>) -> ScheduleDecision {
    match take_or_expire(schedule, now, after) {
        // Last, so that a sample restore delays neither a snapshot nor the deletions that make room for one.
        report @ ScheduleDecision::SetStatus(_) => {
            verify(schedule, now).map_or(report, ScheduleDecision::Verify)
        }
        next => next,
    }
}

fn verify(schedule: &ScheduleView, now: Time) -> Option<VerificationStep> {
    let saving = is_running(schedule);
    if let Some(step) = schedule.verification.finish(saving, now) {
        return Some(step);
    }
    if saving || schedule.suspended || schedule.cluster != ClusterState::Formed {
        return None;
    }
    let window = last_window(schedule);
    let all: Vec<_> = window.iter().map(|snapshot| (snapshot.name.as_str(), snapshot.due)).collect();
    schedule.verification.begin(&all, now)
}

/// The snapshot that a restore would use, and before it those whose sample restore says something about it. A restore, a
/// recovery, an upgrade, another destination and a gap each begin a new window.
fn last_window(schedule: &ScheduleView) -> Vec<&ScheduledSnapshot> {
    let mut window: Vec<_> = stored(schedule).filter(|snapshot| snapshot.is_good()).collect();
    let Some(newest) = window.last().copied() else { return window };
    window.retain(|it| {
        (it.former, &it.location, &it.file.etcd_version)
            == (newest.former, &newest.location, &newest.file.etcd_version)
    });
    // Retention moves the start of the segments too, but only a gap causes an extra snapshot.
    let first =
        schedule.recorded_from.and_then(|from| window.iter().position(|it| it.file.revision >= Some(from)));
    window.split_off(first.filter(|first| window[*first].extra).unwrap_or(0))
}

/// The newest stored snapshot, if its file is gone.
fn lost_newest(schedule: &ScheduleView) -> Option<&ScheduledSnapshot> {
    stored(schedule).next_back().filter(|newest| newest.file.missing)
}

fn take_or_expire(schedule: &ScheduleView, now: Time, after: Cron<'_>) -> ScheduleDecision {
    let report = |due, reason, message: &str| {
        ScheduleDecision::SetStatus(ScheduleReport { due, reason, message: message.to_owned() })
    };
    // A deletion that has begun is finished first, so that no EtcdSnapshot is left without its file.
    if let Some(next) = schedule.removal.as_ref().and_then(|removal| finish(schedule, removal, after)) {
        return next;
    }
    if schedule.lookup.as_ref().is_some_and(|lookup| !is_needed(schedule, lookup, after)) {
        return ScheduleDecision::DeleteLookupPod;
    }
    if schedule.suspended {
        let message = "the schedule is suspended: no snapshot is taken and none is deleted";
        return report(None, Reason::ScheduleSuspended, message);
    }
    let Some(upcoming) = after(now) else {
        let message = "no time within four years matches spec.schedule. Correct the schedule";
        return report(None, Reason::InvalidSpec, message);
    };
    let missed = schedule.promised.filter(|due| *due <= now);
    // While there is nothing to save, a missed due time stays. Stored snapshots stay too: they may be the cluster's last.
    let waits = |reason, message| report(missed.or(Some(upcoming)), reason, message);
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
                "the cluster is scaled to zero. If a snapshot is due meanwhile, it is taken when the cluster runs again",
            );
        }
        // A snapshot would begin with attempts that fail.
        ClusterState::Formed if schedule.starts => {
            return waits(Reason::NotFormed, "no member serves yet. The schedule waits for the cluster");
        }
        ClusterState::Formed => {}
    }
    // The new destination may be the fix.
    let stuck = |snapshot: &&ScheduledSnapshot| {
        snapshot.elsewhere && matches!(snapshot.state, SnapshotState::Running(Some(_)))
    };
    if let Some(stuck) = schedule.snapshots.iter().find(stuck) {
        let message = "the snapshot could not be stored, and the schedule now has another destination";
        return ScheduleDecision::DeleteSnapshot(stuck.name.clone(), message.to_owned());
    }
    let running = is_running(schedule);
    if let Some(missed) = missed.filter(|_| !running) {
        let due = latest(missed, now, after);
        if schedule.snapshots.iter().all(|snapshot| snapshot.due != due) {
            return ScheduleDecision::Take(due);
        }
    }
    let is_corrected = schedule
        .snapshots
        .last()
        .is_some_and(|last| last.elsewhere && matches!(last.state, SnapshotState::Failed(_)));
    if !running && schedule.serves && (is_corrected || is_extra_due(schedule, now)) {
        return ScheduleDecision::TakeExtra;
    }
    if !needs_volume(schedule)
        && schedule.removal.is_none()
        && let Some(next) = expire(schedule, after)
    {
        match (needs_lookup(schedule, &next), &schedule.lookup) {
            (Some(newest), None) => return ScheduleDecision::FindFile(newest.to_owned()),
            (Some(_), Some(lookup)) if lookup.state != FilePodState::Done => {}
            _ => return next,
        }
    }
    let (reason, message) = health(schedule, now, after);
    ScheduleDecision::SetStatus(ScheduleReport { due: Some(upcoming), reason, message })
}

fn is_extra_due(schedule: &ScheduleView, now: Time) -> bool {
    let within = |time: Duration| {
        schedule
            .snapshots
            .iter()
            .filter(move |taken| taken.extra && !taken.former && now < taken.created + time)
    };
    schedule.needs_extra.max(lost_newest(schedule).map(|_| FOR_LOSSES)).is_some_and(|hourly| {
        let may_hurry = within(Duration::from_secs(3_600)).count() < hourly;
        within(EXTRA_PAUSE).all(|taken| may_hurry && taken.state == SnapshotState::Stored)
    })
}

/// The newer snapshot that this deletion relies on, if the deleting Pod cannot see its location.
fn needs_lookup<'a>(schedule: &ScheduleView, next: &'a ScheduleDecision) -> Option<&'a str> {
    let ScheduleDecision::DeleteFile { expired, newest } = next else { return None };
    let location =
        |name: &str| schedule.snapshots.iter().find(|taken| taken.name == name).map(|taken| &taken.location);
    (location(expired) != location(newest)).then_some(newest.as_str())
}

/// The deletion that may proceed now.
fn deletion(schedule: &ScheduleView, after: Cron<'_>) -> Option<ScheduleDecision> {
    let may = !schedule.suspended && !needs_volume(schedule) && schedule.cluster == ClusterState::Formed;
    expire(schedule, after).filter(|_| may)
}

/// Whether the next deletion waits for this Pod, or relies on its result.
fn is_needed(schedule: &ScheduleView, lookup: &FilePod, after: Cron<'_>) -> bool {
    let next = deletion(schedule, after);
    let sought = next.as_ref().and_then(|next| needs_lookup(schedule, next));
    sought.is_some() && sought == lookup.snapshot.as_deref() && lookup.state != FilePodState::Ended
}

/// The step that follows from the deleting Pod. None while the Pod is working.
fn finish(schedule: &ScheduleView, removal: &FilePod, after: Cron<'_>) -> Option<ScheduleDecision> {
    match (&removal.state, &removal.snapshot) {
        (FilePodState::Running | FilePodState::Held, _) => None,
        (FilePodState::Ended, _) | (_, None) => Some(ScheduleDecision::DeletePod),
        (FilePodState::Done, Some(name)) => {
            Some(ScheduleDecision::DeleteSnapshot(name.clone(), "its stored file is deleted".to_owned()))
        }
        (FilePodState::Refused(why), Some(name)) => {
            Some(ScheduleDecision::DeleteSnapshot(name.clone(), why.clone()))
        }
        (FilePodState::Starting | FilePodState::Failed(_), Some(name)) => {
            // The Pod must not succeed later if the snapshot is to stay after all. It also checks for the snapshot that was
            // the newest when it began.
            let still = matches!(deletion(schedule, after), Some(ScheduleDecision::DeleteFile { expired, .. }) if expired == *name)
                && stored(schedule).all(|snapshot| snapshot.created <= removal.begun);
            (!still).then_some(ScheduleDecision::DeletePod)
        }
    }
}

/// The snapshot whose status does not record yet that its file was not deleted, and the time to record.
pub fn failed_deletion(schedule: &ScheduleView) -> Option<(&str, Time)> {
    let pod = schedule.removal.as_ref().filter(|pod| matches!(pod.state, FilePodState::Failed(_)))?;
    let snapshot =
        schedule.snapshots.iter().find(|snapshot| Some(&snapshot.name) == pod.snapshot.as_ref())?;
    (snapshot.deletion_failed < Some(pod.begun)).then_some((&snapshot.name, pod.begun))
}

/// The snapshots of former data, which retention spares for a time. Such a snapshot may be all that is left of a deleted
/// cluster, or have writes that a recovery or a restore has lost.
pub fn spared(schedule: &ScheduleView) -> impl Iterator<Item = &ScheduledSnapshot> {
    let has_retention = schedule.keep_last.is_some() || schedule.keep_for.is_some();
    stored(schedule).filter(move |snapshot| has_retention && snapshot.former)
}

/// When the snapshot is no longer spared. None if that time has not begun.
pub fn spared_until(schedule: &ScheduleView, snapshot: &ScheduledSnapshot) -> Option<Time> {
    Some(snapshot.spared_since? + schedule.keep_for.unwrap_or(SPARED_FOR))
}

/// A snapshot whose status has the wrong [`ScheduledSnapshot::spared_since`], and the value to record. The time counts from
/// that record and not from the restore. So an operator that finds old snapshots deletes none at once, and a second restore
/// does not prolong the time.
pub fn unrecorded_sparing(schedule: &ScheduleView, now: Time) -> Option<(&str, Option<Time>)> {
    if schedule.cluster != ClusterState::Formed || schedule.restores {
        return None;
    }
    let begins = spared(schedule).find(|snapshot| snapshot.spared_since.is_none());
    let ends = || stored(schedule).find(|snapshot| !snapshot.former && snapshot.spared_since.is_some());
    begins.or_else(ends).map(|snapshot| (snapshot.name.as_str(), snapshot.former.then_some(now)))
}

/// The last tick of the cron schedule up to `now`. `first` is a tick that has passed. A binary search, so that a year of missed
/// ticks costs little more than an hour of them.
pub(crate) fn latest(first: Time, now: Time, after: Cron<'_>) -> Time {
    let (mut found, mut end) = (first, now.0);
    // None is due between `end` and `now`.
    while end.saturating_sub(found.0) >= SECOND {
        let middle = found.0 + (end - found.0) / 2;
        match after(Time(middle)).filter(|due| *due <= now) {
            Some(due) => found = due,
            None => end = middle,
        }
    }
    found
}

pub(super) fn is_running(schedule: &ScheduleView) -> bool {
    schedule.snapshots.iter().any(|snapshot| matches!(snapshot.state, SnapshotState::Running(_)))
}

/// Whether a snapshot is being written to a volume, which perhaps only one node can mount. One that fails does not count: it
/// may wait for the room that a deletion makes.
fn needs_volume(schedule: &ScheduleView) -> bool {
    schedule.snapshots.iter().any(|taken| taken.on_volume && taken.state == SnapshotState::Running(None))
}

pub(super) fn stored(schedule: &ScheduleView) -> impl DoubleEndedIterator<Item = &ScheduledSnapshot> {
    schedule.snapshots.iter().filter(|snapshot| snapshot.state == SnapshotState::Stored)
}

/// The next snapshot that retention does not keep. An incomplete list never expires a snapshot that the complete list
/// would keep.
fn expire(schedule: &ScheduleView, after: Cron<'_>) -> Option<ScheduleDecision> {
    let is_failed = |snapshot: &&ScheduledSnapshot| matches!(snapshot.state, SnapshotState::Failed(_));
    if let Some(old) = schedule.snapshots.iter().rev().filter(is_failed).nth(KEPT_FAILURES) {
        let message = "the snapshot had failed, and only the newest failed snapshots are kept";
        return Some(ScheduleDecision::DeleteSnapshot(old.name.clone(), message.to_owned()));
    }
    let (last, time) = (schedule.keep_last, schedule.keep_for);
    if last.is_none() && time.is_none() {
        return None;
    }
    // Under the CORRUPT alarm a new snapshot may come from the wrong member. Only the user can tell which are good.
    if schedule.members_differ || !schedule.serves || schedule.restores || lost_newest(schedule).is_some() {
        return None;
    }
    let mut older = stored(schedule).rev().skip_while(|snapshot| !snapshot.is_good());
    let newest = older.next()?;
    // Go by the snapshots' own status: the schedule's status is lost when the schedule is recreated.
    let verifies = schedule.verification.interval.is_some();
    let verified = stored(schedule).rfind(|snapshot| verifies && snapshot.verified && !snapshot.file.missing);
    // Extra snapshots must not shorten the time that keepLast covers.
    let counts = |snapshot: &ScheduledSnapshot| usize::from(!snapshot.extra);
    let (mut newer, mut rank, mut age, mut expired) = (newest, counts(newest), Duration::ZERO, Vec::new());
    for snapshot in older {
        // Between two snapshots, at most the scheduled interval counts. So neither an outage nor a clock jump expires all of
        // them at once.
        let planned = after(snapshot.due).map_or(Duration::MAX, |next| next.since(snapshot.due));
        let passed = newer.created.0.checked_sub(snapshot.created.0).map(Duration::from_millis);
        let own_age = age.saturating_add(passed.map_or(planned, |passed| planned.min(passed)));
        // With segments, a snapshot serves every moment up to the next one.
        let unused_for = if schedule.records { age.saturating_sub(LAST_ATTEMPT) } else { own_age };
        let old = last.is_none_or(|last| rank >= last) && time.is_none_or(|time| unused_for > time);
        // A snapshot from under the CORRUPT alarm, or without its file, pushes no good one out, by number or by age.
        if snapshot.is_good() {
            (newer, rank, age) = (snapshot, rank + counts(snapshot), own_age);
        }
        let is_sample = verified == Some(snapshot) || schedule.verification.keeps(&snapshot.name);
        // Only a good snapshot of the current data ends that time, and the clock alone never does.
        let is_outlived = |until| !newest.former && newest.created > until;
        let is_spared = snapshot.former && !spared_until(schedule, snapshot).is_some_and(is_outlived);
        if old && !is_spared && !is_sample {
            expired.insert(0, snapshot);
        }
    }
    // A file that cannot be deleted holds up no other. Such files take turns, one after each new snapshot.
    let has_turn = |failed: &&&ScheduledSnapshot| failed.deletion_failed >= Some(newest.created);
    let longest_ago = expired.iter().min_by_key(|snapshot| snapshot.deletion_failed)?;
    let last = expired.iter().filter(has_turn).max_by_key(|snapshot| snapshot.deletion_failed);
    let expired = last.filter(|_| longest_ago.deletion_failed.is_some()).unwrap_or(longest_ago);
    let newest = verified.filter(|_| expired.verified).unwrap_or(newest);
    Some(ScheduleDecision::DeleteFile { expired: expired.name.clone(), newest: newest.name.clone() })
}

/// When the backup becomes stale: at the second scheduled time after the last success.
pub fn stale_at(success: Time, after: Cron<'_>) -> Option<Time> {
    after(after(success)?)
}

/// The reason and message of the schedule's condition.
fn health(schedule: &ScheduleView, now: Time, after: Cron<'_>) -> (Reason, String) {
    let passed = |time| after(time).filter(|due| *due <= now);
    // A snapshot that began between two scheduled times gets a whole interval too.
    let is_overdue = |taken: &ScheduledSnapshot| {
        let is_on_time = !taken.extra && taken.created.since(taken.due) <= ON_TIME;
        if is_on_time { Some(taken.due) } else { after(taken.created) }.and_then(passed).is_some()
    };
    let newest = schedule.snapshots.last();
    let trouble = newest.and_then(|newest| match &newest.state {
        SnapshotState::Failed(why) => Some((Reason::SnapshotFailed, format!("EtcdSnapshot {}: {why}", newest.name))),
        SnapshotState::Running(Some((reason, why))) => {
            Some((*reason, format!("EtcdSnapshot {}: {why}", newest.name)))
        }
        SnapshotState::Running(None) if is_overdue(newest) => {
            let message = "still running, so snapshots that are due meanwhile are skipped. If this lasts, take snapshots less often or \
                         use a faster store";
            Some((Reason::SnapshotSkipped, format!("EtcdSnapshot {}: {message}", newest.name)))
        }
        SnapshotState::Running(None) | SnapshotState::Stored => None,
    });
    // A clock that was ahead may have put the time that it was due far into the future.
    let due = |snapshot: &ScheduledSnapshot| snapshot.due.min(snapshot.created + Duration::from_secs(60));
    let success = stored(schedule).next_back().map_or(schedule.since, due);
    // Times that passed while the schedule was suspended or had no cluster to save are not its failure.
    let mut since = schedule.snapshots.iter().rev().take_while(|taken| taken.state != SnapshotState::Stored);
    let has_failed = since.any(|taken| matches!(taken.state, SnapshotState::Failed(_)) || is_overdue(taken));
    if has_failed && stale_at(success, after).is_some_and(|at| at <= now) {
        let why = trouble.map_or_else(String::new, |(_, why)| format!(". {why}"));
        let message = format!(
            "no snapshot has been stored for two or more scheduled times{why}. Correct the cause before you need a backup"
        );
        return (Reason::StaleBackup, message);
    }
    let lost = lost_newest(schedule).map(|lost| {
        let advice = "The operator takes a new snapshot. Check the lifecycle rules of the store";
        (Reason::BackupFileMissing, format!("{}. {advice}", describe_loss(&lost.name)))
    });
    if let Some(trouble) = trouble.or(lost).or_else(|| schedule.continuous.clone()) {
        return trouble;
    }
    if schedule.members_differ {
        let message = "etcd has raised the CORRUPT alarm: members hold different data. Snapshots are taken and none is deleted, because \
                     the older ones may be the only good ones. Before you disarm the alarm, suspend the schedule if you may need them";
        return (Reason::CorruptAlarm, message.to_owned());
    }
    if let Some(message) = schedule.verification.problem() {
        return (Reason::VerificationFailed, message);
    }
    if let Some(FilePod { state: FilePodState::Failed(why), .. }) = &schedule.lookup {
        let message = format!(
            "cannot check the newest file, so no expired snapshot is deleted: {why}. The operator tries again"
        );
        return (Reason::SnapshotNotDeleted, message);
    }
    if let Some(FilePod { snapshot: Some(name), state: FilePodState::Failed(why), .. }) = &schedule.removal {
        return (
            Reason::SnapshotNotDeleted,
            format!(
                "cannot delete the file of expired EtcdSnapshot {name}: {why}. The operator deletes the other expired files, and tries again. To leave the file in the store, delete that EtcdSnapshot"
            ),
        );
    }
    if matches!(schedule.removal, Some(FilePod { state: FilePodState::Held, .. })) {
        let message = "a finalizer keeps the Pod of the last deletion, so no expired snapshot is deleted. Remove the finalizer";
        return (Reason::SnapshotNotDeleted, message.to_owned());
    }
    let mut message = "snapshots are taken as the schedule says".to_owned();
    if schedule.restores {
        message += ". None is deleted while a restore or a recovery is pending";
    } else if spared(schedule).next().is_some() {
        message += ". Snapshots from before a restore, a recovery or this EtcdCluster are spared for a time: see status.spared";
    }
    (Reason::ScheduleActive, message)
}

#[cfg(test)]
mod tests;
