//! The metrics of EtcdSnapshotSchedules, read from the cache at each scrape.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard, PoisonError},
};

use etcd_operator_core::{kinds::continuous::MAX_LAG, reason::Reason};
use etcd_operator_kubernetes::controllers::snapshot_schedule::ScheduleReads;

use super::{Metrics, seconds, table::FleetMetrics};
use crate::clock::Clock;

pub(super) type ScheduleSource = (Arc<dyn ScheduleReads>, Clock);

impl Metrics {
    /// Exports the schedules of a shard for as long as this process owns the shard.
    pub fn register_schedules(&self, shard: u32, source: Arc<dyn ScheduleReads>, clock: Clock) {
        self.sources().insert(shard, (source, clock));
    }

    pub(super) fn sources(&self) -> MutexGuard<'_, BTreeMap<u32, ScheduleSource>> {
        self.0.schedules.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_schedule_gauges(&self, gauges: &FleetMetrics) {
        let read = |(source, clock): &ScheduleSource| {
            let now = clock.wall()();
            source.schedules().into_iter().map(move |schedule| (schedule, now))
        };
        for (schedule, now) in self.sources().values().flat_map(read) {
            let stale = i64::from(schedule.stale_at.is_some_and(|at| at <= now));
            let failed = schedule.verification_failed.map(i64::from);
            gauges.schedules_in_trouble(Reason::StaleBackup.as_str()).inc_by(stale);
            gauges
                .schedules_in_trouble(Reason::VerificationFailed.as_str())
                .inc_by(failed.unwrap_or_default());
            if let Some(record) = &schedule.continuous {
                let lags = record.lag_at(now) > MAX_LAG;
                gauges.schedules_in_trouble(Reason::BackupLagging.as_str()).inc_by(i64::from(lags));
            }
            if !self.0.per_cluster {
                continue;
            }
            let (namespace, cluster, name) = (&*schedule.namespace, &*schedule.cluster, &*schedule.name);
            gauges.schedule_stale(namespace, cluster, name).set(stale);
            if let Some(time) = schedule.stale_at {
                gauges.schedule_deadline_timestamp_seconds(namespace, cluster, name).set(seconds(time));
            }
            if let Some(failed) = failed {
                gauges.schedule_verification_failed(namespace, cluster, name).set(failed);
            }
            if let Some(record) = &schedule.continuous {
                let lag = i64::try_from(record.lag_at(now).as_secs()).unwrap_or(i64::MAX);
                gauges.schedule_lag_seconds(namespace, cluster, name).set(lag);
                let windows = i64::try_from(record.windows.len()).unwrap_or(i64::MAX);
                gauges.schedule_windows(namespace, cluster, name).set(windows);
                if let Some(newest) = record.windows.last() {
                    let start = seconds(newest.from.time);
                    gauges.schedule_window_start_timestamp_seconds(namespace, cluster, name).set(start);
                }
            }
            if let Some(time) = schedule.stored {
                gauges.schedule_last_success_timestamp_seconds(namespace, cluster, name).set(seconds(time));
            }
            if let Some(time) = schedule.verified {
                gauges.schedule_last_verified_timestamp_seconds(namespace, cluster, name).set(seconds(time));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_operator_core::{kinds::continuous::ContinuousRecord, time::Time};
    use etcd_operator_kubernetes::controllers::snapshot_schedule::ScheduleMetrics;
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    #[derive(Debug)]
    struct One;

    impl ScheduleReads for One {
        fn schedules(&self) -> Vec<ScheduleMetrics> {
            vec![ScheduleMetrics {
                namespace: "ns".into(),
                name: "nightly".into(),
                cluster: "db".into(),
                stored: Some(Time(5_000)),
                verified: Some(Time(7_000)),
                stale_at: Some(Time(9_000)),
                verification_failed: Some(false),
                continuous: Some(ContinuousRecord {
                    windows: Vec::new(),
                    lag: std::time::Duration::from_secs(4),
                    observed: Time(u64::MAX),
                }),
            }]
        }
    }

    #[test]
    fn a_schedule_has_its_series_while_its_shard_is_owned() {
        for each in [true, false] {
            let mut registry = Registry::default();
            let metrics = Metrics::register(&mut registry, each);
            let page = || {
                let mut page = String::new();
                encode(&mut page, &registry).unwrap();
                page
            };
            metrics.register_schedules(0, Arc::new(One), Clock::system());
            metrics.set_shard_owned(0, true);
            assert!(page().contains(r#"schedules_in_trouble{reason="StaleBackup"} 1"#), "{}", page());
            let labels = r#"{namespace="ns",etcd_cluster="db",schedule="nightly"}"#;
            for (name, value) in [
                ("stale", 1),
                ("deadline_timestamp_seconds", 9),
                ("lag_seconds", 4),
                ("windows", 0),
                ("verification_failed", 0),
                ("last_success_timestamp_seconds", 5),
                ("last_verified_timestamp_seconds", 7),
            ] {
                assert_eq!(
                    page().contains(&format!("schedule_{name}{labels} {value}\n")),
                    each,
                    "{}",
                    page()
                );
            }
            metrics.set_shard_owned(0, false);
            assert!(!page().contains("etcd_operator_schedule"), "{}", page());
        }
    }
}
