//! What was released keeps working: nothing in `releases/` disappears or narrows.
//!
//! A line of a release is one fact: what it is about, then its attributes as JSON. A release has only the lines that no
//! other has. docs/contributing/development.md says how to add one.

mod compare;
mod facts;

use std::{collections::BTreeSet, env, fs, path::PathBuf};

use compare::narrowings;
use facts::{Facts, current, root};
use serde_json::{Value, json};

fn directory() -> PathBuf {
    root().join("tests/interface")
}

/// The lines of all releases.
fn released() -> BTreeSet<String> {
    let files = fs::read_dir(directory().join("releases")).unwrap();
    let texts: Vec<String> = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    texts.iter().flat_map(|text| text.lines()).map(str::to_owned).collect()
}

fn line(key: &str, attributes: &Value) -> String {
    if *attributes == json!({}) { key.to_owned() } else { format!("{key} {attributes}") }
}

fn parse(line: &str) -> (&str, Value) {
    match line.find(" {") {
        Some(at) => (&line[..at], serde_json::from_str(&line[at..]).unwrap()),
        None => (line, json!({})),
    }
}

/// What may break for a user of a release, except what `reviewed.txt` explains.
fn breaks(now: &Facts) -> BTreeSet<String> {
    let reviewed = fs::read_to_string(directory().join("reviewed.txt")).unwrap();
    let mut found = BTreeSet::new();
    for line in released() {
        let (key, old) = parse(&line);
        match now.get(key) {
            Some(new) => found.extend(narrowings(&old, new).iter().map(|what| format!("{key}: {what}"))),
            None => drop(found.insert(format!("{key}: gone"))),
        }
    }
    found.retain(|finding| !reviewed.lines().any(|line| line == finding));
    found
}

#[test]
fn nothing_that_was_released_is_gone_or_narrower() {
    let now = current(|_| {});
    let found = Vec::from_iter(breaks(&now)).join("\n");
    assert!(
        found.is_empty(),
        "give it back, or explain in tests/interface/reviewed.txt why nothing breaks:\n{found}"
    );
    if let Some(release) = env::var("RECORD_RELEASE").ok().filter(|name| !name.is_empty()) {
        let known = released();
        let known: Vec<_> = known.iter().map(|line| parse(line)).collect();
        let new = now.iter().filter(|(key, new)| !known.iter().any(|(k, old)| k == key && old == *new));
        let text: String = new.map(|(key, attributes)| line(key, attributes) + "\n").collect();
        let file = directory().join(format!("releases/{release}.txt"));
        assert!(!file.exists(), "{} is recorded already", file.display());
        fs::write(file, text).unwrap();
    }
}

