//! Timings and settings of leader election.

use std::time::Duration;

use crate::leader::shards::Shards;

/// How long a Lease lasts without a renewal. client-go's default, in whole seconds on the wire.
pub const DURATION: Duration = Duration::from_secs(15);

/// The same while writes are slow. It leaves the same time between a write's timeout and the end of the Lease, and a second more.
pub const LONG_DURATION: Duration = Duration::from_secs(40);

/// Counted from when a renewal was sent. Four renewals may fail before the Lease expires.
pub const RENEW_EVERY: Duration = Duration::from_secs(3);

/// How often a candidate reads the Lease. client-go's default.
pub const RETRY_EVERY: Duration = Duration::from_secs(2);

/// Timeout of one call on the Lease: a fifth of its duration, so that a call that hangs costs one renewal and not the Lease.
pub const LEASE_CALL: Duration = Duration::from_secs(3);

/// How much earlier our tenure ends than the Lease. It covers the drift between two monotonic clocks in 15 s (NTP slews at
/// 500 ppm at most, so 15 ms), and the time to send a request.
pub const MARGIN: Duration = Duration::from_millis(250);

/// The Lease to compete for, and the identity to hold it with.
#[derive(Debug, Clone, Default)]
pub struct LeaseSettings {
    /// The operator's namespace.
    pub namespace: String,
    /// See [`crate::leader::shards::LEASE`].
    pub name: String,
    /// See [`super::lease::identity`]. Two running processes must never share an identity.
    pub identity: String,
    /// The namespaces whose clusters this process works on. Empty for all.
    pub watches: Vec<String>,
    /// Where shards are granted and revoked.
    pub shards: Shards,
}
