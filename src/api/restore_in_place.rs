//! `spec.restoreInPlace`, which replaces a cluster's data with a snapshot, and its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{RestoreSource, SnapshotBefore};

/// The snapshot that replaces the data of an existing cluster.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.snapshotBefore) != (has(self.skipSnapshot) && self.skipSnapshot)")
        .message("restoreInPlace needs either snapshotBefore, which saves the present data, or skipSnapshot: true"),
    validation = Rule::new("has(self.source.target) || (has(self.source.azure) && has(self.source.azure.key)) || (has(self.source.gcs) && has(self.source.gcs.key)) || (has(self.source.s3) && has(self.source.s3.key) && size(self.source.s3.key) > 0) || (has(self.source.pvc) && has(self.source.pvc.subPath) && size(self.source.pvc.subPath) > 0)")
        .message("restoreInPlace.source must name the snapshot itself, in s3.key or pvc.subPath, or have a target"),
    validation = Rule::new("!has(self.source.target) || !has(self.source.target.allowEmpty) || !self.source.target.allowEmpty")
        .message("restoreInPlace never empties a cluster. Remove source.target.allowEmpty")
)]
pub struct RestoreInPlace {
    /// The value of status.clusterID. Only the cluster with this ID is replaced. The restored cluster has a new ID, so the
    /// request never acts twice.
    #[serde(rename = "clusterID")]
    #[schemars(regex(pattern = crate::patterns::CLUSTER_ID))]
    pub cluster_id: String,

    /// Where the snapshot is. Without a target, the key or path must be that of the snapshot itself.
    pub source: RestoreSource,

    /// Where a snapshot of the current data is stored before the members are stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_before: Option<SnapshotBefore>,

    /// Discards the current data without a snapshot. A cluster without a quorum cannot be saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_snapshot: bool,

    /// If there is no room for one more Pod, stop the members before the source is checked. The outage is longer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop_first: bool,
}

/// A restore in place: the request and its progress.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RestoreInPlaceStatus {
    /// ID of the cluster before the restore.
    #[serde(rename = "clusterID")]
    pub cluster_id: String,

    /// Hash of the source. If the source changes, the restore starts again.
    pub source_hash: String,

    /// The new EtcdMember that gets the snapshot.
    pub member: String,

    /// Current phase.
    pub phase: RestoreInPlacePhase,

    /// When this phase began.
    pub since: Time,

    /// When the operator first saw the request. The target `latest` means the newest backup at this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_at: Option<Time>,

    /// The file, revision and time of the data on the new member's volume. Absent until the source has been read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<String>,

    /// The restored cluster begins at this revision or a later one.
    pub revision: i64,

    /// The EtcdSnapshot of the data from before the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,

    /// The EtcdMembers that this or an earlier restore has replaced. They never run again, and are deleted with their
    /// volumes once the desired number of voters serve.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<String>,

    /// When those members were replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_at: Option<Time>,
}

/// Phase of a restore in place.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreInPlacePhase {
    /// The snapshot is restored into the new member's volume. The old members serve.
    Preparing,
    /// A snapshot of the current data is taken. The old members serve.
    Saving,
    /// The old members' Pods are deleted.
    Fencing,
    /// The new member starts. The request can be withdrawn until its Pod is Ready.
    Starting,
    /// The data is replaced. The cluster scales up from the new member.
    Growing,
    /// The desired number of voters have served the restored data.
    Restored,
    /// The new member is stopped before the old ones start again.
    Withdrawing,
    /// The cluster has kept its data.
    Cancelled,
}
