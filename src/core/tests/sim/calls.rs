//! The writes to the simulated API server.

use etcd_operator_core::{
    certificates::{Certificates, Port},
    ids::Uid,
    record::{ClusterRecord, MemberRecord},
    spec::{Blueprint, Permit},
    version::EtcdVersion,
    view::{JoinInstruction, Owned},
};

use super::kube::M;

/// One write to the API server, with the preconditions that it carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApiCall {
    Status {
        rv: u64,
        record: Box<ClusterRecord>,
        conditions: u64,
    },
    PutObject(Owned),
    /// A create without a version, else a patch.
    PutPdb {
        rv: Option<u64>,
        floor: usize,
    },
    DeletePdb {
        rv: u64,
    },
    /// `was` is what is there already.
    PutCertificates {
        port: Port,
        secret: String,
        was: Option<Box<Certificates>>,
        content: Box<Certificates>,
    },
    CreateMember {
        seed: bool,
        waiting: bool,
        /// The digest and the settings of a trial.
        trial: Option<Box<(String, Blueprint)>>,
        /// That of the target which the operator saw. Another may be recorded when the request arrives.
        version: Option<EtcdVersion>,
    },
    /// The first member of a restore in place.
    Stage {
        m: M,
        blueprint: Blueprint,
        source: String,
    },
    RecordRestore {
        m: M,
        rv: u64,
        quota: Option<u64>,
    },
    /// A create without a version, else a patch.
    Adopt {
        m: M,
        rv: Option<u64>,
        dormant: bool,
    },
    RemoveVoterLabel {
        m: M,
        rv: u64,
    },
    ClaimPvc {
        m: M,
        uid: Uid,
    },
    LeavePvcBehind {
        m: M,
        uid: Uid,
    },
    DeleteMember {
        m: M,
        rv: u64,
    },
    Update {
        m: M,
        rv: u64,
        blueprint: Blueprint,
        permit: Option<Permit>,
        /// The request for a restart that the member has had with this.
        restart: Option<String>,
    },
    Admit {
        m: M,
        rv: u64,
    },
    ClearPermit {
        m: M,
        rv: u64,
    },
    Dormant {
        m: M,
        rv: u64,
        dormant: bool,
    },
    RecordJoin {
        m: M,
        rv: u64,
        initial_cluster: String,
    },
    Record {
        m: M,
        rv: u64,
        record: MemberRecord,
    },
    Release {
        m: M,
        rv: u64,
    },
    CreatePvc {
        m: M,
    },
    GrowPvc {
        m: M,
        size: Option<u64>,
    },
    PatchPvc {
        m: M,
        uid: Uid,
    },
    DeletePvc {
        m: M,
        uid: Uid,
    },
    CreatePod {
        m: M,
        instruction: JoinInstruction,
        generation: u64,
        blueprint: Blueprint,
        /// The snapshot that the Pod restores instead of running etcd.
        source: Option<String>,
    },
    CreateRecoveryPod {
        m: M,
        instruction: JoinInstruction,
        blueprint: Blueprint,
    },
    /// Of the cluster's own objects the member says nothing.
    RepairMetadata {
        object: Owned,
        m: M,
    },
    DeletePod {
        m: M,
        uid: Uid,
        rv: u64,
    },
    EvictPod {
        m: M,
        uid: Uid,
    },
    PatchPod {
        m: M,
        rv: u64,
        instruction: JoinInstruction,
        voter_label: bool,
    },
}

impl ApiCall {
    /// Its name, for coverage.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            ApiCall::Status { .. } => "ClusterStatus",
            ApiCall::PutObject(_) => "PutObject",
            ApiCall::PutPdb { .. } => "PutBudget",
            ApiCall::DeletePdb { .. } => "DeleteBudget",
            ApiCall::PutCertificates { .. } => "PutCertificates",
            ApiCall::CreateMember { .. } => "CreateMember",
            ApiCall::Stage { .. } => "StageMember",
            ApiCall::RecordRestore { .. } => "RecordRestore",
            ApiCall::Adopt { .. } => "AdoptMember",
            ApiCall::RemoveVoterLabel { .. } => "RemoveVoterLabel",
            ApiCall::ClaimPvc { .. } => "ClaimPvc",
            ApiCall::LeavePvcBehind { .. } => "LeavePvcBehind",
            ApiCall::DeleteMember { .. } => "DeleteMember",
            ApiCall::Update { permit: None, .. } => "UpdateMember",
            ApiCall::Update { permit: Some(_), .. } => "RollMember",
            ApiCall::Admit { .. } => "AdmitMember",
            ApiCall::ClearPermit { .. } => "ClearPermit",
            ApiCall::Dormant { dormant: true, .. } => "ParkMember",
            ApiCall::Dormant { dormant: false, .. } => "WakeMember",
            ApiCall::RecordJoin { .. } => "PatchMember",
            ApiCall::Record { .. } => "MemberStatus",
            ApiCall::Release { .. } => "ReleaseMember",
            ApiCall::CreatePvc { .. } => "CreatePvc",
            ApiCall::GrowPvc { .. } => "GrowPvc",
            ApiCall::PatchPvc { .. } => "PatchPvc",
            ApiCall::DeletePvc { .. } => "DeletePvc",
            ApiCall::CreatePod { .. } => "CreatePod",
            ApiCall::CreateRecoveryPod { .. } => "CreateRecoveryPod",
            ApiCall::DeletePod { .. } => "DeletePod",
            ApiCall::EvictPod { .. } => "EvictPod",
            ApiCall::PatchPod { .. } => "PatchPod",
            ApiCall::RepairMetadata { .. } => "TidyMetadata",
        }
    }

    pub(crate) const OF_RESTORES: [&'static str; 2] = ["StageMember", "RecordRestore"];

    /// All names but those of an adoption or a restore.
    pub(crate) const NAMES: [&'static str; 25] = [
        "ClusterStatus",
        "PutObject",
        "PutBudget",
        "DeleteBudget",
        "PutCertificates",
        "CreateMember",
        "AdmitMember",
        "DeleteMember",
        "UpdateMember",
        "RollMember",
        "ClearPermit",
        "EvictPod",
        "ParkMember",
        "WakeMember",
        "PatchMember",
        "MemberStatus",
        "ReleaseMember",
        "CreatePvc",
        "PatchPvc",
        "DeletePvc",
        "CreatePod",
        "CreateRecoveryPod",
        "DeletePod",
        "PatchPod",
        "TidyMetadata",
    ];
}
