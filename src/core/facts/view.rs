//! Kubernetes objects, reduced to the fields that decisions need.

use std::{net::IpAddr, sync::Arc, time::Duration};

use crate::{
    accounts::UsersView,
    certificates::{CertificateKind, Port, TlsView},
    clients::ClientView,
    exit::Exit,
    ids::{ClusterId, MemberName, PeerUrl, Uid},
    jwt::JwtView,
    login::RootView,
    reason::Reason,
    record::{ClusterRecord, MemberRecord},
    scheduler::Unschedulable,
    spec::{Blueprint, Permit, RefusedField, SpecWarning},
    time::{Time, timeouts::PROVISIONING},
    version::EtcdVersion,
};

/// The default of `updateStrategy.minReadySeconds`.
pub const DEFAULT_MIN_READY: Duration = Duration::from_secs(10);

/// Whether an object exists, as far as the operator knows.
///
/// `Absent` may come from a stale cache. An action that relies on it is confirmed by a live read first, or is a create by
/// name, which the API server refuses if the object exists.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Presence<T> {
    /// Not known yet. Never a reason for an action.
    Unknown,
    /// Not found.
    Absent,
    /// Found.
    Present(T),
}

impl<T> Presence<T> {
    /// The object, if it is there.
    pub fn present(&self) -> Option<&T> {
        match self {
            Presence::Present(object) => Some(object),
            Presence::Unknown | Presence::Absent => None,
        }
    }
}

/// The EtcdCluster, as far as decisions need it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// Its name.
    pub name: String,
    /// The UID, which all owned objects have in their owner reference.
    pub uid: Uid,
    /// `metadata.generation`.
    pub generation: u64,
    /// When it was created, by the API server's clock.
    pub created: Time,
    /// Whether its status says that it is scaled to zero, or that its members are starting after that.
    pub was_scaled_to_zero: bool,
    /// Whether it has a deletionTimestamp.
    pub deleting: bool,
    /// Whether the annotation `reconcile-paused` is set.
    pub paused: bool,
    /// Whether the annotation `adopt-only` is set.
    pub adopt_only: bool,
    /// Spec fields that are unsupported or invalid.
    pub refused: Vec<RefusedField>,
    /// The number of voters that the spec asks for.
    pub replicas: usize,
    /// The members' settings as the spec has them. [`crate::topics::target`] decides which become the target.
    pub blueprint: Blueprint,
    /// Whether the spec has `options.quotaBackendBytes`.
    pub has_quota: bool,
    /// Whether the target differs from the last good settings in something that a Pod's sandbox, mounts or image can hang on.
    pub edit_may_block_setup: bool,
    /// Whether `options.autoCompactionRetention` is zero, so that neither etcd nor the operator compacts.
    pub never_compacts: bool,
    /// `resources.limits.memory` in bytes.
    pub memory_limit: Option<u64>,
    /// `updateStrategy.minReadySeconds`.
    pub min_ready: Duration,
    /// `updateStrategy.pendingTimeoutSeconds`.
    pub pending_timeout: Duration,
    /// `autoLeaderTransfer`.
    pub auto_leader_transfer: bool,
    /// `evacuation.afterSeconds`. None if the spec asks for no evacuation.
    pub evacuate_after: Option<Duration>,
    /// Whether running members may be restarted for a changed spec (`updateStrategy` is not OnDelete).
    pub is_rolling_update: bool,
    /// The annotation `recover-from`: the member to recover the cluster from, and options.
    pub recover_from: Option<String>,
    /// When that annotation was written at the latest, by the API server's clock. None if it is not known.
    pub recover_from_made: Option<Time>,
    /// Whether the cluster must begin with the data of a snapshot: `bootstrap.restore` without `allowEmpty`.
    pub from_snapshot: bool,
    /// Whether the spec has `bootstrap.restore`, so that the size of the first data is unknown.
    pub restores: bool,
    /// The snapshot that is to replace its data (`spec.restoreInPlace`).
    pub in_place: Option<Box<InPlaceRequest>>,
    /// The annotation `restarted-at`: the last request for a rolling restart.
    pub restart: Option<String>,
    /// The value of the annotation `acknowledge-mtls-off`.
    pub mtls_acknowledgement: Option<String>,
    /// The snapshot that the spec asks for before a change of version. None if it asks for none.
    pub pre_upgrade_snapshot: Option<PreUpgradeSnapshot>,
    /// The minor that a user allows a downgrade to (annotation `allow-downgrade-to`).
    pub allowed_downgrade: Option<EtcdVersion>,
    /// The certificates that the spec asks for.
    pub tls: TlsView,
    /// The password of etcd's user root. None if the spec does not turn authentication on.
    pub root: Option<RootView>,
    /// The key of `options.jwt`. None for simple tokens.
    pub jwt: Option<JwtView>,
    /// etcd's other users, and their roles. None if the spec has neither.
    pub users: Option<Arc<UsersView>>,
    /// The applications that get a Secret, sorted by name.
    pub clients: Vec<ClientView>,
    /// Whether the client Service exists, and differs from `spec.clientService`.
    pub client_service_differs: bool,
    /// Whether the client Service keeps its type until the status says that the members check their clients.
    pub client_service_waits: bool,
    /// The member that the client Service leaves out for its defragmentation.
    pub client_service_excludes: Option<MemberName>,
    /// Whether no member may be taken out of the client Service. With a traffic policy of Local, the clients on its node would
    /// have no endpoint at all. A load balancer takes minutes to register it again.
    pub client_service_keeps_selector: bool,
    /// Risky settings in the spec. They are reported and stop nothing.
    pub warnings: Vec<SpecWarning>,
    /// Whether the API server has yet to answer if it enforces `deletionProtection`, so that a warning may be missing.
    pub is_protection_unknown: bool,
    /// A field of a status that the API server drops, because the CRDs are older than the operator.
    pub dropped_field: Option<String>,
    /// Seconds after which Progressing stops claiming progress.
    pub progress_deadline_seconds: u64,
    /// An object that would still be deleted with the cluster, although it is to be retained.
    pub unretained: Option<String>,
    /// Why its schedules fail, if one does.
    pub failing_backups: Option<String>,
    /// What its status records.
    pub recorded: ClusterRecord,
}

