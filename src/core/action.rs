//! The decisions of a cluster's supervisor and of a member's actor, and the actions that they name. One action runs at a
//! time.

use std::{fmt, time::Duration};

use crate::{
    backoff::BackoffKey,
    certificates::{ClientCertificate, Copy, IssuanceStep, Port},
    clients::ClientContent,
    etcd::Downgrade,
    guard::Change,
    ids::{MemberName, Uid},
    login::{PasswordId, StoredPasswords},
    nodes::Successor,
    reason::Reason,
    record::MemberRecord,
    situation::{ClusterSituation, MemberFacts, MemberSituation, Owner},
    spec::Permit,
    view::{JoinInstruction, Owned, PodView},
};

/// The objects that a decision relies on, besides the object that it writes.
///
/// The API server refuses a write to an object that has changed, so the written object needs no other check. The cache may
/// be stale for all other objects. They are read live, and the action runs only if the decision comes out the same again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Basis {
    /// None that could do harm if the cache is stale.
    Cached,
    /// The object that holds this member's data: its PVC, or its Pod.
    Data(MemberName),
    /// The EtcdMembers.
    Members,
    /// The EtcdMembers, and the object that holds this member's data.
    Loss(MemberName),
    /// The EtcdCluster and its EtcdMembers.
    Cluster,
    /// The EtcdCluster, and all objects with its name that may hold data.
    Former,
}

/// What a cluster does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterDecision {
    /// Run this action.
    Act(ClusterAction),
    /// List the EtcdMembers live, because the cached ones do not explain what etcd reports.
    ReadMembers,
    /// Do nothing for now.
    Wait(Wait),
    /// Halt all actions on this cluster and its members until a user intervenes.
    Halt {
        /// Why the cluster is halted.
        reason: Reason,
        /// The message for the condition.
        facts: String,
    },
    /// The cluster matches its spec.
    Settled,
}

/// What a cluster waits for. A reason that other code acts on has its own variant, with the reason's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// A fact that has not been checked yet.
    NotKnownYet,
    /// A step that is in progress and finishes soon.
    InProgress,
    /// Voters that unexpectedly do not serve.
    MembersUnhealthy,
    /// A member that is being restarted.
    RollingUpdate,
    /// The creation of other clusters.
    CreationQueued,
    /// The rollouts of other clusters in the namespace.
    RolloutQueued,
    /// The first member.
    WaitingForSeed,
    /// A member that is to become a voter.
    MemberJoining,
    /// A member that is to leave.
    MemberLeaving,
    /// Nothing: all members are lost.
    AllMembersLost,
    /// Usable certificates.
    CertificatesUnusable,
    /// A password to turn authentication on with.
    AuthCredentialsUnusable,
    /// The password that root has in etcd.
    AuthCredentialsRejected,
    /// Anything else. The reason is only reported, and no decision depends on it.
    Other(Reason),
}

impl Wait {
    /// The reason for conditions and metrics.
    pub fn reason(self) -> Reason {
        match self {
            Wait::NotKnownYet => Reason::NotKnownYet,
            Wait::InProgress => Reason::InProgress,
            Wait::MembersUnhealthy => Reason::MembersUnhealthy,
            Wait::RollingUpdate => Reason::RollingUpdate,
            Wait::CreationQueued => Reason::CreationQueued,
            Wait::RolloutQueued => Reason::RolloutQueued,
            Wait::WaitingForSeed => Reason::WaitingForSeed,
            Wait::MemberJoining => Reason::MemberJoining,
            Wait::MemberLeaving => Reason::MemberLeaving,
            Wait::AllMembersLost => Reason::AllMembersLost,
            Wait::CertificatesUnusable => Reason::CertificatesUnusable,
            Wait::AuthCredentialsUnusable => Reason::AuthCredentialsUnusable,
            Wait::AuthCredentialsRejected => Reason::AuthCredentialsRejected,
            Wait::Other(reason) => reason,
        }
    }
}

