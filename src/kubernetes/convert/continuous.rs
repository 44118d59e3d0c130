//! Converts between core's values and the status and reports of a continuous backup.
//!
//! Neither names a recovery, which matters only if it could not raise the revision.

use std::time::Duration;

use etcd_operator_api::{ContinuousStatus, EtcdSnapshot, RestorableWindow};
use etcd_operator_core::kinds::{
    continuous::{ContinuousRecord, RecorderReport},
    file_check::Listing,
    windows::{Base, Point, Span},
};
use etcd_operator_task as task;

use crate::convert::time::{from_api, from_timestamp, to_api};

fn spans(windows: &[RestorableWindow]) -> Vec<Span> {
    let span = |window: &RestorableWindow| {
        Some(Span {
            cluster: window.cluster_id.parse().ok()?,
            recovery: 0,
            from: Point { revision: window.from_revision, time: from_api(&window.from) },
            to: Point { revision: window.to_revision, time: from_api(&window.to) },
        })
    };
    windows.iter().filter_map(span).collect()
}

pub(crate) fn report(report: task::RecorderReport) -> RecorderReport {
    let task::RecorderReport { recorded, lag_milliseconds, behind, auth_revision, problem, listing } = report;
    let span = |task::Window { cluster_id, from, to, from_revision, to_revision }| {
        let from = Point { revision: from_revision, time: from_timestamp(from) };
        let to = Point { revision: to_revision, time: from_timestamp(to) };
        Some(Span { cluster: cluster_id.parse().ok()?, recovery: 0, from, to })
    };
    RecorderReport {
        recorded: recorded.into_iter().filter_map(span).collect(),
        lag: Duration::from_millis(lag_milliseconds),
        behind,
        auth_revision,
        problem,
        listing: listing.map(|task::Listing { at, files, from }| Listing {
            at: from_timestamp(at),
            files,
            from,
        }),
    }
}

/// None unless the snapshot is stored, and good.
pub(crate) fn base(snapshot: &EtcdSnapshot) -> Option<Base> {
    let status = snapshot.status.as_ref()?;
    let artifact = status
        .artifact
        .as_ref()
        .filter(|artifact| !artifact.corrupt_alarm && artifact.missing_since.is_none())?;
    // The status has whole seconds, and the window must not begin before the snapshot.
    let time = from_api(status.completed_at.as_ref()?) + Duration::from_secs(1);
    let point = Point { revision: artifact.revision?, time };
    Some(Base {
        created: None,
        origin: None,
        cluster: artifact.cluster_id.as_ref()?.parse().ok(),
        recovery: 0,
        point,
    })
}

pub(crate) fn record(status: &ContinuousStatus) -> ContinuousRecord {
    ContinuousRecord {
        windows: spans(&status.windows),
        lag: Duration::from_secs(status.lag_seconds.unsigned_abs()),
        observed: from_api(&status.observed_at),
    }
}

pub(crate) fn status(record: &ContinuousRecord) -> ContinuousStatus {
    let window = |span: &Span| RestorableWindow {
        cluster_id: span.cluster.to_string(),
        from: to_api(span.from.time),
        to: to_api(span.to.time),
        from_revision: span.from.revision,
        to_revision: span.to.revision,
    };
    ContinuousStatus {
        windows: record.windows.iter().map(window).collect(),
        lag_seconds: i64::try_from(record.lag.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX),
        observed_at: to_api(record.observed),
    }
}
