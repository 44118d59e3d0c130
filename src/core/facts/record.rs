//! The fields of the EtcdCluster and EtcdMember statuses that decisions rely on.

use std::{borrow::Cow, collections::BTreeSet, time::Duration};

use crate::{
    certificates::{ClientCa, ClientCertificate, MemberTls, Rejection, Repair},
    ids::{ClusterId, MemberId, MemberName, Uid},
    spec::{Blueprint, Drift, Target},
    time::Time,
    version::EtcdVersion,
};

/// What an EtcdCluster's status records and decisions rely on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterRecord {
    /// The cluster ID. Once recorded, no member is ever started as a new cluster again.
    pub cluster_id: Option<ClusterId>,
    /// The target. None before the first reconcile.
    pub target: Option<Target>,
    /// The settings that stand in for absent options.
    pub derived: Derived,
    /// The settings before the current rollout. None if there is no rollout, or nothing to go back to.
    pub last_good: Option<Box<LastGood>>,
    /// The links between serving voters that do not work.
    pub broken_links: Vec<BrokenLink>,
    /// When the target counts as overdue.
    pub progress_deadline: Option<Time>,
    /// Whether members that differ from the target are updated. None before this operator first reconciled the cluster.
    pub drift: Option<Drift>,
    /// The edit of `storage` that members are replaced for. None if none is left to replace.
    pub volume_replacement: Option<VolumeReplacement>,
    /// The attempts to move a voter off a shared node. None if there has been none since the last success.
    pub voter_move: Option<Box<VoterMove>>,
    /// The current rollout of a TLS transition. None if all members are at the target's stages.
    pub tls_pass: Option<Pass>,
    /// The replacement of certificates that no longer work. None if they do.
    pub tls_repair: Option<Repair>,
    /// The certificates that were rolled back.
    pub rejected: Vec<Rejection>,
    /// The trusted client CAs of which the operator has seen a certificate.
    pub client_cas: Vec<ClientCa>,
    /// The removal of mTLS from the spec.
    pub mtls: MtlsRecord,
    /// Since when a change of version waits for its snapshot. None if none waits.
    pub upgrade_waits_since: Option<Time>,
    /// The clients that may have a Secret.
    pub clients: Vec<String>,
    /// The clients whose certificate has no CN by default, because they have had a password from the start.
    pub password_only: Vec<String>,
    /// A copy of the record in the CRL's Secret.
    pub client_certificates: Vec<ClientCertificate>,
    /// The Pods that may serve a watch whose permission was taken away.
    pub revoked_pods: BTreeSet<Uid>,
    /// The last accepted recovery.
    pub recovery: Option<Recovery>,
    /// See [`Self::last_recovered`]. It outlasts `recovery`, and is adopted with the volumes.
    pub recovered: Option<Time>,
    /// The current recovery request, if it was refused.
    pub refused_recovery: Option<RefusedRequest>,
    /// The last accepted restore in place.
    pub in_place: Option<Box<InPlace>>,
    /// The request in `restoreInPlace`, until it has acted or is removed.
    pub restore_request: Option<Request>,
    /// The request in `recover-from`, until it has acted, is refused or is removed.
    pub recovery_request: Option<Request>,
    /// Whether the cluster was created with `auth`, and has let no client in yet.
    pub auth_pending: bool,
}

/// A request that discards writes. See [`crate::topics::recovery::expiry`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Request {
    /// What is asked for, as one comparable text.
    pub id: String,
    /// When an operator last recorded that it works on the request.
    pub seen: Time,
    /// When the current step was first blocked.
    pub blocked_since: Option<Time>,
    /// Why the request never acts. None while it may.
    pub expired: Option<String>,
}

impl ClusterRecord {
    /// The target's settings, if existing members are to be rolled to them.
    pub(crate) fn followed(&self) -> Option<&Blueprint> {
        self.target.as_ref().filter(|_| self.drift == Some(Drift::Rolled)).map(|target| &target.blueprint)
    }

