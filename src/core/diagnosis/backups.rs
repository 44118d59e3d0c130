//! Whether a cluster's backups work.

use crate::{
    condition::ReasonMessage,
    reason::{Class, Reason},
};

/// An EtcdSnapshotSchedule, or an EtcdSnapshot without one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupView {
    /// Its kind and name.
    pub object: String,
    /// Its condition Ready. None until the operator has set it.
    pub ready: Option<ReasonMessage>,
}

impl BackupView {
    /// Why the backup fails. None if it does not.
    pub fn failure(&self) -> Option<&ReasonMessage> {
        // The cluster reports the alarm itself, and a schedule may come before its cluster.
        self.ready.as_ref().filter(|(reason, _)| {
            reason.is_warning() && !matches!(reason, Reason::CorruptAlarm | Reason::ClusterNotFound)
        })
    }
}

/// The message for all of these that fail. None if none does.
pub fn failing_backups(all: &[BackupView]) -> Option<String> {
    let message = |backup: &BackupView| {
        let (reason, message) = backup.failure()?;
        Some(format!("{} says {reason}: {message}", backup.object))
    };
    let messages: Vec<String> = all.iter().filter_map(message).collect();
    (!messages.is_empty()).then(|| messages.join(". "))
}

/// The message for those that fail for a cause that a lost quorum does not explain. A restore may depend on them.
pub(super) fn failing_in_store(all: &[BackupView]) -> Option<String> {
    let is_in_store =
        |backup: &&BackupView| backup.failure().is_some_and(|(why, _)| !why.is(Class::NeedsQuorum));
    failing_backups(&Vec::from_iter(all.iter().filter(is_in_store).cloned()))
}
