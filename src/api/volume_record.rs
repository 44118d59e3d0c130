//! The record on a member's PVC, from which an EtcdCluster can be rebuilt with the volumes alone.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{EtcdMemberTls, labels};

/// The JSON in the annotation [`labels::MEMBER`]. It has what the data on the volume depends on, and the settings to
/// roll back to. The rest of a member comes from the spec of the EtcdCluster that adopts it. This is a stored format: add optional fields only.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRecord {
    /// etcd's cluster ID, 16 hex digits.
    #[serde(rename = "clusterID")]
    pub cluster_id: String,
    /// The namespace in the member's peer URL.
    pub namespace: String,
    /// The etcd version that last ran on the volume, or that will be the first.
    pub version: String,
    /// UID of the EtcdMember that wrote this record.
    #[serde(rename = "memberUID", default)]
    pub member_uid: String,
    /// Whether the PVC has no owner because it is retained, and not because a user removed the owner reference.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retain: bool,
    /// When the cluster's last recovery began. Volumes from before it have the same cluster ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Time>,
    /// A hash of `spec.bootstrap.restore.source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_source: Option<String>,
    /// The quota that the database may have grown to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_backend_bytes: Option<i64>,
    /// The `--snapshot-count` that the WAL was written with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_count: Option<i64>,
    /// The member's `spec.tls`, which decides the scheme of its URLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<EtcdMemberTls>,
    /// See [`labels::DATA_DIR_SUBPATH`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<String>,
    /// See [`labels::HEADLESS_SERVICE_NAME`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headless_service: Option<String>,
    /// See [`labels::PEER_HOST`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_host: Option<String>,
    /// The Pod settings of the last good revision, as fields of an EtcdCluster's spec. No admission policy has judged them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_settings: Option<Map<String, Value>>,
}

impl VolumeRecord {
    /// The record of this PVC. `None` if it has none, or one that cannot be read.
    #[must_use]
    pub fn of(pvc: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(pvc.annotations.as_ref()?.get(labels::MEMBER)?).ok()
    }
}
