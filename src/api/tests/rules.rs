//! The CRDs' rules, proved without an API server: every case in `testdata/cases` goes through what the API server
//! does to an object (pruning, defaults, schema, CEL), and must end as the case says.
//!
//! `tests/e2e/on_testbed/crds.rs` sends the same cases to a real API server.

#[path = "../testdata/cases.rs"]
mod cases;

use std::collections::BTreeSet;

use crate::apiserver::{self, ApiServer, rules_of};
use cases::{cases, golden};
use etcd_operator_api::{
    EtcdCluster, EtcdDefrag, EtcdDefragPolicy, EtcdMember, EtcdPrefixRestore, EtcdSnapshot,
    EtcdSnapshotSchedule, crds,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

#[test]
fn every_case_ends_as_it_says() {
    let server = ApiServer::new();
    let mut wrong = Vec::new();
    for case in cases() {
        let old = case.was.as_ref().map(|was| {
            server
                .admit(&case.object(was), None)
                .unwrap_or_else(|e| panic!("{}: its start is refused: {e}", case.case))
        });
        wrong.extend(case.check(&server.admit(&case.object(&case.spec), old.as_ref())));
    }
    assert!(wrong.is_empty(), "{} cases went wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn every_rule_has_a_case_that_it_refuses() {
    let refusals: Vec<_> = cases().into_iter().filter_map(|c| c.refused.map(|part| (c.kind, part))).collect();
    for crd in crds().unwrap() {
        let kind = crd.spec.names.kind.as_str();
        for (path, rule) in rules_of(&crd) {
            let message =
                rule["message"].as_str().unwrap_or_else(|| panic!("{kind} {path}: a rule without a message"));
            let refused = refusals.iter().any(|(k, part)| *k == kind && message.contains(part.as_str()));
            // RestoreSpec, SnapshotLocation and DefragRule are the same type wherever they are; one place is enough.
            let shared = match kind {
                "EtcdMember" => path.contains("restore"),
                "EtcdDefragPolicy" => path.ends_with(".rule"),
                "EtcdSnapshot" => false,
                _ => path.contains(".s3") && message.contains("caSecretRef"),
            };
            // The test below covers the rules that only explain a pattern.
            let explains = ["self.matches(\"", "isQuantity("]
                .iter()
                .any(|it| rule["rule"].as_str().unwrap().contains(it));
            assert!(refused || shared || explains, "{kind} {path}: no case is refused by {message:?}");
        }
    }
}

#[test]
fn no_refusal_is_a_bare_pattern() {
    fn check(path: &str, node: &Value, parent: &Value) {
        if let Some(pattern) = node["pattern"].as_str() {
            let explains = |of: &Value| of["x-kubernetes-validations"].to_string().contains("\"write ");
            let in_map = parent["additionalProperties"] == *node && explains(parent);
            assert!(explains(node) || in_map || pattern.starts_with("(?:write "), "{path}");
        }
        let properties = node["properties"].as_object().into_iter().flatten().map(|(name, it)| (&**name, it));
        let inner =
            ["items", "additionalProperties"].into_iter().filter_map(|key| Some((key, node.get(key)?)));
        properties.chain(inner).for_each(|(name, inner)| check(&format!("{path}.{name}"), inner, node));
    }
    for crd in crds().unwrap() {
        check(&crd.spec.names.kind, &apiserver::schema_of(&crd)["properties"]["spec"], &Value::Null);
    }
}

#[test]
fn every_update_that_is_refused_has_a_neighbour_that_is_accepted() {
    for kind in ["EtcdCluster", "EtcdMember"] {
        let updates: Vec<_> = cases().into_iter().filter(|c| c.kind == kind && c.was.is_some()).collect();
        let accepted = updates.iter().filter(|c| c.refused.is_none()).count();
        assert!(accepted >= 2, "{kind}: rules that refuse everything would pass too");
    }
}

#[test]
fn sentences_of_cases_are_unique_so_that_a_failure_names_one() {
    let mut seen = BTreeSet::new();
    for case in cases() {
        assert!(seen.insert((case.kind, case.case.clone())), "{} / {} is there twice", case.kind, case.case);
    }
}

fn round_trip<T: DeserializeOwned + Serialize>(object: &Value) -> Value {
    let typed: T =
        serde_json::from_value(object.clone()).unwrap_or_else(|e| panic!("{}: {e}", object["kind"]));
    serde_json::to_value(typed).unwrap()
}

#[test]
fn an_object_with_every_field_survives_the_types_and_the_schema() {
    let server = ApiServer::new();
    for object in golden() {
        let kind = object["kind"].as_str().unwrap();
        let typed = match kind {
            "EtcdCluster" => round_trip::<EtcdCluster>(&object),
            "EtcdMember" => round_trip::<EtcdMember>(&object),
            "EtcdSnapshot" => round_trip::<EtcdSnapshot>(&object),
            "EtcdPrefixRestore" => round_trip::<EtcdPrefixRestore>(&object),
            "EtcdDefrag" => round_trip::<EtcdDefrag>(&object),
            "EtcdSnapshotSchedule" => round_trip::<EtcdSnapshotSchedule>(&object),
            "EtcdDefragPolicy" => round_trip::<EtcdDefragPolicy>(&object),
            other => panic!("no type for {other}"),
        };
        assert_eq!(typed, object, "{kind}: through the types");
        assert_eq!(server.admit(&object, None), Ok(object.clone()), "{kind}: through the schema");
    }
}

/// The fields that the Go operator does not know, wherever they are.
const OURS: [&str; 25] = [
    "autoLeaderTransfer",
    "evacuation",
    "jwt",
    "clients",
    "clientService",
    "allowPlaintext",
    "whenDeleted",
    "deletionProtection",
    "podSecurityContext",
    "helperPods",
    "restoreInPlace",
    "priorityClassName",
    "tolerations",
    "nodeSelector",
    "updateStrategy",
    "heartbeatIntervalMs",
    "electionTimeoutMs",
    "maxRequestBytes",
    "maxTxnOps",
    "maxSnapshots",
    "maxWals",
    "logLevel",
    "metrics",
    "verifyPeersByName",
    "watchProgressNotifyInterval",
];

fn without_ours(value: &mut Value) {
    match value {
        Value::Object(object) => {
            object.retain(|key, _| !OURS.contains(&key.as_str()));
            object.values_mut().for_each(without_ours);
        }
        Value::Array(list) => list.iter_mut().for_each(without_ours),
        _ => {}
    }
}

#[test]
fn an_object_that_the_go_operator_made_comes_back_as_it_was_byte_for_byte() {
    let server = ApiServer::new();
    for mut object in golden() {
        let whole = object.clone();
        without_ours(&mut object);
        let (stored, typed) = match object["kind"].as_str().unwrap() {
            "EtcdCluster" => (server.admit(&object, None), round_trip::<EtcdCluster>(&object)),
            "EtcdMember" => (server.admit(&object, None), round_trip::<EtcdMember>(&object)),
            _ => continue,
        };
        assert_ne!(object, whole, "the golden object has none of ours");
        assert_eq!(typed.to_string(), object.to_string());
        assert_eq!(stored.map(|stored| stored.to_string()), Ok(object.to_string()), "no default is stored");
    }
}

#[test]
fn the_golden_objects_really_set_every_field_of_our_own() {
    let golden = golden();
    for crd in crds().unwrap() {
        let kind = crd.spec.names.kind.as_str();
        let object = golden.iter().find(|o| o["kind"] == kind).unwrap();
        let schema = apiserver::schema_of(&crd);
        let mut missing = Vec::new();
        for part in ["spec", "status"] {
            apiserver::unset(&schema["properties"][part], &object[part], part, &mut missing);
        }
        // A location, a rule, a permission, TLS, a policy's clusters and a restore's state are one of several things; the golden object has one of each.
        let others = [
            ".pvc",
            "certManager",
            "selfSigned",
            ".plaintext",
            ".insecureSkipTLSVerify",
            ".caSecretRef.optional",
            "rule.all",
            ".prefix",
            "skipSnapshot",
            "spec.clusterRef",
            "spec.undo",
            "spec.revision",
        ];
        // These need a certificate that the operator asks for.
        missing.retain(|path| !path.ends_with(".dnsNames") && !path.ends_with(".ipAddresses"));
        // The schedule's destination has all that any location can have beside its store.
        let location = [".azure", ".gcs", ".target", ".compression", ".encryption"];
        let shared = &location[..if kind == "EtcdSnapshotSchedule" { 2 } else { location.len() }];
        missing.retain(|path| !others.iter().chain(shared).any(|other| path.contains(other)));
        assert!(missing.is_empty(), "{kind}: not in the golden object: {missing:?}");
    }
}

#[test]
fn fields_of_a_newer_version_are_ignored_when_an_object_is_read() {
    let mut object = golden().remove(0);
    object["spec"]["sunshine"] = Value::Bool(true);
    object["status"]["sunshine"] = Value::Bool(true);
    object["spec"]["storage"]["sunshine"] = Value::Bool(true);
    serde_json::from_value::<EtcdCluster>(object).unwrap();
}

#[test]
fn what_the_go_operator_leaves_out_is_read_as_its_default() {
    let cluster: EtcdCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster", "metadata": {"name": "db"},
        "spec": {"version": "3.6.16", "resources": {}},
        "status": {"clusterID": "00000000000000ab"}
    }))
    .unwrap();
    assert_eq!(cluster.spec.replicas, 3);
    assert_eq!(cluster.spec.storage.size.0, "1Gi");
    assert_eq!(cluster.spec.progress_deadline_seconds, 600);
    let status = cluster.status_or_default();
    assert_eq!((status.ready_members, status.broken_members, status.auth_enabled), (0, 0, false));
    let member: EtcdMember = serde_json::from_value(serde_json::json!({
        "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember", "metadata": {"name": "db-x7k2p"},
        "spec": {"clusterName": "db", "version": "3.6.16", "storage": {"size": 1073741824}, "initialCluster": "",
                 "clusterToken": "t"}
    }))
    .unwrap();
    assert_eq!(member.spec.replicas, 1);
    assert_eq!(etcd_operator_api::bytes(&member.spec.storage.size), Some(1 << 30), "an integer is read");
}