impl ClusterView {
    /// A digest of what the spec puts into a Pod. Labels and annotations count only if `with_metadata`, so that an edit of them
    /// does not repeat another setting's failure. The status stores it, so it must not change between releases.
    pub(crate) fn revision(&self, with_metadata: bool) -> String {
        let Blueprint { version, pod, metadata, .. } = &self.blueprint;
        let version = version.map(|version| version.to_string()).unwrap_or_default();
        let peer = self.tls.port(Port::Peer).map_or("", |port| &port.secret);
        let text = [version.as_str(), pod, peer, if with_metadata { metadata } else { "-" }].join("\n");
        // FNV-1a. A collision only keeps a pause until its retry.
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        format!("{:016x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, step))
    }
}

/// The snapshot before a change of version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreUpgradeSnapshot {
    /// The name of the EtcdSnapshot. None until the version change waits for it.
    pub name: Option<String>,
    /// Current phase.
    pub state: SnapshotState,
    /// When it was stored, by the node's clock. None until then.
    pub stored_at: Option<Time>,
}

/// A request to replace the data of a cluster by a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InPlaceRequest {
    /// The whole request, as one comparable text.
    pub id: String,
    /// When it was written at the latest, by the API server's clock. None if it is not known.
    pub made: Option<Time>,
    /// The cluster that is meant. None if the ID cannot be read.
    pub replaces: Option<ClusterId>,
    /// The source, as one comparable text.
    pub source: String,
    /// Names for the new first member of the next restore. Several, because a member may have one of them.
    pub names: Vec<MemberName>,
    /// The snapshot of the present data. None if the request skips it.
    pub snapshot: Option<SnapshotState>,
    /// Whether an attempt to take that snapshot runs.
    pub is_saving: bool,
    /// Whether the old members may stop before the new one has its data.
    pub stop_first: bool,
    /// Whether the source is on the volume of a member.
    pub from_member: bool,
}

