//! Finds the nodes of a cluster's members.

use std::borrow::Cow;

use etcd_operator_api::{ObservedClusterSpec, names};
use etcd_operator_core::{
    nodes::NodesView,
    observed::{ObservedCluster, ObservedMember},
    view::Presence,
};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use super::Kubernetes;
use crate::ports::ClusterKey;
use crate::resources::revision;

/// The scheduler's own annotation: the node for which a volume was provisioned.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

impl Kubernetes {
    /// See [`crate::ports::KubeReads::nodes`].
    pub(super) fn nodes_of(&self, key: &ClusterKey, observed: &ObservedCluster) -> Option<NodesView> {
        let cluster =
            self.stored_cluster(key).filter(|_| matches!(observed.cluster, Presence::Present(_)))?;
        let mut target =
            revision::of(&cluster).unwrap_or_else(|| Cow::Owned(ObservedClusterSpec::from(&cluster.spec)));
        let placed: Vec<_> =
            observed.members.iter().filter_map(|of| Some((of, self.node_of(key, of)?))).collect();
        // Admission may add tolerations. Without them, the nodes that it chooses would all look unschedulable.
        for (of, _) in placed.iter().filter(|(_, node)| self.0.stores.is_tainted(node)) {
            let pod = self.0.stores.get::<Pod>(&key.namespace, of.member.name.as_str());
            for added in pod.iter().filter_map(|pod| pod.spec.as_ref()?.tolerations.as_ref()).flatten() {
                if !target.tolerations.contains(added) {
                    target.to_mut().tolerations.push(added.clone());
                }
            }
        }
        let members = placed.into_iter().map(|(of, node)| (of.member.uid.clone(), node));
        self.0.stores.nodes(key, &target, members.collect())
    }

    fn node_of(&self, key: &ClusterKey, of: &ObservedMember) -> Option<String> {
        let of_pod = match &of.pod {
            Presence::Present(pod) if pod.ours => pod.node.clone(),
            _ => None,
        };
        of_pod.or_else(|| of.member.recorded.node.clone()).or_else(|| {
            let pvc = self
                .0
                .stores
                .get::<PersistentVolumeClaim>(&key.namespace, &names::pvc(of.member.name.as_str()))?;
            pvc.annotations().get(SELECTED_NODE).cloned()
        })
    }
}
