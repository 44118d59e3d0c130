//! A status belongs to the version of the EtcdCluster that was read.

use etcd_operator_core::{memory::ClusterMemory, status::report, time::Time};
use serde_json::json;

use super::{
    uncached::{object, over},
    *,
};
use crate::{fake_api::FakeApi, ports::KubeWrites as _};

#[tokio::test(start_paused = true)]
async fn a_report_is_not_written_to_an_edit_that_arrived_after_the_read() {
    let path = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdclusters/c";
    let api = FakeApi::default();
    let cache_with = async |version: &str| {
        api.put(path, object("EtcdCluster", "c", ["", ""], &json!({"version": version})));
        over(&api).await
    };
    let ((before, key), (after, _)) = (cache_with("3.6.16").await, cache_with("3.7.3").await);
    let write = async |read: &Kubernetes| {
        let s = ClusterMemory::new(Time(0), None).situation(&observe(read, &key), Time(0)).unwrap();
        after.write_status(&key, &s.cluster.resource_version, &report(&s), Time(0)).unwrap().await
    };
    assert!(matches!(write(&before).await, Err(ApiFailure::Conflict(_))));
    assert_eq!(api.get(path).unwrap().get("status"), None);
    write(&after).await.unwrap();
    assert!(api.get(path).unwrap().get("status").is_some());
}
