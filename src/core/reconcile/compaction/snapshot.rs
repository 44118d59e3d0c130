//! When a snapshot must start over.
//!
//! A member reuses no page that is freed while its snapshot is read. So no compaction helps, and the writes alone fill its database.

/// Seconds from the decision until the member has closed the snapshot.
const LEAD_SECONDS: u64 = 2;

/// The fullest database during one snapshot. The operator does not know which member is read, so it measures all voters.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SnapshotGrowth {
    /// The fewest bytes in use that the fullest database has had, and the latest.
    in_use: Option<(u64, u64)>,
    /// The revision at which the last measurement began.
    revision: u64,
    is_measuring: bool,
}

impl SnapshotGrowth {
    /// Whether to measure now, because clients have written. The caller reports the result.
    pub(super) fn start_measuring(&mut self, revision: u64) -> bool {
        let is_due = !self.is_measuring && revision != self.revision;
        if is_due {
            (self.revision, self.is_measuring) = (revision, true);
        }
        is_due
    }

    /// Records the bytes in use of the fullest database, or None if no voter has answered.
    pub(super) fn record(&mut self, fullest: Option<u64>) {
        self.is_measuring = false;
        if let Some(fullest) = fullest {
            self.in_use = Some((self.in_use.map_or(fullest, |(fewest, _)| fewest.min(fullest)), fullest));
        }
    }

    /// Whether a database is about to reach the quota at `rate` bytes a second. True only once, and never for a snapshot that
    /// began without room, or a cluster that is full of live keys could have no backup.
    pub(super) fn take_overflow(&mut self, quota: u64, rate: u64) -> bool {
        let most = quota - rate.saturating_mul(LEAD_SECONDS).clamp(quota / 32, quota / 8);
        self.in_use.take_if(|(fewest, latest)| *fewest <= most && *latest > most).is_some()
    }
}
