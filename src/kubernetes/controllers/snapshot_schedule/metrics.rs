//! The data for the metrics of schedules.
//!
//! Each scrape reads the cache, so a stale backup is reported even if the controller cannot write anything.

use std::fmt::Debug;

use etcd_operator_api::{EtcdCluster, EtcdSnapshotSchedule, conditions};
use etcd_operator_core::{
    kinds::{continuous::ContinuousRecord, snapshot_schedule::stale_at},
    time::Time,
};
use kube::ResourceExt;

use crate::{
    access::scope::Scope,
    controllers::cron::CronSchedule,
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
    /// Whether the schedule has missed two runs, or its cron expression is invalid.
    pub stale: bool,
    /// Whether the last sample restore failed. None if verification is off.
    pub verification_failed: Option<bool>,
    /// Its continuous backup, if that should be running.
    pub continuous: Option<ContinuousRecord>,
}

/// The source of the schedules' metrics.
pub trait ScheduleReads: Debug + Send + Sync {
    /// The metrics of every schedule at this time.
    fn schedules(&self, now: Time) -> Vec<ScheduleMetrics>;
}

impl ScheduleReads for Scope {
    fn schedules(&self, now: Time) -> Vec<ScheduleMetrics> {
        let mut all = Vec::new();
        for (namespace, name) in self.stores.keys::<EtcdSnapshotSchedule>() {
            if let Some(head) = self.stores.head::<EtcdSnapshotSchedule>(&namespace, &name)
                && let Some(cluster) = head.cluster().filter(|cluster| self.has_cluster(&namespace, cluster))
                && let Some(schedule) = self.stores.get::<EtcdSnapshotSchedule>(&namespace, &name)
            {
                let cluster = self.stores.get::<EtcdCluster>(&namespace, cluster);
                let paused = cluster.is_some_and(|cluster| cluster.spec.replicas == 0);
                all.push(schedule_metrics(&schedule, paused, now));
            }
        }
        all
    }
}

fn schedule_metrics(schedule: &EtcdSnapshotSchedule, paused: bool, now: Time) -> ScheduleMetrics {
    let (spec, status) = (&schedule.spec, schedule.status.as_ref());
    let stored =
        status.and_then(|status| Some(from_timestamp(status.last_success.as_ref()?.stored_at.as_ref()?.0)));
    let since = stored
        .or_else(|| schedule.creation_timestamp().map(|time| from_timestamp(time.0)))
        .unwrap_or_default();
    let cron = CronSchedule::of_snapshots(schedule).ok();
    let limit = cron.and_then(|cron| stale_at(since, &|time| cron.after(time)));
    // As after a suspension. This ends when the next snapshot is due, so also if the controller cannot write.
    let is_on_track = status.is_some_and(|status| {
        conditions::is_true(&status.conditions, conditions::READY)
            && status.next_schedule_time.as_ref().is_some_and(|due| from_timestamp(due.0) > now)
    });
    let failed = status.is_some_and(|status| status.failed_verification.is_some());
    ScheduleMetrics {
        namespace: schedule.namespace().unwrap_or_default(),
        name: schedule.name_any(),
        cluster: spec.cluster_ref.name.clone(),
        stored,
        verified: status
            .and_then(|status| Some(from_timestamp(status.last_verified.as_ref()?.finished_at.0))),
        stale: !spec.suspend && !paused && !is_on_track && limit.is_none_or(|limit| limit <= now),
        verification_failed: spec.verify.is_some().then_some(failed),
        continuous: status.and_then(|status| status.continuous.as_ref()).map(continuous::record),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backup_is_stale_after_two_missed_times_unless_suspended_or_paused() {
        let now = from_timestamp("2026-01-05T12:00:00Z".parse().unwrap());
        for (times, suspend, paused, stored, stale) in [
            ("@daily", false, false, Some("2026-01-04T00:00:09Z"), false),
            ("@daily", false, false, Some("2026-01-03T00:00:09Z"), true),
            ("@daily", false, false, None, true),
            ("@monthly", false, false, None, false),
            ("0 25 * * *", false, false, None, true),
            ("@daily", true, false, None, false),
            ("@daily", false, true, None, false),
        ] {
            let schedule = json!({"metadata": {"name": "nightly", "creationTimestamp": "2026-01-01T00:00:00Z"},
                "spec": {"clusterRef": {"name": "db"}, "schedule": times, "suspend": suspend, "destination": {}},
                "status": {"lastSuccess": {"name": "one", "storedAt": stored}}});
            let typed: EtcdSnapshotSchedule = serde_json::from_value(schedule.clone()).unwrap();
            assert_eq!(schedule_metrics(&typed, paused, now).stale, stale, "{schedule}");
        }
    }

    #[test]
    fn a_schedule_that_was_suspended_is_not_stale_before_its_next_time() {
        let schedule = json!({"metadata": {"name": "nightly", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"clusterRef": {"name": "db"}, "schedule": "@daily", "destination": {}},
            "status": {"nextScheduleTime": "2026-01-06T00:00:00Z", "conditions": [{"type": "Ready", "status": "True",
                "reason": "ScheduleActive", "message": "", "lastTransitionTime": "2026-01-05T00:00:00Z"}]}});
        let schedule: EtcdSnapshotSchedule = serde_json::from_value(schedule).unwrap();
        let at = |time: &str| schedule_metrics(&schedule, false, from_timestamp(time.parse().unwrap())).stale;
        assert!(!at("2026-01-05T12:00:00Z") && at("2026-01-06T00:00:01Z"));
    }
}
