//! EtcdSnapshot: one snapshot of a cluster, taken once.

use k8s_openapi::api::core::v1::LocalObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::SnapshotLocation;

/// The cluster to back up, and the destination.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "etcd-operator.cozystack.io",
    version = "v1alpha2",
    kind = "EtcdSnapshot",
    plural = "etcdsnapshots",
    singular = "etcdsnapshot",
    namespaced,
    status = "EtcdSnapshotStatus",
    derive = "PartialEq",
    shortname = "etcds",
    category = "etcd",
    doc = "One snapshot of an EtcdCluster in the same namespace, taken once and stored.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    ),
    printcolumn(name = "Size", type_ = "integer", priority = 1, json_path = ".status.artifact.sizeBytes"),
    printcolumn(name = "URI", type_ = "string", priority = 1, json_path = ".status.artifact.uri")
)]
#[x_kube(
    validation = Rule::new("!has(self.prefix) || (size(self.prefix) > 1 && self.prefix.endsWith('/'))")
        .message("prefix must be a name that ends with a slash: /a would include the keys of /ab"),
    validation = Rule::new("has(self.prefix) ? (has(oldSelf.prefix) && self.prefix == oldSelf.prefix) : !has(oldSelf.prefix)")
        .message("prefix cannot be changed. Create another EtcdSnapshot")
)]
pub struct EtcdSnapshotSpec {
    /// The EtcdCluster, in the same namespace.
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub cluster_ref: LocalObjectReference,

    /// Saves only the keys with this prefix, which must end with a slash. An EtcdPrefixRestore restores them. Absent means
    /// the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = crate::patterns::ASCII_OR_EMPTY))]
    pub prefix: Option<String>,

    /// Where the snapshot is stored.
    pub destination: SnapshotLocation,
}

/// Phase of a snapshot. Complete and Failed are final.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotPhase {
    /// Not started.
    Pending,
    /// Being taken.
    Started,
    /// Stored and verified. Final.
    Complete,
    /// Failed, and not retried. Final.
    Failed,
}

/// The stored snapshot.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotArtifact {
    /// URI of the file, such as s3://bucket/key.db.
    pub uri: String,

    /// Size in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<i64>,

    /// Size in bytes before compression and encryption. Absent without them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpacked_bytes: Option<i64>,

    /// Checksum of the whole file before compression and encryption, as `<algorithm>:<hex>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,

    /// etcd's revision: every write up to it is in the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,

    /// Number of keys in the file of a prefix. Absent for a snapshot of a whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,

    /// Version of the member that the snapshot was read from. It can be restored into this minor version or the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_version: Option<String>,

    /// ID of the cluster that the snapshot was read from, 16 hex digits.
    #[serde(default, rename = "clusterID", skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// The revision of users and roles. Only in snapshots of a continuous backup with authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_revision: Option<i64>,

    /// Whether etcd had the alarm CORRUPT. Such a snapshot cannot be restored in place, and retention does not count it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub corrupt_alarm: bool,

    /// When the snapshot passed a sample restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,

    /// Since when retention spares the snapshot, because it is from before a restore, a recovery or the current EtcdCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spared_since: Option<Time>,

    /// When the last attempt began that failed to delete the expired file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_failed_at: Option<Time>,

    /// When a Pod of its schedule last found the file. Absent with a continuous backup, whose recorder looks for the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked_at: Option<Time>,

    /// Since when its schedule has found the file to be missing or replaced. No restore chooses such a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_since: Option<Time>,

    /// What an EtcdPrefixRestore has done with the keys, or would do. Absent in an EtcdSnapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<KeyChanges>,
}

/// Numbers of keys in the restore of a prefix.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct KeyChanges {
    /// Keys that were absent, and are back.
    pub returned: i64,
    /// Keys that were overwritten.
    pub changed: i64,
    /// Keys that were deleted.
    pub deleted: i64,
    /// Keys that needed no write.
    pub unchanged: i64,
    /// Keys that were left alone, because a client has written or deleted them since.
    pub written_meanwhile: i64,
    /// Keys that were left alone, because their lease has ended.
    pub lease_ended: i64,
    /// Of the keys that were written: Kubernetes objects with a deletionTimestamp, which Kubernetes deletes again.
    pub terminating: i64,
    /// The cluster's revision before the first write. Restoring the prefix to it undoes the restore.
    pub revision_before: i64,
    /// The first keys that are written or deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// The first of the keys that writtenMeanwhile counts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_alone: Vec<String>,
    /// The revisions that the last attempt has written. An undo of them takes it back.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revisions: String,
    /// Set if revisions is a range that has the writes of other clients too. These patterns narrow its undo.
    #[serde(rename = "match", skip_serializing_if = "Vec::is_empty")]
    pub patterns: Vec<String>,
}

/// Status of a snapshot, or of the restore of a prefix.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdSnapshotStatus {
    /// Current phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<SnapshotPhase>,

    /// The file, once it is stored or restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub artifact: Option<SnapshotArtifact>,

    /// The spec of the EtcdCluster when the snapshot was taken, without secret values. `kubectl etcd restore` uses it for a
    /// new cluster.
    /// Only in the snapshot of a whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::any_object")]
    pub cluster_spec: Option<serde_json::Value>,

    /// When the successful attempt began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,

    /// When the successful attempt ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,

    /// The generation of the spec that this status describes. -1 until the operator has seen the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Ready, Reconciling and Stalled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}
