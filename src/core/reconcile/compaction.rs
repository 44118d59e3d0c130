//! When the operator compacts, and to which revision.
//!
//! A round begins when the bytes in use near the quota. Each step removes the oldest revisions by an estimate of their size, and
//! then measures. The round ends when there is room again, or when only the newest writes are left. The next round needs new
//! growth, so a database that is full of live keys causes no loop.

mod heap;
mod snapshot;

use std::time::Duration;

use self::{
    heap::{HEAP_PER_BYTE, Heap},
    snapshot::SnapshotGrowth,
};
use crate::{
    backoff::Backoff,
    cluster::RESYNC_INTERVAL,
    etcd::{Alarm, Compacted, MemberStatus},
    history::{Compaction, HeapUsage, History},
    ids::MemberId,
    time::Time,
    topics::{maintenance::compaction::Limits, rollout::budget::is_near},
};

/// Seconds of writes that must still fit when a round begins. The file is larger than the bytes in use, and a busy member
/// takes a while to free pages.
const LEAD_SECONDS: u64 = 3;
/// How long the recorders' answer is used before they are asked again.
const ANSWER_TTL: Duration = Duration::from_millis(500);

/// How far the recorders of a cluster's continuous backups have got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recorded {
    /// A recorder does not say.
    #[default]
    Unknown,
    /// Every recorder has stored this revision.
    UpTo(u64),
    /// The cluster has no continuous backup.
    NotNeeded,
}

/// The call to make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactionStep {
    /// Ask the recorders how far they have got.
    AskRecorders,
    /// Compact the history before this revision.
    Compact(u64),
    /// Read the size of the sampled member's heap.
    MeasureHeap,
    /// Read the bytes in use of every voter.
    MeasureVoters,
    /// Make the running snapshot start over. It has no result.
    InterruptSnapshot,
}

/// The part of a member's Status that counts here.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Time,
    member: MemberId,
    index: u64,
    revision: u64,
    file: u64,
    in_use: u64,
    is_full: bool,
}

/// A compaction in flight.
#[derive(Debug, Clone, Copy)]
struct Pending {
    revision: u64,
    ends_round: bool,
    is_for_heap: bool,
}

/// Decides on one member's samples. All members hold the same revisions.
#[derive(Debug, Clone, Default)]
pub struct Compactor {
    limits: Option<Limits>,
    sample: Option<Sample>,
    history: History,
    /// The revision of its last compaction.
    compacted: u64,
    /// Bytes a second of recent growth.
    rate: u64,
    /// The most bytes in use since the file last shrank.
    peak: u64,
    /// The bytes in use after the last round, or the fewest since.
    rest: u64,
    /// Whether the last round has left only the newest writes.
    is_exhausted: bool,
    /// The bytes that compactions have freed during this NOSPACE alarm.
    freed: u64,
    /// The bytes in use that the present round aims at.
    goal: Option<u64>,
    /// Whether the present round has compacted anything.
    has_stepped: bool,
    heap: Heap,
    snapshot: SnapshotGrowth,
    pending: Option<Pending>,
    recorded: Recorded,
    is_asking: bool,
    ask_after: Time,
    backoff: Option<Backoff>,
    /// Since when every compaction has failed.
    failing_since: Option<Time>,
    not_before: Time,
}

impl Compactor {
    /// Takes the limits of a reconcile, and the last probe of the sampled member. Without limits it forgets all sizes, because
    /// the data may be replaced meanwhile.
    pub fn reconciled(&mut self, limits: Option<Limits>, probed: Option<&MemberStatus>, now: Time) {
        if limits.is_none() {
            *self = Self { compacted: self.compacted, ..Self::default() };
        } else if limits.zip(self.limits).is_some_and(|(new, old)| new.cluster != old.cluster) {
            *self = Self::default();
        }
        // A round's goal is a share of these sizes.
        let sizes = |limits: Option<Limits>| limits.map(|limits| (limits.quota, limits.curable));
        if sizes(limits) != sizes(self.limits) {
            self.goal = None;
        }
        if limits.is_some_and(|limits| !limits.has_snapshot) {
            self.snapshot = SnapshotGrowth::default();
        }
        self.limits = limits;
        // During the alarm no write causes a sample, and neither does a defragmentation.
        let is_scattered = self.state() == Compaction::Scattered;
        let is_news = |status: &&MemberStatus| {
            self.sample.is_none_or(|last| {
                last.is_full
                    || (is_scattered && status.db_size < last.file)
                    || status.has_alarm(Alarm::NoSpace)
            })
        };
        if let Some(status) = probed.filter(is_news) {
            self.sampled(status, now);
        }
    }