    /// The last good settings, and the failure that pauses the rollout.
    pub fn pause(&self) -> Option<(&Blueprint, &Rollback)> {
        let good = self.last_good.as_deref()?;
        Some((&good.blueprint, good.rollback.as_ref()?))
    }

    /// The settings that a new Pod gets.
    pub fn revision(&self) -> Option<Cow<'_, Blueprint>> {
        self.target.as_ref().map(|target| self.unless_paused(&target.blueprint))
    }

    /// These settings, or during a pause the same with the last good revision.
    pub fn unless_paused<'a>(&self, settings: &'a Blueprint) -> Cow<'a, Blueprint> {
        let Some((good, pause)) = self.pause() else { return Cow::Borrowed(settings) };
        let Blueprint { version, wal, max_request, pod, .. } = good.clone();
        let metadata = if pause.keeps_metadata { settings } else { good }.metadata.clone();
        Cow::Owned(Blueprint { version, wal, max_request, pod, metadata, ..settings.clone() })
    }

    /// When the last recovery began that gave up members. Every volume records this time: a recovery keeps the cluster ID,
    /// so nothing else tells the data before it from the data after it.
    pub fn last_recovered(&self) -> Option<Time> {
        let gave_up =
            self.recovery.as_ref().filter(|r| !matches!(r.phase, Phase::Fencing | Phase::Cancelled));
        gave_up.map(|r| r.begun).or(self.recovered)
    }
}

/// The settings that the operator has derived from the size of the volumes. None means etcd's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Derived {
    /// The quota in bytes.
    pub quota: Option<u64>,
    /// The largest `--snapshot-count`. The target has less if the disk budget asks for that.
    pub snapshot_count: Option<u64>,
}

/// The last settings that all members had, until all are healthy with newer ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastGood {
    /// The settings.
    pub blueprint: Blueprint,
    /// The number of voters that the cluster had with them.
    pub replicas: usize,
    /// The links that are broken whatever the settings.
    pub broken_links: Vec<BrokenLink>,
    /// None if no member has failed with the newer settings.
    pub retry: Option<Retry>,
    /// Why failed members go back to these settings. None while the rollout goes forward.
    pub rollback: Option<Rollback>,
    /// The pause that the present retry has ended.
    pub resumed: Option<Rollback>,
}

impl LastGood {
    /// Settings with which nothing is known to fail.
    pub fn of(blueprint: Blueprint, replicas: usize) -> Self {
        Self { blueprint, replicas, broken_links: Vec::new(), retry: None, rollback: None, resumed: None }
    }
}

/// A member's failure that pauses a rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollback {
    /// The last `metadata.generation` with the revision that failed.
    pub generation: u64,
    /// The digest of that revision.
    pub revision: String,
    /// Whether new Pods get the target's labels and annotations.
    pub keeps_metadata: bool,
    /// The annotation `restarted-at` at that time.
    pub restart: Option<String>,
    /// The member on which the spec failed.
    pub member: MemberName,
    /// How it failed.
    pub why: String,
}

/// Whether the API server has refused a Pod for its PriorityClass, by [`Rollback::why`]. Only then does the trial Pod get that class.
pub fn names_priority_class(why: &str) -> bool {
    why.contains("PriorityClass")
}

/// The next attempt with a spec that a member has failed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    /// `metadata.generation` of that spec.
    pub generation: u64,
    /// How many backoffs came before the last.
    pub attempts: u32,
    /// The end of the last backoff, in whole seconds.
    pub after: Time,
    /// Whether etcd has crashed with that spec.
    pub crashed: bool,
    /// None in an attempt that a user has requested.
    pub awaits: Option<Awaits>,
    /// How long a trial Pod has waited for its node, in whole seconds. None until it has one, and once the spec has failed anyway.
    pub node_wait: Option<Duration>,
}

/// What a working member's restart for a spec that has failed waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Awaits {
    /// The start of a trial Pod.
    TrialPod,
    /// A voter that can be spared, after the backoff. No trial Pod could show whether the cause is gone.
    SpareVoter,
    /// A user's request. The one retry has failed too.
    Request,
    /// The retry is due.
    Nothing,
}

