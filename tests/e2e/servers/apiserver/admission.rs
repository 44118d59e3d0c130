//! Edits of an EtcdCluster that the API server judges by more than the spec.

use super::*;

/// The refusal of this merge patch, or "accepted".
async fn edit(bench: &Bench, patch: &Value) -> String {
    let params = PatchParams::default();
    let answer = bench.api::<EtcdCluster>().patch("db", &params, &Patch::Merge(patch)).await;
    answer.map_or_else(|refusal| refusal.to_string(), |_| "accepted".to_owned())
}

#[tokio::test]
async fn the_name_of_roots_secret_can_be_corrected_only_while_it_is_unusable() {
    let bench = Bench::new("root-secret").await;
    let named = |name: &str| json!({"spec": {"auth": {"rootCredentialsSecretRef": {"name": name}}}});
    // Without `enabled` an invalid name can be stored, as it could with an earlier CRD.
    bench.cluster(json!({"version": "3.6.18", "auth": {"rootCredentialsSecretRef": {}}})).await;
    for name in ["db root", &"a".repeat(254), "db-rot"] {
        assert_eq!(edit(&bench, &named(name)).await, "accepted", "{name}");
    }
    for (reason, answer) in
        [(Reason::Reconciled, "auth cannot be changed"), (Reason::AuthCredentialsUnusable, "accepted")]
    {
        let status = json!({"status": {"conditions": [{"type": "Degraded", "status": "True", "reason": reason.as_str(),
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        let api = bench.api::<EtcdCluster>();
        api.patch_status("db", &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
        let said = edit(&bench, &named("db-root")).await;
        assert!(said.contains(answer), "{reason}: {said}");
    }
}
