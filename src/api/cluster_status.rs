//! The status of an EtcdCluster. Only the cluster's supervisor writes it.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PodSecurityContext, ResourceRequirements, Toleration,
    TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AdditionalMetadata, EtcdMemberTls, EtcdOptions, RestoreInPlaceStatus, StorageSpec};

/// Observed state of the cluster.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdClusterStatus {
    /// Number of voters that serve a linearizable read. The scale subresource reports this count.
    pub ready_members: i32,

    /// Name of the EtcdMember that is the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,

    /// The etcd versions that the voters run, separated by commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running_version: Option<String>,

    /// The reason of the root cause among the conditions. Absent if nothing needs a user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,

    /// Size of the leader's database file in bytes. Updated with other status changes, or when it changes by a quarter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub db_size_bytes: Option<i64>,

    /// Label selector of the cluster's Pods, for the scale subresource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,

    /// Number of members that are lost or do not serve.
    pub broken_members: i32,

    /// etcd's cluster ID, 16 hex digits. Set once the cluster has formed. Only a restore in place changes it.
    #[serde(rename = "clusterID", skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// `--initial-cluster-token` of every member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_token: Option<String>,

    /// Whether authentication has been turned on in etcd. Never goes back to false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub auth_enabled: bool,

    /// The target that the operator is working towards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed: Option<ObservedClusterSpec>,

    /// Backend quota that the operator derived from storage.size, used if the spec sets none. Absent means etcd's default of
    /// 2 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub derived_quota_bytes: Option<i64>,

    /// Largest `--snapshot-count` that the operator derived from storage.size, used if the spec sets none. Absent means etcd's
    /// default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub derived_snapshot_count: Option<i64>,

    /// The spec that a member goes back to if it fails in the current rollout. Healthy members keep what they have. Absent once
    /// all members are healthy with `observed`. After an edit of additionalMetadata it stays until a new Pod is healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_good: Option<Box<LastGoodStatus>>,

    /// The voters that serve but cannot connect to each other.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub broken_links: Vec<BrokenLinkStatus>,

    /// The new volumes, while members are being replaced to get them. Absent when no member is left to replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_replacement: Option<VolumeReplacementStatus>,

    /// The attempts to move a voter off a node that it shares with another voter. Absent once a move has succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voter_move: Option<Box<VoterMoveStatus>>,

    /// What happens to members whose spec differs from `observed`. Absent until this operator has reconciled the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drift: Option<DriftMode>,

    /// Since when a version change has been waiting for its snapshot. The name of the EtcdSnapshot contains this time.
    /// Absent if no change waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade_waits_since: Option<Time>,

    /// The clients that have a Secret, or are about to get one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,

    /// The clients whose certificate has no CN unless they set commonName, because they have had a password from the start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub password_only_clients: Vec<String>,

    /// The certificates that the operator has signed for clients, until some time after they expire. This is a copy of the
    /// record in Secret `<cluster>-server-crl`, from which the operator writes that Secret again if it is lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub client_certificates: Vec<ClientCertificateStatus>,

    /// The last accepted recovery from lost quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryStatus>,

    /// When the last recovery began that the data went through. Volumes that record another time are not adopted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovered_at: Option<Time>,

    /// The request in the annotation recover-from, if the operator has refused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_recovery: Option<RefusedRecovery>,

    /// The last accepted restore in place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_in_place: Option<RestoreInPlaceStatus>,

    /// The request in spec.restoreInPlace, until it has acted or is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_request: Option<RequestStatus>,

    /// The request in the annotation recover-from, until it has acted, is refused or is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_request: Option<RequestStatus>,

    /// Whether the cluster was created with auth, and has let no client in yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub auth_pending: bool,

    /// Expiry of the members' current certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<CertificatesStatus>,

    /// With mTLS: the trusted client CAs of which the operator has seen a certificate, including those that were removed
    /// from `ca.crt`.
    #[serde(rename = "clientCAs", skip_serializing_if = "Vec::is_empty")]
    pub client_cas: Vec<ClientCaStatus>,

    /// Certificates that failed on the first member and were rolled back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected_certificates: Vec<RejectedCertificate>,

    /// The replacement of certificates that no longer work. Absent when none is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_repair: Option<TlsRepair>,

    /// The current rollout towards `observed.tls`, while TLS is turned on or off. Absent otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_pass: Option<TlsPass>,

    /// Whether a user has acknowledged that mTLS was removed from the spec. Absent if it was not removed, or is back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtls_removal: Option<MtlsRemovalStatus>,

    /// The last value of the annotation acknowledge-mtls-off. Only another value acknowledges a removal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtls_acknowledgement: Option<String>,

    /// UIDs of the Pods that must restart, because they may serve a watch whose permission was taken away.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_pods: Vec<String>,

    /// When the change in progress is reported as stuck. Absent when nothing is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress_deadline: Option<Time>,

    /// The generation of the spec that this status describes. -1 until the operator has seen the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Available, Progressing, Degraded, Ready, Reconciling and Stalled; SpecWarnings, BackupsFailing, DisruptionsAllowed, UsersReady and ClientsReady where they apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// The member template before the current rollout.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct LastGoodStatus {
    /// The template, in the form of `observed`.
    #[schemars(schema_with = "crate::schema::any_object")]
    pub spec: ObservedClusterSpec,

    /// The links that are broken with this template too. They cause no rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken_links: Vec<BrokenLinkStatus>,

    /// Why a failed member goes back to this template. The rollout pauses while this is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<RollbackStatus>,

    /// The rollback that the present retry has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed: Option<RollbackStatus>,

    /// What the next attempt with the spec waits for. Absent beside a rollback that an earlier release recorded, which is
    /// retried only in an outage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryStatus>,
}

