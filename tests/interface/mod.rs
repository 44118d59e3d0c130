//! A name that the last release's user docs show keeps working, unless the changelog gives an upgrade step. Other names
//! change freely.
//!
//! `released.txt` names that release in its first line. Each other line is one fact: what it is about, then its attributes as
//! JSON. docs/contributing/development.md says how to record the next release.

mod compare;
mod facts;
mod mentions;

use std::{collections::BTreeSet, env, fs};

use compare::narrowings;
use facts::{Facts, current, read, root};
use serde_json::{Value, json};

const RELEASED: &str = "tests/interface/released.txt";

fn line(key: &str, attributes: &Value) -> String {
    if *attributes == json!({}) { key.to_owned() } else { format!("{key} {attributes}") }
}

fn parse(line: &str) -> (&str, Value) {
    match line.find(" {") {
        Some(at) => (&line[..at], serde_json::from_str(&line[at..]).unwrap()),
        None => (line, json!({})),
    }
}

/// What may break for a user of the last release, each as `key: what`.
fn breaks(now: &Facts) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (key, old) in read(RELEASED).lines().skip(1).map(parse) {
        match now.get(key) {
            Some(new) => found.extend(narrowings(&old, new).iter().map(|what| format!("{key}: {what}"))),
            None => drop(found.insert(format!("{key}: gone"))),
        }
    }
    found
}

/// The key of the name that a finding reports as removed. None if the name is only narrower.
fn removed_name(finding: &str) -> Option<String> {
    let label = finding.split_once(": labels lacks ").map(|(_, label)| format!("label {label}"));
    label.or_else(|| finding.strip_suffix(": gone").map(str::to_owned))
}

#[test]
fn what_the_last_release_documents_still_works_or_has_an_upgrade_step() {
    let now = current(|_| {});
    let (released, changelog) = (read(RELEASED), read("CHANGELOG.md"));
    let release = released.lines().next().unwrap().trim_start_matches("# ");
    let unreleased = changelog.split(&format!("\n## {release}")).next().unwrap();
    let reviewed = read("tests/interface/reviewed.txt");
    let mut found = breaks(&now);
    found.retain(|finding| !reviewed.lines().any(|line| line == finding));
    found.retain(|finding| {
        !removed_name(finding).is_some_and(|key| mentions::has_upgrade_step(unreleased, &key))
    });
    assert!(
        found.is_empty(),
        "give it back. Or name what is gone under \"Upgrade steps\" in CHANGELOG.md, and explain what is narrower in tests/interface/reviewed.txt:\n{}",
        Vec::from_iter(found).join("\n")
    );
    if let Some(next) = env::var("RECORD_RELEASE").ok().filter(|name| !name.is_empty()) {
        let facts: String =
            mentions::documented(now.keys()).into_iter().map(|key| line(key, &now[key]) + "\n").collect();
        fs::write(root().join(RELEASED), format!("# {next}\n{facts}")).unwrap();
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
        ("/metrics/etcd_operator_clusters", Value::Null, "etcd_operator_clusters: gone"),
        ("/metrics/etcd_operator_actions_total/labels", json!(["reason"]), "labels lacks \"action\""),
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
        ("/json/status/health", Value::Null, "status.health: gone"),
        ("/json/status/replicas", json!("2"), "status.replicas: kind"),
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