    /// Records a member's Status. While a compaction runs, the size says nothing.
    pub fn sampled(&mut self, status: &MemberStatus, now: Time) {
        // Another cluster's Pod may have taken over the address.
        if self.limits.is_none_or(|limits| limits.cluster != status.cluster_id) {
            return;
        }
        let has_shrunk = self.sample.is_some_and(|last| status.db_size < last.file);
        self.peak = status.db_size_in_use.max(if has_shrunk { 0 } else { self.peak });
        let is_late = |last: Sample| last.member == status.member_id && status.applied_index < last.index;
        if self.pending.is_none() && !self.sample.is_some_and(is_late) {
            self.record(status, true, now);
        }
    }

    /// `shows_growth` is false if the change in size includes a compaction.
    fn record(&mut self, status: &MemberStatus, shows_growth: bool, now: Time) {
        let Some(limits) = self.limits else { return };
        let sample = Sample {
            at: now,
            member: status.member_id,
            index: status.applied_index,
            revision: status.revision,
            file: status.db_size,
            in_use: status.db_size_in_use,
            is_full: status.has_alarm(Alarm::NoSpace),
        };
        let shrunk = self.sample.map_or(0, |last| last.in_use.saturating_sub(sample.in_use));
        let grown = match self.sample.replace(sample) {
            None => sample.in_use,
            Some(last) => {
                let measured = sample.in_use.checked_sub(last.in_use);
                let measured = measured.filter(|_| shows_growth && last.member == sample.member);
                let millis = u64::try_from(now.since(last.at).as_millis()).unwrap_or(u64::MAX);
                // A sample between two commits shows no growth. etcd commits every 100 ms.
                let recent = match millis {
                    0..100 => self.rate,
                    100..1_000 => self.rate / 2,
                    _ => 0,
                };
                let revisions = sample.revision.saturating_sub(last.revision);
                // A compaction hides the rate of the writes beside it.
                if shows_growth || revisions == 0 {
                    self.rate = recent.max(measured.unwrap_or(0).saturating_mul(1_000) / millis.max(100));
                }
                measured.unwrap_or_else(|| self.history.bytes_of_next(revisions).min(sample.in_use))
            }
        };
        let smallest = limits.heap.map_or(limits.quota, |heap| limits.quota.min(heap / HEAP_PER_BYTE));
        self.history.record(sample.revision, grown, smallest / 32);
        self.heap.record_change(grown.saturating_add(shrunk));
        for gone in [limits.compacted, self.compacted].into_iter().filter(|gone| *gone <= sample.revision) {
            self.history.was_compacted(gone);
        }
        if shows_growth {
            self.history.shrink_to(sample.in_use);
        }
        self.rest = self.rest.min(sample.in_use);
        if !sample.is_full {
            self.freed = 0;
        }
    }

    /// Whether the file is larger than its data has ever been, and near the quota. A file grows despite free pages if no run of
    /// them is long enough for a value. The margin is wide, because the other members' files grow at their own pace.
    fn is_scattered(&self, limits: Limits, sample: Sample) -> bool {
        let explained = self.peak.max(limits.quota / 5 * 4);
        let free = sample.file.saturating_sub(sample.in_use);
        sample.file > explained + limits.quota / 20 && free >= limits.quota / 12
    }