/// Whether every value that was sent is stored, so that no field was pruned.
fn is_kept(sent: &Value, stored: &Value) -> bool {
    match sent {
        Value::Object(fields) => {
            fields.iter().all(|(name, value)| stored.get(name).is_some_and(|stored| is_kept(value, stored)))
        }
        Value::Array(items) => items.iter().enumerate().all(|(n, item)| is_kept(item, &stored[n])),
        _ => sent == stored,
    }
}

/// A manifest without a kind is a part of an EtcdCluster.
fn completed(mut manifest: Value) -> Value {
    if manifest.get("kind").is_none() {
        manifest["apiVersion"] = "etcd-operator.cozystack.io/v1alpha2".into();
        (manifest["kind"], manifest["metadata"]) = ("EtcdCluster".into(), serde_json::json!({"name": "db"}));
        let spec = manifest["spec"].as_object_mut().expect("a part has a spec");
        spec.entry("version").or_insert("3.6.16".into());
        spec.entry("tls").or_insert(serde_json::json!({"client": {"selfSigned": {}}}));
    }
    manifest
}

/// What the type of its kind keeps of a manifest.
fn as_foreign_kind(manifest: &Value) -> Value {
    use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
    match manifest["kind"].as_str().unwrap() {
        "Secret" => json!(serde_json::from_value::<Secret>(manifest.clone()).unwrap()),
        "Pod" => json!(serde_json::from_value::<Pod>(manifest.clone()).unwrap()),
        "PersistentVolumeClaim" => {
            json!(serde_json::from_value::<PersistentVolumeClaim>(manifest.clone()).unwrap())
        }
        "Issuer" | "Certificate" => manifest.clone(),
        kind => panic!("this test does not know the kind {kind}"),
    }
}