/// Edits what the facts are read from, so that the readers are tested too. A null removes the key.
#[test]
fn every_planted_narrowing_is_found_and_no_widening() {
    let before = breaks(&current(|_| {}));
    let found = |pointer: &str, value: Value| {
        let pointer = pointer
            .replace("CLUSTER", "/crds/EtcdCluster/spec/versions/0")
            .replace("SPEC", "schema/openAPIV3Schema/properties/spec");
        let now = current(|sources| {
            let (parent, key) = pointer.rsplit_once('/').unwrap();
            let key = &key.replace("~1", "/");
            let parent = sources.pointer_mut(parent).unwrap_or_else(|| panic!("no {parent}"));
            let parent = parent.as_object_mut().unwrap();
            match (&value, parent.get(key).and_then(Value::as_str)) {
                (Value::Null, _) => assert!(parent.remove(key).is_some(), "no {pointer}"),
                (Value::Array(edit), Some(text)) if pointer.starts_with("/help") => {
                    let edited = text.replace(edit[0].as_str().unwrap(), edit[1].as_str().unwrap());
                    parent.insert(key.to_owned(), edited.into());
                }
                _ => drop(parent.insert(key.to_owned(), value.clone())),
            }
        });
        Vec::from_iter(breaks(&now).difference(&before).cloned()).join("\n")
    };
    for (pointer, value, message) in [
        ("/help/etcd-operator", json!(["--shards <", "--parts <"]), "etcd-operator --shards: gone"),
        ("/help/etcd-operator", json!(["WATCH_NAMESPACE=", "NAMESPACES="]), "--watch-namespace: env"),
        ("/help/etcd-operator", json!([":8081", ":9091"]), "--health-probe-bind-address: default"),
        ("/help/kubectl-etcd status", json!(["- yaml:", "- toml:"]), "status --output: enum lacks \"yaml\""),
        ("/help/kubectl-etcd status", json!(["-A, ", "    "]), "status --all-namespaces: short"),
        ("/help/kubectl-etcd status", json!(["[CLUSTER]", "<CLUSTER>"]), "status: minItems"),
        ("/help/kubectl-etcd top", Value::Null, "kubectl-etcd top: gone"),
        ("/metrics/etcd_operator_guard_verdicts_total", Value::Null, "guard_verdicts_total: gone"),
        ("/metrics/etcd_operator_actions_total/labels", json!(["action", "reason"]), "labels lacks \"name\""),
        ("/metrics/etcd_operator_clusters/kind", json!("counter"), "etcd_operator_clusters: kind"),
        ("/names/reason QuorumLost", Value::Null, "QuorumLost: gone"),
        ("/names/key etcd-operator.cozystack.io~1recover-from", Value::Null, "recover-from: gone"),
        ("/crds/EtcdDefrag", Value::Null, "EtcdDefrag/v1alpha2: gone"),
        ("CLUSTER/served", json!(false), "EtcdCluster/v1alpha2: gone"),
        ("CLUSTER/subresources/scale", Value::Null, "subresources lacks \"scale\""),
        ("CLUSTER/SPEC/properties/affinity", Value::Null, "spec.affinity: gone"),
        ("CLUSTER/SPEC/properties/replicas/maximum", json!(7), "spec.replicas: maximum is 7"),
        ("CLUSTER/SPEC/properties/replicas/minimum", json!(1), "spec.replicas: minimum is 1"),
        ("CLUSTER/SPEC/properties/replicas/default", json!(5), "spec.replicas: default"),
        ("CLUSTER/SPEC/properties/replicas/type", json!("string"), "spec.replicas: type"),
        ("CLUSTER/SPEC/properties/tolerations/maxItems", json!(0), "spec.tolerations: maxItems"),
        ("CLUSTER/SPEC/properties/priorityClassName/pattern", json!("^a$"), "priorityClassName: pattern"),
        ("CLUSTER/SPEC/properties/priorityClassName/enum", json!(["a"]), "priorityClassName: enum"),
        ("CLUSTER/SPEC/required", json!(["version", "tls"]), "spec: required has \"tls\""),
        ("CLUSTER/SPEC/x-kubernetes-validations", json!([{"rule": "has(self.tls)"}]), "spec: rules has"),
        ("/chart/schema/properties/podLabels", Value::Null, "values.podLabels: gone"),
        ("/chart/schema/properties/replicaCount/maximum", json!(1), "values.replicaCount: maximum"),
        ("/chart/values/crds/keep", json!(false), "values.crds.keep: default"),
        ("/json/status/clusterId", Value::Null, "status.clusterId: gone"),
        ("/json/status/serving", json!("2"), "status.serving: kind"),
    ] {
        let found = found(pointer, value);
        assert!(found.contains(message), "{pointer}: {message} is not among:\n{found}");
    }
    for (pointer, value) in [
        ("CLUSTER/SPEC/properties/replicas/minimum", json!(-1)),
        ("CLUSTER/SPEC/properties/replicas/type", json!("number")),
        ("CLUSTER/SPEC/properties/new", json!({"type": "string", "maxLength": 1})),
        ("CLUSTER/SPEC/required", Value::Null),
        ("CLUSTER/SPEC/x-kubernetes-validations", Value::Null),
        ("/json/status/new", json!(1)),
    ] {
        assert_eq!(found(pointer, value), "", "{pointer}");
    }
}
