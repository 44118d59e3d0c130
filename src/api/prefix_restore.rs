//! EtcdPrefixRestore: restores the keys of one prefix into a running cluster, once.

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{EtcdSnapshotStatus, SnapshotLocation};

/// The file to restore, the target cluster and the target prefix.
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
    doc = "Puts the keys that an EtcdSnapshot with a prefix saved into an EtcdCluster in the same namespace, once.",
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
    validation = Rule::new("size(self.prefix) > 1 && self.prefix.endsWith('/')")
        .message("prefix must be a name that ends with a slash: /a would include the keys of /ab"),
    validation = Rule::new("!has(self.source.s3) || (has(self.source.s3.key) && size(self.source.s3.key) > 0)")
        .message("source.s3.key must be the exact key of the object"),
    validation = Rule::new("!has(self.source.pvc) || (has(self.source.pvc.subPath) && size(self.source.pvc.subPath) > 0)")
        .message("source.pvc.subPath must be the exact path of the file in the volume")
)]
pub struct EtcdPrefixRestoreSpec {
    /// The EtcdCluster, in the same namespace.
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub cluster_ref: LocalObjectReference,

    /// Where the file is. The key or path must be that of the file itself.
    pub source: SnapshotLocation,

    /// Target prefix, which replaces the prefix that the keys were saved from. It may be the same, and must end with a
    /// slash.
    #[schemars(length(max = 256), regex(pattern = crate::patterns::ASCII_OR_EMPTY))]
    pub prefix: String,

    /// What happens if there are keys under the prefix. Refuse changes nothing and fails. Replace deletes all of them first.
    /// Absent means Refuse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existing_keys: Option<ExistingKeys>,
}

/// What happens if there are keys under the prefix.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingKeys {
    /// The restore fails and changes nothing.
    Refuse,
    /// All of them are deleted, also those that are not in the file.
    Replace,
}