/// The progress of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotState {
    /// The snapshot is being taken. Holds the current problem, if any.
    Running(Option<(Reason, String)>),
    /// The snapshot is stored.
    Stored,
    /// The snapshot has failed for good, with this message.
    Failed(String),
}

/// An object that an EtcdCluster owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ObjectState {
    /// The cache has not synced yet.
    Unknown,
    /// Does not exist.
    Absent,
    /// Exists, is owned by the cluster and is up to date. Or the cluster does not need it.
    UpToDate,
    /// Exists and is owned, but a field or a selected label was edited.
    Drifted,
    /// Exists and is owned: a client Service that selects no Pod until authentication is on.
    Closed,
    /// Exists and is not owned by the cluster.
    Foreign,
    /// The API server does not serve the kind, for example because cert-manager is not installed.
    NotInstalled,
    /// A missing Certificate that would make cert-manager overwrite a Secret which was not issued for it.
    SecretTaken,
}

/// Which Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ServiceKind {
    /// `<cluster>`: gives every member its DNS name.
    Headless,
    /// `<cluster>-client`: selects the voters.
    Client,
}

/// The PodDisruptionBudget of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PdbState {
    /// The cache has not synced yet.
    Unknown,
    /// Does not exist.
    Absent,
    /// Exists and is not owned by the cluster.
    Foreign,
    /// Exists and is owned by the cluster.
    Present {
        /// `spec.minAvailable`. 0 if that is not a plain number.
        min_available: usize,
        /// Whether every other field that the operator sets is correct.
        right: bool,
    },
}

/// One EtcdMember.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberView {
    /// Its name.
    pub name: MemberName,
    /// Its UID.
    pub uid: Uid,
    /// The peer URL, which identifies the member in etcd's member list.
    pub peer_url: PeerUrl,
    /// Whether it forms the cluster (`spec.bootstrap`).
    pub seed: bool,
    /// Whether the cluster adopted the member instead of creating it. An adopted member is no seed and restores no snapshot.
    pub adopted: bool,
    /// The cluster ID that etcd computes when this member forms a cluster alone: a hash of its peer URL and
    /// the cluster token.
    pub seed_cluster_id: ClusterId,
    /// `spec.dormant`: the member has no Pod, and keeps its identity and volume.
    pub dormant: bool,
    /// Whether it has the annotation `waiting`, and etcd has never listed it.
    pub waiting: bool,
    /// The digest of the revision that a waiting member tries out. Such a member has no volume, and never joins.
    pub trial: Option<String>,
    /// Whether the data is in a tmpfs and is lost with the Pod (`spec.storage.medium: Memory`). Such a member has no PVC.
    pub memory: bool,
    /// `spec.initialCluster`: empty until etcd has accepted the member.
    pub initial_cluster: String,
    /// Whether its volume is filled with a snapshot before etcd first starts on it (`spec.restore`).
    pub restores: bool,
    /// The agent's description of the data that it has restored there.
    pub restored: Option<String>,
    /// When it was created, by the API server's clock.
    pub created: Time,
    /// `metadata.deletionTimestamp`, by the API server's clock.
    pub deleting: Option<Time>,
    /// Whether it still carries the operator's finalizer.
    pub finalizer: bool,
    /// The settings that the member was created from.
    pub blueprint: Blueprint,
    /// `metadata.generation`.
    pub generation: u64,
    /// Generation of the last spec change that needs a new Pod. 0 if there was none, or if it was never recorded.
    pub pod_generation: u64,
    /// Generation of the last change of `additionalMetadata`. 0 if there was none, or if it was never recorded.
    pub metadata_generation: u64,
    /// The value of `restarted-at` that the member was last restarted for, or that was set when it was created.
    pub restart: Option<String>,
    /// Permit to restart the member. None if none is open.
    pub permit: Option<Permit>,
    /// What its status records.
    pub recorded: MemberRecord,
}

