//! `spec.updateStrategy`: how spec changes are rolled out to running members.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::SnapshotLocation;

/// How members are restarted for a changed spec.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpdateStrategyType {
    /// The operator restarts them, one at a time.
    #[default]
    RollingUpdate,
    /// You delete their Pods. The new Pods use the current spec.
    OnDelete,
}

/// How spec changes are rolled out to running members.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct UpdateStrategy {
    /// RollingUpdate: the operator restarts members, one at a time. OnDelete: a member is updated when you delete its Pod.
    #[serde(default, rename = "type")]
    pub kind: UpdateStrategyType,

    /// How long a restarted member must serve and be connected to every other voter before the next member restarts. Absent
    /// means 10. Raise it if a bad setting, such as a low memory limit, would show only under load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub min_ready_seconds: Option<i32>,

    /// Takes an EtcdSnapshot before a version change. No member gets the new version until the snapshot is stored. Absent
    /// means no snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_before: Option<SnapshotBefore>,
}

impl UpdateStrategy {
    /// `minReadySeconds`, or its default. etcd counts a peer as active for up to 5 s after a connection that then fails.
    #[must_use]
    pub fn min_ready(strategy: Option<&Self>) -> Duration {
        Duration::from_secs(strategy.and_then(|s| u64::try_from(s.min_ready_seconds?).ok()).unwrap_or(10))
    }
}

/// The snapshot that is taken before a change of version or a restore in place.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotBefore {
    /// Where the snapshot is stored, as in an EtcdSnapshot.
    pub destination: SnapshotLocation,
}
