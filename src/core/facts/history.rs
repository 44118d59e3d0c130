//! How fast old revisions fill a member's database while nothing compacts them.

use std::time::Duration;

use crate::time::Time;

/// How long a database that was never compacted is observed. A Kubernetes API server first compacts after ten minutes.
const NEVER_COMPACTED: Duration = Duration::from_secs(15 * 60);
/// The same for any other database. A client may compact once a day.
const ONCE_COMPACTED: Duration = Duration::from_secs(25 * 3_600);

/// What a member's metrics say about its key-value store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreMetrics {
    /// The current revision.
    pub revision: u64,
    /// The revision of the last compaction, or 0.
    pub compacted: u64,
    /// The number of keys.
    pub keys: u64,
    /// Bytes of the database that are in use.
    pub in_use: u64,
}

/// The rate is that of the last one or two such periods.
const RECENT: Duration = Duration::from_secs(3_600);

/// The readings since the last compaction.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct History {
    since: Time,
    /// The base of the rate, the next base, and the latest reading.
    readings: [(Time, StoreMetrics); 3],
}

impl History {
    pub(crate) fn read(before: Option<Self>, store: StoreMetrics, now: Time) -> Self {
        let latest = (now, store);
        match before {
            Some(Self { since, readings: [base, next, _] }) if base.1.compacted == store.compacted => {
                let readings =
                    if now.since(next.0) < RECENT { [base, next, latest] } else { [next, latest, latest] };
                Self { since, readings }
            }
            _ => Self { since: now, readings: [latest; 3] },
        }
    }

    /// The revision of the last compaction, or 0.
    pub(crate) fn compacted(&self) -> u64 {
        self.readings[0].1.compacted
    }

    /// Bytes a day. None if it is too early to tell, or if most writes add keys, which no compaction would remove.
    pub(crate) fn growth(&self) -> Option<u64> {
        let [(from, first), _, (to, last)] = self.readings;
        let is_long =
            to.since(self.since) >= if last.compacted == 0 { NEVER_COMPACTED } else { ONCE_COMPACTED };
        let rewrites =
            last.revision.saturating_sub(first.revision) / 2 > last.keys.saturating_sub(first.keys);
        let grown = last.in_use.checked_sub(first.in_use).filter(|_| is_long && rewrites)?;
        grown.saturating_mul(86_400).checked_div(to.since(from).as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_weeks_do_not_hide_a_new_writer() {
        let read = |before, hour: u64| {
            let busy = hour.saturating_sub(1_000);
            let store = StoreMetrics { revision: 10 * busy, compacted: 0, keys: 1, in_use: 1_000 * busy };
            Some(History::read(before, store, Time(hour * 3_600_000)))
        };
        assert_eq!((0..=1_002).fold(None, read).unwrap().growth(), Some(24_000));
    }

    #[test]
    fn only_rewrites_that_nothing_compacts_count_as_growth() {
        let growth = |minutes: u64, keys: u64, compacted: fn(u64) -> u64| {
            let read = |before, minute: u64| {
                let store = StoreMetrics {
                    revision: 10 * minute,
                    compacted: compacted(minute),
                    keys: keys * minute,
                    in_use: 1_000 * minute,
                };
                Some(History::read(before, store, Time(minute * 60_000)))
            };
            (0..=minutes).fold(None, read).unwrap().growth()
        };
        assert_eq!([growth(15, 1, |_| 0), growth(1_500, 1, |_| 7)], [Some(1_440_000); 2]);
        assert_eq!(
            [growth(14, 1, |_| 0), growth(60, 10, |_| 0), growth(4_000, 1, |minute| minute / 1_440)],
            [None; 3]
        );
    }
}
