//! The EtcdSnapshotSchedule controller. It creates EtcdSnapshots, applies retention with Pods that delete the stored files,
//! and writes the schedule's status, as core decides.

mod continuous;
mod file_check;
mod metrics;
mod verification;

use std::{sync::Arc, time::Duration};

use etcd_operator_api::{
    EtcdCluster, EtcdSnapshot, EtcdSnapshotSchedule, EtcdSnapshotScheduleStatus, Reason, SnapshotPhase,
    SparedSnapshots, StoredSnapshot, conditions, labels, names, readiness::Readiness,
};
use etcd_operator_core::kinds::{
    continuous::ContinuousView,
    file_check::due as check_due,
    snapshot::ClusterState,
    snapshot_schedule::{
        FilePod, FilePodState, ScheduleDecision, ScheduleReport, ScheduleView, ScheduledSnapshot,
        failed_deletion, next, spared, spared_until, unrecorded_sparing,
    },
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use kube::ResourceExt;
use serde_json::json;

use crate::{
    access::writer::{Created, Deleted, Target},
    client::error::ApiFailure,
    controllers::{
        cron::CronSchedule,
        runtime::{ControllerContext, Reconciler, Requeue},
    },
    convert::{
        continuous::status as continuous_status,
        helper_pod::{agent, succeeded},
        observed::{annotated_number, cluster_state},
        restore_in_place, set_ready,
        snapshot::progress,
        time::{from_timestamp, to_api, to_timestamp},
    },
    resources,
};

pub(crate) use continuous::stored_revision;
pub use metrics::{ScheduleMetrics, ScheduleReads, stale_time};

/// Reconciles EtcdSnapshotSchedules.
pub struct ScheduleReconciler(pub ControllerContext, pub resources::PodSettings);

impl Reconciler for ScheduleReconciler {
    type Object = EtcdSnapshotSchedule;

    fn context(&self) -> &ControllerContext {
        &self.0
    }

    async fn changed(&self, schedule: &EtcdSnapshotSchedule) {
        self.recorder_changed(schedule).await;
    }

    async fn reconcile(&self, schedule: &EtcdSnapshotSchedule) -> Result<Requeue, ApiFailure> {
        // Until EtcdSnapshots are listed, a running snapshot may be missing from the cache.
        if self.0.stores.is_served::<EtcdSnapshot>() != Some(true) {
            return Ok(Requeue::Backoff);
        }
        let (now, snapshots) = (self.0.now(), self.snapshots(schedule));
        let recording = self.record(schedule, &snapshots, now).await;
        let recording = recording.as_ref();
        let cron = match CronSchedule::of_snapshots(schedule) {
            Ok(cron) => cron,
            Err(message) => {
                let report = ScheduleReport { due: None, reason: Reason::InvalidSpec, message };
                let spared = schedule.status.as_ref().and_then(|status| status.spared.clone());
                self.update_status(schedule, &snapshots, recording, spared, report, now).await?;
                return Ok(Requeue::at(recording.map(|recording| recording.due(now)), now));
            }
        };
        if self.mark_verified(schedule, &snapshots).await? {
            return Ok(Requeue::Now);
        }
        let mut pods = self.pods(schedule);
        pods.retain(|pod| {
            verification::snapshot_of(pod).or(file_check::snapshot_of(pod)).is_none()
                && !continuous::is_recorder(pod)
        });
        let finds = |pod: &Pod| pod.annotations().contains_key(labels::FINDS);
        // A terminating lookup Pod blocks nothing, because it has only read.
        let lookup = pods.iter().rfind(|pod| finds(pod) && pod.metadata.deletion_timestamp.is_none());
        let pod = pods.iter().rfind(|pod| !finds(pod));
        let view = self.view(schedule, &snapshots, [pod, lookup], recording, now);
        if self.check_files(schedule, &snapshots, &view, recording, now).await? {
            return Ok(Requeue::Now);
        }
        let decided = next(&view, now, &|time| cron.after(time));
        let named = |name: &str| {
            let found = snapshots.iter().find(|snapshot| snapshot.name_any() == name);
            found.ok_or_else(|| ApiFailure::Other(format!("EtcdSnapshot {name} was not found")))
        };
        if let Some((name, at)) = failed_deletion(&view)
            && self.mark(named(name)?, "deletionFailedAt", Some(to_api(at))).await?
        {
            return Ok(Requeue::Now);
        }
        match decided {
            ScheduleDecision::Take(due) => self.create_snapshot(schedule, snapshots.last(), due, false).await,
            ScheduleDecision::TakeExtra => self.create_snapshot(schedule, snapshots.last(), now, true).await,
            ScheduleDecision::DeleteFile { expired, newest } => {
                let (expired, newest) = (named(&expired)?, named(&newest)?);
                let later = snapshots.iter().skip_while(|snapshot| !Arc::ptr_eq(snapshot, expired)).skip(1);
                let next = later.map(Arc::as_ref).find(|snapshot| is_good(snapshot));
                self.create_pod(schedule, |cluster, image| {
                    resources::deletion_pod(schedule, expired, next, newest, cluster, image)
                })
                .await
            }
            ScheduleDecision::FindFile(newest) => {
                let newest = named(&newest)?;
                self.create_pod(schedule, |cluster, image| {
                    resources::finding_pod(schedule, newest, cluster, image)
                })
                .await
            }
            ScheduleDecision::DeleteLookupPod => self.delete_pod(lookup).await,
            ScheduleDecision::DeleteSnapshot(name, message) => {
                self.delete_snapshot(schedule, named(&name)?, &message).await
            }
            ScheduleDecision::DeletePod => self.delete_pod(pod).await,
            ScheduleDecision::Verify(step) => self.verify(schedule, step, now).await,
            ScheduleDecision::SetStatus(report) => {
                if let Some((name, since)) = unrecorded_sparing(&view, now)
                    && self.mark(named(name)?, "sparedSince", since.map(to_api)).await?
                {
                    return Ok(Requeue::Now);
                }
                let pods = self.pods(schedule);
                let pods = pods.iter().filter_map(|pod| agent(pod, None).due(now));
                let due = report
                    .due
                    .into_iter()
                    .chain(view.verification.due(now))
                    .chain(check_due(&view, now))
                    .chain(pods);
                let due = due.chain(recording.map(|recording| recording.due(now))).min();
                self.update_status(schedule, &snapshots, recording, spared_status(&view), report, now)
                    .await?;
                Ok(Requeue::at(due, now))
            }
        }
    }
}

impl ScheduleReconciler {
    /// The schedule's snapshots, oldest first.
    fn snapshots(&self, schedule: &EtcdSnapshotSchedule) -> Vec<Arc<EtcdSnapshot>> {
        let (namespace, name) = (schedule.namespace().unwrap_or_default(), schedule.name_any());
        let mut snapshots =
            self.0.stores.of_cluster::<EtcdSnapshot>(&namespace, &schedule.spec.cluster_ref.name);
        snapshots.retain(|snapshot| {
            snapshot.labels().get(labels::SCHEDULE) == Some(&name)
                // With a copied label, one tenant's keys must not count as the newest backup.
                && snapshot.spec.prefix.is_none()
                && snapshot.metadata.deletion_timestamp.is_none()
        });
        snapshots.sort_by_key(|snapshot| {
            (number(snapshot), snapshot.creation_timestamp().map(|time| time.0), snapshot.name_any())
        });
        snapshots
    }

    /// Sets a time in the snapshot's artifact, and returns whether that is stored. An older CRD drops the field, which must not stop the schedule.
    async fn mark(&self, snapshot: &EtcdSnapshot, field: &str, at: Option<Time>) -> Result<bool, ApiFailure> {
        self.0.patch_status(snapshot, json!({"artifact": {field: at}})).await?;
        let stored = self
            .0
            .stores
            .get::<EtcdSnapshot>(&snapshot.namespace().unwrap_or_default(), &snapshot.name_any());
        Ok(stored.is_some_and(|stored| json!(stored.status)["artifact"][field] == json!(at)))
    }

    async fn delete_pod(&self, pod: Option<&Arc<Pod>>) -> Result<Requeue, ApiFailure> {
        let Some(pod) = pod else { return Ok(Requeue::Now) };
        self.0.delete_helper(pod).await
    }

    fn pods(&self, schedule: &EtcdSnapshotSchedule) -> Vec<Arc<Pod>> {
        self.0.stores.owned_by::<Pod>(schedule)
    }

    fn view(
        &self,
        schedule: &EtcdSnapshotSchedule,
        snapshots: &[Arc<EtcdSnapshot>],
        [pod, lookup]: [Option<&Arc<Pod>>; 2],
        recording: Option<&ContinuousView>,
        now: etcd_operator_core::time::Time,
    ) -> ScheduleView {
        let (spec, status) = (&schedule.spec, schedule.status.as_ref());
        let cluster = self.cluster(schedule);
        let data_since = cluster.as_deref().and_then(data_since);
        let members_differ = cluster.as_deref().is_some_and(members_differ);
        let serves = cluster.as_deref().and_then(|cluster| cluster.status.as_ref());
        let serves =
            serves.is_some_and(|status| conditions::is_true(&status.conditions, conditions::AVAILABLE));
        let has_waited = status
            .and_then(|status| conditions::find(&status.conditions, conditions::READY)?.reason.parse().ok())
            .is_some_and(|reason| {
                matches!(reason, Reason::ClusterNotFound | Reason::NotFormed | Reason::Paused)
            });
        let serving = cluster.as_deref().and_then(|cluster| Some(cluster.status.as_ref()?.ready_members));
        let retention = spec.retention.as_ref();
        let days = retention.and_then(|retention| u64::try_from(retention.keep_days?).ok());
        let success = status.and_then(|status| status.last_success.as_ref()?.stored_at.clone());
        let since = success.or_else(|| schedule.creation_timestamp());
        ScheduleView {
            suspended: spec.suspend,
            cluster: cluster.as_deref().map_or(ClusterState::Absent, cluster_state),
            members_differ,
            serves,
            restores: cluster.as_deref().is_some_and(is_being_repaired),
            starts: has_waited && !serves && serving == Some(0),
            promised: status.and_then(|status| Some(from_timestamp(status.next_schedule_time.as_ref()?.0))),
            snapshots: snapshots
                .iter()
                .map(|snapshot| scheduled_snapshot(snapshot, schedule, data_since.as_ref()))
                .collect(),
            since: since.map(|time| from_timestamp(time.0)).unwrap_or_default(),
            keep_last: retention.and_then(|retention| usize::try_from(retention.keep_last?).ok()),
            keep_for: days.map(|days| Duration::from_secs(days * 24 * 3_600)),
            removal: pod.map(|pod| file_pod(pod, cluster.as_deref(), snapshots, now)),
            lookup: lookup.map(|pod| FilePod {
                snapshot: pod.annotations().get(labels::FINDS).cloned(),
                ..file_pod(pod, cluster.as_deref(), snapshots, now)
            }),
            verification: verification::view(schedule, cluster.as_deref(), &self.pods(schedule)),
            needs_extra: match recording {
                Some(recording) => recording.needs_snapshot(now),
                None => (spec.schedule.is_none() && snapshots.is_empty()).then_some(1),
            },
            records: spec.continuous.is_some(),
            recorded_from: recording.and_then(ContinuousView::recorded_from),
            continuous: recording.and_then(|recording| recording.trouble(now)),
        }
    }

    fn cluster(&self, schedule: &EtcdSnapshotSchedule) -> Option<Arc<EtcdCluster>> {
        let namespace = schedule.namespace().unwrap_or_default();
        self.0.stores.get::<EtcdCluster>(&namespace, &schedule.spec.cluster_ref.name)
    }

    async fn create_snapshot(
        &self,
        schedule: &EtcdSnapshotSchedule,
        newest: Option<&Arc<EtcdSnapshot>>,
        due: etcd_operator_core::time::Time,
        extra: bool,
    ) -> Result<Requeue, ApiFailure> {
        let due = to_timestamp(due)
            .ok_or_else(|| ApiFailure::Other("the scheduled time is out of range".to_owned()))?;
        let number = newest.map_or(0, |newest| number(newest)).saturating_add(1);
        let snapshot = resources::scheduled_snapshot(schedule, due, number, extra).map_err(build_failure)?;
        let (namespace, name) = (schedule.namespace(), snapshot.name_any());
        match self.0.writer.create(Failpoint::CreateSnapshot, &snapshot).await? {
            Created::New(_) => {
                tracing::info!(
                    namespace,
                    schedule = schedule.name_any(),
                    snapshot = name,
                    "created a scheduled EtcdSnapshot"
                );
                Ok(Requeue::Now)
            }
            // Either our snapshot, which the cache will soon show, or a snapshot that has lost its label.
            Created::Exists => Err(ApiFailure::name_taken("EtcdSnapshot", &name)),
        }
    }

    /// Creates the Pod that `build` makes from the cluster and the agent's image.
    async fn create_pod(
        &self,
        schedule: &EtcdSnapshotSchedule,
        build: impl FnOnce(&EtcdCluster, &str) -> Result<Pod, resources::BuildError>,
    ) -> Result<Requeue, ApiFailure> {
        let Some(cluster) = self.cluster(schedule) else { return Ok(Requeue::Now) };
        let image = self.0.image.as_deref().ok_or_else(|| {
            ApiFailure::Other(
                "the operator does not know its own image, which it needs to delete snapshot files. Start the operator with --operator-image"
                    .to_owned(),
            )
        })?;
        let pod = build(&cluster, image).map_err(build_failure)?;
        Ok(match self.0.create_helper(pod, &cluster).await? {
            Created::New(_) => Requeue::Now,
            // The previous Pod is still terminating.
            Created::Exists => Requeue::Backoff,
        })
    }

    async fn delete_snapshot(
        &self,
        schedule: &EtcdSnapshotSchedule,
        snapshot: &EtcdSnapshot,
        message: &str,
    ) -> Result<Requeue, ApiFailure> {
        let deleted =
            self.0.writer.delete::<EtcdSnapshot>(Failpoint::DeleteSnapshot, &Target::of(snapshot)?).await?;
        if deleted == Deleted::Gone {
            // The cache will soon show the deletion.
            return Ok(Requeue::Backoff);
        }
        let message = format!("EtcdSnapshot {} was deleted: {message}", snapshot.name_any());
        tracing::info!(namespace = schedule.namespace(), schedule = schedule.name_any(), "{message}");
        self.0.events.publish(schedule, Reason::SnapshotExpired, message);
        Ok(Requeue::Now)
    }

    async fn update_status(
        &self,
        schedule: &EtcdSnapshotSchedule,
        snapshots: &[Arc<EtcdSnapshot>],
        recording: Option<&ContinuousView>,
        spared: Option<SparedSnapshots>,
        report: ScheduleReport,
        now: etcd_operator_core::time::Time,
    ) -> Result<(), ApiFailure> {
        let message = conditions::qualify_for(&schedule.metadata, &report.message);
        let report = ScheduleReport { message, ..report };
        let mut status = status(schedule, snapshots, &report, &to_api(now));
        status.spared = spared;
        let record = recording.map(|recording| recording.status(now));
        let old = recording.and_then(|recording| recording.record.as_ref());
        let cut = record.as_ref().zip(old).and_then(|(new, old)| new.describe_cut(old));
        // A status that nothing refreshes would show a lag that is not true. But users suspend a schedule before a restore,
        // and then need its windows.
        let kept =
            status.continuous.take().filter(|_| schedule.spec.suspend && schedule.spec.continuous.is_some());
        status.continuous = record.as_ref().map(continuous_status).or(kept);
        let before = schedule.status.as_ref();
        let conditions = before.map(|before| before.conditions.as_slice()).unwrap_or_default();
        self.0.update_status(schedule, before, &status, conditions, report.reason, report.message).await?;
        cut.into_iter().for_each(|message| self.report_loss(schedule, message));
        Ok(())
    }
}

fn build_failure(error: resources::BuildError) -> ApiFailure {
    ApiFailure::Other(error.to_string())
}

fn number(snapshot: &EtcdSnapshot) -> u64 {
    annotated_number(snapshot, labels::SCHEDULED_NUMBER)
}

/// When the snapshot was due. If that annotation was removed, when it was created.
fn due(snapshot: &EtcdSnapshot) -> Option<Timestamp> {
    let due = snapshot.annotations().get(labels::SCHEDULED_AT).and_then(|due| due.parse().ok());
    due.or_else(|| Some(snapshot.creation_timestamp()?.0))
}

fn phase(snapshot: &EtcdSnapshot) -> Option<SnapshotPhase> {
    snapshot.status.as_ref().and_then(|status| status.phase)
}

/// Whether the snapshot is stored, is not from under the CORRUPT alarm, and has its file.
fn is_good(snapshot: &EtcdSnapshot) -> bool {
    let artifact = snapshot.status.as_ref().and_then(|status| status.artifact.as_ref());
    artifact.is_some_and(|artifact| !artifact.corrupt_alarm) && !is_missing(snapshot)
}

fn is_missing(snapshot: &EtcdSnapshot) -> bool {
    snapshot.status.as_ref().and_then(|status| status.artifact.as_ref()?.missing_since.as_ref()).is_some()
}

/// When the cluster's current data began: at its creation, its last recovery from lost quorum or its last restore. An expired
/// request for a restore counts too, because the user wanted a snapshot from before it.
fn data_since(cluster: &EtcdCluster) -> Option<Time> {
    let recovered = cluster.status.as_ref().and_then(|status| status.recovery.as_ref()?.ended.clone());
    let restored = restore_in_place::replaced_at(cluster).max(restore_in_place::expired_at(cluster));
    cluster.creation_timestamp().max(recovered).max(restored)
}

/// Whether a recovery or a restore in place is pending.
fn is_being_repaired(cluster: &EtcdCluster) -> bool {
    let recovery = cluster.status.as_ref().and_then(|status| status.recovery.as_ref());
    recovery.is_some_and(|recovery| recovery.ended.is_none()) || restore_in_place::is_pending(cluster)
}

fn spared_status(view: &ScheduleView) -> Option<SparedSnapshots> {
    let count = i64::try_from(spared(view).count()).ok().filter(|count| *count > 0)?;
    let until = spared(view).filter_map(|snapshot| spared_until(view, snapshot)).min();
    Some(SparedSnapshots { count, until: until.and_then(to_timestamp).map(Time) })
}

/// Whether the CORRUPT alarm is raised. Available reports it whenever a member serves; Degraded only if nothing else is
/// wrong.
fn members_differ(cluster: &EtcdCluster) -> bool {
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.into_iter().any(|condition| condition.reason == Reason::CorruptAlarm.as_str())
}

/// `data_since` is when the cluster's current data began.
fn scheduled_snapshot(
    snapshot: &EtcdSnapshot,
    schedule: &EtcdSnapshotSchedule,
    data_since: Option<&Time>,
) -> ScheduledSnapshot {
    let artifact = snapshot.status.as_ref().and_then(|status| status.artifact.as_ref());
    ScheduledSnapshot {
        name: snapshot.name_any(),
        due: due(snapshot).map(from_timestamp).unwrap_or_default(),
        created: snapshot.creation_timestamp().map(|time| from_timestamp(time.0)).unwrap_or_default(),
        former: data_since.is_some_and(|data_since| {
            snapshot.creation_timestamp().is_some_and(|created| created < *data_since)
        }),
        elsewhere: snapshot.spec.destination != schedule.spec.destination,
        location: resources::location_key(&snapshot.spec.destination),
        on_volume: snapshot.spec.destination.pvc.is_some(),
        extra: snapshot.annotations().contains_key(labels::UNSCHEDULED),
        corrupt: artifact.is_some_and(|artifact| artifact.corrupt_alarm),
        verified: artifact.is_some_and(|artifact| artifact.verified_at.is_some()),
        deletion_failed: artifact
            .and_then(|artifact| Some(from_timestamp(artifact.deletion_failed_at.as_ref()?.0))),
        spared_since: artifact.and_then(|artifact| Some(from_timestamp(artifact.spared_since.as_ref()?.0))),
        file: file_check::stored_file(snapshot, schedule),
        state: progress(snapshot),
    }
}

/// The state of a Pod that deletes or looks up a file.
fn file_pod(
    pod: &Pod,
    cluster: Option<&EtcdCluster>,
    snapshots: &[Arc<EtcdSnapshot>],
    now: etcd_operator_core::time::Time,
) -> FilePod {
    let is_for = |snapshot: &&Arc<EtcdSnapshot>| {
        let uid = snapshot.uid().unwrap_or_default();
        names::snapshot_pod(&snapshot.name_any(), &uid) == pod.name_any()
    };
    FilePod {
        snapshot: snapshots.iter().find(is_for).map(|snapshot| snapshot.name_any()),
        begun: pod.creation_timestamp().map(|time| from_timestamp(time.0)).unwrap_or_default(),
        state: FilePodState::of(&agent(pod, cluster), succeeded(pod), now),
    }
}

fn status(
    schedule: &EtcdSnapshotSchedule,
    snapshots: &[Arc<EtcdSnapshot>],
    report: &ScheduleReport,
    now: &Time,
) -> EtcdSnapshotScheduleStatus {
    let mut status = schedule.status.clone().unwrap_or_default();
    status.next_schedule_time = report.due.and_then(to_timestamp).map(Time);
    if schedule.spec.verify.is_none() {
        status.failed_verification = None;
    }
    // These fields outlive the snapshots that they describe.
    if let Some(newest) = snapshots.last() {
        status.last_schedule_time = due(newest).map(Time);
    }
    status.last_success.take_if(|last| snapshots.iter().any(|s| s.name_any() == last.name && is_missing(s)));
    if let Some(newest) =
        snapshots.iter().rfind(|s| phase(s) == Some(SnapshotPhase::Complete) && !is_missing(s))
    {
        let found = newest.status.as_ref();
        let artifact = found.and_then(|status| status.artifact.as_ref());
        status.last_success = Some(StoredSnapshot {
            name: newest.name_any(),
            stored_at: found.and_then(|status| status.completed_at.clone()),
            uri: artifact.map(|artifact| artifact.uri.clone()),
            size_bytes: artifact.and_then(|artifact| artifact.size_bytes),
        });
    }
    let (conditions, observed_generation) = (&mut status.conditions, &mut status.observed_generation);
    let readiness =
        Readiness { conditions, observed_generation, generation: schedule.metadata.generation, now };
    set_ready(readiness, report.reason == Reason::ScheduleActive, false, report.reason, &report.message);
    status
}

#[cfg(test)]
mod tests;
