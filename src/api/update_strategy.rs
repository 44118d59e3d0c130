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

    /// How long a member's Pod may make no progress while Kubernetes sets it up (node, volume, image, and the objects that it
    /// names) before the member counts as failed. Absent means 900. In an outage the Pod gets less. A change restarts no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub pending_timeout_seconds: Option<i32>,

    /// Takes an EtcdSnapshot before a version change. No member gets the new version until the snapshot is stored. Absent
    /// means no snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_before: Option<SnapshotBefore>,

    /// Rollouts begin only inside this window. Repairs do not wait for it. Absent means at any time. A change restarts no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<MaintenanceWindowSpec>,
}

impl UpdateStrategy {
    /// `minReadySeconds`, or its default. etcd counts a peer as active for up to 5 s after a connection that then fails.
    #[must_use]
    pub fn min_ready(strategy: Option<&Self>) -> Duration {
        let seconds = strategy.and_then(|s| u64::try_from(s.min_ready_seconds?).ok());
        seconds.map_or(etcd_operator_core::view::DEFAULT_MIN_READY, Duration::from_secs)
    }

    /// `pendingTimeoutSeconds`, or its default. A cloud may need ten minutes for a node or a volume.
    #[must_use]
    pub fn pending_timeout(strategy: Option<&Self>) -> Duration {
        let seconds = strategy.and_then(|s| u64::try_from(s.pending_timeout_seconds?).ok());
        Duration::from_secs(seconds.unwrap_or(900))
    }
}

/// The times at which a rollout may begin.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindowSpec {
    /// When the window opens: a schedule as in a CronJob, such as "0 3 * * 6", "@daily" or "@every 12h". It may begin with
    /// CRON_TZ=. "@every" counts from the creation of the cluster.
    #[schemars(schema_with = "crate::schema::schedule")]
    pub schedule: String,

    /// Time zone of the schedule, such as Europe/Berlin. Absent means UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time_zone")]
    pub time_zone: Option<String>,

    /// How long the window stays open, in minutes.
    #[schemars(range(min = 1))]
    pub duration_minutes: i32,
}

/// The snapshot that is taken before a change of version or a restore in place.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotBefore {
    /// Where the snapshot is stored, as in an EtcdSnapshot.
    pub destination: SnapshotLocation,
}
