//! The scheduling fields of a member's Pod.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdClusterSpec, ObservedClusterSpec};
use serde_json::{Value, json};

use super::*;

fn scheduled(spec: Value) -> Value {
    let mut all = json!({"version": "3.6.16"});
    all.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    let spec: EtcdClusterSpec = serde_json::from_value(all).unwrap();
    let target = ObservedClusterSpec::from(&spec);
    let member = EtcdMember::new("db-x7k2p", EtcdMemberSpec::from_target("db", "t", &target));
    let mut pod = serde_json::to_value(scheduling(&member)).unwrap();
    // The containers are not the scheduler's, and always written.
    pod.as_object_mut().unwrap().remove("containers");
    pod
}

fn siblings() -> Value {
    json!({"matchLabels": {"etcd-operator.cozystack.io/cluster": "db"}})
}

#[test]
fn without_a_word_of_the_user_members_prefer_nodes_and_zones_of_their_own() {
    let wanted = json!({
        "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{
            "weight": 100,
            "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname", "labelSelector": siblings()}}]}},
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone",
            "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": siblings()}],
    });
    assert_eq!(scheduled(json!({})), wanted);
    assert_eq!(scheduled(json!({"topologySpreadConstraints": []})), wanted, "an empty list says nothing");
}

fn term(key: &str, selector: &Value) -> Value {
    json!({"topologyKey": key, "labelSelector": selector})
}

fn moves_voters(spec: &Value) -> bool {
    let mut all = spec.clone();
    all["version"] = json!("3.6.16");
    let spec: EtcdClusterSpec = serde_json::from_value(all).unwrap();
    let metadata = spec.additional_metadata.as_ref();
    Spreading::of("db", metadata, spec.affinity.as_ref(), &spec.topology_spread_constraints).moves_voters
}

#[test]
fn choosing_a_node_pool_or_a_place_beside_other_pods_keeps_the_spreading() {
    let pool = json!({REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [{"key": "pool", "operator": "Exists"}]}]}});
    let others = json!({REQUIRED: [term(labels::HOSTNAME, &json!({"matchLabels": {"app": "kafka"}}))]});
    let plain = scheduled(json!({}));
    for affinity in [
        json!({}),
        json!({"nodeAffinity": pool}),
        json!({"podAffinity": others}),
        json!({"podAntiAffinity": others}),
        // The placeholders of many charts.
        json!({"nodeAffinity": pool, "podAffinity": {}, "podAntiAffinity": {}}),
    ] {
        let spec = json!({ "affinity": affinity });
        let mut wanted = spec.clone();
        wanted["affinity"]["podAntiAffinity"][PREFERRED] =
            plain["affinity"]["podAntiAffinity"][PREFERRED].clone();
        wanted["topologySpreadConstraints"] = plain["topologySpreadConstraints"].clone();
        assert_eq!(scheduled(spec.clone()), wanted);
        assert!(moves_voters(&spec), "{spec}");
    }
}

#[test]
fn a_rule_about_zones_keeps_the_members_on_nodes_of_their_own() {
    let spread = json!({"maxSkew": 1, "topologyKey": labels::ZONE, "whenUnsatisfiable": "ScheduleAnyway"});
    let in_one_zone = json!({"podAffinity": {REQUIRED: [term(labels::ZONE, &siblings())]}});
    for spec in [json!({ "topologySpreadConstraints": [spread] }), json!({ "affinity": in_one_zone })] {
        let mut wanted = spec.clone();
        wanted["affinity"]["podAntiAffinity"] = scheduled(json!({}))["affinity"]["podAntiAffinity"].clone();
        assert_eq!(scheduled(spec.clone()), wanted);
        assert!(moves_voters(&spec), "{spec}");
    }
}

#[test]
fn a_users_own_statement_about_spreading_wins() {
    let apart = |selector: &Value| json!({"podAntiAffinity": {REQUIRED: [term("rack", selector)]}});
    let over_nodes = |skew: i32| json!([{"maxSkew": skew, "topologyKey": labels::HOSTNAME, "whenUnsatisfiable": "DoNotSchedule"}]);
    for (spec, moves) in [
        (json!({"affinity": apart(&siblings())}), true),
        (json!({"topologySpreadConstraints": over_nodes(1)}), true),
        (json!({"topologySpreadConstraints": over_nodes(2)}), false),
        (json!({"affinity": {"podAffinity": {REQUIRED: [term(labels::HOSTNAME, &siblings())]}}}), false),
    ] {
        assert_eq!((scheduled(spec.clone()), moves_voters(&spec)), (spec, moves));
    }
    let affinity = apart(&json!({"matchLabels": {"team": "a"}}));
    let by_own_label = json!({"affinity": affinity, "additionalMetadata": {"labels": {"team": "a"}}});
    assert_eq!(scheduled(by_own_label), json!({ "affinity": affinity }));
}

#[test]
fn priority_tolerations_and_nodes_reach_the_pod_and_keep_the_spreading() {
    let plain = scheduled(json!({}));
    let spec = json!({
        "priorityClassName": "tenant-critical",
        "tolerations": [{"key": "etcd", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}],
        "nodeSelector": {"disk": "nvme"},
    });
    let mut pod = scheduled(spec.clone());
    for (key, value) in spec.as_object().unwrap() {
        assert_eq!(&pod[key], value);
        pod.as_object_mut().unwrap().remove(key);
    }
    assert_eq!(pod, plain);
    assert_eq!(scheduled(json!({"tolerations": [], "nodeSelector": {}})), plain);
}

