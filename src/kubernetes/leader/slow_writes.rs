//! Tracks when writes need the API server's longest timeout, and which of those writes may still land.
//!
//! A successor must wait for every write that may land, so that timeout delays a failover. Writes therefore get it only after one
//! has been slow, as behind an admission webhook that hangs. The Lease is extended first, which tells the successor.

use std::time::Duration;

use etcd_operator_core::time::timeouts;
use tokio::time::Instant;

/// A write that takes this long extends the Lease. The next renewal comes before the write times out and is retried.
pub(crate) const SLOW: Duration = Duration::from_secs(timeouts::API_CALL.as_secs() / 2);

/// How long writes keep the long timeout after a slow one: longer than a controller's backoff.
pub(crate) const REMEMBERED: Duration = Duration::from_secs(360);

/// The time between the check of the Lease and the send.
pub(crate) const SLACK: Duration = Duration::from_millis(500);

/// The slow writes of one process.
#[derive(Debug, Default)]
pub(crate) struct SlowWrites {
    expected_until: Option<Instant>,
    /// For each write with the long timeout and no known outcome, the time until which it may land.
    in_doubt: Vec<Instant>,
}

impl SlowWrites {
    /// Records that a write is slow.
    pub(super) fn expect(&mut self) {
        self.expected_until = Some(Instant::now() + REMEMBERED);
    }

    pub(super) fn are_expected(&self) -> bool {
        self.expected_until.is_some_and(|until| Instant::now() < until)
    }

    /// Records that a write with the long timeout is sent now. Returns the time until which it may land.
    pub(super) fn begin(&mut self) -> Instant {
        let now = Instant::now();
        let until = now + timeouts::SLOW_WRITE + SLACK;
        self.in_doubt.retain(|other| now < *other);
        self.in_doubt.push(until);
        until
    }

    /// Records that the outcome of a write is known.
    pub(super) fn end(&mut self, until: Instant) {
        if let Some(at) = self.in_doubt.iter().position(|other| *other == until) {
            self.in_doubt.swap_remove(at);
        }
    }

    /// The time until which a write with the long timeout may still land. None if there is no such write.
    pub(super) fn in_doubt_until(&self) -> Option<Instant> {
        self.in_doubt.iter().copied().max().filter(|until| Instant::now() < *until)
    }

    /// Whether a write with the long timeout may be sent, or may still land.
    pub(super) fn are_possible(&self) -> bool {
        self.are_expected() || self.in_doubt_until().is_some()
    }
}
