//! Which clusters wait for the others when the operator starts.

use etcd_operator_api::labels;
use serde_json::json;

use super::{
    uncached::{object, over},
    *,
};
use crate::fake_api::FakeApi;

#[tokio::test(start_paused = true)]
async fn a_cluster_looks_settled_only_with_a_current_status_ready_pods_and_its_objects() {
    for fault in
        ["none", "edited", "not ready", "terminating", "excluded", "Pod", "PodDisruptionBudget", "Service"]
    {
        let api = FakeApi::default();
        let mut cluster = object("EtcdCluster", "c", ["", ""], &json!({"version": "3.6.16", "replicas": 1}));
        cluster["metadata"]["generation"] = json!(if fault == "edited" { 2 } else { 1 });
        let ready = |is: bool| {
            json!([{"type": "Ready", "status": if is { "True" } else { "False" }, "reason": "R", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}])
        };
        cluster["status"] = json!({"observedGeneration": 1, "conditions": ready(fault != "not ready")});
        api.put("/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdclusters/c", cluster);
        let mut pod = object("Pod", "m", ["EtcdMember", "m"], &json!({"containers": []}));
        pod["status"] = json!({"conditions": ready(fault != "Pod")});
        pod["metadata"]["labels"] = json!(labels::for_cluster("c"));
        pod["metadata"]["deletionTimestamp"] =
            json!((fault == "terminating").then_some("2026-01-01T00:00:00Z"));
        api.put("/api/v1/namespaces/ns/pods/m", pod);
        for (kind, name, path) in [
            ("Service", "c", "/api/v1/namespaces/ns/services"),
            ("Service", "c-client", "/api/v1/namespaces/ns/services"),
            ("PodDisruptionBudget", "c", "/apis/policy/v1/namespaces/ns/poddisruptionbudgets"),
        ] {
            if kind != fault {
                let mut owned = object(kind, name, ["EtcdCluster", "c"], &json!({}));
                owned["apiVersion"] = json!(if kind == "Service" { "v1" } else { "policy/v1" });
                owned["metadata"]["labels"] = json!(labels::for_cluster("c"));
                if (fault, name) == ("excluded", "c-client") {
                    owned["spec"]["selector"] = json!({labels::SERVES_FOR: "m"});
                }
                api.put(&format!("{path}/{name}"), owned);
            }
        }
        let (kubernetes, key) = over(&api).await;
        assert_eq!(kubernetes.looks_settled(&key), fault == "none", "{fault}");
    }
}