#[test]
fn every_manifest_in_the_manual_is_admitted_whole() {
    let (server, mut admitted) = (ApiServer::new(), 0);
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs")).unwrap() {
        let page = entry.unwrap().path();
        // That page has the values of other charts, which its end-to-end tests apply.
        let is_ours = page.is_file() && !page.ends_with("migration.md");
        let text = if is_ours { std::fs::read_to_string(&page).unwrap() } else { continue };
        let blocks = text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
        for document in blocks.flat_map(|block| block.split("\n---\n")) {
            let place = format!("{}:\n{document}", page.display());
            let manifest = serde_saphyr::from_str(document).unwrap_or_else(|e| panic!("{place}\n{e}"));
            let manifest = completed(manifest);
            if !manifest["kind"].as_str().unwrap().starts_with("Etcd") {
                assert!(is_kept(&manifest, &as_foreign_kind(&manifest)), "{place}");
                continue;
            }
            // A restore in place is refused in a new cluster.
            let mut before = manifest.clone();
            let is_edit = before["spec"].as_object_mut().unwrap().remove("restoreInPlace").is_some();
            let old = is_edit.then(|| server.admit(&before, None).unwrap());
            let stored = server.admit(&manifest, old.as_ref()).unwrap_or_else(|e| panic!("{place}\n{e}"));
            assert!(is_kept(&manifest, &stored), "{place}\nis stored as {stored}");
            admitted += 1;
        }
    }
    assert!(admitted > 15, "only {admitted} manifests were found");
}
