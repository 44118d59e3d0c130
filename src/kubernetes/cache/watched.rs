//! How each watched kind names its cluster, and which of its fields the cache keeps.
//!
//! A pruned object is never the base of a write: writes are merge patches of single fields.

use std::fmt::Debug;

use etcd_operator_api::{
    EtcdCluster, EtcdDefrag, EtcdDefragPolicy, EtcdMember, EtcdPrefixRestore, EtcdSnapshot,
    EtcdSnapshotSchedule, SnapshotPhase, labels, names, pods::is_ready,
};
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        core::v1::{
            Container, ContainerStatus, PersistentVolumeClaim, PersistentVolumeClaimSpec,
            PersistentVolumeClaimStatus, Pod, PodSpec, PodStatus, ResourceRequirements, Service, Volume,
        },
        policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::Resource;
use serde::{Serialize, de::DeserializeOwned};

use crate::resources::{DATA_DIR_FLAG, certificate::Certificate, flags::QUOTA_FLAG};

/// A kind that the cache watches.
pub trait Watched:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + Debug
    + DeserializeOwned
    + PartialEq
    + Serialize
    + Send
    + Sync
    + 'static
{
    /// Whether this is one of the operator's own kinds. These are watched unfiltered, so that no label can hide an object.
    /// All other kinds are watched by the label `managed-by`.
    const OWN: bool = false;
    /// Whether the CRD may be missing. Startup does not wait for such a kind, and its watch begins once the CRD is
    /// installed.
    const OPTIONAL: bool = false;

    /// The EtcdCluster that the object names.
    fn cluster_name(&self) -> Option<&str> {
        self.meta().labels.as_ref()?.get(labels::CLUSTER).map(String::as_str)
    }

    /// Drops the spec and status fields that no decision or message needs.
    fn prune(&mut self) {}
}

pub(crate) fn prune_metadata(meta: &mut ObjectMeta) {
    // Only what `client::request_times` has left.
    meta.managed_fields.take_if(|entries| entries.iter().any(|entry| entry.fields_v1.is_some()));
    if let Some(annotations) = &mut meta.annotations {
        annotations.retain(|key, _| !labels::NOT_KEPT.contains(&key.as_str()));
    }
}

impl Watched for EtcdCluster {
    const OWN: bool = true;

    fn cluster_name(&self) -> Option<&str> {
        self.metadata.name.as_deref()
    }
}

impl Watched for EtcdMember {
    const OWN: bool = true;

    fn cluster_name(&self) -> Option<&str> {
        Some(&self.spec.cluster_name)
    }
}

/// The kinds that name their cluster in `spec.clusterRef`. Their CRDs may be missing, and clusters work without them.
macro_rules! watched_by_cluster_ref {
    ($($kind:ty),+) => {$(
        impl Watched for $kind {
            const OWN: bool = true;
            const OPTIONAL: bool = true;

            fn cluster_name(&self) -> Option<&str> {
                Some(&self.spec.cluster_ref.name)
            }
        }
    )+};
}

watched_by_cluster_ref!(EtcdPrefixRestore, EtcdSnapshotSchedule, EtcdDefrag);

/// A digest of the spec in a snapshot's record. A digest stays as it is. None if the record cannot be read.
pub(crate) fn digest_record(record: &serde_json::Value) -> Option<serde_json::Value> {
    if record.is_string() {
        return Some(record.clone());
    }
    // Through the type, so that the order of fields and explicit defaults do not count.
    let (spec, _) = etcd_operator_api::EtcdClusterSpec::from_record(record)?;
    Some(crate::resources::digest(&serde_json::to_string(&spec).ok()?).into())
}

impl Watched for EtcdSnapshot {
    const OWN: bool = true;
    const OPTIONAL: bool = true;

    fn cluster_name(&self) -> Option<&str> {
        Some(&self.spec.cluster_ref.name)
    }

    fn prune(&mut self) {
        // The operator only compares the record of a finished snapshot, and a schedule may keep thousands.
        if let Some(status) = &mut self.status
            && matches!(status.phase, Some(SnapshotPhase::Complete | SnapshotPhase::Failed))
        {
            status.cluster_spec = status.cluster_spec.as_ref().and_then(digest_record);
        }
    }
}

impl Watched for EtcdDefragPolicy {
    const OWN: bool = true;
    const OPTIONAL: bool = true;

    // A policy may select many clusters.
    fn cluster_name(&self) -> Option<&str> {
        None
    }
}

impl Watched for Service {
    fn prune(&mut self) {
        self.status = None;
    }
}

