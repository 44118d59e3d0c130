//! A member's storage. Shared by EtcdCluster, EtcdMember and `status.observed`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Storage medium of a member's data directory.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StorageMedium {
    /// A PersistentVolumeClaim per member. Written as the empty string.
    #[default]
    #[serde(rename = "")]
    Volume,
    /// A tmpfs emptyDir. The data is lost with the Pod.
    Memory,
}

/// What happens to the volumes when their EtcdCluster is deleted. They are retained, unless the operator has another default.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenDeleted {
    /// They are deleted with it.
    Delete,
    /// They stay, and an EtcdCluster of the same name adopts them.
    Retain,
}

/// Storage for each member's data directory.
// The default medium is stored by the API server, so that Memory on an existing cluster is seen as a
// change by the rule on `medium`.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// Capacity of each member: the request of its PersistentVolumeClaim, or the size limit of its tmpfs.
    /// Volumes grow in place. For a smaller size, members are replaced one at a time.
    #[serde(default = "default_size")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub size: Quantity,

    /// "" is a PersistentVolumeClaim, "Memory" a tmpfs that is lost together with its Pod.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("storage.medium cannot be changed. Copy the data into a new cluster with the medium you want"))]
    pub medium: StorageMedium,

    /// StorageClass of the PersistentVolumeClaim. Absent means the default class; "" means no dynamic
    /// provisioning. Not used with medium Memory. For another class, members are replaced one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class_name: Option<String>,

    /// "Retain" keeps the PersistentVolumeClaims, and the Secrets that the operator has written, when the EtcdCluster or its
    /// CRD is deleted. "Delete" deletes them. Absent means the operator's --default-when-deleted, but "Delete" with medium
    /// Memory. Only the value in the spec of the EtcdCluster counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_deleted: Option<WhenDeleted>,
}

impl StorageSpec {
    /// Whether the volumes outlive their EtcdCluster, under an operator with this default.
    #[must_use]
    pub fn retains(&self, default: WhenDeleted) -> bool {
        self.when_deleted.unwrap_or(default) == WhenDeleted::Retain
    }

    /// Likewise for the Secrets that the operator writes. By default they stay only for the volumes.
    #[must_use]
    pub fn retains_secrets(&self, default: WhenDeleted) -> bool {
        self.retains(if self.medium == StorageMedium::Volume { default } else { WhenDeleted::Delete })
    }
}

/// 1Gi, the size that the Go operator fills in as well.
fn default_size() -> Quantity {
    Quantity("1Gi".to_owned())
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self {
            size: default_size(),
            medium: StorageMedium::Volume,
            storage_class_name: None,
            when_deleted: None,
        }
    }
}