/// The retries of a spec with which a member has failed.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RetryStatus {
    /// The generation of the spec.
    pub generation: i64,

    /// How often the backoff has doubled.
    pub attempts: i32,

    /// End of the backoff. It delays a spare voter, and a member that is down with both specs.
    pub after: Time,

    /// Whether etcd has crashed with the spec. If so, a retry waits ten minutes after each member. One or
    /// two voters are restarted for a retry only if this is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crashed: Option<bool>,

    /// What must happen before a working member is restarted for the spec again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaits: Option<RetryAwaits>,

    /// How long a trial Pod has waited for its node. In an outage, a member's Pod with the spec gets twice that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_wait_seconds: Option<i64>,
}

/// What a retry waits for.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryAwaits {
    /// The start of a trial Pod with the spec.
    TrialPod,
    /// The end of the backoff, with three or more voters.
    SpareVoter,
    /// `kubectl etcd restart`, or another spec.
    Request,
    /// The retry is due.
    Nothing,
}

/// The failure that pauses a rollout until the next retry, or until the Pods' settings or the annotation restarted-at change.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct RollbackStatus {
    /// The last generation of the spec with the settings that failed.
    pub generation: i64,

    /// A digest of those settings. Without it, any edit ends the pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,

    /// Whether members that go back keep the spec's additionalMetadata, because it is not blamed, or admission demands it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_metadata: bool,

    /// The annotation restarted-at at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted_at: Option<String>,

    /// The member on which the spec failed.
    pub member: String,

    /// How it failed.
    pub message: String,
}

/// A voter that cannot connect to another voter.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
pub struct BrokenLinkStatus {
    /// The EtcdMember that dials.
    pub from: String,

    /// The EtcdMember that it does not reach.
    pub to: String,
}

/// An edit of `storage` that the operator has checked against the data.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeReplacementStatus {
    /// Size of the new volumes in bytes.
    pub size_bytes: i64,

    /// StorageClass of the new volumes. Absent means the default class.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_class_name: Option<String>,

    /// Whether the new volumes are smaller than the old ones, which lowers a derived quota once the last is replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub smaller: bool,
}

/// The attempts to move a voter off a shared node.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct VoterMoveStatus {
    /// The voter that is to move. Absent between attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,

    /// UID of the Pod that the voter is to leave.
    #[serde(rename = "podUID", skip_serializing_if = "Option::is_none")]
    pub pod_uid: Option<String>,

    /// The nodes that are free for this attempt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub free_nodes: Vec<String>,

    /// The free nodes that did not take a voter. They are tried again after an edit of the Pods' settings, or once they have
    /// stopped being free for a while.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tried_nodes: Vec<String>,

    /// Digest of the Pods' settings at the last attempt.
    pub revision: String,

    /// Number of attempts that have failed.
    pub failures: i32,

    /// End of the backoff after the last failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<Time>,
}

/// One of the rollouts that turn TLS on or off.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
pub struct TlsPass {
    /// The members' previous TLS settings. Absent means that both ports were plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<EtcdMemberTls>,

    /// When the rollout began or was last reversed.
    pub since: Time,
}

/// Whether a user has acknowledged that mTLS was removed.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum MtlsRemovalStatus {
    /// Members keep mTLS, and the condition SpecWarnings reports MutualTlsRemoved.
    Unacknowledged,
    /// Members restart without mTLS.
    Acknowledged,
}

/// When the members' certificates expire. Absent for a plain port.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificatesStatus {
    /// Expiry of the client port's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_expires: Option<Time>,

    /// Expiry of the peer port's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_expires: Option<Time>,
}

/// A trusted client CA.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
pub struct ClientCaStatus {
    /// First half of the CA's SHA-256 fingerprint. Use it in the annotation `distrust-ca`.
    pub fingerprint: String,

    /// Subject of the CA.
    pub subject: String,

    /// Whether the CA was removed from `ca.crt`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub former: bool,

    /// When the last known certificate from this CA expires. If the CA was removed from `ca.crt`, members are then restarted
    /// without it.
    pub until: Time,
}

