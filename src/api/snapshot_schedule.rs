//! EtcdSnapshotSchedule: periodic snapshots of a cluster, and their retention.

use k8s_openapi::api::core::v1::LocalObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ContinuousBackup, ContinuousStatus, SnapshotLocation};

/// The cluster to back up, the schedule, the destination and the retention.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "etcd-operator.cozystack.io",
    version = "v1alpha2",
    kind = "EtcdSnapshotSchedule",
    plural = "etcdsnapshotschedules",
    singular = "etcdsnapshotschedule",
    namespaced,
    status = "EtcdSnapshotScheduleStatus",
    derive = "PartialEq",
    shortname = "etcdss",
    category = "etcd",
    doc = "Takes an EtcdSnapshot of an EtcdCluster in the same namespace at each time of a schedule.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(name = "Last Success", type_ = "date", json_path = ".status.lastSuccess.storedAt"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    // A column of type date shows no time that is still to come.
    printcolumn(name = "Next", type_ = "string", priority = 1, json_path = ".status.nextScheduleTime"),
    printcolumn(name = "Last URI", type_ = "string", priority = 1, json_path = ".status.lastSuccess.uri"),
    validation = (
        "size(self.metadata.name) <= 63",
        "metadata.name may have at most 63 characters, because each snapshot carries it as a label"
    )
)]
#[x_kube(
    validation = Rule::new("has(self.clusterRef.name) && size(self.clusterRef.name) > 0")
        .message("clusterRef.name must name the EtcdCluster to save"),
    validation = Rule::new("self.clusterRef == oldSelf.clusterRef")
        .message("clusterRef cannot be changed: the snapshots so far are of that cluster. Create another schedule"),
    validation = Rule::new("!has(self.continuous) || !has(self.destination.pvc)")
        .message("continuous needs an object store as the destination, not a pvc"),
    validation = Rule::new("!has(self.destination.encryption) || (has(self.destination.encryption.recipients) && size(self.destination.encryption.recipients) > 0)")
        .message("destination.encryption needs recipients"),
    validation = Rule::new("!has(self.verify) || !has(self.destination.encryption) || has(self.destination.encryption.secretRef)")
        .message("verify needs the private key, in destination.encryption.secretRef")
)]
pub struct EtcdSnapshotScheduleSpec {
    /// The EtcdCluster, in the same namespace.
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub cluster_ref: LocalObjectReference,

    /// Cron schedule as in a CronJob, such as "0 3 * * *", "@daily" or "@every 12h". It may begin with CRON_TZ=. Absent
    /// means at once, and then every six hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::schedule")]
    pub schedule: Option<String>,

    /// Time zone of the schedule, such as Europe/Berlin. Absent means UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time_zone")]
    pub time_zone: Option<String>,

    /// If true, no snapshot is taken or deleted, and nothing is recorded. Snapshots that are due meanwhile are skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspend: bool,

    /// Where the snapshots are stored, each under its own name.
    pub destination: SnapshotLocation,

    /// How long snapshots are kept. Absent means for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<SnapshotRetention>,

    /// Restores new snapshots in a separate Pod, and checks that etcd runs on them. `{}` turns this on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<SnapshotVerification>,

    /// Also records every write between the snapshots, so that any moment can be restored. `{}` turns this on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuous: Option<ContinuousBackup>,
}

/// Which snapshots get a sample restore. The last one that passed is kept, whatever retention says.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotVerification {
    /// Skip snapshots that were due less than this many hours after the last one that passed. Absent means skip none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub interval_hours: Option<i32>,
}

/// A finished sample restore.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SampleRestore {
    /// Name of the EtcdSnapshot.
    pub name: String,

    /// When its Pod was created.
    pub started_at: Time,

    /// When the operator saw the result.
    pub finished_at: Time,

    /// The result, as a human-readable message.
    pub message: String,
}

/// Which snapshots of this schedule are kept. All others are deleted with their stored files. If both fields are set, a
/// snapshot stays if either keeps it. The newest complete snapshot always stays. After a restore, a recovery or a new
/// EtcdCluster of the same name, the earlier snapshots stay for at least keepDays more, or 30 days without keepDays.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotRetention {
    /// Keep this many of the newest complete snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub keep_last: Option<i32>,

    /// Keep the snapshots of this many days before the newest complete one. Time in which none was taken does not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub keep_days: Option<i32>,
}

/// The newest snapshot that was stored.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StoredSnapshot {
    /// Name of the EtcdSnapshot.
    pub name: String,

    /// When it was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_at: Option<Time>,

    /// URI of the file, such as s3://bucket/key.db.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uri: Option<String>,

    /// Size in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<i64>,
}

/// The snapshots that retention spares for a time, because they are from before a restore, a recovery or the current
/// EtcdCluster.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SparedSnapshots {
    /// How many there are.
    pub count: i64,

    /// The earliest time at which one of them can expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
}

/// Status of the schedule.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdSnapshotScheduleStatus {
    /// Scheduled time of the newest snapshot. The snapshot may have been taken later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,

    /// When the next snapshot is due. If the time has passed, one is taken as soon as possible.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_schedule_time: Option<Time>,

    /// The newest snapshot that was stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<StoredSnapshot>,

    /// The snapshots from before a restore, a recovery or the current EtcdCluster, which retention spares for a time. Absent
    /// if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spared: Option<SparedSnapshots>,

    /// The last sample restore that passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_verified: Option<SampleRestore>,

    /// The last sample restore, if it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_verification: Option<SampleRestore>,

    /// What the continuous backup can restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuous: Option<ContinuousStatus>,

    /// The generation of the spec that this status describes. -1 until the operator has seen the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Ready, Reconciling and Stalled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}
