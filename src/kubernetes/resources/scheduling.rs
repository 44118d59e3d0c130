//! The scheduling fields of a member's Pod: those of the spec, and a soft spread by default.

use std::collections::BTreeSet;

use etcd_operator_api::{EtcdMember, EtcdMemberSpec, labels};
use etcd_operator_core::{ids::MemberName, nodes::Successor};
use k8s_openapi::{
    api::core::v1::{
        Affinity, Pod, PodAffinityTerm, PodAntiAffinity, PodSpec, TopologySpreadConstraint,
        WeightedPodAffinityTerm,
    },
    apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement},
};

use super::Spreading;

/// The highest weight that Kubernetes allows.
pub(super) const WEIGHT: i32 = 100;

const HARD: &str = "DoNotSchedule";

/// The part of a Pod's spec that the scheduler reads.
///
/// Unless the spec spreads the members itself, they prefer nodes and zones that have no other member of the cluster. Only prefer:
/// a hard rule would leave a member Pending on a small Kubernetes.
pub(super) fn scheduling(member: &EtcdMember) -> PodSpec {
    let spec = &member.spec;
    let mut pod = PodSpec {
        affinity: spec.affinity.clone(),
        topology_spread_constraints: some(spec.topology_spread_constraints.clone()),
        priority_class_name: spec.priority_class_name.clone(),
        tolerations: some(spec.tolerations.clone()),
        node_selector: (!spec.node_selector.is_empty()).then(|| spec.node_selector.clone()),
        ..Default::default()
    };
    let (metadata, constraints) = (spec.additional_metadata.as_ref(), &spec.topology_spread_constraints);
    let spreading = Spreading::of(&spec.cluster_name, metadata, spec.affinity.as_ref(), constraints);
    if spreading.over_nodes {
        let preferred = &mut anti(&mut pod).preferred_during_scheduling_ignored_during_execution;
        preferred.get_or_insert_default().push(over_nodes(&spec.cluster_name));
    }
    if spreading.over_zones {
        pod.topology_spread_constraints = Some(vec![over_zones(spec)]);
    }
    pod
}

/// Schedules a successor as if the leaving members were gone. Otherwise it could land beside a member that stays, and a hard
/// spread would leave the next Pod on its volume Pending.
pub(crate) fn place_successor(pod: &mut Pod, cluster: &str, successor: &Successor) {
    let Some(pod) = &mut pod.spec else { return };
    for spread in pod.topology_spread_constraints.iter_mut().flatten() {
        if let Some(selector) = hard_selector(spread) {
            selector.match_expressions.get_or_insert_default().push(by_name("NotIn", &successor.leaving));
        }
    }
    if successor.staying.is_empty() {
        return;
    }
    // By name, because the scheduler also applies this Pod's terms to later Pods.
    let staying = siblings(cluster)
        .map(|all| LabelSelector { match_expressions: Some(vec![by_name("In", &successor.staying)]), ..all });
    let apart = |topology_key: String| PodAffinityTerm {
        label_selector: staying.clone(),
        topology_key,
        ..Default::default()
    };
    for key in spread_keys(pod) {
        let term = WeightedPodAffinityTerm { weight: WEIGHT, pod_affinity_term: apart(key) };
        let preferred = &mut anti(pod).preferred_during_scheduling_ignored_during_execution;
        // It must outweigh the preferences of both Pods for a node of their own, because the vacated zone may have only one.
        preferred.get_or_insert_default().extend(std::iter::repeat_n(term, 3));
    }
    if !successor.needs_own_node {
        return;
    }
    // An autoscaler adds a node only for a Pending Pod. Karpenter ignores a Pod whose node affinity names nodes. An anti-affinity
    // is the second choice: if this Pod takes the node of a member that restarts, it keeps that member from its volume.
    let spreads = pod.topology_spread_constraints.get_or_insert_default();
    if spreads
        .iter()
        .any(|spread| spread.topology_key == labels::HOSTNAME && spread.when_unsatisfiable == HARD)
    {
        // The API server refuses a second hard spread with the same key.
        let required = &mut anti(pod).required_during_scheduling_ignored_during_execution;
        required.get_or_insert_default().push(apart(labels::HOSTNAME.to_owned()));
    } else {
        spreads.push(one_on_a_node(cluster, &successor.leaving));
    }
}

/// A spread that allows only nodes without a member that stays. The selector must match the Pod itself, or a skew of 1 allows two.
fn one_on_a_node(cluster: &str, leaving: &[MemberName]) -> TopologySpreadConstraint {
    let match_expressions = Some(vec![by_name("NotIn", leaving)]);
    TopologySpreadConstraint {
        label_selector: siblings(cluster).map(|all| LabelSelector { match_expressions, ..all }),
        max_skew: 1,
        // With fewer nodes than this, the skew is measured against 0, even if every node has a member.
        min_domains: Some(i32::MAX),
        topology_key: labels::HOSTNAME.to_owned(),
        when_unsatisfiable: HARD.to_owned(),
        ..Default::default()
    }
}

/// The selector of a `DoNotSchedule` constraint. None if it counts no other member: an empty selector counts no Pod, and
/// `matchLabelKeys` may name the member's own label. The API server refuses a key that is in both.
fn hard_selector(spread: &mut TopologySpreadConstraint) -> Option<&mut LabelSelector> {
    let keys = spread.match_label_keys.as_deref().unwrap_or_default();
    let selector = spread.label_selector.as_mut()?;
    let is_empty = keys.is_empty()
        && selector.match_labels.as_ref().is_none_or(|all| all.is_empty())
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty);
    let counts_others = !is_empty && !keys.iter().any(|key| key == labels::COMPONENT);
    (spread.when_unsatisfiable == HARD && counts_others).then_some(selector)
}

fn spread_keys(pod: &PodSpec) -> BTreeSet<String> {
    let preferred = pod
        .affinity
        .iter()
        .filter_map(|affinity| affinity.pod_anti_affinity.as_ref())
        .flat_map(|anti| anti.preferred_during_scheduling_ignored_during_execution.iter().flatten())
        .map(|term| &term.pod_affinity_term.topology_key);
    let spreads = pod.topology_spread_constraints.iter().flatten().map(|spread| &spread.topology_key);
    spreads.chain(preferred).cloned().collect()
}

fn anti(pod: &mut PodSpec) -> &mut PodAntiAffinity {
    pod.affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_default()
}

fn by_name(operator: &str, members: &[MemberName]) -> LabelSelectorRequirement {
    LabelSelectorRequirement {
        key: labels::COMPONENT.to_owned(),
        operator: operator.to_owned(),
        values: Some(members.iter().map(ToString::to_string).collect()),
    }
}

pub(super) fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

/// Selects only the members' Pods: helper Pods do not have this label.
fn siblings(cluster: &str) -> Option<LabelSelector> {
    let match_labels = Some(labels::cluster_selector(cluster));
    Some(LabelSelector { match_labels, ..Default::default() })
}

fn over_nodes(cluster: &str) -> WeightedPodAffinityTerm {
    let term = PodAffinityTerm {
        label_selector: siblings(cluster),
        topology_key: labels::HOSTNAME.to_owned(),
        ..Default::default()
    };
    WeightedPodAffinityTerm { weight: WEIGHT, pod_affinity_term: term }
}

pub(super) fn anti_affinity(cluster: &str) -> Affinity {
    Affinity {
        pod_anti_affinity: Some(PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(vec![over_nodes(cluster)]),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn over_zones(spec: &EtcdMemberSpec) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        label_selector: siblings(&spec.cluster_name),
        max_skew: 1,
        topology_key: labels::ZONE.to_owned(),
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests;
