//! EtcdPrefixRestore: restores the keys of one prefix into a running cluster, once.

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{EtcdSnapshotStatus, RestoreSource};

/// The backup to restore, the target cluster and the target prefix.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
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
    doc = "Restores the keys under one prefix from a backup, once, while the EtcdCluster in the same namespace serves.",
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
    validation = Rule::new("size(self.prefix) > 0")
        .message("prefix must not be empty. To restore all keys, use the EtcdCluster's restoreInPlace"),
    validation = Rule::new("has(self.source.target) || !has(self.source.s3) || (has(self.source.s3.key) && size(self.source.s3.key) > 0)")
        .message("source.s3.key must be the exact key of the object, or the source needs a target"),
    validation = Rule::new("has(self.source.target) || !has(self.source.pvc) || (has(self.source.pvc.subPath) && size(self.source.pvc.subPath) > 0)")
        .message("source.pvc.subPath must be the exact path of the file in the volume, or the source needs a target"),
    validation = Rule::new("!has(self.source.target) || !has(self.source.target.allowEmpty) || !self.source.target.allowEmpty")
        .message("an empty folder must not empty the prefix. Remove source.target.allowEmpty")
)]
pub struct EtcdPrefixRestoreSpec {
    /// The EtcdCluster, in the same namespace.
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub cluster_ref: LocalObjectReference,

    /// A folder of backups with a target, a snapshot of a whole cluster, or the file of an EtcdSnapshot with a prefix.
    pub source: RestoreSource,

    /// The keys that begin with this text are restored, so /a includes /ab. For the file of a prefix it must end with a slash,
    /// and replaces the prefix that the keys were saved from.
    #[schemars(length(max = 256), regex(pattern = crate::patterns::PRINTABLE))]
    pub prefix: String,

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
