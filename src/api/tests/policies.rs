//! The policies in `deploy/policies`: Kubernetes knows every field of them, and they let through what they say.

use std::{collections::BTreeMap, path::Path};

use etcd_operator_api::{examples, labels};
use k8s_openapi::api::{
    admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding},
    flowcontrol::v1::FlowSchema,
    networking::v1::NetworkPolicy,
};
use kube::core::cel::cel::{Context, Program, Value as CelValue, to_value};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

/// Every document, by kind and name.
fn documents() -> BTreeMap<(String, String), Value> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/policies");
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let texts = files.map(|file| std::fs::read_to_string(file).unwrap());
    let word = |value: &Value| value.as_str().unwrap().to_owned();
    texts
        .flat_map(|text| serde_saphyr::from_multiple::<Value>(&text).unwrap())
        .map(|object| ((word(&object["kind"]), word(&object["metadata"]["name"])), object))
        .collect()
}

/// The object as Kubernetes reads it. A field that it does not know would be dropped, and is found so.
fn typed<T: DeserializeOwned + Serialize>(object: &Value) -> T {
    fn missing(all: &Value, read: &Value, path: &str) {
        match (all, read) {
            (Value::Object(all), Value::Object(read)) => {
                for (key, value) in all {
                    missing(value, read.get(key).unwrap_or(&Value::Null), &format!("{path}.{key}"));
                }
            }
            (Value::Array(all), Value::Array(read)) => {
                all.iter().zip(read).for_each(|(all, read)| missing(all, read, path));
            }
            (all, read) => assert_eq!(all, read, "{path}"),
        }
    }
    let typed: T = serde_json::from_value(object.clone()).unwrap();
    missing(object, &serde_json::to_value(&typed).unwrap(), &object["metadata"]["name"].to_string());
    typed
}

#[test]
fn kubernetes_knows_every_field_and_each_policy_is_in_force() {
    let documents = documents();
    for ((kind, name), object) in &documents {
        match kind.as_str() {
            "ValidatingAdmissionPolicy" => {
                typed::<ValidatingAdmissionPolicy>(object);
                let binding = ("ValidatingAdmissionPolicyBinding".to_owned(), name.clone());
                let binding: ValidatingAdmissionPolicyBinding = typed(&documents[&binding]);
                assert_eq!(binding.spec.unwrap().policy_name.as_ref(), Some(name));
            }
            "ValidatingAdmissionPolicyBinding" => {}
            "NetworkPolicy" => drop(typed::<NetworkPolicy>(object)),
            "FlowSchema" => drop(typed::<FlowSchema>(object)),
            other => panic!("{other} {name} is no policy"),
        }
    }
}

/// What all policies say to this change of an EtcdCluster, by somebody of this group.
fn refusals(group: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    let request = json!({ "userInfo": { "groups": [group] } });
    let mut context = Context::default();
    for (name, value) in [("object", Some(new)), ("oldObject", old), ("request", Some(&request))] {
        context.add_variable_from_value(name, to_value(value).unwrap());
    }
    let holds = |text: &str| match Program::compile(text).unwrap().execute(&context) {
        Ok(CelValue::Bool(holds)) => holds,
        other => panic!("{text}: {other:?}"),
    };
    let documents = documents();
    let policies = documents.iter().filter(|((kind, _), _)| kind == "ValidatingAdmissionPolicy");
    let mut refusals = Vec::new();
    for spec in policies.map(|(_, policy)| typed::<ValidatingAdmissionPolicy>(policy).spec.unwrap()) {
        let of_changes = json!(spec.match_constraints)["resourceRules"][0]["operations"][0] != "DELETE";
        // Those with variables need the CEL of a real API server, and meet it in tests/e2e/servers/chart.
        if of_changes
            && spec.variables.is_none()
            && spec.match_conditions.unwrap_or_default().iter().all(|c| holds(&c.expression))
        {
            let broken = spec.validations.unwrap_or_default().into_iter().filter(|v| !holds(&v.expression));
            refusals.extend(broken.map(|v| v.message.unwrap()));
        }
    }
    refusals
}

