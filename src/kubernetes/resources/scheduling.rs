//! The scheduling fields of a member's Pod: those of the spec, or a soft spread by default.

use std::sync::Arc;

use etcd_operator_api::{EtcdMember, EtcdMemberSpec, labels};
use k8s_openapi::{
    api::core::v1::{
        Affinity, Pod, PodAffinityTerm, PodAntiAffinity, PodSpec, TopologySpreadConstraint,
        WeightedPodAffinityTerm,
    },
    apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement},
};

/// The highest weight that Kubernetes allows.
pub(super) const WEIGHT: i32 = 100;

/// The part of a Pod's spec that the scheduler reads.
///
/// Without affinity and spreading of the user's own, members prefer nodes and zones that have no other
/// member of the cluster. Only prefer: a hard rule would leave a member Pending on a small
/// Kubernetes. If the spec sets either field, it is used unchanged.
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
    if pod.affinity.is_none() && pod.topology_spread_constraints.is_none() {
        pod.affinity = Some(anti_affinity(&spec.cluster_name));
        pod.topology_spread_constraints = Some(vec![over_zones(spec)]);
    }
    pod
}

/// Makes a successor prefer a zone without a member that stays. A spread over zones also counts the members that are being
/// replaced, so it alone could leave a quorum in one zone.
pub(crate) fn prefer_vacated_zone(
    pod: &mut Pod,
    member: &EtcdMember,
    all: &[Arc<EtcdMember>],
    replaces_volumes: bool,
) {
    let Some(pod) = &mut pod.spec else { return };
    let is_replaced = |other: &&Arc<EtcdMember>| {
        other.metadata.deletion_timestamp.is_some()
            || (replaces_volumes && other.spec.storage != member.spec.storage)
    };
    let staying: Vec<String> = all
        .iter()
        .filter(|other| !is_replaced(other))
        .filter_map(|other| other.metadata.name.clone())
        .collect();
    let spreads =
        pod.topology_spread_constraints.iter().flatten().any(|spread| spread.topology_key == labels::ZONE);
    if !(1..all.len()).contains(&staying.len())
        || !spreads
        || member.status.as_ref().is_some_and(|status| status.is_voter)
    {
        return;
    }
    // By name, because the scheduler also applies this Pod's terms to later Pods.
    let stays = LabelSelectorRequirement {
        key: labels::COMPONENT.to_owned(),
        operator: "In".to_owned(),
        values: Some(staying),
    };
    let label_selector = siblings(&member.spec.cluster_name)
        .map(|all| LabelSelector { match_expressions: Some(vec![stays]), ..all });
    let pod_affinity_term =
        PodAffinityTerm { label_selector, topology_key: labels::ZONE.to_owned(), ..Default::default() };
    let anti = pod.affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_default();
    let preferred = anti.preferred_during_scheduling_ignored_during_execution.get_or_insert_default();
    // It must outweigh the preferences of both Pods for a node of their own, because the zone may have only one.
    preferred.extend(std::iter::repeat_n(WeightedPodAffinityTerm { weight: WEIGHT, pod_affinity_term }, 3));
}

pub(super) fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

/// Selects only the members' Pods: helper Pods do not have this label.
fn siblings(cluster: &str) -> Option<LabelSelector> {
    let match_labels = Some(labels::cluster_selector(cluster));
    Some(LabelSelector { match_labels, ..Default::default() })
}

pub(super) fn anti_affinity(cluster: &str) -> Affinity {
    let term = PodAffinityTerm {
        label_selector: siblings(cluster),
        topology_key: labels::HOSTNAME.to_owned(),
        ..Default::default()
    };
    let preferred = vec![WeightedPodAffinityTerm { weight: WEIGHT, pod_affinity_term: term }];
    Affinity {
        pod_anti_affinity: Some(PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(preferred),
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
