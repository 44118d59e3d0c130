//! How long a member's disk takes to sync the WAL. Every write waits for that.

use std::time::Duration;

use crate::time::Time;

/// A mean of fewer syncs may be one hiccup.
const MIN_SYNCS: u64 = 5;
/// With fewer syncs in this time, the member counts as idle.
const WINDOW: Duration = Duration::from_secs(60);
/// Five times what etcd recommends for the 99th percentile.
const SLOW: Duration = Duration::from_millis(50);

/// The counters of `etcd_disk_wal_fsync_duration_seconds`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct WalSyncs {
    /// The number of syncs.
    pub count: u64,
    /// Their total time.
    pub micros: u64,
}

/// The recent syncs of one etcd process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct WalLatency {
    /// The reading from which syncs are counted.
    window: (Time, WalSyncs),
    /// The mean before that reading. None if the member is idle.
    pub mean: Option<Duration>,
    slow_since: Option<Time>,
}

impl WalLatency {
    pub(crate) fn read(before: Option<Self>, syncs: WalSyncs, now: Time) -> Self {
        let idle = Self { window: (now, syncs), mean: None, slow_since: None };
        // A new process counts from zero.
        let Some(before) = before.filter(|before| before.window.1.count <= syncs.count) else { return idle };
        let (since, base) = before.window;
        match syncs.count - base.count {
            added @ MIN_SYNCS.. => {
                let mean = Duration::from_micros(syncs.micros.saturating_sub(base.micros) / added);
                let slow_since = (mean >= SLOW).then(|| before.slow_since.unwrap_or(now));
                Self { mean: Some(mean), slow_since, ..idle }
            }
            _ if now.since(since) < WINDOW => before,
            _ => idle,
        }
    }

    /// How long every mean has been slow. None if the last was not.
    pub(crate) fn slow_for(&self) -> Option<Duration> {
        self.slow_since.map(|since| self.window.0.since(since))
    }
}
