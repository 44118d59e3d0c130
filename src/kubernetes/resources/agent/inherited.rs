//! What a helper Pod inherits from the members. It must be admitted and scheduled wherever they are, and never be mistaken
//! for a member.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, ObservedClusterSpec, labels};
use k8s_openapi::{
    api::core::v1::{Affinity, Pod, PodAffinityTerm, PodReadinessGate, WeightedPodAffinityTerm},
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use kube::{
    ResourceExt as _,
    core::{Selector, SelectorExt as _},
};

use crate::resources::{
    scheduling::{WEIGHT, some},
    security_context,
};

type Labels = BTreeMap<String, String>;

/// A readiness gate that is never set. A user's own Service or PDB may select by a label of `additionalMetadata`. A Pod that
/// is never Ready gets no traffic from the Service, and does not count as healthy for the PDB.
const NEVER_READY: &str = "etcd-operator.cozystack.io/serves-clients";
/// These annotations name a member's container, and the API server refuses a Pod that lacks it.
const APPARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Makes `pod` a helper Pod of a cluster with the member spec `members`. Of their affinity it gets only the node affinity.
pub(super) fn inherit(pod: &mut Pod, cluster: &str, members: &ObservedClusterSpec) {
    pod.metadata.labels = Some(helper_labels(cluster, members));
    pod.annotations_mut().retain(|key, _| !key.starts_with(APPARMOR));
    let spec = pod.spec.get_or_insert_default();
    spec.restart_policy = Some("OnFailure".to_owned());
    spec.termination_grace_period_seconds = Some(10);
    spec.readiness_gates = Some(vec![PodReadinessGate { condition_type: NEVER_READY.to_owned() }]);
    spec.security_context = Some(security_context(members.pod_security_context.as_ref()));
    spec.image_pull_secrets = some(members.image_pull_secrets.clone());
    spec.priority_class_name.clone_from(&members.priority_class_name);
    spec.tolerations = some(members.tolerations.clone());
    spec.node_selector = (!members.node_selector.is_empty()).then(|| members.node_selector.clone());
    if let Some(nodes) = members.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone()) {
        spec.affinity.get_or_insert_default().node_affinity = Some(nodes);
    }
}

fn selects(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    selector.and_then(|s| Selector::try_from(s.clone()).ok()).is_some_and(|selector| selector.matches(labels))
}

/// The user's labels, without as many as it takes to escape the members' hard anti-affinity and spread constraints. These work
/// in both directions: a Pod that they select is kept off the nodes of members, and keeps members off its own.
fn helper_labels(cluster: &str, members: &ObservedClusterSpec) -> Labels {
    let own = labels::for_helper(cluster);
    let extra = members.additional_metadata.clone().unwrap_or_default();
    let mut all = labels::merged(own.clone(), &extra.labels);
    let anti = members.affinity.iter().filter_map(|affinity| affinity.pod_anti_affinity.as_ref());
    let terms =
        anti.flat_map(|anti| anti.required_during_scheduling_ignored_during_execution.iter().flatten());
    let spread =
        members.topology_spread_constraints.iter().filter(|c| c.when_unsatisfiable == "DoNotSchedule");
    let selectors =
        terms.map(|term| term.label_selector.as_ref()).chain(spread.map(|c| c.label_selector.as_ref()));
    for selector in selectors {
        let escapes = |key: &&String| {
            let mut rest = all.clone();
            rest.remove(*key);
            !own.contains_key(*key) && selects(selector, &all) && !selects(selector, &rest)
        };
        if let Some(key) = all.keys().find(escapes).cloned() {
            all.remove(&key);
        }
    }
    all
}

/// Whether the cluster's label on this helper Pod might keep a member off its node. A spread constraint can only while a member
/// lacks its Pod.
pub(crate) fn would_repel_members(pod: &Pod, cluster: &EtcdCluster) -> bool {
    if cluster.status.as_ref().is_none_or(|status| status.ready_members < cluster.spec.replicas) {
        return true;
    }
    let mut labelled = pod.labels().clone();
    labelled.extend(labels::cluster_selector(&cluster.name_any()));
    let anti = cluster.spec.affinity.iter().filter_map(|affinity| affinity.pod_anti_affinity.as_ref());
    anti.flat_map(|anti| anti.required_during_scheduling_ignored_during_execution.iter().flatten())
        .any(|term| selects(term.label_selector.as_ref(), &labelled))
}

/// Adapts the affinity of a member, which has `member_labels`, to the Pod that restores its volume. That Pod decides where the
/// volume is bound, so the rules stay. Only those about the cluster's own members become preferences, because the restored
/// member starts as the only one.
pub(super) fn relax(affinity: &mut Affinity, cluster: &str, member_labels: &Labels) {
    if let Some(anti_affinity) = &mut affinity.pod_anti_affinity {
        prefer(
            &mut anti_affinity.required_during_scheduling_ignored_during_execution,
            &mut anti_affinity.preferred_during_scheduling_ignored_during_execution,
            |term| is_about(term, cluster),
        );
    }
    if let Some(near) = &mut affinity.pod_affinity {
        // The scheduler waives such a rule for the first Pod only if the rule selects that Pod.
        prefer(
            &mut near.required_during_scheduling_ignored_during_execution,
            &mut near.preferred_during_scheduling_ignored_during_execution,
            |term| selects(term.label_selector.as_ref(), member_labels),
        );
    }
}

fn prefer(
    required: &mut Option<Vec<PodAffinityTerm>>,
    preferred: &mut Option<Vec<WeightedPodAffinityTerm>>,
    only_preferred: impl Fn(&PodAffinityTerm) -> bool,
) {
    let (soft, hard): (Vec<_>, Vec<_>) = required.take().into_iter().flatten().partition(only_preferred);
    *required = some(hard);
    for pod_affinity_term in soft {
        preferred.get_or_insert_default().push(WeightedPodAffinityTerm { weight: WEIGHT, pod_affinity_term });
    }
}

/// Whether the term selects Pods of this cluster only.
fn is_about(term: &PodAffinityTerm, cluster: &str) -> bool {
    let Some(selector) = &term.label_selector else { return false };
    let names_it =
        |key: &str, value: &str| [labels::CLUSTER, labels::INSTANCE].contains(&key) && value == cluster;
    let by_label = selector.match_labels.iter().flatten().any(|(key, value)| names_it(key, value));
    let by_expression = selector.match_expressions.iter().flatten().any(|rule| {
        rule.operator == "In" && rule.values.iter().flatten().all(|value| names_it(&rule.key, value))
    });
    (by_label || by_expression)
        && term.namespace_selector.is_none()
        && term.namespaces.as_ref().is_none_or(Vec::is_empty)
}