impl Retry {
    /// What the retry waits for. A requested attempt may be retried after a trial Pod, unless etcd has crashed.
    pub(crate) fn awaits(self, now: Time) -> Awaits {
        let is_due = !self.crashed && self.after <= now;
        self.awaits.unwrap_or(if is_due { Awaits::TrialPod } else { Awaits::Request })
    }

    /// The factor by which intervals have grown.
    pub(crate) fn factor(self, now: Time) -> u32 {
        2_u32.saturating_pow(self.attempts.saturating_add(u32::from(self.after <= now)))
    }
}

/// A voter that cannot connect to another voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokenLink {
    /// The member that dials.
    pub from: MemberName,
    /// The member that it does not reach.
    pub to: MemberName,
}

/// What is recorded about the removal of mTLS. Empty for a cluster that never lost it and has no acknowledgement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MtlsRecord {
    /// None if mTLS was not removed, or is back.
    pub removal: Option<MtlsRemoval>,
    /// The value of the annotation that was seen last. Only another value acknowledges a removal.
    pub acknowledgement: Option<String>,
}

/// Whether a user has acknowledged that mTLS was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MtlsRemoval {
    /// Members keep mTLS.
    Unacknowledged,
    /// Members restart without mTLS.
    Acknowledged,
}

/// An edit of `storage` that was checked against the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReplacement {
    /// Bytes of the new volumes.
    pub size: u64,
    /// Their StorageClass. None for the default class.
    pub class: Option<String>,
    /// Whether they are smaller than the old volumes, so that a derived quota must fall.
    pub smaller: bool,
}

impl VolumeReplacement {
    /// Whether these are the volumes of this blueprint.
    pub fn is_for(&self, blueprint: &Blueprint) -> bool {
        blueprint.size == Some(self.size) && blueprint.class == self.class
    }
}

/// The attempts to move a voter off a shared node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterMove {
    /// The voter that is to move, and the Pod that it is to leave. None between attempts.
    pub voter: Option<(MemberName, Uid)>,
    /// The nodes that are free for this attempt.
    pub offered: Vec<String>,
    /// The free nodes that did not take a voter.
    pub tried: Vec<String>,
    /// The digest of the spec that they were tried with.
    pub revision: String,
    /// How many attempts have failed.
    pub failures: u32,
    /// The end of the backoff, in whole seconds. None before the first failure.
    pub retry_after: Option<Time>,
}

/// One rollout of a TLS transition. On each port, every member is at the stage of `from` or at that of the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pass {
    /// The members' previous TLS settings.
    pub from: MemberTls,
    /// When the rollout began or was reversed, by the operator's clock.
    pub since: Time,
}

/// What an EtcdMember's status records and decisions rely on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct MemberRecord {
    /// The member ID, recorded once the member itself has answered with it. The member has data from then on.
    pub member_id: Option<MemberId>,
    /// Whether etcd lists it as a voter.
    pub is_voter: bool,
    /// Whether the member was a started voter and served a linearizable read in the last probe.
    pub ready: bool,
    /// The version that its process last reported.
    pub version: Option<EtcdVersion>,
    /// The UID of the PVC that holds its data, recorded before its first Pod.
    pub pvc_uid: Option<Uid>,
    /// The data directory from which the member has answered, see [`crate::view::PodView::data_dir`]. None until it has
    /// answered.
    pub data_dir: Option<String>,
    /// The node of its last scheduled Pod, if the cluster asks for evacuation.
    pub node: Option<String>,
    /// The UID of the current Pod. For a member in memory, the UID of the Pod that has the data, and never that of another
    /// Pod.
    pub pod_uid: Option<Uid>,
}

