//! EtcdDefrag: one defragmentation of a cluster's members.

use k8s_openapi::api::core::v1::LocalObjectReference;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster to defragment, and the rule that selects its members.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "etcd-operator.cozystack.io",
    version = "v1alpha2",
    kind = "EtcdDefrag",
    plural = "etcddefrags",
    singular = "etcddefrag",
    namespaced,
    status = "EtcdDefragStatus",
    derive = "PartialEq",
    shortname = "etcdd",
    category = "etcd",
    doc = "One pass of defragmentation over an EtcdCluster in the same namespace, made once.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Defragmented", type_ = "integer", json_path = ".status.defragmented"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    )
)]
#[x_kube(validation = Rule::new("has(self.clusterRef.name) && size(self.clusterRef.name) > 0")
    .message("clusterRef.name must name the EtcdCluster to defragment"))]
pub struct EtcdDefragSpec {
    /// The EtcdCluster, in the same namespace.
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub cluster_ref: LocalObjectReference,

    /// Which members are defragmented. Absent means the defaults of its fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<DefragRule>,

    /// Seconds after finishing at which this object is deleted. Absent means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub ttl_seconds_after_finished: Option<i32>,
}

/// Which members are defragmented. The reclaimable space is the database's size minus the size in use.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!(has(self.all) && self.all) || (!has(self.freeSpaceAbove) && !has(self.quotaUsageAbove) && !has(self.minReclaim))")
        .message("rule.all cannot be combined with freeSpaceAbove, quotaUsageAbove or minReclaim"),
    validation = Rule::new("!has(self.freeSpaceAbove) || quantity(string(self.freeSpaceAbove)).isGreaterThan(quantity('0'))")
        .message("rule.freeSpaceAbove must be greater than 0"),
    validation = Rule::new("!has(self.minReclaim) || quantity(string(self.minReclaim)).isGreaterThan(quantity('0'))")
        .message("rule.minReclaim must be greater than 0"),
    validation = Rule::new("!has(self.minReclaim) || has(self.quotaUsageAbove)")
        .message("rule.minReclaim needs quotaUsageAbove"),
    validation = Rule::new("!(has(self.minReclaim) && has(self.freeSpaceAbove)) || quantity(string(self.minReclaim)).compareTo(quantity(string(self.freeSpaceAbove))) <= 0")
        .message("rule.minReclaim must not be larger than freeSpaceAbove")
)]
pub struct DefragRule {
    /// Defragment every member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,

    /// Defragment a member with more reclaimable space than this. Absent means 200Mi, or a tenth of the quota if that is less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub free_space_above: Option<Quantity>,

    /// If the database uses more than this share of its quota ("1%" to "100%"), minReclaim applies instead of
    /// freeSpaceAbove. Absent means 80%, unless freeSpaceAbove is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = crate::patterns::PERCENTAGE))]
    pub quota_usage_above: Option<String>,

    /// Reclaimable space that is enough above quotaUsageAbove. Absent means 32Mi, or 1/64 of the quota if that is less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub min_reclaim: Option<Quantity>,
}

/// Phase of a defragmentation. Complete and Failed are final.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefragPhase {
    /// Not started.
    Pending,
    /// Members are defragmented one at a time.
    Running,
    /// Every member was defragmented or skipped. Final.
    Complete,
    /// Stopped before the end. Final.
    Failed,
}

/// Outcome for one member.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefragOutcome {
    /// Not processed yet.
    Pending,
    /// Below the rule's threshold.
    Skipped,
    /// Done.
    Defragmented,
    /// etcd refused, or did not answer.
    Failed,
}

/// The member's Raft role when it was processed.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// The member was the leader.
    Leader,
    /// The member was a follower.
    Follower,
}

/// Outcome for one member.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MemberDefragStatus {
    /// Name of the EtcdMember.
    pub name: String,

    /// Leader or follower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<MemberRole>,

    /// Outcome for this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<DefragOutcome>,

    /// Reason for the outcome, in CamelCase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,

    /// Size of the database before, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_size_before: Option<i64>,

    /// Size of the database after, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_size_after: Option<i64>,

    /// Reclaimed space in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reclaimed_bytes: Option<i64>,

    /// When this member was finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
}

/// Status of the defragmentation.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdDefragStatus {
    /// Current phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<DefragPhase>,

    /// When the defragmentation began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,

    /// When the defragmentation ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,

    /// Number of members that were defragmented.
    pub defragmented: i32,

    /// Each member's outcome.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub members: Vec<MemberDefragStatus>,

    /// The generation of the spec that this status describes. -1 until the operator has seen the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Ready, Reconciling and Stalled. They show why a defragmentation waits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}