    /// The bytes in use above which a round begins: 80 % of the quota, or two thirds under fast writes. After a round that
    /// left more, a third of the remaining room must fill first.
    fn threshold(&self, limits: Limits, sample: Sample) -> u64 {
        let quota = limits.quota;
        if sample.is_full {
            return limits.curable.min(quota / 5 * 4);
        }
        let lead = self.rate.saturating_mul(LEAD_SECONDS).clamp(quota / 5, quota / 3);
        (quota - lead).max(self.rest + (quota.saturating_sub(self.rest) / 3).max(quota / 64))
    }

    /// The next call. The caller reports its result.
    pub fn next(&mut self, now: Time) -> Option<CompactionStep> {
        let (limits, sample) = (self.limits?, self.sample?);
        if limits.has_snapshot && !sample.is_full {
            if self.snapshot.take_overflow(limits.quota, self.rate) {
                return Some(CompactionStep::InterruptSnapshot);
            } else if self.snapshot.start_measuring(sample.revision) {
                return Some(CompactionStep::MeasureVoters);
            }
        }
        if self.pending.is_some() || now < self.not_before {
            return None;
        }
        self.next_for_size(limits, sample, now).or_else(|| self.next_for_heap(limits, sample, now))
    }

    fn next_for_heap(&mut self, limits: Limits, sample: Sample, now: Time) -> Option<CompactionStep> {
        let limit = limits.heap.filter(|_| !sample.is_full)?;
        if self.heap.start_measuring(limit) {
            return Some(CompactionStep::MeasureHeap);
        }
        let mut revision = self.heap.revision_to_compact(limit, &self.history, sample.revision)?;
        if !self.heap.is_critical(limit) {
            if now >= self.ask_after {
                return self.ask_recorders();
            }
            revision = revision.min(self.recorders_allow(limits));
            if revision < self.history.revision_freeing(self.history.bytes() / 4) {
                return None;
            }
        }
        self.pending = Some(Pending { revision, ends_round: false, is_for_heap: true });
        Some(CompactionStep::Compact(revision))
    }

    fn ask_recorders(&mut self) -> Option<CompactionStep> {
        (!std::mem::replace(&mut self.is_asking, true)).then_some(CompactionStep::AskRecorders)
    }

    fn next_for_size(&mut self, limits: Limits, sample: Sample, now: Time) -> Option<CompactionStep> {
        let (quota, in_use, threshold) = (limits.quota, sample.in_use, self.threshold(limits, sample));
        // A round that is close to its goal would only chase the writes.
        if in_use <= self.goal.map_or(threshold, |goal| threshold.min(goal + quota / 10)) {
            if self.goal.is_some() {
                self.end_round(in_use, false);
            }
            return None;
        }
        self.has_stepped &= self.goal.is_some();
        let goal = *self.goal.get_or_insert(threshold.min(quota / 5 * 4) / 4 * 3);
        // Watchers may still be reading the newest writes.
        let kept = if sample.is_full { 0 } else { quota.saturating_sub(in_use) / 4 };
        let newest = match kept {
            0 => sample.revision,
            _ => self.history.revision_freeing(self.history.bytes().saturating_sub(kept)),
        };
        // Above this size, writes count for more than a backup without a gap.
        let lead = self.rate.saturating_mul(LEAD_SECONDS).min(quota / 6);
        let critical =
            if sample.is_full { limits.curable } else { threshold.midpoint(quota).min(quota - lead) };
        let cannot_wait = in_use > critical && !sample.is_full;
        // The last step has met live keys where the estimate had history, and the writes leave no time for another error.
        let loses_race = cannot_wait && self.has_stepped && in_use + lead > quota;
        let wanted =
            if loses_race { newest } else { self.history.revision_freeing(in_use - goal).min(newest) };
        if wanted <= self.history.compacted() {
            self.end_round(in_use, true);
            return None;
        }
        if now >= self.ask_after && !cannot_wait {
            return self.ask_recorders();
        }
        let mut revision = if loses_race { wanted } else { wanted.min(self.recorders_allow(limits)) };
        if in_use > critical {
            let margin = if sample.is_full { 0 } else { quota / 20 };
            revision = revision.max(self.history.revision_freeing(in_use - critical + margin).min(wanted));
        } else if revision
            < wanted.min(self.history.revision_freeing(quota / 32)).max(self.history.compacted() + 1)
        {
            self.goal = None;
            return None;
        }
        let is_unmeasurable = limits.has_snapshot && !sample.is_full;
        let ends_round = revision == newest || is_unmeasurable;
        self.pending = Some(Pending { revision, ends_round, is_for_heap: false });
        Some(CompactionStep::Compact(revision))
    }