impl Watched for PodDisruptionBudget {
    fn prune(&mut self) {
        self.status = self.status.take().map(|status| PodDisruptionBudgetStatus {
            observed_generation: status.observed_generation,
            disruptions_allowed: status.disruptions_allowed,
            disrupted_pods: status.disrupted_pods,
            ..Default::default()
        });
    }
}

impl Watched for Certificate {
    // cert-manager may not be installed yet.
    const OPTIONAL: bool = true;
}

impl Watched for PersistentVolumeClaim {
    fn prune(&mut self) {
        self.spec = self.spec.take().map(|spec| PersistentVolumeClaimSpec {
            resources: spec.resources,
            storage_class_name: spec.storage_class_name,
            volume_name: spec.volume_name,
            ..Default::default()
        });
        self.status = self.status.take().map(|status| PersistentVolumeClaimStatus {
            phase: status.phase,
            capacity: status.capacity,
            conditions: status.conditions,
            ..Default::default()
        });
    }
}

impl Watched for Pod {
    fn prune(&mut self) {
        // Keeps only what messages name, the location of etcd's data, its quota and its memory limit.
        let named = |containers: Vec<Container>| {
            let kept = containers.into_iter().filter(|c| names::is_own_container(&c.name));
            kept.map(|c| {
                let args = c
                    .args
                    .into_iter()
                    .flatten()
                    .filter(|arg| [DATA_DIR_FLAG, QUOTA_FLAG].iter().any(|flag| arg.starts_with(flag)));
                let args: Vec<String> = args.collect();
                let limit = c.resources.and_then(|resources| resources.limits?.remove_entry("memory"));
                Container {
                    resources: (limit.filter(|_| c.name == names::CONTAINER)).map(|limit| {
                        ResourceRequirements { limits: Some([limit].into()), ..Default::default() }
                    }),
                    name: c.name,
                    image: c.image,
                    volume_mounts: c.volume_mounts.filter(|_| !args.is_empty()),
                    args: (!args.is_empty()).then_some(args),
                    ..Default::default()
                }
            })
            .collect::<Vec<_>>()
        };
        // An injected container matters only while it keeps the Pod from being Ready.
        let ready = is_ready(self);
        let states = |all: Vec<ContainerStatus>| {
            let kept = all.into_iter().filter(|c| names::is_own_container(&c.name) || !(ready || c.ready));
            kept.map(|c| ContainerStatus {
                allocated_resources: None,
                resources: None,
                volume_mounts: None,
                user: None,
                ..c
            })
            .collect::<Vec<_>>()
        };
        self.spec = self.spec.take().map(|spec| PodSpec {
            node_name: spec.node_name,
            // Without those that every Pod has.
            tolerations: spec.tolerations.and_then(|mut all| {
                all.retain(|toleration| toleration.toleration_seconds.is_none());
                (!all.is_empty()).then_some(all)
            }),
            // Identifies the Pod of a recovery.
            restart_policy: spec.restart_policy,
            containers: named(spec.containers),
            init_containers: spec.init_containers.map(named),
            volumes: spec.volumes.map(|volumes| {
                let claims = volumes.into_iter().filter(|v| v.persistent_volume_claim.is_some());
                claims
                    .map(|v| Volume {
                        name: v.name,
                        persistent_volume_claim: v.persistent_volume_claim,
                        ..Default::default()
                    })
                    .collect()
            }),
            ..Default::default()
        });
        self.status = self.status.take().map(|status| PodStatus {
            phase: status.phase,
            reason: status.reason,
            message: status.message,
            nominated_node_name: status.nominated_node_name,
            pod_ip: status.pod_ip,
            pod_ips: status.pod_ips,
            conditions: status.conditions,
            container_statuses: status.container_statuses.map(states),
            init_container_statuses: status.init_container_statuses.map(states),
            ..Default::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_keeps_the_node_and_the_zone_by_which_its_neighbours_are_known() {
        let mut pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "db-x7k2p", "labels": {labels::ZONE: "x", labels::CLUSTER: "db"}},
            "spec": {"nodeName": "n1", "containers": [], "nodeSelector": {"a": "b"},
                "tolerations": [{"operator": "Exists", "tolerationSeconds": 300}]},
        }))
        .unwrap();
        pod.prune();
        assert_eq!(pod.metadata.labels.unwrap()[labels::ZONE], "x");
        let spec = pod.spec.unwrap();
        assert_eq!(spec.node_name.as_deref(), Some("n1"));
        assert_eq!((spec.tolerations, spec.node_selector), (None, None), "nobody reads them from a store");
    }
}
