//! When history takes too much of etcd's heap.
//!
//! etcd indexes every revision in memory. The size of the database says only how much that can cost at most: large values cost
//! almost nothing. So the size decides when the heap is measured, and the measurement decides on a compaction.

use crate::{
    disk::MIB,
    history::{HeapUsage, History},
};

/// Bytes of heap for one byte of the database, at most. A new key of 7 bytes with a value of one byte takes 59 bytes in the
/// database and 190 in the heap, which doubles between two garbage collections. See `docs/adr/0018-compact-near-the-quota.md`.
pub(super) const HEAP_PER_BYTE: u64 = 7;
/// Bytes of heap for one live key, at least. Its index entry takes 140 bytes, the key itself 8 or more, and the heap doubles.
const HEAP_PER_KEY: u64 = 2 * (140 + 8);
/// Bytes of the heap of an empty etcd.
const EMPTY_HEAP: u64 = 9 * MIB;

/// What is known about the heap of the sampled member. Each `limit` is the bytes that the heap may take.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Heap {
    measured: HeapUsage,
    /// Bytes that history may take beyond that, while the heap cannot be measured.
    presumed: u64,
    /// Bytes by which the database has grown or shrunk since the last measurement.
    changed: u64,
    /// Bytes at the last compaction, or the fewest since. Live keys, raft entries or responses may hold them.
    rest: u64,
    is_measuring: bool,
    has_failed: bool,
}

impl Heap {
    fn used(&self) -> u64 {
        self.measured.bytes.saturating_add(self.presumed)
    }

    /// The bytes that are left. Never zero, so that a heap at its limit causes no loop.
    fn room(&self, limit: u64) -> u64 {
        limit.saturating_sub(self.used()).max(limit / 16)
    }

    pub(super) fn record_change(&mut self, bytes: u64) {
        self.changed = self.changed.saturating_add(bytes);
    }

    /// Whether to measure now, because the writes may have taken an eighth of the room. The caller reports the result.
    pub(super) fn start_measuring(&mut self, limit: u64) -> bool {
        let is_due = self.changed.saturating_mul(HEAP_PER_BYTE) >= self.room(limit) / 8;
        is_due && !std::mem::replace(&mut self.is_measuring, true)
    }

    /// Records a measurement, or None for a failure. One failure is retried. After two, history counts with the most it can cost.
    pub(super) fn record(&mut self, measured: Option<HeapUsage>, history: &History) {
        self.is_measuring = false;
        match (measured, std::mem::replace(&mut self.has_failed, measured.is_none())) {
            (Some(measured), _) => (self.measured, self.presumed) = (measured, 0),
            (None, true) => self.presumed = history.bytes().saturating_mul(HEAP_PER_BYTE),
            (None, false) => return,
        }
        (self.changed, self.rest) = (0, self.rest.min(self.used()));
    }

    /// The most bytes that a compaction can free.
    fn of_history(&self, history: &History) -> u64 {
        let live = self.measured.live_keys.saturating_mul(HEAP_PER_KEY).saturating_add(EMPTY_HEAP);
        self.used().saturating_sub(live).min(history.bytes().saturating_mul(HEAP_PER_BYTE))
    }

    /// The revision to compact to. None during a measurement, below 60 % of the limit, and while history takes less than half of the room that is left.
    /// After a compaction, a third of the room must fill first.
    pub(super) fn revision_to_compact(&self, limit: u64, history: &History, latest: u64) -> Option<u64> {
        let threshold =
            (limit / 5 * 3).max(self.rest + (limit.saturating_sub(self.rest) / 3).max(limit / 32));
        if self.is_measuring || self.used() <= threshold || self.of_history(history) <= self.room(limit) / 2 {
            return None;
        }
        // Watchers may still be reading the newest writes.
        let kept = self.room(limit) / 4 / HEAP_PER_BYTE;
        let newest = history.revision_freeing(history.bytes() - kept);
        // Neither bytes nor revisions tell how many keys the older half has. If it frees too little, the heap passes 70 %.
        let half = history.revision_freeing(history.bytes() / 2).max(history.compacted().midpoint(latest));
        Some(if self.used() > limit / 10 * 7 { newest } else { half.min(newest) })
    }

    /// Whether the members count for more than a backup without a gap.
    pub(super) fn is_critical(&self, limit: u64) -> bool {
        self.used() > limit / 5 * 4
    }

    /// Records a compaction. Its effect shows only after the next garbage collection.
    pub(super) fn record_compaction(&mut self) {
        self.rest = self.used();
    }
}
