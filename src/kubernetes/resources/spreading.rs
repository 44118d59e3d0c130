//! What a spec says about keeping its members apart. Only a rule about the members themselves replaces a default, so choosing a
//! node pool, or avoiding other Pods, does not.

use std::collections::BTreeMap;

use etcd_operator_api::{AdditionalMetadata, labels};
use k8s_openapi::api::core::v1::{
    Affinity, PodAffinityTerm, TopologySpreadConstraint, WeightedPodAffinityTerm,
};
use kube::core::{Selector, SelectorExt as _};

/// The part of the operator's spreading that a spec leaves in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Spreading {
    /// Whether Pods get the preference for nodes without a member.
    pub(super) over_nodes: bool,
    /// Whether Pods get the preference for zones without a member.
    pub(super) over_zones: bool,
    /// Whether voters that share a node are moved apart.
    pub(crate) moves_voters: bool,
}

impl Spreading {
    pub(crate) fn of(
        cluster: &str,
        metadata: Option<&AdditionalMetadata>,
        affinity: Option<&Affinity>,
        constraints: &[TopologySpreadConstraint],
    ) -> Self {
        let mut own = labels::for_cluster(cluster);
        own.insert(labels::ROLE.to_owned(), labels::ROLE_VOTER.to_owned());
        let own = labels::merged(own, metadata.map_or(&BTreeMap::new(), |metadata| &metadata.labels));
        let apart = affinity.and_then(|all| all.pod_anti_affinity.as_ref()).map(|rules| {
            terms(
                rules.required_during_scheduling_ignored_during_execution.as_deref(),
                rules.preferred_during_scheduling_ignored_during_execution.as_deref(),
            )
        });
        let near = affinity.and_then(|all| all.pod_affinity.as_ref()).map(|rules| {
            terms(
                rules.required_during_scheduling_ignored_during_execution.as_deref(),
                rules.preferred_during_scheduling_ignored_during_execution.as_deref(),
            )
        });
        let is_together =
            |key: &str| near.iter().flatten().any(|term| term.topology_key == key && selects(term, &own));
        let is_off = is_together(labels::HOSTNAME);
        let has_own_rule = is_off || apart.iter().flatten().any(|term| selects(term, &own));
        let mut over_nodes = constraints.iter().filter(|spread| spread.topology_key == labels::HOSTNAME);
        Self {
            over_nodes: !has_own_rule && over_nodes.clone().next().is_none(),
            // The API server refuses two constraints with the same key and strictness.
            over_zones: !has_own_rule && constraints.is_empty() && !is_together(labels::ZONE),
            moves_voters: !is_off && over_nodes.all(|spread| spread.max_skew <= 1),
        }
    }
}

fn terms<'a>(
    required: Option<&'a [PodAffinityTerm]>,
    preferred: Option<&'a [WeightedPodAffinityTerm]>,
) -> Vec<&'a PodAffinityTerm> {
    let preferred = preferred.into_iter().flatten().map(|weighted| &weighted.pod_affinity_term);
    required.into_iter().flatten().chain(preferred).collect()
}

/// Whether the term is about Pods with these labels. A term without a valid selector is not about other Pods either, and counts.
fn selects(term: &PodAffinityTerm, labels: &BTreeMap<String, String>) -> bool {
    let selector = term.label_selector.clone().and_then(|selector| Selector::try_from(selector).ok());
    selector.is_none_or(|selector| selector.matches(labels))
}