fn cluster(spec: Value, annotations: Value) -> Value {
    let mut cluster = json!(examples::cluster("db"));
    cluster["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    cluster["metadata"]["annotations"] = annotations;
    cluster
}

#[test]
fn a_tenant_may_use_what_is_listed_and_nothing_else() {
    let allowed = cluster(
        json!({
            "additionalMetadata": {"labels": {"team": "a"}, "annotations": {"example.com/contact": "b"}},
            "priorityClassName": "tenant", "nodeSelector": {"topology.kubernetes.io/zone": "a"},
            "tolerations": [{"key": "dedicated", "operator": "Exists"}], "affinity": {"podAntiAffinity": {}},
            "podSecurityContext": {"runAsUser": 1000, "fsGroup": 1000},
            "clientService": {"type": "NodePort"}, "tls": {"client": {"selfSigned": {}}},
        }),
        json!({}),
    );
    for cluster in [json!(examples::cluster("db")), cluster(json!({}), json!({"note": "a"})), allowed] {
        assert_eq!(refusals("tenants", &cluster, None), [""; 0]);
    }
    for (spec, field) in [
        (json!({"additionalMetadata": {"labels": {"team": "a", "other": "b"}}}), "additionalMetadata.labels"),
        (
            json!({"additionalMetadata": {"annotations": {"k8s.v1.cni.cncf.io/networks": "other/net"}}}),
            "additionalMetadata.annotations",
        ),
        (json!({"clientService": {"annotations": {"other": "a"}}}), "clientService.annotations"),
        (json!({"clientService": {"type": "LoadBalancer"}}), "clientService.type"),
        (json!({"priorityClassName": "system-cluster-critical"}), "priorityClassName"),
        (json!({"tolerations": [{"operator": "Exists"}]}), "tolerations"),
        (json!({"nodeSelector": {"node-role.kubernetes.io/control-plane": ""}}), "nodeSelector"),
        (json!({"helperPods": {"nodeSelector": {"pool": "other"}}}), "helperPods.nodeSelector"),
        (json!({"affinity": {"nodeAffinity": {}}}), "affinity.nodeAffinity"),
        (json!({"podSecurityContext": {"runAsUser": 0}}), "podSecurityContext"),
        (json!({"podSecurityContext": {"runAsNonRoot": false}}), "podSecurityContext"),
        (json!({"podSecurityContext": {"seccompProfile": {"type": "Unconfined"}}}), "podSecurityContext"),
    ] {
        let mut cluster = cluster(spec, json!({}));
        let refused = refusals("tenants", &cluster, None);
        assert!(refused.len() == 1 && refused[0].contains(&format!("spec.{field} ")), "{field}: {refused:?}");
        cluster["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(refusals("tenants", &cluster, None), [""; 0], "its deletion must end");
    }
}

#[test]
fn only_the_groups_that_are_listed_may_ask_for_a_restore_in_place() {
    let plain = cluster(json!({}), json!({}));
    let asks = |id: &str| cluster(json!({"restoreInPlace": {"clusterID": id}}), json!({}));
    assert_eq!(refusals("tenants", &asks("a"), Some(&plain)).len(), 1);
    assert_eq!(refusals("tenants", &asks("b"), Some(&asks("a"))).len(), 1);
    assert_eq!(refusals("etcd-admins", &asks("a"), Some(&plain)), [""; 0]);
    assert_eq!(refusals("tenants", &asks("a"), Some(&asks("a"))), [""; 0], "another edit");
    assert_eq!(refusals("tenants", &plain, Some(&asks("a"))), [""; 0]);
}

#[test]
fn only_the_groups_that_are_listed_may_ask_for_a_recovery_and_everybody_may_take_it_back() {
    let plain = cluster(json!({}), json!({"note": "a"}));
    let asks = |member: &str| cluster(json!({}), json!({labels::RECOVER_FROM: member}));
    assert_eq!(refusals("tenants", &asks("db-a"), None).len(), 1);
    assert_eq!(refusals("tenants", &asks("db-a"), Some(&plain)).len(), 1);
    assert_eq!(refusals("tenants", &asks("db-b"), Some(&asks("db-a"))).len(), 1);
    assert_eq!(refusals("etcd-admins", &asks("db-b"), Some(&asks("db-a"))), [""; 0]);
    assert_eq!(refusals("tenants", &asks("db-a"), Some(&asks("db-a"))), [""; 0], "another edit");
    assert_eq!(refusals("tenants", &plain, Some(&asks("db-a"))), [""; 0]);
}

#[test]
fn snapshots_go_only_to_the_claims_that_are_listed() {
    for (place, refused) in [
        (json!({"pvc": {"claimName": "snapshots"}}), 0),
        (json!({"s3": {"bucket": "b"}}), 0),
        (json!({"pvc": {"claimName": "postgres"}}), 1),
    ] {
        let before = json!({"snapshotBefore": {"destination": place}});
        for object in [
            json!({"metadata": {}, "spec": {"destination": place}}),
            cluster(json!({"updateStrategy": before}), json!({})),
            cluster(json!({"restoreInPlace": before}), json!({})),
        ] {
            assert_eq!(refusals("etcd-admins", &object, None).len(), refused, "{object}");
        }
    }
}
