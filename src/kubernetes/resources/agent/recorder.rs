//! Builds the Pod that records a cluster's writes for a continuous backup.

use std::sync::Arc;

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdSnapshotSchedule, labels, names, thousandths};
use etcd_operator_task::{Record, Task, variables};
use k8s_openapi::{
    api::core::v1::{EmptyDirVolumeSource, EnvVar, EnvVarSource, ObjectFieldSelector, Pod, Toleration},
    apimachinery::pkg::api::resource::Quantity,
};
use kube::ResourceExt;
use serde_json::json;

use super::{
    ContainerInputs, Precedence, SNAPSHOTS, agent_pod, describe_origin, edit_task, sizing, with_helper_spec,
};
use crate::resources::{BuildError, Owner, digest, volumes};

/// Where segments wait for their upload.
const SPOOL: &str = "/spool";
/// The agent stops at 512 MiB. The rest is for one more segment and the logs. GKE Autopilot lowers the limit to the request.
const SPOOL_REQUEST: &str = "640Mi";
const SPOOL_LIMIT: &str = "1Gi";
/// Enough for 400 writes a second.
const CPU: &str = "10m";

/// Names the cluster's last recovery, which keeps the cluster ID and may reuse revisions. 0 without one.
pub(super) fn recovery(cluster: &EtcdCluster) -> i64 {
    let recovery = cluster.status.as_ref().and_then(|status| status.recovery.as_ref());
    recovery.map_or(0, |recovery| recovery.begun.0.as_second())
}

/// Names the chains that this schedule continues and deletes from.
pub(super) fn timeline(schedule: &str, cluster: &EtcdCluster) -> String {
    let id = cluster.status.as_ref().and_then(|status| status.cluster_id.as_deref()).unwrap_or_default();
    format!("{id}.{}_{schedule}", recovery(cluster))
}

/// Whether the recorder `pod` can stay in place of `wanted`. A new Pod would lose the spool, and one member leads to all.
pub(crate) fn is_as_good(pod: &Pod, wanted: &Pod) -> bool {
    let [own, other] =
        [pod, wanted].map(|pod| pod.annotations().get(labels::RECORDS).map_or("", String::as_str));
    let (mut own, mut other) = (own.split(' '), other.split(' '));
    own.next() == other.next()
        && (own.clone().eq(other.clone()) || own.any(|member| other.clone().any(|name| name == member)))
}

/// The recorder of `schedule`.
///
/// # Errors
/// If the schedule was not read from the API server.
pub(crate) fn recorder_pod(
    schedule: &EtcdSnapshotSchedule,
    cluster: &EtcdCluster,
    members: &[Arc<EtcdMember>],
    image: &str,
) -> Result<Pod, BuildError> {
    let owner = Owner::of(schedule)?;
    let mut inputs = ContainerInputs::default();
    let destination = &schedule.spec.destination;
    let interval = schedule.spec.continuous.as_ref().and_then(|own| own.interval_seconds);
    let task = Task::Record(Record {
        store: inputs.location(destination, SNAPSHOTS, false),
        credentials: inputs.renewed_credentials(destination),
        recipients: destination.packing().recipients,
        etcd: inputs.etcd(cluster, members),
        origin: describe_origin(cluster),
        timeline: timeline(owner.name, cluster),
        interval_seconds: interval.map_or(5, |seconds| seconds.unsigned_abs().into()),
        spool: SPOOL.into(),
        port: names::RECORDER_PORT,
    });
    let ip = ObjectFieldSelector { field_path: "status.podIP".to_owned(), api_version: None };
    let value_from = Some(EnvVarSource { field_ref: Some(ip), ..Default::default() });
    inputs.env.push(EnvVar { name: variables::POD_IP.to_owned(), value: None, value_from });
    inputs.mount(volumes::empty_dir("spool", EmptyDirVolumeSource::default()), SPOOL, false);

    let name = names::recorder_pod(owner.name, rand::random());
    let mut pod = agent_pod(&owner, name, inputs, &task, cluster, image);
    // Else a LimitRange may add a lower limit.
    let mut resources = sizing::current(&pod);
    for (amounts, amount) in [(&mut resources.requests, SPOOL_REQUEST), (&mut resources.limits, SPOOL_LIMIT)]
    {
        amounts.get_or_insert_default().insert(sizing::SCRATCH.to_owned(), Quantity(amount.to_owned()));
    }
    if let Some(cpu) = resources.requests.as_mut().and_then(|requests| requests.get_mut("cpu")) {
        *cpu = std::cmp::min_by_key(cpu.clone(), Quantity(CPU.to_owned()), thousandths);
    }
    sizing::resize(&mut pod, &resources);
    // Its emptyDir would keep the cluster autoscaler from removing the node. SIGTERM empties the spool.
    pod.annotations_mut().entry(labels::SAFE_TO_EVICT.to_owned()).or_insert_with(|| "true".to_owned());
    // Kubernetes would leave it on a lost node for five minutes, and by then an API server has compacted the history. For
    // each taint, the first toleration that matches counts.
    let briefly = ["not-ready", "unreachable"].map(|taint| Toleration {
        key: Some(format!("node.kubernetes.io/{taint}")),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        toleration_seconds: Some(10),
        value: None,
    });
    pod.spec.get_or_insert_default().tolerations.get_or_insert_default().splice(..0, briefly);
    let mut pod = with_helper_spec(pod, cluster, Precedence::Spec);
    let mut compared = pod.clone();
    edit_task(&mut compared, |task| {
        if let Task::Record(record) = task {
            record.etcd.endpoints.clear();
        }
    });
    // Webhooks read annotations when a Pod is created, so a change of these needs a new Pod too.
    let mut annotations = pod.annotations().clone();
    annotations.retain(|key, _| !labels::is_reserved(key));
    let hash = digest(&json!([compared.spec, pod.metadata.labels, annotations]).to_string());
    let words: Vec<String> =
        [hash].into_iter().chain(members.iter().map(|member| member.name_any())).collect();
    pod.annotations_mut().insert(labels::RECORDS.to_owned(), words.join(" "));
    Ok(pod)
}
