//! EtcdPrefixRestore: restores keys in a running cluster, or takes writes back, once.

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{EtcdSnapshotStatus, RestoreSource};

/// The cluster, the keys, and the state to restore or the writes to take back.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "etcd-operator.cozystack.io",
    version = "v1alpha2",
    kind = "EtcdPrefixRestore",
    plural = "etcdprefixrestores",
    singular = "etcdprefixrestore",
    namespaced,
    status = "EtcdSnapshotStatus",
    derive = "PartialEq",
    category = "etcd",
    doc = "Restores some keys or takes back some writes, once, while the EtcdCluster in the same namespace serves.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Prefix", type_ = "string", json_path = ".spec.prefix"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    )
)]
#[x_kube(
    validation = Rule::new("self == oldSelf")
        .message("the spec cannot be changed. Create another EtcdPrefixRestore"),
    validation = Rule::new("has(self.clusterRef.name) && size(self.clusterRef.name) > 0")
        .message("clusterRef.name must name the EtcdCluster to restore into"),
    validation = Rule::new("(has(self.prefix) && size(self.prefix) > 0) || (has(self.match) && size(self.match) > 0) || has(self.undo)")
        .message("prefix must not be empty. To restore all keys, use the EtcdCluster's restoreInPlace"),
    validation = Rule::new("has(self.revision) ? !has(self.source) && !has(self.undo) : has(self.source) || has(self.undo)")
        .message("set one of source, revision and undo. An undo may have a source too"),
    validation = Rule::new("has(self.clusterID) || (!has(self.undo) && !has(self.revision))")
        .message("undo and revision need clusterID: the status.clusterID of the EtcdCluster whose revisions they name"),
    validation = Rule::new("!has(self.undo) || (!has(self.existingKeys) && !has(self.keepWritesAfter))")
        .message("an undo leaves every later write alone. Remove existingKeys and keepWritesAfter"),
    validation = Rule::new("!has(self.undo) || !has(self.source) || has(self.source.target)")
        .message("the source of an undo is the folder of the continuous backup. Add target: {latest: true}"),
    validation = Rule::new("!has(self.source) || has(self.source.target) || !has(self.source.s3) || (has(self.source.s3.key) && size(self.source.s3.key) > 0)")
        .message("source.s3.key must be the exact key of the object, or the source needs a target"),
    validation = Rule::new("!has(self.source) || has(self.source.target) || !has(self.source.pvc) || (has(self.source.pvc.subPath) && size(self.source.pvc.subPath) > 0)")
        .message("source.pvc.subPath must be the exact path of the file in the volume, or the source needs a target"),
    validation = Rule::new("!has(self.source) || !has(self.source.target) || !has(self.source.target.allowEmpty) || !self.source.target.allowEmpty")
        .message("an empty folder must not empty the prefix. Remove source.target.allowEmpty")
)]
pub struct EtcdPrefixRestoreSpec {
    /// The EtcdCluster, in the same namespace.
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub cluster_ref: LocalObjectReference,

    /// A folder of backups with a target, a snapshot of a whole cluster, or the file of an EtcdSnapshot with a prefix. An undo
    /// reads the continuous backup in this folder only if etcd has compacted its revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<RestoreSource>,

    /// The EtcdCluster's status.clusterID. Nothing is changed in a cluster with another ID, whose revisions are other writes.
    #[serde(default, rename = "clusterID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16))]
    pub cluster_id: Option<String>,

    /// Restores the keys as etcd itself has them at this revision, in place of a source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,

    /// Takes back writes. A key that was written or deleted again since is left alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoSpec>,

    /// The keys that begin with this text are restored, so /a includes /ab. For the file of a prefix it must end with a slash,
    /// and replaces the prefix that the keys were saved from.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 256), regex(pattern = crate::patterns::PRINTABLE))]
    pub prefix: String,

    /// Only the keys that match one of these patterns. `*` stays within one segment of the path, `**` does not, and `\xNN` is
    /// any byte.
    #[serde(default, rename = "match", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(min = 1, max = 4_096)))]
    pub patterns: Vec<String>,

    /// Also writes values that a Kubernetes API server has encrypted with a key that no live object of their kind has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_old_encryption_key: bool,

    /// What happens if there are keys under the prefix. Refuse changes nothing and fails. Keep only brings back keys that are
    /// absent. Replace makes the prefix what it is in the backup. Absent means Refuse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existing_keys: Option<ExistingKeys>,

    /// A key that a client has written after this revision is left alone. Absent means the revision at which the restore begins.
    /// Once etcd has compacted this revision, the restore needs the cluster's continuous backup as its source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub keep_writes_after: Option<i64>,

    /// Only counts the keys that would change, in status.artifact.changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The writes to take back.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct UndoSpec {
    /// A revision, a range such as "8125-8127", or several of them with commas between.
    #[schemars(length(max = 4_096), regex(pattern = crate::patterns::REVISIONS))]
    pub revisions: String,

    /// Takes back only the deletions in these revisions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletes: bool,
}

/// What happens if there are keys under the prefix.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingKeys {
    /// The restore fails and changes nothing.
    Refuse,
    /// They stay as they are.
    Keep,
    /// They get the values of the backup. Those that it lacks are deleted.
    Replace,
}
