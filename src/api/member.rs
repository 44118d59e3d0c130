//! EtcdMember: one etcd member with its Pod and its volume. Only the operator writes it.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PodSecurityContext, ResourceRequirements, Toleration,
    TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AdditionalMetadata, EtcdMemberTls, EtcdOptions, ObservedClusterSpec, RestoreSpec, StorageSpec};

/// Desired state of the member. The cluster's settings are copied here when the member is created.
#[derive(CustomResource, JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "etcd-operator.cozystack.io",
    version = "v1alpha2",
    kind = "EtcdMember",
    plural = "etcdmembers",
    singular = "etcdmember",
    namespaced,
    status = "EtcdMemberStatus",
    derive = "PartialEq",
    shortname = "etcdm",
    category = "etcd",
    doc = "One member of an etcd cluster. Made by the operator; deleting one means: replace this member, and delete its volume.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterName"),
    printcolumn(name = "Version", type_ = "string", json_path = ".spec.version"),
    printcolumn(name = "Running", type_ = "string", json_path = ".status.version"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Voter", type_ = "boolean", json_path = ".status.isVoter"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    ),
    printcolumn(name = "Member ID", type_ = "string", priority = 1, json_path = ".status.memberID")
)]
pub struct EtcdMemberSpec {
    /// The EtcdCluster that this member belongs to.
    #[schemars(length(min = 1))]
    pub cluster_name: String,

    /// etcd version of this member.
    #[serde(deserialize_with = "crate::values::version")]
    #[schemars(with = "String", regex(pattern = crate::values::VERSION))]
    pub version: String,

    /// Storage for the member's data directory.
    // storageClassName cannot have a default (absent and "" mean different things), so its presence is compared here: a rule on a
    // field does not run when the field is missing on one side. string(): a bare number arrives as an integer.
    #[schemars(extend("x-kubernetes-validations" = [
        {
            "rule": "has(self.storageClassName) == has(oldSelf.storageClassName)",
            "message": "storageClassName cannot be added to or removed from an EtcdMember: a volume cannot change its class. Edit the EtcdCluster"
        },
        {
            "rule": "!has(self.storageClassName) || !has(oldSelf.storageClassName) || self.storageClassName == oldSelf.storageClassName",
            "message": "storageClassName cannot be changed on an EtcdMember: a volume cannot change its class. Edit the EtcdCluster"
        },
        {
            "rule": "quantity(string(self.size)).compareTo(quantity(string(oldSelf.size))) >= 0",
            "message": "storage.size cannot shrink on an EtcdMember: volumes only grow. Edit the EtcdCluster"
        }
    ]))]
    pub storage: StorageSpec,

    /// Requests and limits of the etcd container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,

    /// Labels and annotations for the member's objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub additional_metadata: Option<AdditionalMetadata>,

    /// Affinity of the Pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// Topology spread constraints of the Pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,

    /// etcd tuning flags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<EtcdOptions>,

    /// Repository of the etcd image. Absent means the operator's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::image_repository")]
    pub image_repository: Option<String>,

    /// Text that follows the version in the image's tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::image_tag_suffix")]
    pub image_tag_suffix: Option<String>,

    /// Pull secrets for the etcd image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::local_object_references")]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// PriorityClass of the Pod. It decides which Pods are preempted when nodes are full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::priority_class")]
    pub priority_class_name: Option<String>,

    /// Tolerations of the Pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,

    /// Node selector of the Pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Security context of the Pod. Absent means user, group and fsGroup 65532.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_security_context: Option<PodSecurityContext>,

    /// Whether this member is the seed: the first member, which forms the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bootstrap: bool,

    /// `--initial-cluster`, as etcd returned it when the member was added. Empty until then. etcd does not start while it is
    /// empty.
    pub initial_cluster: String,

    /// `--initial-cluster-token`, copied from the cluster.
    pub cluster_token: String,

    /// Always 1. It exists because the disruption controller asks a Pod's controller for its scale.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 1))]
    pub replicas: i32,

    /// Whether the member is paused: it has no Pod and keeps its volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dormant: bool,

    /// TLS settings of the member's Pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<EtcdMemberTls>,

    /// The snapshot that is restored into the seed. Only set on a seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSpec>,
}

