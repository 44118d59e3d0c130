//! Builds the EtcdSnapshots and EtcdDefrags that the operator creates: on a schedule, or before a version change.

use std::collections::BTreeMap;

use etcd_operator_api::{
    EtcdCluster, EtcdDefrag, EtcdDefragPolicy, EtcdDefragSpec, EtcdSnapshot, EtcdSnapshotSchedule,
    EtcdSnapshotSpec, SnapshotBefore, labels, names,
};
use k8s_openapi::{
    api::core::v1::LocalObjectReference, apimachinery::pkg::apis::meta::v1::ObjectMeta, jiff::Timestamp,
};

use super::{BuildError, Owner};

/// The EtcdSnapshot that was due at this time. It has no owner, so it outlives the schedule, and a new schedule of the same
/// name takes it over.
///
/// # Errors
/// If the schedule was not read from the API server.
pub fn scheduled_snapshot(
    schedule: &EtcdSnapshotSchedule,
    due: Timestamp,
    number: u64,
    extra: bool,
) -> Result<EtcdSnapshot, BuildError> {
    let owner = Owner::of(schedule)?;
    let spec = EtcdSnapshotSpec {
        cluster_ref: schedule.spec.cluster_ref.clone(),
        prefix: None,
        destination: schedule.spec.destination.clone(),
    };
    let continuous = if schedule.spec.verify.is_some() { "verified" } else { "true" };
    let annotations = [
        (labels::SCHEDULED_AT, Some(due.to_string())),
        (labels::SCHEDULED_NUMBER, Some(number.to_string())),
        (labels::CONTINUOUS, schedule.spec.continuous.is_some().then(|| continuous.to_owned())),
        (labels::UNSCHEDULED, extra.then(|| "true".to_owned())),
    ];
    let annotations = annotations.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Ok(EtcdSnapshot {
        metadata: ObjectMeta {
            name: Some(names::scheduled_snapshot(owner.name, due)),
            namespace: Some(owner.namespace.to_owned()),
            labels: Some([(labels::SCHEDULE.to_owned(), owner.name.to_owned())].into()),
            annotations: Some(annotations.collect()),
            ..Default::default()
        },
        spec,
        status: None,
    })
}

/// The EtcdSnapshot before a version change. The cluster owns it, so it is deleted with the cluster. The snapshot file
/// stays.
///
/// # Errors
/// If the cluster was not read from the API server.
pub fn upgrade_snapshot(
    cluster: &EtcdCluster,
    name: &str,
    before: &SnapshotBefore,
) -> Result<EtcdSnapshot, BuildError> {
    let owner = Owner::of(cluster)?;
    let extra = cluster.spec.additional_metadata.as_ref();
    Ok(EtcdSnapshot {
        metadata: owner.meta(name.to_owned(), BTreeMap::new(), BTreeMap::new(), extra),
        spec: EtcdSnapshotSpec {
            cluster_ref: LocalObjectReference { name: owner.name.to_owned() },
            prefix: None,
            destination: before.destination.clone(),
        },
        status: None,
    })
}

/// The default ttlSecondsAfterFinished for the EtcdDefrags of a policy with windows.
const DEFAULT_DEFRAG_TTL: i32 = 24 * 3_600;

/// The EtcdDefrag of a cluster for the window that began at this time. The policy owns it, so deleting the policy cancels
/// runs that have not started.
///
/// # Errors
/// If the policy was not read from the API server.
pub fn scheduled_defrag(
    policy: &EtcdDefragPolicy,
    cluster: &str,
    window: Timestamp,
) -> Result<EtcdDefrag, BuildError> {
    let mut owner = Owner::of(policy)?;
    // Nothing is lost if the policy is gone first.
    owner.reference.block_owner_deletion = None;
    let labels = [(labels::DEFRAG_POLICY, owner.name), (labels::CLUSTER, cluster)];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let annotations = BTreeMap::from([(labels::SCHEDULED_AT.to_owned(), window.to_string())]);
    let ttl = policy.spec.ttl_seconds_after_finished;
    let (name, ttl) = match policy.spec.window() {
        // A run that is deleted before its window closes would be created again.
        Some(minutes) => (
            names::scheduled_defrag(owner.name, window, cluster),
            Some(ttl.unwrap_or(DEFAULT_DEFRAG_TTL).max(minutes.saturating_mul(60))),
        ),
        // The Go operator's name.
        None => (format!("{}-{}", owner.name, window.as_second()), ttl),
    };
    Ok(EtcdDefrag {
        metadata: owner.meta(name, labels, annotations, None),
        spec: EtcdDefragSpec {
            cluster_ref: LocalObjectReference { name: cluster.to_owned() },
            rule: policy.spec.rule.clone(),
            ttl_seconds_after_finished: ttl,
        },
        status: None,
    })
}
