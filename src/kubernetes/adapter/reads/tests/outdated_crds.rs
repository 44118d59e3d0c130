//! An API server whose CRDs lack a field of the status.

use std::time::Duration;

use etcd_operator_core::{action::ClusterDecision, cluster::decide, memory::ClusterMemory, status::report};
use serde_json::json;

use super::{
    uncached::{object, over},
    *,
};
use crate::{fake_api::FakeApi, ports::KubeWrites as _};

const CLUSTER: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdclusters/c";

#[tokio::test(start_paused = true)]
async fn a_dropped_field_halts_the_cluster_without_a_write_loop_until_the_crds_are_applied() {
    let api = FakeApi::default();
    api.put(CLUSTER, object("EtcdCluster", "c", ["", ""], &json!({"version": "3.6.16"})));
    api.admit_with(Box::new(|_, _, object| {
        if let Some(status) = object["status"].as_object_mut() {
            status.retain(|field, _| !["drift", "problem"].contains(&field.as_str()));
        }
        Ok(())
    }));
    let (kubernetes, key) = over(&api).await;
    // Returns the number of status writes, and the last decision.
    let reconcile = async |times| {
        let (mut writes, mut decision) = (0, ClusterDecision::Settled);
        for _ in 0..times {
            tokio::time::sleep(Duration::from_secs(10)).await;
            let s =
                ClusterMemory::new(Time(0), None).situation(&observe(&kubernetes, &key), Time(0)).unwrap();
            if let Some(write) = kubernetes.write_status(&key, &s.cluster, &report(&s), Time(0)) {
                write.await.unwrap();
                writes += 1;
            }
            decision = decide(&s);
        }
        (writes, decision)
    };
    let (writes, decision) = reconcile(30).await;
    assert_eq!(writes, 2, "the write that loses a field, and the one that reports the halt");
    let ClusterDecision::Halt { reason: Reason::CrdsOutdated, facts } = decision else {
        panic!("{decision:?}")
    };
    assert!(facts.contains("EtcdCluster.status.drift"), "{facts}");
    assert!(api.get(CLUSTER).unwrap()["status"]["conditions"].to_string().contains("CrdsOutdated"));

    api.admit_with(Box::new(|_, _, _| Ok(())));
    assert!(!matches!(reconcile(8).await.1, ClusterDecision::Halt { .. }));
    let status = &api.get(CLUSTER).unwrap()["status"];
    assert!(status["drift"].is_string() && !status.to_string().contains("CrdsOutdated"), "{status}");
}
