use etcd_operator_api::{EtcdClusterSpec, labels};
use serde_json::{Value, json};

use super::*;

fn node(name: &str, spec: Value) -> Node {
    let metadata = json!({"name": name, "labels": {labels::ZONE: "z", "cores": "8"}});
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
}

fn target(mut spec: Value) -> ObservedClusterSpec {
    spec["version"] = json!("3.6.16");
    ObservedClusterSpec::from(&serde_json::from_value::<EtcdClusterSpec>(spec).unwrap())
}

#[test]
fn only_a_taint_that_retires_a_node_makes_it_unschedulable() {
    let tolerations = json!([{"key": "a", "value": "x", "effect": "NoSchedule"}, {"key": "b", "operator": "Exists"}, {"key": "c"}]);
    let placement = Placement::of(&target(json!({"tolerations": tolerations})));
    for (key, effect, unschedulable, usable) in [
        ("a", "NoSchedule", false, true),
        ("a", "NoExecute", true, false),
        ("b", "NoExecute", false, true),
        ("c", "NoSchedule", true, false),
        ("d", "PreferNoSchedule", false, true),
        ("node.kubernetes.io/unschedulable", "NoSchedule", true, false),
        ("node.kubernetes.io/out-of-service", "NoExecute", true, false),
        ("node.kubernetes.io/unreachable", "NoExecute", false, false),
        ("node.cloudprovider.kubernetes.io/shutdown", "NoSchedule", false, false),
    ] {
        let facts =
            NodeFacts::of(node("n", json!({"taints": [{"key": key, "value": "x", "effect": effect}]})));
        let found = (placement.view("n", Some(&facts)).unschedulable, placement.can_use("n", &facts));
        assert_eq!(found, (unschedulable, usable), "{key}:{effect}");
    }
}

#[test]
fn only_a_node_that_is_deleted_or_not_ready_is_down() {
    let placement = Placement::of(&target(json!({})));
    let is_down = |node: Option<Node>| placement.view("n", node.map(NodeFacts::of).as_ref()).down;
    let retired = node("n", json!({"unschedulable": true, "taints": [{"key": "a", "effect": "NoExecute"}]}));
    let status =
        serde_json::from_value(json!({"conditions": [{"type": "Ready", "status": "Unknown"}]})).unwrap();
    let silent = Node { status, ..node("n", json!({})) };
    assert_eq!([Some(retired), Some(silent), None].map(is_down), [false, true, true]);
}

#[test]
fn selectors_match_as_in_the_scheduler() {
    let fits = |spec| Placement::of(&target(spec)).can_use("n", &NodeFacts::of(node("n", json!({}))));
    assert!(fits(json!({"nodeSelector": {"cores": "8"}})));
    assert!(!fits(json!({"nodeSelector": {"core": "8"}})));
    for (kind, key, operator, value, expected) in [
        ("matchExpressions", "cores", "In", "8", true),
        ("matchExpressions", "disk", "NotIn", "8", true),
        ("matchExpressions", "disk", "Exists", "", false),
        ("matchExpressions", "disk", "DoesNotExist", "", true),
        ("matchExpressions", "cores", "Gt", "8", false),
        ("matchExpressions", "cores", "Lt", "10", true),
        ("matchFields", "metadata.name", "NotIn", "n", false),
    ] {
        let terms = json!([{}, {kind: [{"key": key, "operator": operator, "values": [value]}]}]);
        let required =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        assert_eq!(fits(json!({"affinity": {"nodeAffinity": required}})), expected, "{key} {operator}");
    }
}

#[test]
fn a_cluster_is_woken_only_when_its_view_changes() {
    let key = ClusterKey { namespace: "ns".into(), name: "db".into(), uid: "u".into() };
    let view = |nodes: &mut Nodes| {
        let view = nodes.view(&key, &target(json!({"replicas": 1})), vec![("m".into(), "a".into())])?;
        Some((view.of_members.values().any(|node| node.unschedulable), view.usable_nodes, view.usable_zones))
    };
    let list = |nodes: &mut Nodes, names: &[&str]| {
        let mut unlisted = HashSet::new();
        nodes.handle(watcher::Event::Init, &mut unlisted);
        for name in names {
            nodes.handle(watcher::Event::InitApply(node(name, json!({}))), &mut unlisted);
        }
        !nodes.handle(watcher::Event::InitDone, &mut unlisted).is_empty()
    };
    let mut nodes = Nodes::default();
    assert_eq!(view(&mut nodes), None);
    assert!(list(&mut nodes, &["a", "b", "c", "d"]));
    assert_eq!(view(&mut nodes), Some((false, 2, 1)));
    for (name, cordoned, woken) in
        [("a", false, 0), ("d", true, 0), ("a", true, 1), ("c", true, 1), ("a", false, 1)]
    {
        assert_eq!(
            nodes.put(name, Some(node(name, json!({"unschedulable": cordoned})))).len(),
            woken,
            "{name}"
        );
    }
    assert!(list(&mut nodes, &["b"]));
    assert_eq!(view(&mut nodes), Some((true, 1, 1)), "a Node that a list lacks is deleted");
}