/// One action of a cluster's supervisor. The results of `name` are metric labels, and so are released.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterAction {
    /// Create an object that every cluster has.
    Create(Owned),
    /// Repair such an object after it was edited.
    Repair(Owned),
    /// Make the client Service select no Pod.
    CloseService {
        /// Whether the Service exists. If not, it is created closed, and a Service that appears meanwhile is left unchanged.
        exists: bool,
    },
    /// Make a closed client Service select the voters.
    OpenService,
    /// Apply `spec.clientService` to the client Service.
    ConfigureService,
    /// Create or repair the PDB.
    PutPdb {
        /// `spec.minAvailable`.
        min_available: usize,
        /// Whether the PDB blocks every eviction. An Event reports that when the PDB is created.
        blocks: bool,
    },
    /// Delete the PDB, which would protect no Pod.
    DeletePdb,
    /// Create an EtcdMember under a new name.
    CreateMember {
        /// Whether the member is the seed, which forms the cluster.
        seed: bool,
    },
    /// Create a waiting EtcdMember under a new name.
    PrepareMember,
    /// Create a waiting EtcdMember that has the spec's revision and no volume, also during a pause.
    CreateTrial {
        /// The digest of that revision.
        revision: String,
    },
    /// Let a waiting member join.
    AdmitMember {
        /// Its name.
        name: MemberName,
        /// Its UID.
        uid: Uid,
    },
    /// Take ownership of a former member's EtcdMember, or recreate it from the record on its PVC.
    Adopt {
        /// Its name.
        name: MemberName,
        /// The member to use as a template, if only etcd's member list knows the adopted one.
        like: Option<MemberName>,
        /// Whether the member is dormant at first, so that it gets the target before its first Pod.
        dormant: bool,
    },
    /// Take the Pod of a former member out of the client Service.
    RemoveVoterLabel {
        /// Its name.
        name: MemberName,
    },
    /// Create the first member of a restore in place, under the recorded name.
    StageMember,
    /// Delete an EtcdMember, which starts its removal.
    DeleteMember {
        /// Its name.
        name: MemberName,
        /// Its UID.
        uid: Uid,
        /// Why.
        why: Reason,
        /// Whether the member is replaced because it is lost. Only that counts against `--max-concurrent-replacements`.
        lost: bool,
    },
    /// Set `spec.dormant`: the Pod is deleted, and the EtcdMember and its volume stay.
    ParkMember {
        /// Its name.
        name: MemberName,
        /// Its UID.
        uid: Uid,
    },
    /// Clear `spec.dormant`: the Pod is recreated on the same volume.
    WakeMember {
        /// Its name.
        name: MemberName,
        /// Its UID.
        uid: Uid,
    },
    /// Update a part of an EtcdMember's spec to the target, and write the restart permit with it.
    UpdateMember {
        /// Its name.
        name: MemberName,
        /// Its UID.
        uid: Uid,
        /// Which part.
        part: Part,
        /// The permit. None if the change needs no restart.
        permit: Option<Permit>,
    },
    /// Write one of the operator's copies of a TLS Secret, which members mount.
    PutCertificates(Copy),
    /// Issue a self-signed certificate or take a step in the rotation of its CA, and write the result to a Secret.
    Sign(Port, IssuanceStep),
    /// Write the Secret of a client.
    PutClientSecret(ClientContent),
    /// Create or repair the cert-manager Certificate of this client.
    PutClientCertificate(String),
    /// Copy the JWT key with this ID into the Secret that members mount.
    PutJwtKey(PasswordId),
    /// Write the record of these certificates, and a CRL with those that are revoked.
    PutCrl(Vec<ClientCertificate>),
    /// Delete the objects of this client, which has left the spec.
    DeleteClient(String),
    /// Create root's Secret, which the spec does not name, with this stored password or else a new one.
    GenerateRootSecret(Option<PasswordId>),
    /// Write the passwords that root may have to the operator's own Secret.
    KeepPasswords(StoredPasswords),
    /// Give etcd's user root this password, and turn authentication on if it is off.
    SetPassword(PasswordId),
    /// Write a batch of no-op entries to etcd's Raft log.
    PadLog {
        /// Entries that are still to be written.
        left: u64,
    },
    /// Call etcd's downgrade API.
    Downgrade(Downgrade),
    /// Repair drifted labels and annotations that nothing relies on, on one object of the cluster itself.
    RepairMetadata(Owned),
}

