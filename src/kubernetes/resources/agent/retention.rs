//! Builds the Pods that delete a schedule's expired snapshot files, or look for its newest file.

use etcd_operator_api::{EtcdCluster, EtcdSnapshot, EtcdSnapshotSchedule, SnapshotLocation, labels, names};
use etcd_operator_task::{Delete, Find, KeepFrom, Newest, Task};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::{ContainerInputs, Precedence, SNAPSHOTS, agent_pod, recorder::timeline, with_helper_spec};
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
    let keep_from = |next: &EtcdSnapshot| {
        let status = next.status.as_ref()?;
        let (revision, time) = (status.artifact.as_ref()?.revision?, status.started_at.as_ref()?.0);
        Some(KeepFrom { timeline: timeline(owner.name, cluster), file: file_name(next), revision, time })
    };
    let is_beside = location_key(&newest.spec.destination) == location_key(&snapshot.spec.destination);
    let task = Task::Delete(Delete {
        store: inputs.location(with_current_access(snapshot, schedule), SNAPSHOTS, false),
        file: file_name(snapshot),
        uid: expired.uid.to_owned(),
        newest: is_beside.then(|| describe_newest(newest)),
        keep_from: next
            .filter(|_| snapshot.annotations().contains_key(labels::CONTINUOUS))
            .and_then(keep_from),
    });
    let name = names::snapshot_pod(expired.name, expired.uid);
    let pod = agent_pod(&owner, name, inputs, &task, cluster, image);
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
    let store = inputs.location(with_current_access(newest, schedule), SNAPSHOTS, true);
    let task = Task::Find(Find { store, newest: describe_newest(newest), is_loss_final: false });
    let name = names::finding_pod(sought.name, sought.uid);
    let mut pod = agent_pod(&owner, name, inputs, &task, cluster, image);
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
    let store = inputs.location(with_current_access(newest, schedule), SNAPSHOTS, true);
    // A file that was copied to its place has lost the UID, and can be restored all the same.
    let task = Task::Find(Find {
        store,
        newest: Newest { uid: None, ..describe_newest(newest) },
        is_loss_final: true,
    });
    let name = names::checking_pod(sought.name, sought.uid);
    let mut pod = agent_pod(&owner, name, inputs, &task, cluster, image);
    pod.annotations_mut().insert(labels::CHECKS.to_owned(), sought.name.to_owned());
    Ok(with_helper_spec(pod, cluster, Precedence::Spec))
}

/// Where the snapshot is. The schedule has today's Secret references and store settings, if it names the same location.
pub(super) fn with_current_access<'a>(
    snapshot: &'a EtcdSnapshot,
    schedule: &'a EtcdSnapshotSchedule,
) -> &'a SnapshotLocation {
    let (had, current) = (&snapshot.spec.destination, &schedule.spec.destination);
    if location_key(had) == location_key(current) { current } else { had }
}

pub(super) fn file_name(snapshot: &EtcdSnapshot) -> String {
    snapshot.spec.destination.file_name(&snapshot.name_any())
}

fn describe_newest(newest: &EtcdSnapshot) -> Newest {
    let bytes = newest.status.as_ref().and_then(|status| status.artifact.as_ref()?.size_bytes);
    Newest { file: file_name(newest), uid: newest.uid(), bytes: bytes.map(i64::unsigned_abs) }
}

/// A comparable key for where snapshots are stored, regardless of credentials, compression and encryption.
pub fn location_key(location: &SnapshotLocation) -> String {
    let s3 = location.s3.as_ref().map(|s3| (&s3.endpoint, &s3.bucket, &s3.key));
    let azure = location.azure.as_ref().map(|at| (&at.endpoint, &at.account, &at.container, &at.key));
    let gcs = location.gcs.as_ref().map(|gcs| (&gcs.bucket, &gcs.key));
    let pvc = location.pvc.as_ref().map(|pvc| (&pvc.claim_name, &pvc.sub_path));
    format!("{s3:?} {azure:?} {gcs:?} {pvc:?}")
}
