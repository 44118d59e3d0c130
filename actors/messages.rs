//! Messages between the actors. A message is a hint or a result, never the only record of a fact: a lost message costs time,
//! never correctness.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    accounts::EtcdAccounts,
    etcd::{EtcdFailure, KvHash, Probe},
    guard::Change,
    ids::{MemberName, Uid},
    kinds::defrag,
    links::PeerMetrics,
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    time::Time,
};
use etcd_operator_kubernetes::{client::error::ApiFailure, ports::Outcome};

use crate::limits::Admission;

/// Messages to the root actor.
#[derive(Debug)]
pub enum OperatorMsg {
    /// The work queue has entries.
    Wake,
    /// A supervisor's start delay or restart backoff is over.
    Respawn(Uid),
}

/// Messages to a cluster's supervisor.
#[derive(Debug)]
pub(crate) enum SupervisorMsg {
    /// Something about this cluster may have changed.
    Wake,
    /// The requeue timer fired. The number identifies the timer, so that a replaced timer is ignored.
    Tick(u64),
    /// Result of a live read from the API server, and the time when the read began.
    Read(Time, Result<Arc<ObservedCluster>, ApiFailure>),
    /// Result of an action's write.
    Written(Result<Outcome, ApiFailure>),
    /// Result of a status write.
    StatusWritten(Result<Outcome, ApiFailure>),
    /// Few enough other clusters are starting.
    Admitted(Admission),
    /// The probe of the member that is to be monitored until the first reconcile.
    ProbedOne(Box<(Uid, Probe, Endpoint)>),
    /// A heartbeat has shown a change in etcd.
    Signal,
    /// The standing connection has ended.
    MonitorEnded(EtcdFailure),
    /// A child's restart backoff is over.
    Respawn,
    /// The guard's answer to a defrag request, with the member and the UID of the EtcdDefrag, if there is one.
    Defragmented(MemberName, Option<Uid>, Change, Answer),
    /// Result of taking a member out of the client Service, or of putting it back.
    Excluded(Result<Outcome, ApiFailure>),
    /// Result of disarming the NOSPACE alarm.
    AlarmDisarmed(Result<(), EtcdFailure>),
    /// The result of interrupting a snapshot, and the compacted revision before it.
    SnapshotInterrupted(u64, Result<Outcome, ApiFailure>),
    /// The members' data hashes.
    Compared(Vec<KvHash>),
    /// Result of reading or changing etcd's users.
    Users(Result<Option<EtcdAccounts>, EtcdFailure>),
    /// Result of writing an EtcdDefrag's status.
    DefragStatusWritten(Result<Outcome, ApiFailure>),
    /// One of the actor's tasks panicked with this message.
    Panicked(String),
}

/// Messages to a member's actor.
#[derive(Debug)]
pub(crate) enum MemberMsg {
    /// Something about this member may have changed.
    Wake,
    /// The requeue timer fired.
    Tick(u64),
    /// Result of the live read that the next action depends on.
    Read(Result<Arc<ObservedCluster>, ApiFailure>),
    /// Result of an action's write.
    Written(Result<Outcome, ApiFailure>),
    /// Result of a probe: the UID of the probed Pod, the probe, and the member's peers if they were read.
    Probed(Uid, Probe, Option<Box<PeerMetrics>>),
    /// The guard's answer.
    Answered(Change, Answer),
    /// One of the actor's tasks panicked with this message.
    Panicked(String),
}

/// Messages to a cluster's guard.
pub(crate) enum GuardMsg {
    /// A request for a change. The requester does not block: the answer is a message too.
    Request(GuardRequest),
    /// The supervisor wants a fresh member list in the shared memory.
    RefreshList,
    /// Handle the pending requests.
    Reconcile,
    /// A defragmentation finished: the request, the member, the answer, and a probe taken afterwards.
    Defragmented(Box<(GuardRequest, Endpoint, Answer, Probe)>),
    /// One of the actor's tasks panicked with this message.
    Panicked(String),
}

/// A request to the guard.
pub(crate) struct GuardRequest {
    /// UID of the requesting EtcdMember or EtcdCluster. The guard keeps one request for each.
    pub requester: Uid,
    /// The member to change.
    pub name: MemberName,
    pub change: Change,
    /// The guard drops a request that is too old, because the requester has sent a new one.
    pub sent_at: Time,
    /// Delivers the answer. If the requester has exited, its successor sends the request again.
    pub reply: Box<dyn Fn(Change, Answer) + Send + Sync>,
}

/// The guard's answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The member list shows the change. That list is in the shared memory.
    Done,
    /// Not now. Retry after `again`.
    Wait { reason: Reason, again: Duration },
    /// Not until something else changes.
    Refused(Reason),
    /// Result of a defragmentation.
    Ended(defrag::MemberOutcome),
}
