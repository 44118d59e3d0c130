//! What the guard has reported.

use crate::{etcd::Probe, ids::Uid, situation::ObservedList};

#[derive(Debug, Clone, Default)]
pub(super) struct GuardPart {
    pub list: ObservedList,
    /// Why etcd's member list cannot be read until a user intervenes.
    pub list_failure: Option<String>,
    /// The member that is being defragmented.
    pub defragmenting: Option<Uid>,
    pub last_defragmented: Option<Box<Defragmented>>,
    /// How many defragmentations have ended. Each is a signal.
    pub signals: u64,
}

/// The guard's probe after a defragmentation. It counts until the member has been probed after this signal.
#[derive(Debug, Clone)]
pub(super) struct Defragmented {
    pub member: Uid,
    pub pod: Uid,
    pub probe: Probe,
    pub signal: u64,
}