impl fmt::Display for BackoffKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Secret(name) => write!(f, "Secret {name}"),
            Self::SelfSigned(port, of) => write!(f, "the {of:?} certificate for the {port:?} port"),
            Self::Ca(port) => write!(f, "the CA for the {port:?} port"),
            Self::ClientService => f.write_str("the client Service"),
            Self::ClientSecret(name) => write!(f, "the Secret of client {name}"),
            Self::ClientCertificate(name) => write!(f, "the Certificate of client {name}"),
            Self::WaitingMember => f.write_str("a waiting EtcdMember"),
            Self::StagedMember => f.write_str("the EtcdMember for the restore"),
            Self::Pod(name) => write!(f, "Pod {name}"),
            Self::JwtSecret => f.write_str("the Secret with the JWT key"),
            Self::Crl => f.write_str("the Secret with the CRL"),
            Self::GeneratedRootSecret => f.write_str("the generated Secret of root"),
            Self::RootSecret => f.write_str("the Secret with the passwords of root"),
            Self::RootPassword => f.write_str("the password of root"),
            Self::Certificate(of) => write!(f, "the {of:?} Certificate"),
        }
    }
}

impl ClusterAction {
    /// Whether running members do not depend on this action, so that its failure blocks no other action.
    pub fn is_non_blocking(&self) -> bool {
        self.non_blocking_key().is_some()
    }

    /// The backoff key of a non-blocking action: the object that it writes. None for any other action.
    pub fn non_blocking_key(&self) -> Option<BackoffKey> {
        Some(match self {
            ClusterAction::PutCertificates(copy) => BackoffKey::Secret(copy.secret.clone()),
            ClusterAction::Sign(port, IssuanceStep::Certificate(of)) => BackoffKey::SelfSigned(*port, *of),
            ClusterAction::Sign(port, _) => BackoffKey::Ca(*port),
            ClusterAction::ConfigureService => BackoffKey::ClientService,
            ClusterAction::PutClientSecret(ClientContent { name, .. })
            | ClusterAction::DeleteClient(name) => BackoffKey::ClientSecret(name.clone()),
            ClusterAction::PutClientCertificate(name) => BackoffKey::ClientCertificate(name.clone()),
            ClusterAction::PrepareMember | ClusterAction::CreateTrial { .. } => BackoffKey::WaitingMember,
            ClusterAction::StageMember => BackoffKey::StagedMember,
            ClusterAction::RemoveVoterLabel { name } => BackoffKey::Pod(name.clone()),
            ClusterAction::PutJwtKey(_) => BackoffKey::JwtSecret,
            ClusterAction::PutCrl(_) => BackoffKey::Crl,
            ClusterAction::GenerateRootSecret(_) => BackoffKey::GeneratedRootSecret,
            ClusterAction::KeepPasswords(_) => BackoffKey::RootSecret,
            ClusterAction::SetPassword(_) => BackoffKey::RootPassword,
            ClusterAction::Create(Owned::Certificate(of)) | ClusterAction::Repair(Owned::Certificate(of)) => {
                BackoffKey::Certificate(*of)
            }
            _ => return None,
        })
    }

    /// Whether it creates a member that etcd does not add, for now or for good.
    pub fn creates_waiting_member(&self) -> bool {
        matches!(self, ClusterAction::PrepareMember | ClusterAction::CreateTrial { .. })
    }

