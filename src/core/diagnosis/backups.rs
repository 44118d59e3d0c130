//! Whether a cluster's backups work.

use crate::{condition::ReasonMessage, reason::Reason};

/// An EtcdSnapshotSchedule, or an EtcdSnapshot without one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupView {
    /// Its kind and name.
    pub object: String,
    /// Its condition Ready. None until the operator has set it.
    pub ready: Option<ReasonMessage>,
}

/// The message for all of these that fail. None if none does.
pub fn failing_backups(all: &[BackupView]) -> Option<String> {
    // The cluster reports the alarm itself, and a schedule may come before its cluster.
    let fails = |reason: Reason| {
        reason.is_warning() && !matches!(reason, Reason::CorruptAlarm | Reason::ClusterNotFound)
    };
    let message = |backup: &BackupView| {
        let (reason, message) = backup.ready.as_ref().filter(|(reason, _)| fails(*reason))?;
        Some(format!("{} says {reason}: {message}", backup.object))
    };
    let messages: Vec<String> = all.iter().filter_map(message).collect();
    (!messages.is_empty()).then(|| messages.join(". "))
}

/// The message for those that fail for a cause that a lost quorum does not explain. A restore may depend on them.
pub(super) fn failing_in_store(all: &[BackupView]) -> Option<String> {
    use Reason::*;
    let needs_etcd = |backup: &BackupView| {
        matches!(
            backup.ready,
            Some((BackupLagging | SnapshotFailed | SnapshotRetried | SnapshotSkipped | StaleBackup, _))
        )
    };
    failing_backups(&Vec::from_iter(all.iter().filter(|backup| !needs_etcd(backup)).cloned()))
}

/// Whether a message from [`failing_backups`] names a backup with this reason. The condition BackupsFailing stores only the message.
pub fn names_backup_reason(message: &str, reason: Reason) -> bool {
    message.contains(&format!(" says {reason}: "))
}
