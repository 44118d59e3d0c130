//! What every restore and undo must know.

use std::path::PathBuf;

use etcd_operator_core::kinds::prefix_restore::Limits;

use crate::selection::Selection;

/// The keys that may be written, and the cluster's limits.
pub struct Request {
    /// The keys.
    pub selection: Selection,
    /// What the members accept.
    pub limits: Limits,
    /// Whether no compaction will make room in the database.
    pub keeps_history: bool,
    /// Whether values are written that an API server may no longer decrypt.
    pub allows_old_encryption_key: bool,
    /// A folder for snapshots and keys.
    pub scratch: PathBuf,
}
