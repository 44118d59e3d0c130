//! What the guard is asked, what it answers, and what it reports.

use std::time::Duration;

use super::Change;
use crate::{
    etcd::Probe,
    ids::{MemberName, Uid},
    reason::Reason,
    situation::ObservedList,
    time::Time,
};

/// A request for a change. `R` is the way back to the requester.
#[derive(Debug, Clone)]
pub struct Request<R> {
    /// UID of the requesting EtcdMember or EtcdCluster. The guard keeps one request for each.
    pub requester: Uid,
    /// The member to change.
    pub name: MemberName,
    /// The change.
    pub change: Change,
    /// The guard drops a request that is too old, because the requester has sent a new one.
    pub sent_at: Time,
    /// Where the answer goes.
    pub reply: R,
}

/// The answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The member list that the guard has just reported shows the change, or the restart is granted.
    Done,
    /// Not now.
    Wait {
        /// What the change waits for.
        reason: Reason,
        /// The delay before the next request.
        again: Duration,
    },
    /// Not until something else changes.
    Refused(Reason),
    /// A defragmentation has ended or was skipped.
    Defragmented(MemberOutcome),
}

/// What the guard tells the supervisor.
#[derive(Debug, Clone)]
pub enum GuardReport {
    /// The result of reading or changing the member list.
    List(ObservedList),
    /// Why the list cannot be read until a user intervenes. None once it was read.
    ListError(Option<String>),
    /// The EtcdMember that is being defragmented, if any.
    Defragmenting(Option<Uid>),
    /// That defragmentation has ended. With the member's Pod, and a probe that was taken afterwards.
    Defragmented(Uid, Box<Probe>),
}

pub(super) fn wait(reason: Reason, again: Duration) -> Answer {
    Answer::Wait { reason, again }
}

/// The outcome of one member's defragmentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberOutcome {
    /// The member was below the threshold.
    Skipped {
        /// Bytes that the database takes.
        size: u64,
    },
    /// Done.
    Defragmented {
        /// Bytes before.
        before: u64,
        /// Bytes after. None if the member could not be probed.
        after: Option<u64>,
    },
    /// etcd refused, or the call timed out.
    Failed {
        /// Bytes before.
        before: u64,
        /// The error. Empty when read back from a status.
        why: String,
    },
}