    /// The action's name in metrics and tests.
    pub fn name(&self) -> &'static str {
        match self {
            ClusterAction::Create(_) => "CreateObject",
            ClusterAction::Repair(_) => "RepairObject",
            ClusterAction::CloseService { .. } => "CloseService",
            ClusterAction::OpenService => "OpenService",
            ClusterAction::ConfigureService => "ConfigureService",
            ClusterAction::PutPdb { .. } => "PutBudget",
            ClusterAction::DeletePdb => "DeleteBudget",
            ClusterAction::CreateMember { .. }
            | ClusterAction::PrepareMember
            | ClusterAction::CreateTrial { .. } => "CreateMember",
            ClusterAction::AdmitMember { .. } => "AdmitMember",
            ClusterAction::Adopt { .. } => "AdoptMember",
            ClusterAction::RemoveVoterLabel { .. } => "RemoveVoterLabel",
            ClusterAction::StageMember => "StageMember",
            ClusterAction::DeleteMember { .. } => "DeleteMember",
            ClusterAction::ParkMember { .. } => "ParkMember",
            ClusterAction::WakeMember { .. } => "WakeMember",
            ClusterAction::UpdateMember { part: Part::Metadata, .. } => "UpdateMetadata",
            ClusterAction::UpdateMember { part: Part::Size, .. } => "GrowVolume",
            ClusterAction::UpdateMember { permit: None, .. } => "UpdateMember",
            ClusterAction::UpdateMember { permit: Some(_), .. } => "RollMember",
            ClusterAction::PutCertificates(_) => "PutCertificates",
            ClusterAction::Sign(..) => "SignCertificate",
            ClusterAction::PutClientSecret(_) => "PutClientSecret",
            ClusterAction::PutClientCertificate(_) => "PutClientCertificate",
            ClusterAction::DeleteClient(_) => "DeleteClient",
            ClusterAction::PutCrl(_) => "PutCrl",
            ClusterAction::PutJwtKey(_) => "PutJwtKey",
            ClusterAction::GenerateRootSecret(_) => "GenerateRootSecret",
            ClusterAction::KeepPasswords(_) => "KeepPasswords",
            ClusterAction::SetPassword(_) => "SetPassword",
            ClusterAction::PadLog { .. } => "PadLog",
            ClusterAction::Downgrade(Downgrade::Enable(_)) => "EnableDowngrade",
            ClusterAction::Downgrade(Downgrade::Cancel) => "CancelDowngrade",
            ClusterAction::RepairMetadata(_) => "TidyMetadata",
        }
    }

    /// The action's reason in metrics. None if the name is enough.
    pub fn why(&self) -> Option<Reason> {
        match self {
            ClusterAction::DeleteMember { why, .. } => Some(*why),
            ClusterAction::UpdateMember { permit: Some(permit), .. } => Some(permit.reason),
            _ => None,
        }
    }

    /// The objects that must be read live before this action runs.
    pub fn basis(&self) -> Basis {
        match self {
            // The recorded status and the existing volumes matter. An EtcdCluster that is being deleted would take the
            // member with it.
            ClusterAction::CreateMember { seed: true } | ClusterAction::Adopt { .. } => Basis::Former,
            // The Service must have no Pod behind it.
            ClusterAction::CloseService { exists: true } => Basis::Former,
            // The spec and the annotation that ask for it.
            ClusterAction::Downgrade(Downgrade::Enable(_)) => Basis::Cluster,
            ClusterAction::DeleteMember { name, .. } => Basis::Loss(name.clone()),
            ClusterAction::CreateMember { seed: false }
            | ClusterAction::AdmitMember { .. }
            | ClusterAction::ParkMember { .. }
            | ClusterAction::DeletePdb => Basis::Members,
            ClusterAction::Create(_)
            | ClusterAction::Repair(_)
            | ClusterAction::CloseService { exists: false }
            | ClusterAction::OpenService
            | ClusterAction::PutPdb { .. }
            | ClusterAction::RemoveVoterLabel { .. }
            | ClusterAction::StageMember
            | ClusterAction::PrepareMember
            | ClusterAction::CreateTrial { .. }
            | ClusterAction::WakeMember { .. }
            | ClusterAction::UpdateMember { .. }
            | ClusterAction::PutCertificates(_)
            | ClusterAction::Sign(..)
            | ClusterAction::PutClientSecret(_)
            | ClusterAction::PutClientCertificate(_)
            | ClusterAction::PutCrl(_)
            | ClusterAction::PutJwtKey(_)
            | ClusterAction::DeleteClient(_)
            | ClusterAction::ConfigureService
            | ClusterAction::GenerateRootSecret(_)
            | ClusterAction::KeepPasswords(_)
            | ClusterAction::SetPassword(_)
            | ClusterAction::PadLog { .. }
            | ClusterAction::Downgrade(Downgrade::Cancel)
            | ClusterAction::RepairMetadata(_) => Basis::Cached,
        }
    }
}

