//! The API types of `etcd-operator.cozystack.io/v1alpha2`: the CRDs with their defaults and CEL rules, object names, labels,
//! condition helpers, and the validation that the API server cannot do ([`EtcdCluster::invalid`]). This crate does no I/O.
//!
//! Field names, types, defaults, label keys and object names are fixed, because objects of the Go operator of the same group
//! are taken over unchanged. New fields are optional and off by default.

#![deny(missing_docs, reason = "these comments are what kubectl explain shows")]

// Two lints conflict with kube's derives. KubeSchema copies each struct, with its `pub`, into a function body, where it is
// unreachable. And several printcolumn(...) in one attribute look like duplicates to clippy.
mod client_service;
#[allow(unreachable_pub, reason = "see above")]
mod clients;
#[allow(unreachable_pub, clippy::duplicated_attributes, reason = "see above")]
mod cluster;
mod cluster_status;
pub mod conditions;
mod continuous;
mod crd;
#[allow(unreachable_pub, clippy::duplicated_attributes, reason = "see above")]
mod defrag;
#[allow(unreachable_pub, reason = "see above")]
mod defrag_policy;
mod evacuation;
pub mod examples;
mod exposure;
mod helper_pods;
mod implausible;
mod jwt;
pub mod labels;
#[allow(unreachable_pub, reason = "see above")]
mod location;
#[allow(clippy::duplicated_attributes, reason = "see above")]
mod member;
mod name_rules;
pub mod names;
#[allow(unreachable_pub, reason = "see above")]
mod options;
mod patterns;
pub mod pods;
#[allow(unreachable_pub, clippy::duplicated_attributes, reason = "see above")]
mod prefix_restore;
mod printable;
mod quantity;
pub mod readiness;
mod recorded_spec;
#[allow(unreachable_pub, reason = "see above")]
mod restore_in_place;
mod schema;
#[allow(unreachable_pub, clippy::duplicated_attributes, reason = "see above")]
mod snapshot;
#[allow(unreachable_pub, clippy::duplicated_attributes, reason = "see above")]
mod snapshot_schedule;
#[allow(unreachable_pub, reason = "see above")]
mod storage;
#[allow(unreachable_pub, reason = "see above")]
mod tls;
mod tls_policy;
mod update_strategy;
#[allow(unreachable_pub, reason = "see above")]
mod users;
mod validation;
mod values;
mod volume_record;
mod wal;
mod warnings;

pub use client_service::{ClientService, ServiceType, TRAFFIC_DISTRIBUTIONS};
pub use clients::ClientSpec;
pub use cluster::{EtcdCluster, EtcdClusterSpec};
pub use cluster_status::{
    BrokenLinkStatus, CertificatesStatus, ClientCaStatus, ClientCertificateStatus, DriftMode,
    EtcdClusterStatus, LastGoodStatus, MtlsRemovalStatus, ObservedClusterSpec, RecoveryPhase, RecoveryStatus,
    RefusedRecovery, RejectedCertificate, RequestStatus, RetryAwaits, RetryStatus, RollbackStatus,
    StalePodStatus, TlsPass, TlsRepair, VolumeReplacementStatus, VoterMoveStatus,
};
pub use continuous::{ContinuousBackup, ContinuousStatus, RestorableWindow};
pub use crd::{CrdError, crd_file_name, crds};
pub use defrag::{
    DefragOutcome, DefragPhase, DefragRule, EtcdDefrag, EtcdDefragSpec, EtcdDefragStatus, MemberDefragStatus,
    MemberRole,
};
pub use defrag_policy::{
    ConcurrencyPolicy, DefragRun, DefragSchedule, EtcdDefragPolicy, EtcdDefragPolicySpec,
    EtcdDefragPolicyStatus,
};
pub use etcd_operator_core::reason::{Reason, UnknownReason};
pub use etcd_operator_task::ClientTlsMode;
pub use evacuation::Evacuation;
pub use helper_pods::{HelperPods, HelperProxy};
pub use jwt::Jwt;
pub use location::{
    AzureSnapshotLocation, BootstrapSpec, CaSecretRef, Compression, Credential, Encryption,
    GcsSnapshotLocation, PvcSnapshotLocation, RestoreSource, RestoreSpec, RestoreTarget, S3SnapshotLocation,
    SnapshotLocation,
};
pub use member::{EtcdMember, EtcdMemberSpec, EtcdMemberStatus};
pub use options::{
    AdditionalMetadata, AutoCompactionMode, EtcdOption, EtcdOptions, Flag, FreelistType, LogLevel,
    MetricsDetail,
};
pub use prefix_restore::{EtcdPrefixRestore, EtcdPrefixRestoreSpec, ExistingKeys, UndoSpec};
pub use printable::printable;
pub use quantity::{bytes, canonical, thousandths};
pub use restore_in_place::{RestoreInPlace, RestoreInPlacePhase, RestoreInPlaceStatus};
pub use snapshot::{
    EtcdSnapshot, EtcdSnapshotSpec, EtcdSnapshotStatus, KeyChanges, SnapshotArtifact, SnapshotPhase,
};
pub use snapshot_schedule::{
    EtcdSnapshotSchedule, EtcdSnapshotScheduleSpec, EtcdSnapshotScheduleStatus, SampleRestore,
    SnapshotRetention, SnapshotVerification, SparedSnapshots, StoredSnapshot,
};
pub use storage::{StorageMedium, StorageSpec, WhenDeleted};
pub use tls::{
    AuthSpec, ClientCertManagerTls, ClientTls, EtcdClusterTls, EtcdMemberTls, IssuerReference,
    PeerCertManagerTls, PeerCheck, PeerStage, PeerTls, Plaintext, SelfSigned,
};
pub use tls_policy::{CIPHER_SUITES, TlsVersion};
pub use update_strategy::{MaintenanceWindowSpec, SnapshotBefore, UpdateStrategy, UpdateStrategyType};
pub use users::{AuthAccess, AuthPermission, AuthRole, AuthUser};
pub use validation::Invalid;
pub use values::go_duration;
pub use volume_record::VolumeRecord;

/// API group of all kinds.
pub const GROUP: &str = "etcd-operator.cozystack.io";
/// The one version that is served and stored.
pub const VERSION: &str = "v1alpha2";
/// `apiVersion` of all kinds.
pub const API_VERSION: &str = "etcd-operator.cozystack.io/v1alpha2";