    /// The highest revision that costs no recorder its chain. A recorder resumes by reading its last revision again.
    fn recorders_allow(&self, limits: Limits) -> u64 {
        match self.recorded {
            Recorded::Unknown => 0,
            Recorded::UpTo(stored) if stored >= self.compacted.max(limits.compacted) => {
                stored.saturating_sub(1)
            }
            // That recorder has the revisions in its spool, or has lost them.
            Recorded::UpTo(_) | Recorded::NotNeeded => u64::MAX,
        }
    }

    fn end_round(&mut self, in_use: u64, is_exhausted: bool) {
        (self.goal, self.rest, self.is_exhausted) = (None, in_use, is_exhausted);
        self.failing_since = None;
    }

    /// Records the answer to [`CompactionStep::AskRecorders`].
    pub fn on_recorded(&mut self, recorded: Recorded, now: Time) {
        (self.recorded, self.is_asking, self.ask_after) = (recorded, false, now + ANSWER_TTL);
    }

    /// Records the answer to [`CompactionStep::MeasureHeap`], or None if the call has failed.
    pub fn on_heap(&mut self, usage: Option<HeapUsage>) {
        self.heap.record(usage, &self.history);
    }

    /// Records the largest answer to [`CompactionStep::MeasureVoters`], if there is one.
    pub fn on_voters(&mut self, in_use: Option<u64>) {
        self.snapshot.record(in_use);
    }

    /// Records the result of [`CompactionStep::Compact`], or None if the call has failed.
    pub fn on_compacted(&mut self, result: Option<&Compacted>, now: Time) {
        let Some(Pending { revision, ends_round, is_for_heap }) = self.pending.take() else { return };
        let Some(Compacted { is_new, status }) = result else {
            let backoff =
                self.backoff.get_or_insert_with(|| Backoff::new(Duration::from_millis(200), RESYNC_INTERVAL));
            self.not_before = now + backoff.failed(now);
            self.failing_since.get_or_insert(now);
            // etcd may have compacted anyway, so the heap is measured before the next attempt.
            if is_for_heap {
                self.heap.record_change(u64::MAX);
            }
            return;
        };
        (self.backoff, self.failing_since) = (None, None);
        if let Some(before) = self.sample.filter(|before| before.is_full) {
            self.freed += before.in_use.saturating_sub(status.db_size_in_use);
        }
        self.record(status, false, now);
        self.compacted = revision;
        self.has_stepped |= *is_new && !is_for_heap;
        if *is_new {
            self.history.compact(revision);
        } else {
            self.history.was_compacted(revision);
        }
        if is_for_heap && *is_new {
            self.heap.record_compaction();
        }
        if ends_round {
            self.end_round(status.db_size_in_use, self.limits.is_some_and(|limits| !limits.has_snapshot));
        }
    }

    /// What other decisions need to know.
    pub fn state(&self) -> Compaction {
        let Some((limits, sample)) = self.limits.zip(self.sample) else { return Compaction::Idle };
        match sample.is_full {
            false if self.is_scattered(limits, sample) => Compaction::Scattered,
            true if self.pending.is_some() || self.is_asking => Compaction::Running,
            true if self.freed > limits.quota / 100 => Compaction::Freed,
            false if self.is_exhausted && is_near(self.rest, limits.quota) => Compaction::FullOfKeys,
            // A change of the leader fails one call.
            _ if self.failing_since.is_some_and(|since| self.not_before.since(since) >= RESYNC_INTERVAL) => {
                Compaction::Failing
            }
            _ => Compaction::Idle,
        }
    }
}
