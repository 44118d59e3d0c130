//! The paths of Kubernetes objects, and the fields that the tests read.

use std::sync::Arc;

use etcd_operator_api::{API_VERSION, conditions};
use etcd_operator_core::{ids::Uid, reason::Reason};
use serde_json::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Cluster,
    Member,
    Pod,
    Pvc,
    Service,
    Budget,
    Defrag,
    Snapshot,
    Secret,
}

impl Kind {
    /// The kinds that every cluster has.
    pub(crate) const OF_CLUSTER: [Kind; 6] =
        [Kind::Cluster, Kind::Member, Kind::Pod, Kind::Pvc, Kind::Service, Kind::Budget];

    /// The API version, the kind and the plural.
    pub(super) fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Kind::Cluster => (API_VERSION, "EtcdCluster", "etcdclusters"),
            Kind::Member => (API_VERSION, "EtcdMember", "etcdmembers"),
            Kind::Pod => ("v1", "Pod", "pods"),
            Kind::Pvc => ("v1", "PersistentVolumeClaim", "persistentvolumeclaims"),
            Kind::Service => ("v1", "Service", "services"),
            Kind::Budget => ("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets"),
            Kind::Defrag => (API_VERSION, "EtcdDefrag", "etcddefrags"),
            Kind::Snapshot => (API_VERSION, "EtcdSnapshot", "etcdsnapshots"),
            Kind::Secret => ("v1", "Secret", "secrets"),
        }
    }

    pub(super) fn plural(self) -> &'static str {
        self.names().2
    }

    pub(super) fn collection(self, namespace: &str) -> String {
        let (version, _, plural) = self.names();
        let root = if version == "v1" { "api" } else { "apis" };
        format!("/{root}/{version}/namespaces/{namespace}/{plural}")
    }

    pub(super) fn path(self, namespace: &str, name: &str) -> String {
        format!("{}/{name}", self.collection(namespace))
    }
}

/// Empty if the value is no string.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Empty if the value is no array.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The name of the PVC that a Pod mounts.
pub(crate) fn claim_of(pod: &Value) -> Option<&str> {
    items(&pod["spec"]["volumes"])
        .iter()
        .find_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

/// Fields of an object as the API server stores it.
pub(crate) trait Fields {
    fn name(&self) -> &str;
    fn namespace(&self) -> &str;
    fn uid(&self) -> Uid;
    fn owner(&self) -> Option<Uid>;
    fn is_deleting(&self) -> bool;
    fn label(&self, key: &str) -> Option<&str>;
    fn annotation(&self, key: &str) -> Option<&str>;
    /// Of a Pod or an EtcdMember. Empty if there is none.
    fn memory_limit(&self) -> &str;
}

impl Fields for Value {
    fn name(&self) -> &str {
        text(&self["metadata"]["name"])
    }

    fn namespace(&self) -> &str {
        text(&self["metadata"]["namespace"])
    }

    fn uid(&self) -> Uid {
        text(&self["metadata"]["uid"]).into()
    }

    fn owner(&self) -> Option<Uid> {
        self["metadata"]["ownerReferences"][0]["uid"].as_str().map(Uid::from)
    }

    fn is_deleting(&self) -> bool {
        !self["metadata"]["deletionTimestamp"].is_null()
    }

    fn label(&self, key: &str) -> Option<&str> {
        self["metadata"]["labels"][key].as_str()
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self["metadata"]["annotations"][key].as_str()
    }

    fn memory_limit(&self) -> &str {
        let container = self["spec"]["containers"].get(0).unwrap_or(&self["spec"]);
        text(&container["resources"]["limits"]["memory"])
    }
}

#[derive(Debug)]
pub(crate) struct Condition {
    pub(crate) reason: Reason,
    pub(crate) message: String,
}

/// The status of an EtcdCluster.
#[derive(Debug)]
pub(crate) struct Status {
    pub(crate) available: Condition,
    pub(crate) progressing: Condition,
    pub(crate) degraded: Condition,
    cluster: Arc<Value>,
}

impl Status {
    /// None before the first status is written.
    pub(super) fn of(cluster: Arc<Value>) -> Option<Self> {
        Some(Self {
            available: condition(&cluster, conditions::AVAILABLE)?,
            progressing: condition(&cluster, conditions::PROGRESSING)?,
            degraded: condition(&cluster, conditions::DEGRADED)?,
            cluster,
        })
    }

    pub(crate) fn reason(&self, condition_type: &str) -> Option<Reason> {
        Some(condition(&self.cluster, condition_type)?.reason)
    }

    pub(crate) fn field(&self, name: &str) -> &Value {
        &self.cluster["status"][name]
    }
}

fn condition(object: &Value, condition_type: &str) -> Option<Condition> {
    let found = items(&object["status"]["conditions"]).iter().find(|it| it["type"] == condition_type)?;
    Some(Condition {
        reason: text(&found["reason"]).parse().unwrap(),
        message: text(&found["message"]).into(),
    })
}
