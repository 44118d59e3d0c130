//! What follows an eviction.

use etcd_operator_api::labels;
use serde_json::json;

use super::uncached::{object, over};
use crate::{access::writer::Target, fake_api::FakeApi};

#[tokio::test(start_paused = true)]
async fn the_pdb_is_changed_only_if_it_is_ours_and_lists_the_evicted_pod() {
    const PDB: &str = "/apis/policy/v1/namespaces/ns/poddisruptionbudgets/c";
    for (owner, listed, annotation) in
        [("c", "m", json!("m-uid")), ("c", "other", json!(null)), ("foreign", "m", json!(null))]
    {
        let api = FakeApi::default();
        let mut pdb = object("PodDisruptionBudget", "c", ["EtcdCluster", owner], &json!({}));
        pdb["apiVersion"] = json!("policy/v1");
        pdb["metadata"]["labels"] = json!(labels::for_cluster("c"));
        pdb["status"] = json!({"disruptedPods": {listed: "2026-01-01T00:00:00Z"}, "disruptionsAllowed": 0,
            "currentHealthy": 2, "desiredHealthy": 2, "expectedPods": 3});
        api.put(PDB, pdb);
        let (kubernetes, key) = over(&api).await;
        let [namespace, name, uid, resource_version] = ["ns", "m", "m-uid", "1"].map(String::from);
        kubernetes.resync_pdb(&key, &Target { namespace, name, uid, resource_version }).await;
        assert_eq!(api.get(PDB).unwrap()["metadata"]["annotations"][labels::LAST_EVICTION], annotation);
    }
}