impl MemberView {
    /// Whether the member is not being deleted.
    pub fn stays(&self) -> bool {
        self.deleting.is_none()
    }

    /// False for a waiting member that is being deleted: nothing will ever release its container.
    pub fn may_run(&self) -> bool {
        self.stays() || !self.waiting
    }

    /// How long the member in this Pod is likely to keep running.
    pub(crate) fn stability(&self, pod: &Presence<PodView>, node_is_unschedulable: bool) -> Stability {
        if pod.present().is_none_or(|pod| pod.deleting) {
            Stability::Terminating
        } else if node_is_unschedulable || !self.stays() {
            Stability::Leaving
        } else {
            Stability::Staying
        }
    }

    /// Whether the member has had data. If so, it must never start without data.
    pub fn had_data(&self) -> bool {
        self.adopted || self.recorded.member_id.is_some()
    }

    /// The quota that etcd runs with in this Pod of the member.
    pub fn quota_in(&self, pod: &Presence<PodView>) -> u64 {
        pod.present().and_then(|pod| pod.quota).unwrap_or(self.blueprint.quota)
    }

    /// Whether the member is being restarted, and worked until then.
    pub(crate) fn worked_before_restart(&self) -> bool {
        self.permit.as_ref().is_some_and(|permit| !permit.was_down())
    }
}

/// How long a member is likely to keep running, shortest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stability {
    /// Its Pod is being deleted.
    Terminating,
    /// It is to be removed, or its node is about to be drained.
    Leaving,
    /// Nothing is known against it.
    Staying,
}

/// A member's Pod.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PodView {
    /// Its UID.
    pub uid: Uid,
    /// Whether the EtcdMember is the Pod's controller, by UID, or adopts the Pod.
    pub ours: bool,
    /// When it was created, by the API server's clock.
    pub created: Time,
    /// Whether it has a deletionTimestamp.
    pub deleting: bool,
    /// Whether the Pod has terminated (phase Failed or Succeeded).
    pub ended: bool,
    /// The Pod IP, once assigned.
    pub ip: Option<IpAddr>,
    /// The node, once the Pod is scheduled.
    pub node: Option<String>,
    /// Whether the scheduler has nominated a node, on which the Pods that this one preempts are terminating.
    pub nominated: bool,
    /// The Pod's label `topology.kubernetes.io/zone`, which API servers set since Kubernetes 1.35. None on older ones, and
    /// on a node without a zone.
    pub zone: Option<String>,
    /// Whether the startup probe has passed: etcd listens and has finished its first boot.
    pub started: bool,
    /// Whether it is Ready.
    pub ready: bool,
    /// Whether only a readiness gate keeps it from being Ready, as until a load balancer has registered it.
    pub gated: bool,
    /// The injected container that the Pod waits for, and since when the Pod has not been Ready. It may just be starting.
    pub awaits_injected: Option<(String, Time)>,
    /// [`crate::jwt::JwtKey::tag`] of the key that it was created with. None if it records none.
    pub jwt_key: Option<String>,
    /// The last revocation in the CRL when the Pod was created. None if its etcd reads no CRL.
    pub last_revocation: Option<Time>,
    /// Whether it carries the label `role=voter`.
    pub voter_label: bool,
    /// Whether all other labels that Services, watches and the PDB select by are correct.
    pub labels_correct: bool,
    /// The join instruction in its annotations. None if they are missing or damaged.
    pub instruction: Option<JoinInstruction>,
    /// While its container `wait-to-join` runs: how often the kubelet has been reminded of that instruction.
    pub reminders: Option<u32>,
    /// Whether it has its node, its mounts and its images, and lacks only a join instruction.
    pub waits_to_join: bool,
    /// Why the Pod does not run, or which injected container keeps it from being Ready.
    pub trouble: Option<PodFailure>,
    /// Whether etcd's container runs, also before its startup probe passes or after the exit that `trouble` describes.
    pub running: bool,
    /// etcd's termination message from the last crash. The kubelet keeps it as long as the Pod exists, so it is only
    /// reported and decides nothing.
    pub last_exit: Option<String>,
    /// The data directory within the volume, `.` for the root. None if the Pod does not show it.
    pub data_dir: Option<String>,
    /// The quota in the Pod's arguments. None if they do not show it.
    pub quota: Option<u64>,
    /// The memory limit of etcd's container in bytes. Admission may have set it.
    pub memory_limit: Option<u64>,
    /// The generation of the EtcdMember that the Pod was created from. 0 if that is not recorded.
    pub made_from: u64,
    /// Whether it is known to have the settings in its member's spec, as it has again after an edit is taken back.
    pub matches_spec: bool,
    /// Whether it is known to mount other Secrets with certificates than its member's spec names.
    pub lacks_certificates: bool,
    /// Likewise, for the peer port alone.
    pub lacks_peer_certificate: bool,
    /// Whether a former EtcdMember created the Pod, from a spec that differs from the current one.
    pub outdated: bool,
    /// The kubelet's restart count of the container.
    pub restarts: u32,
    /// Whether this is a recovery Pod: etcd runs with `--force-new-cluster`, and listens on loopback only.
    pub is_recovery: bool,
    /// Whether a recovery Pod has made its member the only one: the agent has succeeded, or etcd without an agent is Ready.
    pub has_rewritten: bool,
    /// Why a recovery Pod does not raise the revision. None if it does, and for any other Pod.
    pub revision_not_raised: Option<NotRaised>,
    /// Whether a recovery Pod has reported a repair of the WAL.
    pub has_damaged_wal: bool,
    /// The progress of restoring a snapshot into the volume. None if the Pod runs etcd.
    pub restore: Option<Restore>,
    /// When the attempt that runs began, by the node's clock. None if the Pod runs etcd.
    pub restoring_since: Option<Time>,
}

