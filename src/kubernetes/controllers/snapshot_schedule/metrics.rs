//! The data for the metrics of schedules.
//!
//! Each scrape reads the cache, so a stale backup is reported even if the controller cannot write anything.

use std::fmt::Debug;

use etcd_operator_api::{EtcdCluster, EtcdSnapshotSchedule};
use etcd_operator_core::{
    kinds::{continuous::ContinuousRecord, snapshot_schedule::stale_at},
    time::Time,
};
use kube::ResourceExt;

use crate::{
    access::scope::Scope,
    controllers::cron::{CronSchedule, created},
    convert::{continuous, time::from_timestamp},
};

/// The metrics of one schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScheduleMetrics {
    /// The schedule's namespace.
    pub namespace: String,
    /// The schedule's name.
    pub name: String,
    /// The name of its cluster.
    pub cluster: String,
    /// When the schedule last stored a snapshot.
    pub stored: Option<Time>,
    /// When a sample restore last passed.
    pub verified: Option<Time>,
    /// The schedule's [`stale_time`]. None while its cluster is scaled to zero, because the data does not change.
    pub stale_at: Option<Time>,
    /// Whether the last sample restore failed. None if verification is off.
    pub verification_failed: Option<bool>,
    /// Its continuous backup, if that should be running.
    pub continuous: Option<ContinuousRecord>,
}

/// The source of the schedules' metrics.
pub trait ScheduleReads: Debug + Send + Sync {
    /// The metrics of every schedule.
    fn schedules(&self) -> Vec<ScheduleMetrics>;
}

impl ScheduleReads for Scope {
    fn schedules(&self) -> Vec<ScheduleMetrics> {
        let mut all = Vec::new();
        for (namespace, name) in self.stores.keys::<EtcdSnapshotSchedule>() {
            if let Some(head) = self.stores.head::<EtcdSnapshotSchedule>(&namespace, &name)
                && let Some(cluster) = head.cluster().filter(|cluster| self.has_cluster(&namespace, cluster))
                && let Some(schedule) = self.stores.get::<EtcdSnapshotSchedule>(&namespace, &name)
            {
                let cluster = self.stores.get::<EtcdCluster>(&namespace, cluster);
                let paused = cluster.is_some_and(|cluster| cluster.spec.replicas == 0);
                all.push(schedule_metrics(&schedule, paused));
            }
        }
        all
    }
}

fn stored_at(schedule: &EtcdSnapshotSchedule) -> Option<Time> {
    Some(from_timestamp(schedule.status.as_ref()?.last_success.as_ref()?.stored_at.as_ref()?.0))
}

/// When the schedule's backup becomes stale, whether or not the schedule is suspended. Without a stored snapshot the time counts
/// from the schedule's creation. An invalid cron expression makes the backup stale at once.
pub fn stale_time(schedule: &EtcdSnapshotSchedule) -> Time {
    let since = stored_at(schedule).unwrap_or_else(|| created(schedule));
    let cron = CronSchedule::of_snapshots(schedule).ok();
    cron.and_then(|cron| stale_at(since, &|time| cron.after(time))).unwrap_or(since)
}

fn schedule_metrics(schedule: &EtcdSnapshotSchedule, paused: bool) -> ScheduleMetrics {
    let (spec, status) = (&schedule.spec, schedule.status.as_ref());
    let failed = status.is_some_and(|status| status.failed_verification.is_some());
    ScheduleMetrics {
        namespace: schedule.namespace().unwrap_or_default(),
        name: schedule.name_any(),
        cluster: spec.cluster_ref.name.clone(),
        stored: stored_at(schedule),
        verified: status
            .and_then(|status| Some(from_timestamp(status.last_verified.as_ref()?.finished_at.0))),
        stale_at: (!paused).then(|| stale_time(schedule)),
        verification_failed: spec.verify.is_some().then_some(failed),
        continuous: status
            .and_then(|status| status.continuous.as_ref())
            .filter(|_| !spec.suspend)
            .map(continuous::record),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backup_is_stale_after_two_missed_times_even_if_suspended_unless_paused() {
        let now = from_timestamp("2026-01-05T12:00:00Z".parse().unwrap());
        for (times, suspend, paused, stored, stale) in [
            ("@daily", false, false, Some("2026-01-04T00:00:09Z"), false),
            ("@daily", false, false, Some("2026-01-03T00:00:09Z"), true),
            ("@daily", false, false, None, true),
            ("@monthly", false, false, None, false),
            ("0 25 * * *", false, false, None, true),
            ("@daily", true, false, None, true),
            ("@daily", true, false, Some("2026-01-02T00:00:09Z"), true),
            ("@weekly", true, false, Some("2026-01-02T00:00:09Z"), false),
            ("@daily", false, true, None, false),
        ] {
            let schedule = json!({"metadata": {"name": "nightly", "creationTimestamp": "2026-01-01T00:00:00Z"},
                "spec": {"clusterRef": {"name": "db"}, "schedule": times, "suspend": suspend, "destination": {}},
                "status": {"lastSuccess": {"name": "one", "storedAt": stored}}});
            let typed: EtcdSnapshotSchedule = serde_json::from_value(schedule.clone()).unwrap();
            let stale_at = schedule_metrics(&typed, paused).stale_at;
            assert_eq!(stale_at.is_some_and(|at| at <= now), stale, "{schedule}");
        }
    }
}