#[test]
fn only_the_members_pods_are_kept_apart() {
    let member =
        EtcdMemberSpec::from_target("db", "t", &ObservedClusterSpec::from(&EtcdClusterSpec::new("3.6.16")));
    let selector = super::siblings(&member.cluster_name).unwrap().match_labels.unwrap();
    let matches = |labels: &BTreeMap<String, String>| selector.iter().all(|(k, v)| labels.get(k) == Some(v));
    assert!(matches(&labels::for_member("db", "db-x7k2p")));
    assert!(!matches(&labels::for_member("db2", "db2-x7k2p")), "another cluster's");
    // What a helper Job of this cluster may carry: everything but the label that selectors use.
    let mut helper = labels::for_cluster("db");
    helper.remove(labels::CLUSTER);
    assert!(!matches(&helper));
}

const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Like [`scheduled`], for the successor of the member `leaves`.
fn placed(spec: Value, staying: &[&str], needs_own_node: bool) -> Value {
    let mut spec = scheduled(spec);
    spec["containers"] = json!([]);
    let mut pod: Pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
    let staying = staying.iter().copied().map(MemberName::from).collect();
    place_successor(&mut pod, "db", &Successor { staying, leaving: vec!["leaves".into()], needs_own_node });
    let mut spec = json!(pod.spec);
    spec.as_object_mut().unwrap().remove("containers");
    spec
}

fn siblings_by_name(operator: &str, name: &str) -> Value {
    let mut selector = siblings();
    selector["matchExpressions"] =
        json!([{"key": labels::COMPONENT, "operator": operator, "values": [name]}]);
    selector
}

fn spread_over_racks(when: &str, selector: &Value) -> Value {
    json!({"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": when, "labelSelector": selector})
}

#[test]
fn a_successor_avoids_the_members_that_stay_by_every_key_of_the_spread() {
    let racks =
        [spread_over_racks("DoNotSchedule", &siblings()), spread_over_racks("ScheduleAnyway", &siblings())];
    for (spec, own, keys) in [
        (json!({}), 1, vec![labels::HOSTNAME, labels::ZONE]),
        (json!({ "topologySpreadConstraints": racks }), 1, vec![labels::HOSTNAME, "rack"]),
    ] {
        let term = |key: &str| {
            let term = json!({"topologyKey": key, "labelSelector": siblings_by_name("In", "stays")});
            vec![json!({"weight": 100, "podAffinityTerm": term}); 3]
        };
        let wanted: Vec<Value> = keys.into_iter().flat_map(term).collect();
        let pod = placed(spec, &["stays"], false);
        let anti = &pod["affinity"]["podAntiAffinity"];
        assert_eq!(anti[PREFERRED].as_array().unwrap()[own..], wanted[..]);
        assert_eq!(anti.get(REQUIRED), None);
    }
}

#[test]
fn a_hard_spread_does_not_count_the_members_that_leave() {
    let apart = json!({"podAntiAffinity": {REQUIRED: [term("row", &siblings())]}});
    let of = |spread: &Value| json!({"affinity": apart, "topologySpreadConstraints": [spread]});
    let hard = spread_over_racks("DoNotSchedule", &siblings());
    let wanted = spread_over_racks("DoNotSchedule", &siblings_by_name("NotIn", "leaves"));
    assert_eq!(placed(of(&hard), &[], false), of(&wanted));

    let mut by_own_label = hard;
    by_own_label["matchLabelKeys"] = json!([labels::COMPONENT]);
    for unchanged in [
        spread_over_racks("ScheduleAnyway", &siblings()),
        spread_over_racks("DoNotSchedule", &json!({})),
        json!({"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}),
        by_own_label,
    ] {
        assert_eq!(placed(of(&unchanged), &[], false), of(&unchanged));
    }
}

// Karpenter adds no node for a Pod with `matchFields` or a host name in its node affinity.
#[test]
fn a_successor_that_needs_its_own_node_gets_a_hard_spread_and_no_node_affinity() {
    let own_node = json!({"maxSkew": 1, "minDomains": i32::MAX, "topologyKey": labels::HOSTNAME,
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": siblings_by_name("NotIn", "leaves")});
    let terms = json!([{"matchExpressions": [{"key": "pool", "operator": "Exists"}]}]);
    let soft = json!({"maxSkew": 1, "topologyKey": labels::HOSTNAME, "whenUnsatisfiable": "ScheduleAnyway"});
    for spec in [
        json!({}),
        json!({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}}),
        json!({"topologySpreadConstraints": [soft, spread_over_racks("DoNotSchedule", &siblings())]}),
    ] {
        let mut wanted = placed(spec.clone(), &["stays"], false);
        let mut spreads = wanted["topologySpreadConstraints"].as_array().cloned().unwrap_or_default();
        spreads.push(own_node.clone());
        wanted["topologySpreadConstraints"] = json!(spreads);
        assert_eq!(placed(spec, &["stays"], true), wanted);
    }
    assert_eq!(placed(json!({}), &[], true), scheduled(json!({})), "no member stays");
}

#[test]
fn a_users_hard_spread_over_nodes_is_neither_repeated_nor_replaced() {
    let spec = json!({"topologySpreadConstraints": [{"maxSkew": 2, "topologyKey": labels::HOSTNAME,
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": siblings()}]});
    let mut wanted = placed(spec.clone(), &["stays"], false);
    wanted["affinity"]["podAntiAffinity"][REQUIRED] =
        json!([{"topologyKey": labels::HOSTNAME, "labelSelector": siblings_by_name("In", "stays")}]);
    assert_eq!(placed(spec, &["stays"], true), wanted);
}
