//! What the cache keeps of a Node, and whether members can run there.

use std::{cmp::Ordering, collections::BTreeMap};

use etcd_operator_api::{ObservedClusterSpec, labels};
use etcd_operator_core::nodes::NodeView;
use k8s_openapi::{
    api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Taint, Toleration},
    apimachinery::pkg::apis::meta::v1::Time,
};

const CORDONED: &str = "node.kubernetes.io/unschedulable";

/// The part of a Node that decisions need. A heartbeat does not change it.
#[derive(Debug, PartialEq)]
pub(super) struct NodeFacts {
    /// `key=value` with commas between them. A map would take three times the memory.
    labels: Box<str>,
    pub(super) zone: Option<String>,
    /// Those that keep Pods away, including a cordon.
    pub(super) taints: Vec<Taint>,
    ready: bool,
    deleting: bool,
    pub(super) created: Option<Time>,
}

impl NodeFacts {
    pub(super) fn of(node: Node) -> Self {
        let (all, spec) = (node.metadata.labels.unwrap_or_default(), node.spec.unwrap_or_default());
        let mut taints = spec.taints.unwrap_or_default();
        taints.retain(|taint| taint.effect != "PreferNoSchedule");
        // The taint of a cordon follows the field with a delay.
        if spec.unschedulable == Some(true) {
            taints.push(Taint { key: CORDONED.into(), effect: "NoSchedule".into(), ..Taint::default() });
        }
        let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
        Self {
            labels: labels::as_text(&all).into(),
            zone: all.get(labels::ZONE).cloned(),
            taints,
            ready: conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True"),
            deleting: node.metadata.deletion_timestamp.is_some(),
            created: node.metadata.creation_timestamp,
        }
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels.split(',').find_map(|label| label.strip_prefix(key)?.strip_prefix('='))
    }
}

/// What a target requires of a node.
#[derive(Debug, PartialEq)]
pub(super) struct Placement {
    selector: BTreeMap<String, String>,
    affinity: Option<NodeSelector>,
    tolerations: Vec<Toleration>,
}

impl Placement {
    pub(super) fn of(target: &ObservedClusterSpec) -> Self {
        let affinity = target.affinity.as_ref().and_then(|all| all.node_affinity.as_ref());
        Self {
            selector: target.node_selector.clone(),
            affinity: affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.clone()),
            tolerations: target.tolerations.clone(),
        }
    }

    /// Whether the node could take a new member, if it has room.
    pub(super) fn can_use(&self, name: &str, node: &NodeFacts) -> bool {
        node.ready
            && !node.deleting
            && node.taints.iter().all(|taint| self.tolerates(taint))
            && self.selector.iter().all(|(key, value)| node.label(key) == Some(value.as_str()))
            && self.affinity.as_ref().is_none_or(|affinity| selects(affinity, name, node))
    }

    /// The view of a member's node. `None` is a deleted Node.
    pub(super) fn view(&self, name: &str, node: Option<&NodeFacts>) -> NodeView {
        let repels = |taint: &Taint| !is_condition(&taint.key) && !self.tolerates(taint);
        NodeView {
            name: name.to_owned(),
            zone: node.and_then(|node| node.zone.clone()),
            unschedulable: node.is_none_or(|node| node.deleting || node.taints.iter().any(repels)),
            down: node.is_none_or(|node| !node.ready),
            deleted: node.is_none(),
        }
    }

    fn tolerates(&self, taint: &Taint) -> bool {
        let covers = |field: Option<&str>, of: &str| field.is_none_or(|text| text.is_empty() || text == of);
        let value = taint.value.as_deref().unwrap_or_default();
        self.tolerations.iter().any(|toleration| {
            let wanted = toleration.value.as_deref().unwrap_or_default();
            covers(toleration.key.as_deref(), &taint.key)
                && covers(toleration.effect.as_deref(), &taint.effect)
                && match toleration.operator.as_deref().unwrap_or_default() {
                    "Exists" => true,
                    "" | "Equal" => value == wanted,
                    operator => compares(value, operator, wanted),
                }
        })
    }
}

/// Whether the taint reports a state that may pass, as in a reboot, and not a decision to retire the node.
fn is_condition(key: &str) -> bool {
    match key.split_once('/') {
        Some(("node.kubernetes.io", name)) => !matches!(name, "unschedulable" | "out-of-service"),
        Some(("node.cloudprovider.kubernetes.io", name)) => matches!(name, "shutdown" | "uninitialized"),
        _ => false,
    }
}

pub(super) fn selects(selector: &NodeSelector, name: &str, node: &NodeFacts) -> bool {
    selector.node_selector_terms.iter().any(|term| fits(term, name, node))
}

/// As in the scheduler, an empty term selects nothing, and the only field is the name.
fn fits(term: &NodeSelectorTerm, name: &str, node: &NodeFacts) -> bool {
    let by_label = term.match_expressions.iter().flatten().map(|rule| holds(rule, node.label(&rule.key)));
    let by_name = term.match_fields.iter().flatten().map(|rule| holds(rule, Some(name)));
    let mut results = by_label.chain(by_name).peekable();
    results.peek().is_some() && results.all(|result| result)
}

fn holds(rule: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = rule.values.as_deref().unwrap_or_default();
    let is_listed = values.iter().any(|listed| Some(listed.as_str()) == value);
    match rule.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        operator => value.zip(values.first()).is_some_and(|(value, limit)| compares(value, operator, limit)),
    }
}

fn compares(value: &str, operator: &str, limit: &str) -> bool {
    let (Ok(value), Ok(limit)) = (value.parse::<i64>(), limit.parse::<i64>()) else { return false };
    matches!((operator, value.cmp(&limit)), ("Gt", Ordering::Greater) | ("Lt", Ordering::Less))
}
