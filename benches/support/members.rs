//! Finds a cluster's leader, and times the replacement of a member.

use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdMember, labels};
use etcd_operator_testbed::{Context as _, Error, Result, object};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::Value;

use super::{Clusters, Stage, VERSION};

/// etcd takes no membership change before every voter has been connected for 5 s.
pub const SETTLE: Duration = Duration::from_secs(10);

/// How long after `since` the member of this name is gone and the cluster has three voters again.
pub async fn replaced(clusters: &Clusters, cluster: &str, victim: &str, since: Instant) -> Result<Duration> {
    let gone =
        |member: Option<&EtcdMember>| member.is_none().then_some(()).ok_or_else(|| "it is there".to_owned());
    let what = "the member that lost its data is gone";
    object(clusters.api::<EtcdMember>(), victim, what, Duration::from_secs(120), gone).await?;
    clusters.ready(cluster, 3, since).await
}

/// The name of the member that leads, by its own word.
pub async fn leader(stage: &Stage, clusters: &Clusters, cluster: &str) -> Result<String> {
    let selector = format!("{}={cluster},{}={}", labels::CLUSTER, labels::ROLE, labels::ROLE_VOTER);
    let pods = clusters.api::<Pod>().list(&ListParams::default().labels(&selector)).await;
    for pod in pods.context("listing the voters' Pods")?.items {
        let address = pod.status.as_ref().and_then(|s| s.pod_ip.clone()).unwrap_or_default();
        let asked = ["--write-out=json", "endpoint", "status"];
        let text = stage.testbed.etcdctl(VERSION, &[&format!("http://{address}:2379")], &asked).await;
        let Ok(text) = text else { continue };
        let said: Value = serde_json::from_str(&text).context("reading what etcdctl printed")?;
        let status = &said[0]["Status"];
        if !status["leader"].is_null() && status["leader"] == status["header"]["member_id"] {
            return Ok(pod.name_any());
        }
    }
    Err(Error::new(format!("no voter of {cluster} leads")))
}