/// The part of a member's spec that is updated to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    /// Labels and annotations.
    Metadata,
    /// The size of its volume.
    Size,
    /// Everything but the size, which needs a new Pod.
    Pod,
    /// The quota and the certificates, which need a new Pod and are not taken back with a revision.
    Irreversible,
    /// Only the quota.
    Quota,
    /// Only the certificates.
    Certificates,
    /// No field of the spec: only the restart request, which needs a new Pod.
    Restart,
}

/// What a member does next.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MemberDecision {
    /// Run this action.
    Act(MemberAction),
    /// Request this change from the guard. The answer comes as a message, together with a new member list.
    Ask(Change),
    /// Write the member's status.
    Record(MemberRecord),
    /// Do nothing for now, and requeue.
    Wait {
        /// What the member waits for.
        reason: Reason,
        /// The requeue delay. A watch event may trigger a reconcile sooner.
        again: Duration,
    },
    /// The member is a serving voter and matches its spec.
    Settled,
}

/// One action of a member's actor. The results of `name` are metric labels, and so are released.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MemberAction {
    /// Create the PVC. If the name is taken, the API server refuses, and the next reconcile sees that PVC.
    CreatePvc,
    /// Write `spec.initialCluster`: etcd has accepted the member, and this is what it starts with.
    RecordJoin {
        /// The value.
        initial_cluster: String,
    },
    /// Remove `spec.restore`, because the snapshot is restored.
    RecordRestore {
        /// The derived quota, if the restored data fits into it. The member gets it in the same write.
        quota: Option<u64>,
    },
    /// Create its Pod.
    CreatePod {
        /// etcd's bootstrap flags.
        instruction: JoinInstruction,
        /// The PVC that it must mount. None if its data is in memory.
        pvc_uid: Option<Uid>,
        /// Where it must go, if its member replaces another.
        successor: Option<Successor>,
        /// Whether it has the label `role=voter` from the start.
        voter_label: bool,
        /// What fits etcd to the volume.
        budget: crate::disk::PodBudget,
    },
    /// Create the Pod in which the survivor of a recovery runs with `--force-new-cluster`. Live reads must first
    /// confirm that the recovery is still active, that all other members are being deleted, and that none of them has a Pod.
    CreateRecoveryPod {
        /// etcd's bootstrap flags, which it ignores because it has data.
        instruction: JoinInstruction,
        /// The PVC that it must mount.
        pvc_uid: Uid,
    },
    /// Repair the Pod's join instruction, role label or other labels.
    PatchPod {
        /// The Pod's UID.
        pod_uid: Uid,
        /// The desired join instruction.
        instruction: JoinInstruction,
        /// Whether the Pod gets the label `role=voter`.
        voter_label: bool,
    },
    /// Change an annotation of the Pod, so that the kubelet writes the file with the join instruction again.
    RemindKubelet {
        /// The Pod's UID.
        pod_uid: Uid,
        /// The number of reminders, with this one.
        count: u32,
    },
    /// Create its next Pod as a dry run, while the present one runs. It fails if the API server would refuse that Pod.
    DryRunPod {
        /// The UID of the present Pod.
        pod_uid: Uid,
        /// The generation of the spec that the next Pod is made from.
        generation: u64,
        /// Other members whose Pods make room in a ResourceQuota too.
        leaving: Vec<MemberName>,
        /// etcd's bootstrap flags.
        instruction: JoinInstruction,
    },
    /// Delete its Pod.
    DeletePod {
        /// The Pod's UID.
        pod_uid: Uid,
        /// Whether the Pod was Ready. If it was not and has become Ready since, it is not deleted.
        ready: bool,
        /// Overrides the Pod's grace period, in seconds.
        grace: Option<u32>,
        /// Why.
        why: Reason,
    },
    /// Repair the PVC's labels, without which the watch misses it.
    PatchPvc {
        /// The PVC's UID.
        pvc_uid: Uid,
    },
    /// Write the record and the owner references of an adopted PVC, after etcd has answered from it.
    ClaimPvc {
        /// The PVC's UID.
        pvc_uid: Uid,
    },
    /// Mark a PVC that stays although its member leaves, so that it is never adopted.
    LeavePvcBehind {
        /// The PVC's UID.
        pvc_uid: Uid,
    },
    /// Evict the Pod through the Eviction API, so that the PDB serializes the operator's restarts with node drains.
    EvictPod {
        /// The Pod's UID.
        pod_uid: Uid,
        /// Why.
        why: Reason,
    },
    /// Clear the restart permit, because the member is a serving voter again or the permit is obsolete.
    ClearPermit,
    /// Expand the PVC.
    GrowPvc {
        /// The size in bytes.
        size: u64,
        /// The PVC's UID.
        pvc_uid: Uid,
    },
    /// Delete the PVC. Only for a deleted member, after etcd has removed it.
    DeletePvc {
        /// The PVC's UID.
        pvc_uid: Uid,
    },
    /// Remove the finalizer.
    Release,
    /// Repair drifted labels and annotations that nothing relies on, on the Pod or the PVC.
    RepairMetadata(Owned),
}

