//! Evaluates `spec.updateStrategy.maintenanceWindow`.

use etcd_operator_api::EtcdCluster;
use etcd_operator_core::{reason::Reason, spec::SpecWarning, time::Time, window::MaintenanceWindow};

use crate::controllers::cron::{CronSchedule, created};

/// A window includes its start and excludes its end.
pub(super) fn state(cluster: &EtcdCluster, now: Time) -> MaintenanceWindow {
    let window = cluster.spec.update_strategy.as_ref().and_then(|all| all.maintenance_window.as_ref());
    let Some(window) = window else { return MaintenanceWindow::Open };
    let schedule = match CronSchedule::of_window(window, created(cluster)) {
        Ok(schedule) => schedule,
        Err(why) => return MaintenanceWindow::Invalid(why),
    };
    let length = u64::from(window.duration_minutes.unsigned_abs()) * 60_000;
    match schedule.after(Time(now.0.saturating_sub(length))) {
        Some(opens) if opens <= now => MaintenanceWindow::Open,
        Some(opens) => MaintenanceWindow::Closed { opens, text: schedule.local(opens).unwrap_or_default() },
        None => MaintenanceWindow::Invalid(format!(
            "the schedule {:?} is never due. Correct spec.updateStrategy.maintenanceWindow.schedule",
            window.schedule
        )),
    }
}

/// The warning for a window that never opens.
pub(super) fn warning(cluster: &EtcdCluster) -> Option<SpecWarning> {
    let MaintenanceWindow::Invalid(message) = state(cluster, created(cluster)) else { return None };
    Some(SpecWarning { reason: Reason::MaintenanceWindowInvalid, message })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::convert::time::from_timestamp;

    fn cluster(schedule: &str, zone: &str) -> EtcdCluster {
        let window = json!({"schedule": schedule, "timeZone": zone, "durationMinutes": 90});
        let spec = json!({"version": "3.6.16", "updateStrategy": {"maintenanceWindow": window}});
        serde_json::from_value(
            json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}, "spec": spec}),
        )
        .unwrap()
    }

    fn at(text: &str) -> Time {
        from_timestamp(text.parse().unwrap())
    }

    #[test]
    fn a_window_is_open_from_each_scheduled_time_for_its_duration() {
        for (schedule, now, opens) in [
            ("30 2 * * *", "2026-01-05T02:29:59+01:00", Some("2026-01-05T02:30:00+01:00")),
            ("30 2 * * *", "2026-01-05T02:30:00+01:00", None),
            ("30 2 * * *", "2026-01-05T03:59:59+01:00", None),
            ("30 2 * * *", "2026-01-05T04:00:00+01:00", Some("2026-01-06T02:30:00+01:00")),
            // Daylight saving skips 02:30, and later repeats it.
            ("30 2 * * *", "2026-03-29T01:00:00+01:00", Some("2026-03-29T03:30:00+02:00")),
            ("30 2 * * *", "2026-03-29T04:59:00+02:00", None),
            ("30 2 * * *", "2026-10-25T03:00:00+01:00", Some("2026-10-26T02:30:00+01:00")),
            ("@every 12h", "2026-01-01T00:10:00Z", Some("2026-01-01T13:00:00+01:00")),
            ("@every 12h", "2026-01-02T01:00:00Z", None),
            // Windows that overlap leave no gap.
            ("@hourly", "2026-01-05T02:30:00Z", None),
        ] {
            let closed =
                opens.map(|text| MaintenanceWindow::Closed { opens: at(text), text: text.to_owned() });
            let cluster = cluster(schedule, "Europe/Berlin");
            assert_eq!(state(&cluster, at(now)), closed.unwrap_or_default(), "{schedule} at {now}");
            assert!(warning(&cluster).is_none());
        }
    }

    #[test]
    fn an_unusable_window_is_a_warning_that_names_its_field() {
        for (schedule, zone) in [("0 0 32 1 *", "UTC"), ("0 0 30 2 *", "UTC"), ("@daily", "Mars")] {
            let message = warning(&cluster(schedule, zone)).unwrap().message;
            assert!(message.contains("Correct spec.updateStrategy.maintenanceWindow."), "{message}");
        }
    }
}
