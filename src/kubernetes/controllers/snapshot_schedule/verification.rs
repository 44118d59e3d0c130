//! The sample restores of a schedule: creates and deletes their Pods and records their results, as core decides.

use std::{sync::Arc, time::Duration};

use etcd_operator_api::{
    EtcdCluster, EtcdSnapshot, EtcdSnapshotSchedule, Reason, SampleRestore, conditions, labels,
};
use etcd_operator_core::{
    kinds::{
        snapshot::TerminationMessage,
        verification::{SamplePod, SampleResult, VerificationStep, VerificationView},
    },
    time::Time,
};
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1 as meta};
use kube::ResourceExt;
use serde_json::json;

use super::{ScheduleReconciler, build_failure, is_good, number};
use crate::{
    access::writer::Created,
    client::error::ApiFailure,
    controllers::runtime::Requeue,
    convert::{
        helper_pod::{agent, succeeded},
        time::{from_timestamp, to_timestamp},
    },
    resources,
};

/// Maximum bytes of a recorded message. A webhook's refusal can have any length.
const LONGEST_MESSAGE: usize = 2_048;

/// The snapshot that this Pod restores. None if it has another job.
pub(super) fn snapshot_of(pod: &Pod) -> Option<&String> {
    pod.annotations().get(labels::VERIFIES)
}

pub(super) fn view(
    schedule: &EtcdSnapshotSchedule,
    cluster: Option<&EtcdCluster>,
    pods: &[Arc<Pod>],
) -> VerificationView {
    let to_result = |record: &SampleRestore| SampleResult {
        snapshot: record.name.clone(),
        begun: from_timestamp(record.started_at.0),
        at: from_timestamp(record.finished_at.0),
        message: record.message.clone(),
    };
    let hours = schedule.spec.verify.as_ref().map(|verify| verify.interval_hours.unwrap_or_default());
    let status = schedule.status.as_ref();
    VerificationView {
        interval: hours.map(|hours| Duration::from_secs(u64::try_from(hours).unwrap_or_default() * 3_600)),
        passed: status.and_then(|status| status.last_verified.as_ref()).map(to_result),
        failed: status.and_then(|status| status.failed_verification.as_ref()).map(to_result),
        pods: pods.iter().filter_map(|pod| sample(pod, cluster)).collect(),
    }
}

fn sample(pod: &Pod, cluster: Option<&EtcdCluster>) -> Option<SamplePod> {
    let (status, mut agent) = (pod.status.as_ref(), agent(pod, cluster));
    // For an evicted Pod, the kubelet's message says more than the container's exit.
    if agent.ended
        && let Some(why) = status.and_then(|status| status.message.clone())
    {
        agent.last_failure = Some(TerminationMessage::Failed(why));
    }
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    Some(SamplePod {
        snapshot: snapshot_of(pod)?.clone(),
        begun: pod.creation_timestamp().map(|time| from_timestamp(time.0)).unwrap_or_default(),
        on_volume: volumes.iter().any(|volume| volume.persistent_volume_claim.is_some()),
        passed: succeeded(pod),
        agent,
    })
}

fn record(result: SampleResult) -> SampleRestore {
    let time = |time| meta::Time(to_timestamp(time).unwrap_or_default());
    SampleRestore {
        name: result.snapshot,
        started_at: time(result.begun),
        finished_at: time(result.at),
        message: conditions::cut(result.message, LONGEST_MESSAGE),
    }
}

impl ScheduleReconciler {
    pub(super) async fn verify(
        &self,
        schedule: &EtcdSnapshotSchedule,
        step: VerificationStep,
        now: Time,
    ) -> Result<Requeue, ApiFailure> {
        let failed = match step {
            VerificationStep::Begin(snapshot) => match self.begin(schedule, &snapshot).await {
                Ok(()) => return Ok(Requeue::Now),
                Err(busy @ (ApiFailure::Throttled { .. } | ApiFailure::TooManyCalls)) => return Err(busy),
                // Record a failed sample. An error would start the backoff, which would delay the next snapshot.
                Err(failure) => SampleResult {
                    snapshot,
                    begun: now,
                    at: now,
                    message: format!("its Pod cannot be created: {failure}"),
                },
            },
            VerificationStep::Failed(result) => result,
            VerificationStep::Passed(result) => {
                let message = format!("EtcdSnapshot {} passed its sample restore", result.snapshot);
                self.0
                    .patch_status(
                        schedule,
                        json!({"lastVerified": record(result), "failedVerification": null}),
                    )
                    .await?;
                tracing::info!(namespace = schedule.namespace(), schedule = schedule.name_any(), "{message}");
                self.0.events.publish(schedule, Reason::SnapshotVerified, message);
                return Ok(Requeue::Now);
            }
            VerificationStep::DeletePod(snapshot) => {
                let pods = self.pods(schedule);
                return self.delete_pod(pods.iter().find(|pod| snapshot_of(pod) == Some(&snapshot))).await;
            }
        };
        self.0.patch_status(schedule, json!({"failedVerification": record(failed)})).await?;
        Ok(Requeue::Now)
    }

    /// Copies the last successful verification from the schedule's status to the snapshot, where it outlives the schedule.
    /// Returns whether the snapshot was updated.
    pub(super) async fn mark_verified(
        &self,
        schedule: &EtcdSnapshotSchedule,
        snapshots: &[Arc<EtcdSnapshot>],
    ) -> Result<bool, ApiFailure> {
        let Some(pass) = schedule.status.as_ref().and_then(|status| status.last_verified.as_ref()) else {
            return Ok(false);
        };
        let lacks = |snapshot: &EtcdSnapshot| {
            let artifact = snapshot.status.as_ref().and_then(|status| status.artifact.as_ref());
            artifact.is_some_and(|artifact| artifact.verified_at.is_none())
        };
        let Some(snapshot) = snapshots.iter().find(|s| s.name_any() == pass.name && lacks(s)) else {
            return Ok(false);
        };
        self.mark(snapshot, "verifiedAt", Some(pass.finished_at.clone())).await
    }

    async fn begin(&self, schedule: &EtcdSnapshotSchedule, snapshot: &str) -> Result<(), ApiFailure> {
        let snapshot = self.0.stores.get::<EtcdSnapshot>(&schedule.namespace().unwrap_or_default(), snapshot);
        let (Some(snapshot), Some(cluster)) = (snapshot, self.cluster(schedule)) else { return Ok(()) };
        let (all, folder) = (self.snapshots(schedule), resources::location_key(&snapshot.spec.destination));
        // Not across a snapshot that is deleted, because the segments before it are deleted too.
        let earlier = (0..number(&snapshot)).rev().map_while(|n| all.iter().find(|other| number(other) == n));
        let previous = earlier.map(Arc::as_ref).find(|other| is_good(other)).filter(|previous| {
            snapshot.annotations().contains_key(labels::CONTINUOUS)
                && resources::location_key(&previous.spec.destination) == folder
        });
        let pod = resources::verification_pod(schedule, &snapshot, previous, &cluster, &self.1);
        let pod = pod.map_err(build_failure)?;
        match self.0.create_helper(pod, &cluster).await? {
            Created::New(_) => Ok(()),
            Created::Exists => Err(ApiFailure::AlreadyExists),
        }
    }
}
