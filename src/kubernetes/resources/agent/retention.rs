//! Builds the Pods that delete a schedule's expired snapshot files, or look for its newest file.

use etcd_operator_api::{EtcdCluster, EtcdSnapshot, EtcdSnapshotSchedule, SnapshotLocation, labels, names};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::{ContainerInputs, Precedence, agent_pod, recorder::timeline, with_helper_spec};
use crate::resources::{BuildError, Owner};

/// The Pod that deletes the file of the expired `snapshot`, but only if the file of `newest` exists. If `newest` is stored
/// in another location, a [`finding_pod`] must have confirmed it. It also deletes the segments that lead up to `next`,
/// the snapshot with which the restorable window then begins.
///
/// # Errors
/// If one of the objects was not read from the API server.
pub fn deletion_pod(
    schedule: &EtcdSnapshotSchedule,
    snapshot: &EtcdSnapshot,
    next: Option<&EtcdSnapshot>,
    newest: &EtcdSnapshot,
    cluster: &EtcdCluster,
    image: &str,
) -> Result<Pod, BuildError> {
    let (owner, expired) = (Owner::of(schedule)?, Owner::of(snapshot)?);
    let mut inputs = ContainerInputs::default();
    inputs.snapshot(&with_current_access(snapshot, schedule), expired.uid, false);
    if location_key(&newest.spec.destination) == location_key(&snapshot.spec.destination) {
        expect_newest(&mut inputs, newest);
    }
    if let Some(next) = next
        && let Some(status) = &next.status
        && snapshot.annotations().contains_key(labels::CONTINUOUS)
        && let Some((artifact, time)) = status.artifact.as_ref().zip(status.started_at.as_ref())
        && let Some(revision) = artifact.revision
    {
        inputs.set("TIMELINE", timeline(owner.name, cluster));
        inputs.set("KEEP_FROM_REVISION", revision.to_string());
        inputs.set("KEEP_FROM_FILE", next.spec.destination.file_name(&next.name_any()));
        inputs.set("KEEP_FROM_TIME", time.0.to_string());
    }
    let name = names::snapshot_pod(expired.name, expired.uid);
    let pod = agent_pod(&owner, name, inputs, "delete-snapshot", cluster, image);
    Ok(with_helper_spec(pod, cluster, Precedence::Spec))
}

/// The Pod that succeeds if the file of `newest` exists unchanged. It is a separate Pod, because there may be no node that
/// can mount both volumes.
///
/// # Errors
/// See [`deletion_pod`].
pub fn finding_pod(
    schedule: &EtcdSnapshotSchedule,
    newest: &EtcdSnapshot,
    cluster: &EtcdCluster,
    image: &str,
) -> Result<Pod, BuildError> {
    let (owner, sought) = (Owner::of(schedule)?, Owner::of(newest)?);
    let mut inputs = ContainerInputs::default();
    inputs.snapshot(&with_current_access(newest, schedule), sought.uid, true);
    expect_newest(&mut inputs, newest);
    let name = names::finding_pod(sought.name, sought.uid);
    let mut pod = agent_pod(&owner, name, inputs, "find-snapshot", cluster, image);
    pod.annotations_mut().insert(labels::FINDS.to_owned(), sought.name.to_owned());
    Ok(with_helper_spec(pod, cluster, Precedence::Spec))
}

/// The Pod of the hourly check. It refuses for good only if the file of `newest` is missing or replaced.
///
/// # Errors
/// See [`deletion_pod`].
pub(crate) fn checking_pod(
    schedule: &EtcdSnapshotSchedule,
    newest: &EtcdSnapshot,
    cluster: &EtcdCluster,
    image: &str,
) -> Result<Pod, BuildError> {
    let (owner, sought) = (Owner::of(schedule)?, Owner::of(newest)?);
    let mut inputs = ContainerInputs::default();
    inputs.snapshot(&with_current_access(newest, schedule), sought.uid, true);
    expect_newest(&mut inputs, newest);
    // A file that was copied to its place has lost the UID, and can be restored all the same.
    inputs.env.retain(|variable| variable.name != "SNAPSHOT_NEWEST_UID");
    let name = names::checking_pod(sought.name, sought.uid);
    let mut pod = agent_pod(&owner, name, inputs, "check-snapshot", cluster, image);
    pod.annotations_mut().insert(labels::CHECKS.to_owned(), sought.name.to_owned());
    Ok(with_helper_spec(pod, cluster, Precedence::Spec))
}

/// A copy of the EtcdSnapshot with the schedule's current Secret references and store settings, if both name the same location.
pub(super) fn with_current_access(snapshot: &EtcdSnapshot, schedule: &EtcdSnapshotSchedule) -> EtcdSnapshot {
    let (mut snapshot, current) = (snapshot.clone(), schedule.spec.destination.clone());
    let had = &mut snapshot.spec.destination;
    if location_key(had) == location_key(&current) {
        (had.s3, had.azure, had.gcs) = (current.s3, current.azure, current.gcs);
    }
    snapshot
}

fn expect_newest(inputs: &mut ContainerInputs, newest: &EtcdSnapshot) {
    inputs.set("SNAPSHOT_NEWEST", newest.name_any());
    inputs.set("SNAPSHOT_NEWEST_FILE", newest.spec.destination.file_name(&newest.name_any()));
    inputs.set("SNAPSHOT_NEWEST_UID", newest.uid().unwrap_or_default());
    if let Some(size) = newest.status.as_ref().and_then(|status| status.artifact.as_ref()?.size_bytes) {
        inputs.set("SNAPSHOT_NEWEST_SIZE", size.to_string());
    }
}

/// A comparable key for where snapshots are stored, regardless of credentials, compression and encryption.
pub fn location_key(location: &SnapshotLocation) -> String {
    let s3 = location.s3.as_ref().map(|s3| (&s3.endpoint, &s3.bucket, &s3.key));
    let azure = location.azure.as_ref().map(|at| (&at.endpoint, &at.account, &at.container, &at.key));
    let gcs = location.gcs.as_ref().map(|gcs| (&gcs.bucket, &gcs.key));
    let pvc = location.pvc.as_ref().map(|pvc| (&pvc.claim_name, &pvc.sub_path));
    format!("{s3:?} {azure:?} {gcs:?} {pvc:?}")
}
