//! Edits of an EtcdCluster that the API server judges by more than the spec.

use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;

use super::*;

/// The refusal of this merge patch, or "accepted".
async fn edit(bench: &Bench, patch: &Value, dry_run: bool) -> String {
    let params = PatchParams { dry_run, ..PatchParams::default() };
    let answer = bench.api::<EtcdCluster>().patch("db", &params, &Patch::Merge(patch)).await;
    answer.map_or_else(|refusal| refusal.to_string(), |_| "accepted".to_owned())
}

/// Puts the policy in force in the namespace of this test alone.
async fn enforce(bench: &Bench, text: &str) {
    for document in serde_yaml_ng::Deserializer::from_str(text) {
        let mut document = Value::deserialize(document).unwrap();
        document["metadata"]["name"] = json!(bench.namespace);
        let (client, params) = (bench.client.clone(), PostParams::default());
        if document["kind"] == "ValidatingAdmissionPolicy" {
            let policy: ValidatingAdmissionPolicy = serde_json::from_value(document).unwrap();
            Api::all(client).create(&params, &policy).await.unwrap();
            continue;
        }
        document["spec"]["policyName"] = json!(bench.namespace);
        document["spec"]["matchResources"] =
            json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": bench.namespace}}});
        let binding: ValidatingAdmissionPolicyBinding = serde_json::from_value(document).unwrap();
        Api::all(client).create(&params, &binding).await.unwrap();
    }
}

#[tokio::test]
async fn the_policy_refuses_to_end_mtls_without_a_new_acknowledgement() {
    const REFUSED: &str = "this edit ends mutual TLS";
    let bench = Bench::new("mtls").await;
    let client = |fields: Value| {
        let mut all = json!({"selfSigned": null, "certManager": null, "serverSecretRef": null, "operatorClientSecretRef": null});
        all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        json!({"spec": {"tls": {"client": all}}})
    };
    let acknowledged = |patch: &Value, value: &str| json!({"spec": patch["spec"], "metadata": {"annotations": {labels::ACKNOWLEDGE_MTLS_OFF: value}}});
    let name = json!({"name": "a"});
    let mutual = [
        client(json!({"selfSigned": {}})),
        client(json!({"serverSecretRef": name, "operatorClientSecretRef": name})),
        client(json!({"certManager": {"serverIssuerRef": name, "operatorClientIssuerRef": name}})),
    ];
    let weaker = [
        client(json!({"serverSecretRef": name})),
        client(json!({"certManager": {"serverIssuerRef": name, "operatorClientIssuerRef": null}})),
        json!({"spec": {"tls": null}}),
    ];
    bench.cluster(json!({"version": "3.6.16", "tls": {"client": {"selfSigned": {}}}})).await;
    enforce(&bench, include_str!("../../../../deploy/policies/mtls.yaml")).await;
    // The API server takes up policies through a cache.
    let effective_access = async {
        while !edit(&bench, &weaker[0], true).await.contains(REFUSED) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(SOON * 3, effective_access).await.unwrap();

    for before in &mutual {
        assert_eq!(edit(&bench, before, false).await, "accepted");
        for after in &weaker {
            for patch in [after, &acknowledged(after, "")] {
                let answer = edit(&bench, patch, true).await;
                assert!(answer.contains(REFUSED), "{before} {patch}: {answer}");
            }
            assert_eq!(edit(&bench, &acknowledged(after, "1"), true).await, "accepted");
        }
    }
    for patch in [&acknowledged(&weaker[0], "1"), &weaker[1], &mutual[0]] {
        assert_eq!(edit(&bench, patch, false).await, "accepted", "{patch}");
    }
    assert!(
        edit(&bench, &weaker[0], true).await.contains(REFUSED),
        "the first acknowledgement is still there"
    );
    assert_eq!(edit(&bench, &acknowledged(&weaker[0], "2"), true).await, "accepted");
}

#[tokio::test]
async fn the_name_of_roots_secret_can_be_corrected_only_while_it_is_unusable() {
    let bench = Bench::new("root-secret").await;
    let named = |name: &str| json!({"spec": {"auth": {"rootCredentialsSecretRef": {"name": name}}}});
    // Without `enabled` an invalid name can be stored, as it could with an earlier CRD.
    bench.cluster(json!({"version": "3.6.16", "auth": {"rootCredentialsSecretRef": {}}})).await;
    for name in ["db root", &"a".repeat(254), "db-rot"] {
        assert_eq!(edit(&bench, &named(name), false).await, "accepted", "{name}");
    }
    for (reason, answer) in
        [(Reason::Reconciled, "auth cannot be changed"), (Reason::AuthCredentialsUnusable, "accepted")]
    {
        let status = json!({"status": {"conditions": [{"type": "Degraded", "status": "True", "reason": reason.as_str(),
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        let api = bench.api::<EtcdCluster>();
        api.patch_status("db", &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
        let said = edit(&bench, &named("db-root"), false).await;
        assert!(said.contains(answer), "{reason}: {said}");
    }
}