impl MemberAction {
    /// The action's name in metrics and tests.
    pub fn name(&self) -> &'static str {
        match self {
            MemberAction::CreatePvc => "CreatePvc",
            MemberAction::RecordJoin { .. } => "RecordJoin",
            MemberAction::RecordRestore { .. } => "RecordRestore",
            MemberAction::CreatePod { .. } => "CreatePod",
            MemberAction::CreateRecoveryPod { .. } => "CreateRecoveryPod",
            MemberAction::PatchPod { .. } => "PatchPod",
            MemberAction::RemindKubelet { .. } => "RemindKubelet",
            MemberAction::DryRunPod { .. } => "DryRunPod",
            MemberAction::DeletePod { .. } => "DeletePod",
            MemberAction::PatchPvc { .. } => "PatchPvc",
            MemberAction::ClaimPvc { .. } => "ClaimPvc",
            MemberAction::LeavePvcBehind { .. } => "LeavePvcBehind",
            MemberAction::EvictPod { .. } => "EvictPod",
            MemberAction::ClearPermit => "ClearPermit",
            MemberAction::GrowPvc { .. } => "GrowPvc",
            MemberAction::DeletePvc { .. } => "DeletePvc",
            MemberAction::Release => "Release",
            MemberAction::RepairMetadata(_) => "TidyMetadata",
        }
    }

    /// The action's reason in metrics. None if the name is enough.
    pub fn why(&self) -> Option<Reason> {
        match self {
            MemberAction::DeletePod { why, .. } | MemberAction::EvictPod { why, .. } => Some(*why),
            _ => None,
        }
    }

    /// The objects that must be read live before this action runs. `s` is the situation that it was decided on.
    pub fn basis(&self, s: &MemberSituation) -> Basis {
        let unformed = matches!(s.owner, Owner::Present { cluster_id: None, .. });
        let never_started = s.facts.member.waiting
            || s.list.at(&s.facts.member.peer_url).is_some_and(|listed| !listed.started());
        match self {
            // The volume has no data to lose. No member is promoted before the guard has seen it started.
            MemberAction::CreatePod { pvc_uid: Some(_), .. } if never_started => Basis::Cached,
            MemberAction::CreatePod { pvc_uid: Some(_), .. } => Basis::Data(s.facts.member.name.clone()),
            // For data in memory, the statuses record whether the member ever had a Pod and whether the cluster has formed.
            MemberAction::CreatePod { pvc_uid: None, .. } => Basis::Cluster,
            // A PVC that is not in the cache yet would outlive the member.
            MemberAction::Release if s.owner != Owner::Gone && s.facts.member.recorded.pvc_uid.is_none() => {
                Basis::Former
            }
            // The member is discarded only because the cluster has no data yet.
            MemberAction::DeletePod { .. } | MemberAction::DeletePvc { .. } | MemberAction::Release
                if unformed && !s.facts.member.stays() =>
            {
                Basis::Cluster
            }
            _ => Basis::Cached,
        }
    }
}