/// Why a recovery Pod does not raise the revision.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum NotRaised {
    /// etcd starts anyway.
    Skipped(String),
    /// The agent cannot run, so etcd does not start either.
    Blocked(String),
}

/// The progress of a Pod that restores a snapshot into a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Restore {
    /// The restore container is not running: not yet, or between attempts.
    Waiting,
    /// The restore container is running.
    Running,
    /// The data is restored. Has the bytes of its database, if the agent has reported them.
    Done(Option<u64>),
}

impl PodView {
    /// Whether the client Service sends it new connections, and the PDB counts it as healthy.
    pub fn is_ready_voter(&self) -> bool {
        self.ready && self.voter_label && !self.deleting
    }

    /// Whether etcd's container has been started in this Pod, as far as the kubelet has reported.
    pub fn has_run(&self) -> bool {
        self.started || self.running || self.trouble.as_ref().is_some_and(|trouble| !trouble.precedes_start())
    }

    /// Whether it shows a failure, or has neither a node nor a nomination. Otherwise it may just be slow.
    pub(crate) fn is_blocked(&self) -> bool {
        if self.node.is_some() { self.trouble.is_some() } else { !self.nominated }
    }

    /// Whether etcd has exited or was killed, and has not started up since.
    pub(crate) fn crashes(&self) -> bool {
        matches!(self.trouble, Some(PodFailure::OutOfMemory | PodFailure::CrashLooping(_)))
    }

    /// Whether this Pod is the result of the restart that `permit` allows.
    pub fn fulfils(&self, permit: &Permit) -> bool {
        permit.pod_uid.as_ref() != Some(&self.uid) && self.made_from >= permit.generation
    }
}

