//! Messages between the actors. A message is a hint or a result, never the only record of a fact: a lost message costs time,
//! never correctness.

use std::sync::Arc;

use etcd_operator_core::{
    accounts::EtcdAccounts,
    api::{ActionResult, ApiFailure},
    etcd::{EtcdFailure, KvHash, Probe},
    guard::{Answer, Change, Defragmentation, Request},
    ids::{MemberName, Uid},
    links::PeerMetrics,
    observed::{Endpoint, ObservedCluster},
};

use crate::start_limit::Admission;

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
    /// Result of a live read from the API server.
    Read(Result<Arc<ObservedCluster>, ApiFailure>),
    /// Result of an action's write.
    Written(ActionResult),
    /// Result of a status write.
    StatusWritten(ActionResult),
    /// Few enough other clusters are starting.
    Admitted(Admission),
    /// The first probe after the operator's start, of the member that gets the standing connection.
    ProbedOne(Box<(Uid, Probe, Endpoint)>),
    /// A heartbeat or a link has shown a change in etcd.
    Signal,
    /// The standing connection has ended.
    MonitorEnded(EtcdFailure),
    /// A child's restart backoff is over.
    Respawn,
    /// Result of a maintenance call.
    Maintenance(MaintenanceMsg),
    /// Result of reading or changing etcd's users.
    Users(Result<Option<EtcdAccounts>, EtcdFailure>),
    /// One of the actor's tasks panicked with this message.
    Panicked(String),
}

/// Results of the supervisor's maintenance calls.
#[derive(Debug)]
pub(crate) enum MaintenanceMsg {
    /// The guard's answer about this member, for this EtcdDefrag or against the NOSPACE alarm.
    Answered((MemberName, Option<Uid>), Change, Answer),
    /// Result of writing an EtcdDefrag's status.
    StatusWritten(ActionResult),
    /// Result of taking a member out of the client Service, or of putting it back.
    Excluded(ActionResult),
    /// Result of disarming the NOSPACE alarm.
    AlarmDisarmed(Result<(), EtcdFailure>),
    /// The compacted revision before a snapshot was interrupted, and the result.
    SnapshotInterrupted(u64, ActionResult),
    /// The members' data hashes.
    Compared(Vec<KvHash>),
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
    Written(ActionResult),
    /// Result of a probe: the UID of the probed Pod, the probe, and the member's peers if they were read.
    Probed(Uid, Probe, Option<Box<PeerMetrics>>),
    /// The metrics in the Pod with this UID, which the supervisor reads while the cluster is idle.
    Peers(Uid, Box<PeerMetrics>),
    /// The guard's answer.
    Answered(Change, Answer),
    /// One of the actor's tasks panicked with this message.
    Panicked(String),
}

/// Messages to a cluster's guard.
pub(crate) enum GuardMsg {
    /// A request for a change. The requester does not block: the answer is a message too.
    Request(Request<Reply>),
    /// The supervisor wants a fresh member list in the shared memory.
    RefreshList,
    /// Handle the pending requests.
    Reconcile,
    /// The result of a defragmentation, and a probe taken afterwards.
    Defragmented(Box<(Defragmentation<Reply>, Result<(), EtcdFailure>, Probe)>),
    /// One of the actor's tasks panicked with this message.
    Panicked(String),
}

/// Delivers the guard's answer as a message. If the requester has exited, its successor sends the request again.
pub(crate) type Reply = Box<dyn FnOnce(Change, Answer) + Send + Sync>;
