//! When a request that discards writes expires: a restore in place, or a recovery from lost quorum.
//!
//! A user asks for either with the present in mind. So the request acts now, or never: it expires when it stays blocked, and
//! when no operator has worked on it. The time that its steps take does not count. Only another request acts again.

use std::time::Duration;

use crate::{record::Request, situation::ClusterSituation, time::Time, topics::halt::halt_reason};

/// How long no operator may work on a request. Kubernetes takes six minutes to replace an operator whose node is lost.
pub const UNATTENDED: Duration = Duration::from_secs(600);

/// How often the status records that an operator works on a request.
const HEARTBEAT: Duration = Duration::from_secs(120);

/// The shortest time that a request may be blocked. Kubernetes takes as long to notice a lost node.
const SHORTEST: Duration = Duration::from_secs(60);

/// What a request does at this moment.
pub(super) enum Progress {
    /// A step has ended, so earlier problems are over.
    Advanced,
    /// An attempt has run since this time, with or without an operator.
    Runs(Time),
    /// Nothing is known against it.
    Works,
    /// It waits for this cause to end.
    Blocked(String),
    /// Waiting for this cause would prolong an outage that the request has begun, so it expires at once.
    Fails(String),
}

/// How long a request may be blocked in a cluster with this `progressDeadlineSeconds`.
pub fn patience(progress_deadline_seconds: u64) -> Duration {
    Duration::from_secs(progress_deadline_seconds).max(SHORTEST)
}

/// The next record of the pending request `id`. `made` is when it was written, if that is known and it has not begun.
pub(super) fn record(
    s: &ClusterSituation,
    before: Option<&Request>,
    id: &str,
    made: Option<Time>,
    progress: impl FnOnce() -> Progress,
) -> Request {
    let mut request = match before {
        Some(same) if same.id == id => same.clone(),
        // Kubernetes records no time for an edit that only removes a field.
        _ => new(id, made.filter(|made| before.is_none_or(|before| *made > before.seen)).unwrap_or(s.now)),
    };
    if request.expired.is_some() {
        return request;
    }
    let progress = halt_reason(s).map_or_else(progress, |(_, why)| Progress::Blocked(why));
    let has_kept_running = matches!(progress, Progress::Runs(since) if since < request.seen + UNATTENDED);
    if s.now.since(request.seen) >= UNATTENDED && !has_kept_running {
        let why = format!("no operator has worked on it for {} minutes", UNATTENDED.as_secs() / 60);
        return Request { expired: Some(why), ..request };
    }
    // The status has whole seconds, and this operator's clock may be behind that of the previous process.
    let now = Time(s.now.0 / 1_000 * 1_000);
    if request.seen > now || now.since(request.seen) >= HEARTBEAT {
        request.seen = now;
    }
    match progress {
        Progress::Advanced => request.blocked_since = None,
        // An attempt that runs may fail like the last one, so it only suspends the expiry.
        Progress::Runs(_) | Progress::Works => {}
        Progress::Fails(why) => request.expired = Some(why),
        Progress::Blocked(why) => {
            let since = request.blocked_since.map_or(now, |since| since.min(now));
            let patience = patience(s.cluster.progress_deadline_seconds);
            request.blocked_since = Some(since);
            request.expired = (now.since(since) >= patience)
                .then(|| format!("it was blocked for {} s. Last cause: {why}", patience.as_secs()));
        }
    }
    request
}

/// The record of a request that was first seen at `seen`.
pub(super) fn new(id: &str, seen: Time) -> Request {
    Request { id: id.to_owned(), seen: Time(seen.0 / 1_000 * 1_000), blocked_since: None, expired: None }
}

/// The time until a blocked request expires. No watch event marks that moment.
pub(crate) fn due_in(s: &ClusterSituation) -> Option<Duration> {
    let recorded = &s.cluster.recorded;
    let pending = recorded.restore_request.iter().chain(&recorded.recovery_request);
    let blocked = pending.filter(|request| request.expired.is_none()).filter_map(|r| r.blocked_since);
    let patience = patience(s.cluster.progress_deadline_seconds);
    blocked.filter_map(|since| patience.checked_sub(s.now.since(since))).min()
}