/// etcd's bootstrap flags. etcd reads them at each start of its container, and ignores them if its data directory already
/// holds a member.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum JoinInstruction {
    /// None yet. The kubelet prepares the Pod, but does not create etcd's container.
    Wait,
    /// `--initial-cluster-state=new`: form a cluster of this member alone. Only ever for the seed,
    /// and only until the cluster ID is recorded.
    New {
        /// `--initial-cluster`.
        initial_cluster: String,
    },
    /// `--initial-cluster-state=existing`.
    Existing {
        /// `--initial-cluster`. A joining member gets etcd's member list. A member that has started once gets only itself:
        /// etcd ignores that if it has data, and exits if its volume was emptied.
        initial_cluster: String,
    },
}

impl JoinInstruction {
    /// The value of `--initial-cluster`.
    pub fn initial_cluster(&self) -> &str {
        match self {
            JoinInstruction::Wait => "",
            JoinInstruction::New { initial_cluster } | JoinInstruction::Existing { initial_cluster } => {
                initial_cluster
            }
        }
    }

    /// The value of `--initial-cluster-state`.
    pub fn state(&self) -> &'static str {
        match self {
            JoinInstruction::Wait => "",
            JoinInstruction::New { .. } => "new",
            JoinInstruction::Existing { .. } => "existing",
        }
    }
}

/// Why a Pod does not run, classified by what a user can do about it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum PodFailure {
    /// No node fits.
    Unschedulable(Unschedulable),
    /// The image cannot be pulled. Holds the kubelet's message.
    ImagePull(String),
    /// The registry does not have the image's tag. Holds the kubelet's message.
    ImageNotFound(String),
    /// The kubelet cannot create the container or mount its volumes. Holds the kubelet's message. Or an injected container
    /// fails, and the message names it. etcd may serve beside such a sidecar.
    CannotStart(String),
    /// Like [`PodFailure::CannotStart`], but the container's configuration is at fault, so every kubelet would refuse it.
    Misconfigured(String),
    /// The container was OOM-killed.
    OutOfMemory,
    /// etcd keeps crashing. Holds its last exit.
    CrashLooping(Exit),
    /// The snapshot could not be restored. Holds the agent's message.
    Restore(String),
    /// The same, and no further attempt can succeed: the backup is damaged, or lacks the target.
    Unrestorable(String),
}

impl PodFailure {
    /// The reason for conditions.
    pub fn reason(&self) -> Reason {
        match self {
            PodFailure::Unschedulable(_) => Reason::PodUnschedulable,
            PodFailure::ImagePull(_) | PodFailure::ImageNotFound(_) => Reason::ImagePullFailed,
            PodFailure::CannotStart(_) | PodFailure::Misconfigured(_) => Reason::PodCannotStart,
            PodFailure::OutOfMemory => Reason::PodOutOfMemory,
            PodFailure::CrashLooping(_) => Reason::PodCrashLooping,
            PodFailure::Restore(_) | PodFailure::Unrestorable(_) => Reason::RestoreFailed,
        }
    }

    /// Until when this is part of a normal start that began at `start`. With `volumeBindingMode: Immediate`, every Pod with a
    /// new PVC is unschedulable until its volume is provisioned.
    pub(crate) fn normal_until(&self, start: Time) -> Option<Time> {
        matches!(self, PodFailure::Unschedulable(why) if why.awaits_provisioning)
            .then(|| start + PROVISIONING)
    }

    /// Whether the container has not been started.
    pub fn precedes_start(&self) -> bool {
        matches!(
            self,
            PodFailure::Unschedulable(_)
                | PodFailure::ImagePull(_)
                | PodFailure::ImageNotFound(_)
                | PodFailure::CannotStart(_)
                | PodFailure::Misconfigured(_)
        )
    }

    /// The original message.
    pub fn message(&self) -> &str {
        match self {
            PodFailure::Unschedulable(Unschedulable { message, .. })
            | PodFailure::ImagePull(message)
            | PodFailure::ImageNotFound(message)
            | PodFailure::CannotStart(message)
            | PodFailure::Misconfigured(message)
            | PodFailure::CrashLooping(Exit { message, .. })
            | PodFailure::Restore(message)
            | PodFailure::Unrestorable(message) => message,
            PodFailure::OutOfMemory => {
                "etcd used more memory than its limit. Raise spec.resources.limits.memory"
            }
        }
    }
}

