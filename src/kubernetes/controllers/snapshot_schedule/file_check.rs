//! The check that a schedule's snapshots are still in the store: keeps its Pod and records its results, as core decides.

use std::sync::Arc;

use etcd_operator_api::{EtcdSnapshot, EtcdSnapshotSchedule, Reason, labels, names};
use etcd_operator_core::{
    kinds::{
        continuous::ContinuousView,
        file_check::{CheckStep, next},
        snapshot_schedule::{FilePod, ScheduleView},
        stored_file::{StoredFile, describe_loss},
    },
    time::Time,
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::{ScheduleReconciler, due, file_pod};
use crate::{
    client::error::ApiFailure,
    convert::time::{from_api, to_api},
    resources::{self, location_key},
};

/// The snapshot whose file this Pod looks for. None if it has another job.
pub(super) fn snapshot_of(pod: &Pod) -> Option<&String> {
    pod.annotations().get(labels::CHECKS)
}

pub(super) fn stored_file(snapshot: &EtcdSnapshot, schedule: &EtcdSnapshotSchedule) -> StoredFile {
    let status = snapshot.status.as_ref();
    let Some(artifact) = status.and_then(|status| status.artifact.as_ref()) else {
        return StoredFile::default();
    };
    let (name, destination) = (snapshot.name_any(), &snapshot.spec.destination);
    // A recorder knows the schedule's files by their names. Only those of a continuous backup are sure to have a catalog entry.
    let is_listed = snapshot.annotations().contains_key(labels::CONTINUOUS)
        && due(snapshot).is_some_and(|due| names::scheduled_snapshot(&schedule.name_any(), due) == name)
        && location_key(destination) == location_key(&schedule.spec.destination);
    StoredFile {
        bytes: artifact.size_bytes.map(i64::unsigned_abs),
        revision: artifact.revision,
        etcd_version: artifact.etcd_version.clone(),
        completed: status.and_then(|status| status.completed_at.as_ref()).map(from_api),
        checked: artifact.checked_at.as_ref().map(from_api),
        missing: artifact.missing_since.is_some(),
        listed_as: is_listed.then(|| destination.file_name(&name)),
    }
}

impl ScheduleReconciler {
    /// Takes the next step of the check. Returns whether an EtcdSnapshot was updated.
    pub(super) async fn check_files(
        &self,
        schedule: &EtcdSnapshotSchedule,
        snapshots: &[Arc<EtcdSnapshot>],
        view: &ScheduleView,
        recording: Option<&ContinuousView>,
        now: Time,
    ) -> Result<bool, ApiFailure> {
        let pods = self.pods(schedule);
        let pod =
            pods.iter().rfind(|pod| snapshot_of(pod).is_some() && pod.metadata.deletion_timestamp.is_none());
        let seen = pod.map(|pod| FilePod {
            snapshot: snapshot_of(pod).cloned(),
            ..file_pod(pod, self.cluster(schedule).as_deref(), &[], now)
        });
        let Some(step) = next(view, recording.and_then(ContinuousView::listing), seen.as_ref(), now) else {
            return Ok(false);
        };
        let named = |name: &str| {
            let found = snapshots.iter().find(|snapshot| snapshot.name_any() == name);
            found.ok_or_else(|| ApiFailure::Other(format!("EtcdSnapshot {name} was not found")))
        };
        let acted = match step {
            CheckStep::Found(name) => return self.mark(named(&name)?, "checkedAt", Some(to_api(now))).await,
            CheckStep::Returned(name) => return self.mark(named(&name)?, "missingSince", None).await,
            CheckStep::Expired(name) => {
                return self.mark(named(&name)?, "missingSince", Some(to_api(now))).await;
            }
            CheckStep::Missing(name) => {
                let is_marked = self.mark(named(&name)?, "missingSince", Some(to_api(now))).await?;
                self.report_loss(schedule, describe_loss(&name));
                return Ok(is_marked);
            }
            CheckStep::Begin(name) => {
                let newest = named(&name)?;
                self.create_pod(schedule, |cluster, image| {
                    resources::checking_pod(schedule, newest, cluster, image)
                })
                .await
            }
            CheckStep::DeletePod => self.delete_pod(pod).await,
        };
        // An error would start the backoff, which would delay the next snapshot. The next reconcile tries again.
        if let Err(failure) = acted {
            let (namespace, schedule) = (schedule.namespace(), schedule.name_any());
            tracing::warn!(namespace, schedule, "cannot check the newest snapshot file: {failure}");
        }
        Ok(false)
    }

    pub(super) fn report_loss(&self, schedule: &EtcdSnapshotSchedule, message: String) {
        tracing::warn!(namespace = schedule.namespace(), schedule = schedule.name_any(), "{message}");
        self.0.events.publish(schedule, Reason::BackupFileMissing, message);
    }
}