fn one() -> i32 {
    1
}

/// Observed state of the member.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdMemberStatus {
    /// etcd's member ID, 16 hex digits. Set once etcd has accepted the member, and never changed.
    #[serde(rename = "memberID", skip_serializing_if = "Option::is_none")]
    pub member_id: Option<String>,

    /// Name of the member's Pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_name: Option<String>,

    /// UID of the Pod that was last seen.
    #[serde(rename = "podUID", skip_serializing_if = "Option::is_none")]
    pub pod_uid: Option<String>,

    /// The node of the member's Pod, or the one on which it ran last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,

    /// Whether etcd lists this member as a voter. False for a learner.
    pub is_voter: bool,

    /// 1 while the member has a Pod, else 0. For the scale subresource.
    pub replicas: i32,

    /// Label selector of the member's Pod, for the scale subresource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,

    /// Name of the PersistentVolumeClaim with the member's data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pvc_name: Option<String>,

    /// UID of that PersistentVolumeClaim, recorded before the first Pod starts. A claim with another UID is
    /// not this member's data.
    #[serde(rename = "pvcUID", skip_serializing_if = "Option::is_none")]
    pub pvc_uid: Option<String>,

    /// Directory of the volume that holds the data, `.` for its root. Recorded from the Pod in which the member
    /// answers, and used for every later Pod. The annotation `data-dir-subpath` counts only until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<String>,

    /// Version that etcd itself reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,

    /// The generation of the spec that this status describes. -1 until the operator has seen the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Joined, VersionDrifted, Ready, Reconciling and Stalled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl EtcdMemberSpec {
    /// The spec of a new member, from the cluster's target. It is not a seed, and etcd has not added it yet
    /// (`initialCluster` is empty).
    #[must_use]
    pub fn from_target(
        cluster_name: impl Into<String>,
        cluster_token: impl Into<String>,
        target: &ObservedClusterSpec,
    ) -> Self {
        Self {
            cluster_name: cluster_name.into(),
            version: target.version.clone(),
            storage: target.storage.clone(),
            resources: target.resources.clone(),
            additional_metadata: target.additional_metadata.clone(),
            affinity: target.affinity.clone(),
            topology_spread_constraints: target.topology_spread_constraints.clone(),
            options: target.options.clone(),
            image_repository: target.image_repository.clone(),
            image_tag_suffix: target.image_tag_suffix.clone(),
            image_pull_secrets: target.image_pull_secrets.clone(),
            priority_class_name: target.priority_class_name.clone(),
            tolerations: target.tolerations.clone(),
            node_selector: target.node_selector.clone(),
            pod_security_context: target.pod_security_context.clone(),
            bootstrap: false,
            initial_cluster: String::new(),
            cluster_token: cluster_token.into(),
            replicas: one(),
            dormant: false,
            tls: target.tls.clone(),
            restore: None,
        }
    }
}

impl From<&EtcdMemberSpec> for ObservedClusterSpec {
    /// The template that a member was created from. `replicas` is 0, because a member does not know the count.
    fn from(spec: &EtcdMemberSpec) -> Self {
        Self {
            replicas: 0,
            version: spec.version.clone(),
            storage: spec.storage.clone(),
            resources: spec.resources.clone(),
            affinity: spec.affinity.clone(),
            topology_spread_constraints: spec.topology_spread_constraints.clone(),
            additional_metadata: spec.additional_metadata.clone(),
            options: spec.options.clone(),
            image_repository: spec.image_repository.clone(),
            image_tag_suffix: spec.image_tag_suffix.clone(),
            image_pull_secrets: spec.image_pull_secrets.clone(),
            priority_class_name: spec.priority_class_name.clone(),
            tolerations: spec.tolerations.clone(),
            node_selector: spec.node_selector.clone(),
            pod_security_context: spec.pod_security_context.clone(),
            tls: spec.tls.clone(),
        }
    }
}

impl EtcdMember {
    /// The status, or an empty one when none was written yet.
    #[must_use]
    pub fn status_or_default(&self) -> EtcdMemberStatus {
        self.status.clone().unwrap_or_default()
    }
}
