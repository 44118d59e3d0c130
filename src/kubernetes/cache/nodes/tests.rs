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
fn a_node_that_comes_to_match_a_paused_target_wakes_its_cluster() {
    let key = ClusterKey { namespace: "ns".into(), name: "db".into(), uid: "u".into() };
    let paused = target(json!({"replicas": 1, "nodeSelector": {"pool": "new"}}));
    let mut nodes = Nodes::default();
    nodes.set_synced(true);
    ["a", "b"].into_iter().for_each(|name| _ = nodes.put(name, Some(node(name, json!({})))));
    assert!(!nodes.view(&key, &target(json!({"replicas": 1})), vec![]).unwrap().none_for_target);
    assert!(nodes.lacks_node_for(&key, &paused));
    let mut new = node("c", json!({}));
    new.labels_mut().insert("pool".into(), "new".into());
    assert_eq!((nodes.put("c", Some(new)).len(), nodes.lacks_node_for(&key, &paused)), (1, false));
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

/// The view of two members on node `a`, whose volume is `pv`. The second member's Node is `last`.
fn searched(nodes: &mut Nodes, key: &ClusterKey, last: &str) -> NodesView {
    let members = vec![("m".into(), "a".into()), ("n".into(), last.into())];
    let mut view = nodes.view(key, &target(json!({"replicas": 3})), members).unwrap();
    let crowded = if last == "a" { vec!["n".into()] } else { vec![] };
    let search = Search { crowded, taken: vec!["a".into(), "b".into()], ..Search::default() };
    nodes.search(key, &mut view, &search, |_| Some("pv".into()));
    view
}

fn volume(spec: Value) -> Volume {
    Volume::of(serde_json::from_value(json!({ "spec": spec })).unwrap())
}

fn local(to: &str) -> Volume {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [to]}]});
    volume(json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}))
}

#[test]
fn a_volume_is_read_only_if_a_node_is_free_and_tells_where_its_member_can_go() {
    let key = ClusterKey { namespace: "ns".into(), name: "db".into(), uid: "u".into() };
    let mut nodes = Nodes { synced: true, ..Nodes::default() };
    for name in ["a", "b", "c"] {
        nodes.put(name, Some(node(name, json!({"unschedulable": name == "c"}))));
    }
    let view = searched(&mut nodes, &key, "a");
    assert_eq!((view.free, view.volumes.len()), (vec![], 0));
    assert_eq!(nodes.put("c", Some(node("c", json!({})))).len(), 1);
    let view = searched(&mut nodes, &key, "a");
    assert_eq!((view.volumes.get(&"n".into()), view.free), (Some(&Reach::Reading), vec!["c".to_owned()]));
    for (read, free) in [
        (volume(json!({})), vec!["c".to_owned()]),
        (local("a"), vec![]),
        (volume(json!({"hostPath": {"path": "/data"}})), vec![]),
    ] {
        assert_eq!(nodes.put_volume(&key, "pv", read).len(), 1);
        assert_eq!(searched(&mut nodes, &key, "a").volumes[&"n".into()], Reach::Somewhere { free });
    }
    nodes.put_volume(&key, "pv", Volume::Unreadable(tokio::time::Instant::now()));
    assert!(searched(&mut nodes, &key, "a").volumes.is_empty());
}

#[test]
fn a_volume_is_nowhere_only_while_no_node_at_all_can_mount_it() {
    let key = ClusterKey { namespace: "ns".into(), name: "db".into(), uid: "u".into() };
    let mut nodes = Nodes { synced: true, ..Nodes::default() };
    nodes.put("a", Some(node("a", json!({}))));
    assert!(searched(&mut nodes, &key, "gone").of_members[&"n".into()].deleted);
    nodes.put_volume(&key, "pv", local("other"));
    assert_eq!(searched(&mut nodes, &key, "gone").volumes[&"n".into()], Reach::Nowhere);
    let not_ready = Node { status: None, ..node("other", json!({})) };
    assert_eq!(nodes.put("other", Some(not_ready)).len(), 1);
    assert_eq!(searched(&mut nodes, &key, "gone").volumes[&"n".into()], Reach::Somewhere { free: vec![] });
}