/// A member's PVC.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PvcView {
    /// Its UID.
    pub uid: Uid,
    /// Whether the EtcdMember is the PVC's controller, by UID, or adopts the PVC. Also true for a retained PVC.
    pub ours: bool,
    /// Whether the PVC was created for this EtcdMember, or etcd has answered from it as this member.
    pub claimed: bool,
    /// The cluster ID that it records.
    pub cluster_id: Option<ClusterId>,
    /// The last recovery that it records.
    pub recovered: Option<Time>,
    /// Whether the PVC has the annotation `left-behind`, so that it is never adopted.
    pub left_behind: bool,
    /// Whether it has a deletionTimestamp.
    pub deleting: bool,
    /// Whether all labels that the watch selects by are correct.
    pub labels_correct: bool,
    /// Requested size in bytes.
    pub requested: Option<u64>,
    /// Capacity in bytes, once the PVC is bound.
    pub capacity: Option<u64>,
    /// Its StorageClass.
    pub class: Option<String>,
    /// Since when the PVC has the condition `FileSystemResizePending`: the volume has grown, and a node still has to grow
    /// the file system. None if that has failed.
    pub resize_pending: Option<Time>,
}

/// An object that an EtcdCluster or an EtcdMember owns. It carries the labels and annotations of `additionalMetadata`. A
/// cluster's object is created only if it is in [`Owned::OF_CLUSTER`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Owned {
    /// A Service of the cluster.
    Service(ServiceKind),
    /// The PodDisruptionBudget of the cluster.
    Pdb,
    /// A cert-manager Certificate.
    Certificate(CertificateKind),
    /// The Pod of a member.
    Pod,
    /// The PVC of a member.
    Pvc,
    /// The Secrets that the operator writes. Only their owner reference is repaired this way.
    Secrets,
}

impl Owned {
    /// The objects of every cluster, except its PDB, in the order of creation. The simulations have them all too.
    pub const OF_CLUSTER: &'static [Owned] =
        &[Owned::Service(ServiceKind::Headless), Owned::Service(ServiceKind::Client)];

    /// The additional objects of a cluster that uses cert-manager. Running members do not depend on them.
    pub const CERTIFICATES: &'static [Owned] = &[
        Owned::Certificate(CertificateKind::Server),
        Owned::Certificate(CertificateKind::OperatorClient),
        Owned::Certificate(CertificateKind::Peer),
    ];

    /// The object's kind and name. `name` is that of the cluster or member.
    pub fn of(self, name: &str) -> String {
        match self {
            Owned::Service(ServiceKind::Headless) => format!("Service {name}"),
            Owned::Service(ServiceKind::Client) => format!("Service {name}-client"),
            Owned::Pdb => format!("PodDisruptionBudget {name}"),
            Owned::Certificate(kind) => format!("Certificate {}", kind.name(name)),
            Owned::Pod => format!("Pod {name}"),
            Owned::Pvc => format!("PVC data-{name}"),
            Owned::Secrets => format!("the Secrets of {name}"),
        }
    }
}

/// A label, annotation or owner reference that differs from the spec. No running member relies on it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MetadataDrift {
    /// The object.
    pub object: Owned,
    /// The desired value, such as `label team=blue`.
    pub entry: String,
}

impl MetadataDrift {
    /// The message for a repair that keeps being undone. `name` is that of the cluster or member.
    pub fn contested(&self, name: &str) -> String {
        format!(
            "the spec asks for {} on {}, but something else keeps changing it. The operator repairs it with a growing delay. Stop the tool that changes it, or remove the key from additionalMetadata",
            self.entry,
            self.object.of(name)
        )
    }
}