/// An accepted restore in place.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct InPlace {
    /// The cluster ID before the restore.
    pub replaces: ClusterId,
    /// Its source, as one comparable text.
    pub source: String,
    /// The new first member.
    pub member: MemberName,
    /// Current stage.
    pub stage: RestoreStage,
    /// When that stage began, by the operator's clock.
    pub since: Time,
    /// When the request was first seen. None once it is withdrawn.
    pub requested: Option<Time>,
    /// See [`crate::view::MemberView::restored`].
    pub restored: Option<String>,
    /// The lowest revision that the restored cluster may begin with.
    pub revision: u64,
    /// The EtcdSnapshot of the data from before. None if it is not due yet, or was skipped.
    pub snapshot: Option<String>,
    /// The members that this or an earlier restore has replaced.
    pub replaced: Vec<MemberName>,
    /// When they were replaced.
    pub replaced_at: Option<Time>,
}

impl InPlace {
    /// The new first member, unless it has become the cluster.
    pub fn staged(&self) -> Option<&MemberName> {
        (!matches!(self.stage, RestoreStage::Growing | RestoreStage::Restored)).then_some(&self.member)
    }
}

/// The stages of a restore in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RestoreStage {
    /// The snapshot is restored into the new member's volume.
    Preparing,
    /// A snapshot of the current data is taken.
    Saving,
    /// The old members' Pods are deleted.
    Fencing,
    /// The new member starts.
    Starting,
    /// The new member is the cluster. There is no way back.
    Growing,
    /// The desired number of voters have served.
    Restored,
    /// The new member may run, and must be gone before the old ones start.
    Withdrawing,
    /// The old members continue.
    Cancelled,
}

impl RestoreStage {
    /// Whether no member but the new one may have a Pod.
    pub fn stops_members(self) -> bool {
        matches!(self, RestoreStage::Fencing | RestoreStage::Starting | RestoreStage::Withdrawing)
    }
}

/// An accepted recovery from lost quorum.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Recovery {
    /// The request as it was made. The same text never acts again.
    pub request: String,
    /// The member whose data the cluster continues with.
    pub survivor: MemberName,
    /// Current phase.
    pub phase: Phase,
    /// The Raft term and the last committed index of the survivor when the request was accepted. None if it did not
    /// answer.
    pub reached: Option<(u64, u64)>,
    /// The members that were fenced.
    pub others: Vec<MemberName>,
    /// Members that an earlier recovery left behind and that still existed.
    pub left_behind: Vec<MemberName>,
    /// Why the revision is not raised. The recovery waits while this is set, unless its request allows the old revision.
    pub revision_not_raised: Option<String>,
    /// Whether the survivor has continued from its database, because its WAL was damaged or incomplete.
    pub has_damaged_wal: bool,
    /// When the request was accepted, by the operator's clock.
    pub begun: Time,
    /// When it ended, by the operator's clock.
    pub ended: Option<Time>,
}

impl Recovery {
    /// Whether the recovery has neither finished nor been cancelled.
    pub fn is_under_way(&self) -> bool {
        matches!(self.phase, Phase::Fencing | Phase::Rewriting | Phase::Returning)
    }

    /// The members that the cluster has continued without.
    pub fn left_behind(&self) -> &[MemberName] {
        match self.phase {
            Phase::Returning | Phase::Recovered => &self.others,
            Phase::Fencing | Phase::Rewriting | Phase::Cancelled => &self.left_behind,
        }
    }
}

/// The phases of a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Phase {
    /// The other members' Pods are deleted. The recovery can be cancelled until they are gone.
    Fencing,
    /// The request is consumed. The other EtcdMembers are being deleted, and the survivor runs with
    /// `--force-new-cluster`, on loopback only.
    Rewriting,
    /// The membership is rewritten. The survivor starts like any other member.
    Returning,
    /// The survivor serves alone. The cluster scales up as usual.
    Recovered,
    /// The request was withdrawn, or the quorum returned, before anything was changed.
    Cancelled,
}

/// A refused recovery request. It stays recorded as long as the annotation is set, so that it is not accepted later, in a
/// situation that it was not made for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RefusedRequest {
    /// The request as it was made.
    pub request: String,
    /// A sentence that says why, and what to do.
    pub why: String,
}
