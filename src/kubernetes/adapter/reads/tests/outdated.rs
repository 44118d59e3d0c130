//! Writes when the cache has a newer EtcdCluster than the decision saw.

use etcd_operator_core::{
    action::{ClusterAction, Part},
    api::Outcome,
    memory::ClusterMemory,
    situation::ClusterSituation,
    status::report,
    time::Time,
};
use serde_json::json;

use super::{
    uncached::{object, over},
    *,
};
use crate::{fake_api::FakeApi, ports::KubeWrites as _};

const GROUP: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns";

/// A cache in which this version of etcd is the recorded target, and what a reconcile reads from it. 3.6.16 comes first.
async fn read(api: &FakeApi, version: &str) -> (Kubernetes, ClusterKey, Arc<ClusterSituation>) {
    let spec = json!({"version": version, "replicas": 1, "storage": {"size": "1Gi"}});
    let mut cluster = object("EtcdCluster", "c", ["", ""], &spec);
    cluster["metadata"]["generation"] = json!(if version == "3.6.16" { 1 } else { 2 });
    cluster["status"] = json!({"observed": spec, "clusterToken": "t"});
    api.put(&format!("{GROUP}/etcdclusters/c"), cluster);
    let (kubernetes, key) = over(api).await;
    let s = ClusterMemory::new(Time(0), None).situation(&observe(&kubernetes, &key), Time(0)).unwrap();
    (kubernetes, key, s)
}

#[tokio::test(start_paused = true)]
async fn a_report_is_not_written_to_a_later_edit_or_record() {
    let api = FakeApi::default();
    let ((.., before), (kubernetes, key, after)) = (read(&api, "3.6.16").await, read(&api, "3.7.3").await);
    let write =
        |s: &ClusterSituation| kubernetes.write_status(&key, &s.cluster, &report(s), Time(0)).unwrap();
    let (mut unedited, mut unrecorded) = ((*after).clone(), (*after).clone());
    unedited.cluster.generation = before.cluster.generation;
    unrecorded.cluster.recorded = before.cluster.recorded.clone();
    for outdated in [unedited, unrecorded] {
        assert!(matches!(write(&outdated).await, Err(ApiFailure::Conflict(_))));
    }
    assert_eq!(write(&after).await, Ok(Outcome::Done));
}

#[tokio::test(start_paused = true)]
async fn no_member_gets_a_later_target() {
    let update =
        ClusterAction::UpdateMember { name: "m".into(), uid: "m-uid".into(), part: Part::Pod, permit: None };
    for (action, name) in [(update, "m"), (ClusterAction::CreateMember { seed: false }, "c-x7k2p")] {
        let api = FakeApi::default();
        let spec = json!({"clusterName": "c", "version": "3.6.16", "storage": {"size": "1Gi"},
            "initialCluster": "m=x", "clusterToken": "t"});
        api.put(&format!("{GROUP}/etcdmembers/m"), object("EtcdMember", "m", ["EtcdCluster", "c"], &spec));
        let ((.., before), (kubernetes, key, after)) =
            (read(&api, "3.6.16").await, read(&api, "3.5.35").await);
        let is_downgraded = async |s: &ClusterSituation| {
            kubernetes
                .act(&key, action.clone(), name.into(), s.cluster.recorded.target.clone())
                .await
                .unwrap();
            api.get(&format!("{GROUP}/etcdmembers/{name}")).is_some_and(|m| m["spec"]["version"] == "3.5.35")
        };
        assert!(!is_downgraded(&before).await, "{action:?}");
        assert!(is_downgraded(&after).await, "{action:?}");
    }
}
