//! Specs that are written differently and mean the same, and those that do not.

use std::collections::BTreeSet;

use etcd_operator_api::EtcdClusterSpec;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;

use super::*;

fn of(fields: &Value) -> Target {
    let mut spec = json!({"version": "3.6.16"});
    json_patch::merge(&mut spec, fields);
    let spec: EtcdClusterSpec = serde_json::from_value(spec).unwrap();
    target(&ObservedClusterSpec::from(&spec))
}

/// Fields of a spec, each with what it can mean, and each of those in several spellings. Null is absent.
fn fields() -> Vec<(&'static str, Vec<Vec<Value>>)> {
    let anti =
        |terms: Value| json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
    let term = |selector: Value| json!({"topologyKey": "rack", "labelSelector": selector});
    let preferred =
        |terms: Value| json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}});
    let (ssd, hdd) = (
        json!({"weight": 7, "preference": {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["nvme", "ssd"]}]}}),
        json!({"weight": 1, "preference": {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["hdd"]}]}}),
    );
    let spread = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
    let mut spread_in_full = spread.clone();
    let defaults = json!({"minDomains": 1, "nodeAffinityPolicy": "Honor", "nodeTaintsPolicy": "Ignore", "matchLabelKeys": []});
    json_patch::merge(&mut spread_in_full, &defaults);
    let mut spread_wide = spread.clone();
    spread_wide["maxSkew"] = json!(2);
    let etcds_own = json!({"quotaBackendBytes": 0, "autoCompactionMode": "periodic", "autoCompactionRetention": "0",
        "heartbeatIntervalMs": 100, "electionTimeoutMs": 1000, "maxRequestBytes": 1_572_864, "maxTxnOps": 128,
        "maxSnapshots": 5, "logLevel": "info", "metrics": "basic"});
    vec![
        ("version", vec![vec![json!("3.6.16")], vec![json!("3.6.17")]]),
        (
            "storage",
            vec![
                vec![
                    Value::Null,
                    json!({}),
                    json!({"size": "1Gi", "medium": ""}),
                    json!({"size": "1024Mi"}),
                    json!({"size": 1_073_741_824}),
                ],
                vec![json!({"size": "1G"}), json!({"size": "1000M"})],
                vec![json!({"storageClassName": ""})],
                vec![json!({"storageClassName": "fast"})],
            ],
        ),
        (
            "resources",
            vec![
                vec![
                    Value::Null,
                    json!({}),
                    json!({"requests": {}, "limits": {}, "claims": []}),
                    json!({"requests": {"cpu": "0.1", "memory": "131072Ki"}}),
                ],
                vec![json!({"requests": {"cpu": "101m", "memory": "128Mi"}})],
                vec![json!({"requests": {"cpu": "100m"}})],
                vec![
                    json!({"limits": {"memory": "1Gi"}}),
                    json!({"limits": {"memory": "1024Mi"}, "requests": {"memory": "1Gi"}}),
                ],
                vec![json!({"limits": {"memory": "1Gi"}, "requests": {"memory": "512Mi"}})],
                vec![
                    json!({"claims": [{"name": "a"}, {"name": "b"}]}),
                    json!({"claims": [{"name": "b"}, {"name": "a"}]}),
                ],
            ],
        ),
        (
            "additionalMetadata",
            vec![
                vec![
                    Value::Null,
                    json!({}),
                    json!({"labels": {}, "annotations": {}}),
                    json!({"labels": {"etcd-operator.cozystack.io/role": "voter"}}),
                ],
                vec![json!({"labels": {"team": ""}})],
                vec![json!({"annotations": {"team": ""}})],
                vec![json!({"labels": {"team": "a"}})],
            ],
        ),
        (
            "affinity",
            vec![
                vec![Value::Null],
                vec![json!({}), json!({"nodeAffinity": {}}), preferred(json!([]))],
                vec![preferred(json!([ssd, hdd])), preferred(json!([hdd, ssd]))],
                vec![preferred(json!([ssd]))],
                vec![anti(json!([term(Value::Null)]))],
                vec![anti(json!([term(json!({}))])), anti(json!([term(json!({"matchLabels": {}}))]))],
                vec![anti(json!([term(json!({"matchLabels": {"a": ""}}))]))],
            ],
        ),
        (
            "topologySpreadConstraints",
            vec![
                vec![Value::Null, json!([])],
                vec![json!([spread]), json!([spread_in_full])],
                vec![json!([spread_wide])],
            ],
        ),
        (
            "options",
            vec![
                vec![Value::Null, json!({}), etcds_own],
                vec![json!({"quotaBackendBytes": 1})],
                vec![json!({"heartbeatIntervalMs": 5, "maxSnapshots": 5}), json!({"heartbeatIntervalMs": 5})],
                // Without the option, a small volume gets fewer.
                vec![json!({"maxWals": 5})],
                vec![json!({"maxWals": 6})],
                vec![json!({"autoCompactionMode": "revision"})],
            ],
        ),
        (
            "imagePullSecrets",
            vec![
                vec![Value::Null, json!([])],
                vec![json!([{"name": "a"}, {"name": "b"}]), json!([{"name": "b"}, {"name": "a"}])],
                vec![json!([{"name": "a"}])],
            ],
        ),
        (
            "podSecurityContext",
            vec![
                vec![
                    Value::Null,
                    json!({"runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532, "fsGroupChangePolicy": "OnRootMismatch"}),
                ],
                vec![json!({}), json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}})],
                vec![json!({"runAsUser": 0}), json!({"runAsUser": 0, "runAsNonRoot": false})],
                vec![json!({"supplementalGroups": [1, 2]}), json!({"supplementalGroups": [2, 1]})],
            ],
        ),
        ("priorityClassName", vec![vec![Value::Null, json!("")], vec![json!("high")]]),
        (
            "tolerations",
            vec![
                vec![Value::Null, json!([])],
                vec![
                    json!([{"key": "etcd", "value": "", "effect": "NoExecute"}, {"operator": "Exists"}]),
                    json!([{"operator": "Exists", "key": ""}, {"key": "etcd", "operator": "Equal", "effect": "NoExecute"}]),
                ],
                vec![json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}])],
                vec![json!([{"operator": "Exists", "effect": "NoExecute"}])],
            ],
        ),
        (
            "nodeSelector",
            vec![
                vec![Value::Null, json!({})],
                vec![json!({"role/etcd": ""})],
                vec![json!({"role/etcd": "1"})],
            ],
        ),
    ]
}

