//! The continuous backup of an EtcdSnapshotSchedule: its settings and its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of a continuous backup.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ContinuousBackup {
    /// How long writes are collected before they are uploaded. Absent means 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 60))]
    pub interval_seconds: Option<i32>,
}

/// Status of a continuous backup. It is refreshed every five minutes, and twice a minute while the backup lags.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ContinuousStatus {
    /// What can be restored, oldest first. Nothing between two windows can.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<RestorableWindow>,

    /// The age of the newest state that can be restored. An upper bound while the recorder does not report.
    pub lag_seconds: i64,

    /// When these figures were read.
    pub observed_at: Time,
}

/// Revisions without a gap.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RestorableWindow {
    /// ID of the cluster that wrote them.
    #[serde(rename = "clusterID")]
    pub cluster_id: String,

    /// The earliest time.
    pub from: Time,

    /// The latest time.
    pub to: Time,

    /// The lowest revision.
    pub from_revision: i64,

    /// The highest revision.
    pub to_revision: i64,
}
