//! The periodic check that a schedule's snapshots are still in the store. The operator itself has no access to a store.
//!
//! The recorder of a continuous backup lists its folder. For any other schedule, a Pod looks for the newest file. The result is
//! written to the EtcdSnapshot, so a restart of the operator loses none.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    kinds::{
        snapshot::ClusterState,
        snapshot_schedule::{FilePod, FilePodState, ScheduleView, ScheduledSnapshot, is_running, stored},
        stored_file::StoredFile,
    },
    time::Time,
};

/// The time between two Pods of a schedule. For 1,000 schedules, that is a Pod every four seconds.
const INTERVAL: Duration = Duration::from_secs(3_600);
/// By how much the clocks of a recorder and of a snapshot's node may differ.
const SKEW: Duration = Duration::from_secs(30);

/// The snapshots of a schedule that its recorder has found in the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// When the listing began.
    pub at: Time,
    /// The size of each file that has an entry in the catalog, by its name.
    pub files: BTreeMap<String, u64>,
    /// Names that sort before this one are left out.
    pub from: String,
}

impl Listing {
    /// Whether the file is as it was stored. None if the listing cannot tell.
    fn has(&self, file: &StoredFile) -> Option<bool> {
        let name = file.listed_as.as_ref().filter(|name| **name >= self.from)?;
        let found = self.files.get(name).is_some_and(|size| file.bytes.is_none_or(|bytes| bytes == *size));
        (found || self.at > file.completed? + SKEW).then_some(found)
    }
}

/// What happens next. Each name is that of an EtcdSnapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckStep {
    /// Create the Pod that looks for its file.
    Begin(String),
    /// Record that its file is there.
    Found(String),
    /// Record that its file is gone.
    Missing(String),
    /// The same without a warning, because a lifecycle rule does the work of retention.
    Expired(String),
    /// Remove that record, because the file was put back.
    Returned(String),
    /// Delete the Pod.
    DeletePod,
}

/// The next step, if any. `pod` is the Pod of the check, unless it is terminating.
pub fn next(
    schedule: &ScheduleView,
    listing: Option<&Listing>,
    pod: Option<&FilePod>,
    now: Time,
) -> Option<CheckStep> {
    let sought = newest(schedule).filter(|_| may_look(schedule, now)).filter(|newest| is_due(newest, now));
    match (sought.map(|snapshot| snapshot.name.clone()), pod) {
        (None, None) => compare(schedule, listing?),
        (Some(name), None) => Some(CheckStep::Begin(name)),
        (Some(name), Some(pod)) if pod.snapshot.as_ref() == Some(&name) => match pod.state {
            FilePodState::Done => Some(CheckStep::Found(name)),
            FilePodState::Refused(_) => Some(CheckStep::Missing(name)),
            FilePodState::Ended => Some(CheckStep::DeletePod),
            // A store that does not answer has lost nothing. The kubelet retries.
            FilePodState::Starting | FilePodState::Running | FilePodState::Failed(_) | FilePodState::Held => {
                None
            }
        },
        (_, Some(_)) => Some(CheckStep::DeletePod),
    }
}

/// When the next Pod is due. None if no Pod looks for this schedule's files.
pub fn due(schedule: &ScheduleView, now: Time) -> Option<Time> {
    let newest = newest(schedule).filter(|_| may_look(schedule, now))?;
    Some(last_seen(newest) + INTERVAL).filter(|due| *due > now)
}

fn newest(schedule: &ScheduleView) -> Option<&ScheduledSnapshot> {
    stored(schedule).rfind(|snapshot| !snapshot.file.missing)
}

fn last_seen(snapshot: &ScheduledSnapshot) -> Time {
    snapshot.file.checked.or(snapshot.file.completed).unwrap_or(snapshot.created)
}

/// A range, so that a time from a clock that was far ahead delays nothing.
fn is_due(snapshot: &ScheduledSnapshot, now: Time) -> bool {
    last_seen(snapshot).0.abs_diff(now.0) >= INTERVAL.as_secs() * 1_000
}

/// The check gives way to every other Pod of the schedule, because a volume may be ReadWriteOnce.
fn may_look(schedule: &ScheduleView, now: Time) -> bool {
    let is_busy = is_running(schedule)
        || schedule.promised.is_some_and(|due| due <= now)
        || schedule.lookup.is_some()
        || !schedule.verification.pods.is_empty()
        || schedule.removal.as_ref().is_some_and(|pod| !matches!(pod.state, FilePodState::Failed(_)));
    !schedule.records && !schedule.suspended && schedule.cluster == ClusterState::Formed && !is_busy
}

/// The newest snapshot whose status differs from the listing.
fn compare(schedule: &ScheduleView, listing: &Listing) -> Option<CheckStep> {
    // Retention deletes a file before its EtcdSnapshot.
    let expiring = schedule.removal.as_ref().and_then(|pod| pod.snapshot.as_ref());
    let has_retention = schedule.keep_last.is_some() || schedule.keep_for.is_some();
    let has_expired =
        |file: &StoredFile| !has_retention && file.listed_as.as_ref() < listing.files.keys().next();
    stored(schedule).rev().filter(|snapshot| Some(&snapshot.name) != expiring).find_map(|snapshot| {
        match (listing.has(&snapshot.file)?, snapshot.file.missing) {
            (false, false) if has_expired(&snapshot.file) => Some(CheckStep::Expired(snapshot.name.clone())),
            (false, false) => Some(CheckStep::Missing(snapshot.name.clone())),
            (true, true) => Some(CheckStep::Returned(snapshot.name.clone())),
            _ => None,
        }
    })
}
