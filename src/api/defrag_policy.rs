//! EtcdDefragPolicy: defragments clusters regularly, each at a time of its own within a window. No I/O.

use k8s_openapi::api::core::v1::LocalObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::DefragRule;

/// Which clusters, when, and which of their members are worth it.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "etcd-operator.cozystack.io",
    version = "v1alpha2",
    kind = "EtcdDefragPolicy",
    plural = "etcddefragpolicies",
    singular = "etcddefragpolicy",
    namespaced,
    status = "EtcdDefragPolicyStatus",
    derive = "PartialEq",
    shortname = "etcddp",
    category = "etcd",
    doc = "Creates an EtcdDefrag for each chosen EtcdCluster in the same namespace, in each window of a schedule.",
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(name = "Last Run", type_ = "date", json_path = ".status.lastRun.scheduledAt"),
    printcolumn(name = "Defragmented", type_ = "integer", json_path = ".status.lastRun.defragmented"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    // A column of type date shows no time that is still to come.
    printcolumn(name = "Next", type_ = "string", priority = 1, json_path = ".status.nextScheduleTime"),
    validation = (
        "size(self.metadata.name) <= 63",
        "metadata.name may have at most 63 characters, because each EtcdDefrag carries it as a label"
    )
)]
#[x_kube(
    validation = Rule::new("has(self.clusterRef) != has(self.clusterSelector)")
        .message("a policy needs exactly one of clusterRef and clusterSelector"),
    validation = Rule::new("!has(self.clusterRef) || (has(self.clusterRef.name) && size(self.clusterRef.name) > 0)")
        .message("clusterRef.name must name the EtcdCluster to defragment")
)]
pub struct EtcdDefragPolicySpec {
    /// One EtcdCluster, in the same namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub cluster_ref: Option<LocalObjectReference>,

    /// Every EtcdCluster with these labels, in the same namespace. An empty selector means all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_selector: Option<LabelSelector>,

    /// When a window begins: minute, hour, day of the month, month and day of the week as in cron, or one of @hourly, @daily,
    /// @weekly, @monthly and @yearly.
    #[schemars(schema_with = "crate::schema::schedule")]
    pub schedule: String,

    /// Time zone of the schedule, such as Europe/Berlin. Absent means UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time_zone")]
    pub time_zone: Option<String>,

    /// How long a window is. A cluster has a time of its own in the first half, and is left alone if it cannot begin before the
    /// end.
    #[serde(default = "default_window")]
    #[schemars(range(min = 1, max = 1440))]
    pub window_minutes: i32,

    /// Which members are defragmented. Absent means those with more than 200Mi to give back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<DefragRule>,

    /// Start no new defragmentation. One that is running finishes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspend: bool,
}

/// An hour.
fn default_window() -> i32 {
    60
}

/// What became of the last window.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct DefragRun {
    /// When the window began.
    pub scheduled_at: Time,

    /// When the window had passed and every EtcdDefrag had ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,

    /// Number of clusters whose EtcdDefrag is complete, also if no member was worth it.
    #[serde(default)]
    pub defragmented: i32,

    /// Clusters whose EtcdDefrag has failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<String>,

    /// Clusters that could not begin before the window ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<String>,
}

/// Status of the policy.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdDefragPolicyStatus {
    /// When the next window begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_schedule_time: Option<Time>,

    /// The last window in which a cluster was due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run: Option<DefragRun>,

    /// The generation of the spec that this status describes. -1 until the operator has seen the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Ready, Reconciling and Stalled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}