/// A certificate that the operator has signed for a client.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ClientCertificateStatus {
    /// Name of the client.
    pub client: String,

    /// Serial number of the certificate, in hex digits.
    pub serial: String,

    /// When the certificate expires.
    pub until: Time,

    /// When the operator found that the client was removed from the spec. The condition ClientsReady says whether a member
    /// may still serve the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked_at: Option<Time>,
}

/// A certificate that was rolled back.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RejectedCertificate {
    /// `client` or `peer`.
    pub port: String,

    /// Fingerprint of the certificate. Use it in the annotation `force-certificate`.
    pub fingerprint: String,

    /// The member on which the certificate failed.
    pub member: String,

    /// Whether that member could not connect to its peers. Otherwise it did not serve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused_by_peers: bool,

    /// When the certificate is retried.
    pub retry_at: Time,
}

/// The replacement of certificates that no longer work.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
pub struct TlsRepair {
    /// `client`, `peer` or both.
    pub ports: Vec<String>,

    /// Whether clients or peers are rejected. If false, only the operator is rejected, and a Pod is restarted only while all
    /// others are Ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage: bool,

    /// The Pods that must restart to load the new CAs. Absent until the CAs are written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods: Option<Vec<StalePodStatus>>,
}

/// A Pod as it was when its CAs were replaced.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
pub struct StalePodStatus {
    /// Name of the Pod.
    pub name: String,

    /// UID of the Pod.
    pub uid: String,

    /// Whether the Pod was Ready.
    pub ready: bool,

    /// Restart count of its container.
    pub restarts: i64,
}

/// A recovery from lost quorum: the request and its progress.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryStatus {
    /// Value of the annotation recover-from. The same value never starts another recovery.
    pub request: String,

    /// The EtcdMember whose data the cluster continues with.
    pub survivor: String,

    /// Current phase.
    pub phase: RecoveryPhase,

    /// Raft term of the survivor when the request was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<i64>,

    /// The survivor's last committed Raft index when the request was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<i64>,

    /// The EtcdMembers that were fenced. They are deleted with their volumes once the desired number of voters serve.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,

    /// EtcdMembers left over from an earlier recovery. None of them ever runs again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_behind: Vec<String>,

    /// Why the revision is not raised. The recovery waits, unless its request says allow-old-revision. If this is set after the recovery,
    /// restart all clients that watch, or they may miss writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision_not_raised: Option<String>,

    /// Whether the survivor has continued from its database, because its WAL was damaged or incomplete. Its last writes may be lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged_wal: bool,

    /// When the request was accepted.
    pub begun: Time,

    /// When the recovery ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Time>,
}

/// Phase of a recovery.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryPhase {
    /// The other members' Pods are deleted. Removing the annotation still cancels the recovery.
    Fencing,
    /// The survivor runs with `--force-new-cluster`, on loopback only.
    Rewriting,
    /// The survivor starts like any other member.
    Returning,
    /// The survivor serves, and the cluster scales up from it.
    Recovered,
    /// The recovery was cancelled before anything was changed.
    Cancelled,
}

/// A request that discards writes. It expires if it stays blocked, or if no operator works on it.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RequestStatus {
    /// Identifies the request. Any edit makes a new request.
    pub id: String,

    /// When an operator last recorded that it works on the request.
    pub seen_at: Time,

    /// When the current step was first blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_since: Option<Time>,

    /// Why the request has expired. Absent while it may act.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired: Option<String>,
}

/// A refused recovery request.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RefusedRecovery {
    /// Value of the annotation recover-from. The request is not reconsidered until the value changes.
    pub request: String,

    /// Why the request was refused, and what to do.
    pub why: String,
}

/// What happens to members whose spec differs from the target.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriftMode {
    /// They existed when the cluster was taken over, and are updated with the next edit of the spec.
    Accepted,
    /// They are updated to the spec.
    Rolled,
}

/// The member template and replica count, as the operator last accepted them from the spec.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ObservedClusterSpec {
    /// Desired number of members.
    pub replicas: i32,

    /// Desired etcd version.
    pub version: String,

    /// Storage for each member's data directory.
    pub storage: StorageSpec,

    /// Requests and limits of the etcd container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,

    /// Affinity of the members' Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// Topology spread constraints of the members' Pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,

    /// Labels and annotations for every object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub additional_metadata: Option<AdditionalMetadata>,

    /// etcd tuning flags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<EtcdOptions>,

    /// Repository of the etcd image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_repository: Option<String>,

    /// Text that follows the version in the image's tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_tag_suffix: Option<String>,

    /// Pull secrets for the etcd image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::local_object_references")]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// PriorityClass of the members' Pods. It decides which Pods are preempted when nodes are full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::priority_class")]
    pub priority_class_name: Option<String>,

    /// Tolerations of the members' Pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,

    /// Node selector of the members' Pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Security context of the members' Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_security_context: Option<PodSecurityContext>,

    /// The members' TLS settings and the Secrets that they mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<EtcdMemberTls>,
}
