//! Messages between the actors. None is the only record of a fact: what a crash loses is read again from Kubernetes or etcd.

use std::sync::Arc;

use etcd_operator_core::{
    accounts::EtcdAccounts,
    api::{ActionResult, ApiFailure},
    etcd::{Compacted, EtcdFailure, Heartbeat, KvHash, MemberStatus, Probe},
    guard::{Answer, Change, Defragmentation, GuardReport, Request},
    history::HeapUsage,
    ids::{MemberName, Uid},
    links::PeerMetrics,
    observed::{Endpoint, ObservedCluster},
    reconcile::{MemberInput, MemberReport, Recorded},
    situation::MemberSituation,
};
use ractor::ActorId;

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
    /// A member actor's report. Most ask for a [`MemberMsg::Input`].
    MemberReported(ActorId, Box<MemberReport>),
    /// A member actor has read objects live, and asks for [`MemberMsg::Confirm`].
    MemberRead(ActorId, Arc<ObservedCluster>),
    /// The guard's report.
    GuardReported(GuardReport),
    /// A heartbeat from the member with this UID, over the standing connection.
    Heartbeat(Uid, Box<Heartbeat>),
    /// The Status of that member, while clients write.
    Sampled(Box<MemberStatus>),
    /// Result of a call for a compaction.
    Compaction(CompactionMsg),
    /// A link of an idle cluster has changed.
    LinkChanged,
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

/// Results of the supervisor's calls for a compaction.
#[derive(Debug)]
pub(crate) enum CompactionMsg {
    /// The answer of the recorders.
    Recorded(Recorded),
    /// The sampled member's heap. None if it could not be measured.
    Heap(Option<HeapUsage>),
    /// Bytes in use in the fullest database. None if no voter has answered.
    Voters(Option<u64>),
    /// Result of interrupting a snapshot.
    SnapshotInterrupted(ActionResult),
    /// Result of compacting to this revision.
    Compacted(u64, Result<Box<Compacted>, EtcdFailure>),
}

/// Messages to a member's actor.
#[derive(Debug)]
pub(crate) enum MemberMsg {
    /// The input of a reconcile. The supervisor sends it when it has changed, and in answer to a report.
    Input(Box<MemberInput>),
    /// The requeue timer fired.
    Tick(u64),
    /// Result of the live read that the next action depends on.
    Read(Result<Arc<ObservedCluster>, ApiFailure>),
    /// The member's situation by that read. None if its EtcdMember is gone.
    Confirm(Box<Option<MemberSituation>>),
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
    /// The supervisor wants a report of a fresh member list.
    RefreshList,
    /// The members on unschedulable nodes have changed.
    Unschedulable(Vec<Uid>),
    /// Handle the pending requests.
    Reconcile,
    /// The result of a defragmentation, and a probe taken afterwards.
    Defragmented(Box<(Defragmentation<Reply>, Result<(), EtcdFailure>, Probe)>),
    /// One of the actor's tasks panicked with this message.
    Panicked(String),
}

/// Delivers the guard's answer as a message. If the requester has exited, its successor sends the request again.
pub(crate) type Reply = Box<dyn FnOnce(Change, Answer) + Send + Sync>;