#[test]
fn the_number_of_members_is_no_part_of_what_they_are_made_from() {
    let (three, five) = (of(&json!({})), of(&json!({"replicas": 5})));
    assert_eq!((three.replicas, five.replicas), (3, 5));
    assert_eq!(three.blueprint, five.blueprint);
}

#[test]
fn the_settings_of_helper_pods_are_no_part_of_what_members_are_made_from() {
    let settings = json!({"resources": {"limits": {"cpu": "1"}}, "proxy": {"httpsProxy": "http://proxy"}});
    assert_eq!(of(&json!({"helperPods": settings})), of(&json!({})));
}

#[test]
fn deletion_protection_is_no_part_of_what_members_are_made_from() {
    assert_eq!(of(&json!({"deletionProtection": true})), of(&json!({})));
}

/// The names of the lists, and of the maps with free keys, below `schema`.
fn names(schema: &Value, lists: &mut BTreeSet<String>, maps: &mut BTreeSet<String>) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        if field["type"] == "array" {
            lists.insert(name.clone());
        }
        if field["additionalProperties"].is_object() {
            maps.insert(name.clone());
        }
        names(field, lists, maps);
        names(&field["items"], lists, maps);
    }
}

#[test]
fn every_list_that_members_are_made_from_is_a_set_and_every_map_is_known() {
    let crd = json!(etcd_operator_api::crds().unwrap()[0]);
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
    let (mut lists, mut maps) = (BTreeSet::new(), BTreeSet::new());
    names(&schema["properties"]["observed"], &mut lists, &mut maps);
    // A new one here: if its order means something, `normalize` must keep it.
    let sets = [
        "cipherSuites",
        "claims",
        "imagePullSecrets",
        "matchExpressions",
        "matchFields",
        "matchLabelKeys",
        "mismatchLabelKeys",
        "namespaces",
        "nodeSelectorTerms",
        "preferredDuringSchedulingIgnoredDuringExecution",
        "requiredDuringSchedulingIgnoredDuringExecution",
        "supplementalGroups",
        "sysctls",
        "tolerations",
        "topologySpreadConstraints",
        "values",
    ];
    assert_eq!(lists, BTreeSet::from(sets.map(str::to_owned)));
    assert_eq!(maps, BTreeSet::from(MAPS.map(str::to_owned)));
}

#[test]
fn every_option_has_a_default() {
    let crd = json!(etcd_operator_api::crds().unwrap()[0]);
    let status = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
    let options = &status["properties"]["observed"]["properties"]["options"]["properties"];
    let options = options.as_object().unwrap();
    assert!(options.len() > 5, "{options:?}");
    for name in options.keys() {
        // The default of snapshotCount depends on etcd's version.
        assert!(name == "snapshotCount" || !default(name).is_null(), "{name} has no default in meaning.rs");
    }
}

#[test]
fn the_quota_is_compared_by_itself_and_stays_in_the_digest_of_a_pod() {
    let spec = json!({"version": "3.6.16", "resources": {"requests": {"cpu": "1"}}, "options": {"quotaBackendBytes": 7}});
    let without = of(&json!({"resources": spec["resources"]})).blueprint;
    assert_eq!(of(&spec).blueprint, Blueprint { quota: 7, ..without.clone() });
    let spec: EtcdClusterSpec = serde_json::from_value(spec).unwrap();
    let with_quota = without.pod.replacen('{', r#"{"options":{"quotaBackendBytes":7},"#, 1);
    assert_eq!(pod_settings(&ObservedClusterSpec::from(&spec)), with_quota);
}

mod slow {
    use super::*;

    #[test]
    fn specs_are_equal_exactly_if_every_field_means_the_same_however_it_is_written() {
        let seed: u64 = rand::random();
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let fields = fields();
        let write = |random: &mut StdRng, meanings: &[usize]| {
            let field = |((name, values), n): (&(&str, Vec<Vec<Value>>), &usize)| {
                let spellings: &Vec<Value> = &values[*n];
                ((*name).to_owned(), spellings[random.random_range(0..spellings.len())].clone())
            };
            Value::Object(fields.iter().zip(meanings).map(field).collect())
        };
        for _ in 0..5_000 {
            let meanings: Vec<usize> =
                fields.iter().map(|(_, values)| random.random_range(0..values.len())).collect();
            let (one, same) = (write(&mut random, &meanings), write(&mut random, &meanings));
            assert_eq!(of(&one), of(&same), "{one}\n{same}");
            let n = random.random_range(0..fields.len());
            let mut others = meanings.clone();
            others[n] = (meanings[n] + random.random_range(1..fields[n].1.len())) % fields[n].1.len();
            let other = write(&mut random, &others);
            assert_ne!(of(&one).blueprint, of(&other).blueprint, "{one}\n{other}");
        }
    }
}
