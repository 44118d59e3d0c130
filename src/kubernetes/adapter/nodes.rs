//! Finds the nodes and volumes of a cluster's members.

use std::{borrow::Cow, sync::Arc};

use etcd_operator_api::{ObservedClusterSpec, names};
use etcd_operator_core::{
    ids::Uid,
    nodes::NodesView,
    observed::{ObservedCluster, ObservedMember},
    view::{PodFailure, Presence},
};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use super::Kubernetes;
use crate::{
    cache::Search,
    ports::ClusterKey,
    resources::{Spreading, revision},
};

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
        let search = search(key, &target, observed, &placed);
        let members = placed.into_iter().map(|(of, node)| (of.member.uid.clone(), node));
        let volume_of = |uid: &Uid| {
            let of = observed.members.iter().find(|of| of.member.uid == *uid)?;
            self.pvc_of(key, of)?.spec.as_ref()?.volume_name.clone()
        };
        let is_paused = observed.cluster.present().is_some_and(|cluster| cluster.recorded.pause().is_some());
        let paused =
            cluster.status.as_ref().and_then(|status| status.observed.as_ref()).filter(|_| is_paused);
        self.0.stores.nodes(key, &target, paused, members.collect(), &search, volume_of)
    }

    fn pvc_of(&self, key: &ClusterKey, of: &ObservedMember) -> Option<Arc<PersistentVolumeClaim>> {
        self.0.stores.get(&key.namespace, &names::pvc(of.member.name.as_str()))
    }

    fn node_of(&self, key: &ClusterKey, of: &ObservedMember) -> Option<String> {
        let of_pod = match &of.pod {
            Presence::Present(pod) if pod.ours => pod.node.clone(),
            _ => None,
        };
        of_pod
            .or_else(|| of.member.recorded.node.clone())
            .or_else(|| self.pvc_of(key, of)?.annotations().get(SELECTED_NODE).cloned())
    }
}

fn search(
    key: &ClusterKey,
    target: &ObservedClusterSpec,
    observed: &ObservedCluster,
    placed: &[(&ObservedMember, String)],
) -> Search {
    let is_unplaced = |of: &&ObservedMember| {
        let trouble = of.pod.present().and_then(|pod| pod.trouble.as_ref());
        matches!(trouble, Some(PodFailure::Unschedulable(_)))
            && placed.iter().all(|(other, _)| other.member.uid != of.member.uid)
    };
    let unplaced = observed.members.iter().filter(is_unplaced).map(|of| of.member.uid.clone()).collect();
    // The node of a waiting member stays free, or a successor would end the move that it is prepared for.
    let staying =
        || placed.iter().filter(|(of, _)| of.member.stays() && !of.member.waiting && !of.member.dormant);
    let shares = |node: &String| staying().filter(|(_, other)| other == node).count() > 1;
    let crowded: Vec<Uid> =
        staying().filter(|(_, node)| shares(node)).map(|(of, _)| of.member.uid.clone()).collect();
    let spreading = || {
        let (metadata, affinity) = (target.additional_metadata.as_ref(), target.affinity.as_ref());
        Spreading::of(&key.name, metadata, affinity, &target.topology_spread_constraints)
    };
    if crowded.is_empty() || target.replicas < 3 || !spreading().moves_voters {
        return Search { unplaced, ..Search::default() };
    }
    Search { crowded, taken: staying().map(|(_, node)| node.clone()).collect(), unplaced }
}