/// A crashing etcd has no clients to finish with, and may thrash for the whole grace period while the cure waits. With 0 s,
/// the next Pod could start beside it.
pub(crate) fn delete_pod(pod: &PodView, why: Reason) -> MemberAction {
    MemberAction::DeletePod {
        pod_uid: pod.uid.clone(),
        ready: pod.ready,
        grace: pod.crashes().then_some(1),
        why,
    }
}

/// Deletes a Pod with the shortest grace period, which the kubelet stretches to about 3 s. With an open watch, etcd would take 7 s to
/// shut down.
pub(crate) fn kill_pod(pod: &PodView, why: Reason) -> MemberAction {
    MemberAction::DeletePod { pod_uid: pod.uid.clone(), ready: pod.ready, grace: Some(1), why }
}

pub(crate) fn act(action: ClusterAction) -> ClusterDecision {
    ClusterDecision::Act(action)
}

/// This action, unless it is in backoff after a failure.
pub(crate) fn unless_held(s: &ClusterSituation, action: ClusterAction) -> Option<ClusterDecision> {
    let held = action.non_blocking_key().is_some_and(|key| s.in_backoff.contains(&key));
    (!held).then(|| act(action))
}

/// Deletes a member because the spec or a user asks for that.
pub(crate) fn delete(m: &MemberFacts, why: Reason) -> ClusterDecision {
    delete_member(m, why, false)
}

/// Deletes a member because it is lost.
pub(crate) fn delete_lost(m: &MemberFacts, why: Reason) -> ClusterDecision {
    delete_member(m, why, true)
}

fn delete_member(m: &MemberFacts, why: Reason, lost: bool) -> ClusterDecision {
    let (name, uid) = (m.member.name.clone(), m.member.uid.clone());
    act(ClusterAction::DeleteMember { name, uid, why, lost })
}

/// The requeue delay while waiting for something imminent that no watch reports.
const SOON: Duration = Duration::from_millis(300);

/// The requeue delay while waiting for a watch event, in case the event is lost.
const RESYNC: Duration = Duration::from_secs(15);

pub(crate) fn wait(reason: Reason) -> MemberDecision {
    MemberDecision::Wait { reason, again: RESYNC }
}

pub(crate) fn wait_soon(reason: Reason) -> MemberDecision {
    MemberDecision::Wait { reason, again: SOON }
}
