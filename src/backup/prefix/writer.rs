//! Writes keys in their order, each in a transaction of its own.
//!
//! Kubernetes assumes one object for each revision: a watcher that resumes from an object's revision misses all others of that
//! revision. The transactions of a round are in flight side by side, and each requires that the one before it has been applied. Those
//! that overtake it are sent again in the next round.

use std::collections::VecDeque;

use etcd_operator_core::kinds::prefix_restore::{Fate, PROGRESS_GROWTH, footprint};
use etcd_operator_etcd::{Conditions, Entry, Keys, Swap, Swapped};
use etcd_operator_task::{Changes, Named};
use futures::future::try_join_all;

use super::{
    cluster::Cluster,
    extract::Extract,
    names::Names,
    record::{LANES, Lane, Progress, Record, Tally as _},
    request::Request,
    room,
};
use crate::{
    failure::{Failure, etcd_failure},
    object::{Pair, is_terminating},
};

/// The fewest transactions of a round.
const NARROWEST: usize = 8;
/// A larger value begins a round, because a further condition could take it over a limit that is not known.
const LARGE: usize = 32 << 10;

/// What every transaction of an attempt needs.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) request: &'a Request,
    pub(super) etcd: &'a Keys,
    /// None if no other attempt will continue this one.
    pub(super) record: Option<&'a Record>,
    pub(super) extract: &'a Extract,
}

/// A write that etcd has not decided yet.
struct Pending {
    swap: Swap,
    /// The number of its lane, which has no other pending write.
    number: usize,
    /// That lane without this write's count.
    lane: Lane,
    /// Whether it must follow the write before it.
    is_ordered: bool,
}

impl Pending {
    fn fate(&self) -> Fate {
        match &self.swap {
            Swap::Put(entry) if entry.revision == 0 => Fate::Returns,
            Swap::Put(_) => Fate::Changes,
            Swap::Delete(_) => Fate::Goes,
        }
    }

    /// Its lane once it is applied.
    fn count(&self) -> Lane {
        let mut lane = self.lane;
        lane.changes.count(self.fate());
        lane.changes.terminating += u64::from(is_terminating(&self.swap.entry().value));
        lane
    }
}

pub(super) struct Writer<'a> {
    attempt: Attempt<'a>,
    cluster: &'a Cluster,
    lanes: Vec<Lane>,
    queue: VecDeque<Pending>,
    /// The most transactions of the next round: twice as many as the last round has decided.
    width: usize,
    /// Bytes that may be written before the database is measured again.
    allowance: u64,
    /// The changes that no lane counts.
    changes: Changes,
    names: Names,
}

impl<'a> Writer<'a> {
    /// Writes the keys that no earlier attempt has dealt with. Returns the changes of all attempts, and the names of this one.
    pub(super) async fn run(
        attempt: Attempt<'a>,
        cluster: &'a Cluster,
        progress: &Progress,
    ) -> Result<(Changes, Named), Failure> {
        let lanes = match attempt.record {
            Some(record) => record.read_lanes(attempt.etcd).await?,
            None => vec![Lane::default(); LANES],
        };
        let (queue, names, changes) = (VecDeque::new(), Names::default(), progress.changes);
        let mut writer = Self { attempt, cluster, lanes, queue, width: LANES, allowance: 0, changes, names };
        writer.put(progress.done).await?;
        writer.delete().await?;
        writer.lanes.iter().for_each(|lane| writer.changes.add(lane.changes));
        Ok((writer.changes, writer.names.finish()))
    }

    /// Writes the wanted keys from the index `first` on.
    async fn put(&mut self, first: u64) -> Result<(), Failure> {
        let Self { attempt, cluster, .. } = *self;
        let resumed = Vec::from_iter(self.lanes.iter().map(|lane| lane.done.max(first)));
        // The keys that need no write. A lane records them with its next write.
        let mut passed = vec![Changes::default(); LANES];
        for (index, pair) in (0_u64..).zip(attempt.extract.read()?) {
            let (pair, number) = (pair?, Lane::number(index));
            if index < resumed[number] {
                continue;
            }
            let revision = match cluster.judge(&pair) {
                (Fate::Returns | Fate::Changes, known) => known.map_or(0, |known| known.revision),
                (fate, _) => {
                    passed[number].count(fate);
                    self.names.add(fate, &pair.key);
                    continue;
                }
            };
            let mut lane = self.await_lane(number).await?;
            lane.done = index + 1;
            lane.changes.add(std::mem::take(&mut passed[number]));
            let Pair { key, value, lease, created, .. } = pair;
            let swap = Swap::Put(Entry {
                key: key.into(),
                value: value.into(),
                lease,
                revision,
                ..Entry::default()
            });
            // The file of a prefix does not have the order of creation.
            self.enqueue(Pending {
                swap,
                number,
                lane,
                is_ordered: created > 0 && attempt.extract.is_strictly_ordered(),
            })
            .await?;
        }
        passed.into_iter().for_each(|changes| self.changes.add(changes));
        self.drain().await
    }

    /// Deletes the keys that are not wanted.
    async fn delete(&mut self) -> Result<(), Failure> {
        let (cluster, mut started) = (self.cluster, 0);
        for judged in cluster.judge_the_rest()? {
            let (fate, Pair { key, revision, .. }) = judged?;
            if fate != Fate::Goes {
                self.changes.count(fate);
                self.names.add(fate, &key);
                continue;
            }
            let (number, swap) = (
                Lane::number(started),
                Swap::Delete(Entry { key: key.into(), revision, ..Entry::default() }),
            );
            let lane = self.await_lane(number).await?;
            self.enqueue(Pending { swap, number, lane, is_ordered: false }).await?;
            started += 1;
        }
        self.drain().await
    }

    /// Waits until the lane has no pending write.
    async fn await_lane(&mut self, number: usize) -> Result<Lane, Failure> {
        while self.queue.iter().any(|pending| pending.number == number) {
            self.send_round().await?;
        }
        Ok(self.lanes[number])
    }

    async fn drain(&mut self) -> Result<(), Failure> {
        while !self.queue.is_empty() {
            self.send_round().await?;
        }
        Ok(())
    }

    async fn enqueue(&mut self, pending: Pending) -> Result<(), Failure> {
        let entry = pending.swap.entry();
        let growth = footprint(entry.key.len(), entry.value.len()) + PROGRESS_GROWTH;
        if growth > self.allowance {
            self.drain().await?;
            self.allowance = room::wait_for(self.attempt.request, self.attempt.etcd, growth).await?;
        }
        self.allowance -= growth;
        self.queue.push_back(pending);
        Ok(())
    }

    /// Whether the write can be in flight beside the one `before` it.
    fn can_follow(&self, before: &Pending, pending: &Pending) -> bool {
        let (limits, entry) = (self.attempt.request.limits, pending.swap.entry());
        let size = entry.value.len() + before.swap.entry().key.len();
        !pending.is_ordered
            || (limits.operations >= 3 && size < LARGE && limits.fits_progress(entry.key.len(), size))
    }

    async fn send_round(&mut self) -> Result<(), Failure> {
        let most = self.width.min(self.queue.len());
        let length =
            (1..most).find(|n| !self.can_follow(&self.queue[n - 1], &self.queue[*n])).unwrap_or(most);
        let round = Vec::from_iter(self.queue.drain(..length));
        let previous = [None].into_iter().chain(round.iter().map(|pending| Some(pending.swap.entry())));
        let sent = round
            .iter()
            .zip(previous)
            .map(|(pending, after)| self.attempt.send(pending, after.filter(|_| pending.is_ordered)));
        let results = try_join_all(sent).await?;
        let mut early = Vec::new();
        for (pending, swapped) in round.into_iter().zip(results) {
            match swapped {
                Swapped::Early => early.push(pending),
                _ => self.settle(&pending, swapped),
            }
        }
        self.width = (2 * (length - early.len())).clamp(NARROWEST, LANES);
        early.into_iter().rev().for_each(|pending| self.queue.push_front(pending));
        Ok(())
    }

    /// Counts a write that etcd has decided.
    fn settle(&mut self, pending: &Pending, swapped: Swapped) {
        let (key, lane) = (&pending.swap.entry().key, &mut self.lanes[pending.number]);
        *lane = pending.lane;
        match (swapped, &pending.swap) {
            (Swapped::Done(revision), _) => {
                *lane = pending.count();
                self.names.add(pending.fate(), key);
                self.names.add_write(key, revision);
            }
            (Swapped::LeaseMissing, _) => lane.changes.count(Fate::LeaseEnded),
            // An earlier attempt or a client has deleted it.
            (Swapped::Conflict(0), Swap::Delete(_)) => {}
            (_, swap) => {
                // The next attempt finds a key that was spared again, so no lane counts it.
                let changes = if let Swap::Delete(_) = swap { &mut self.changes } else { &mut lane.changes };
                changes.count(Fate::WrittenMeanwhile);
                self.names.add(Fate::WrittenMeanwhile, key);
            }
        }
    }
}

impl Attempt<'_> {
    async fn send(self, pending: &Pending, after: Option<&Entry>) -> Result<Swapped, Failure> {
        let lease = pending.swap.entry().lease;
        let swapped = self.swap(pending, after).await?;
        match self.extract.exact.as_ref().and_then(|exact| exact.ttls.get(&lease)) {
            Some(ttl) if swapped == Swapped::LeaseMissing => {
                self.etcd.grant(lease, *ttl).await.map_err(etcd_failure)?;
                self.swap(pending, after).await
            }
            _ => Ok(swapped),
        }
    }

    /// Applies the write, and with it records its lane.
    async fn swap(self, pending: &Pending, after: Option<&Entry>) -> Result<Swapped, Failure> {
        let (etcd, swap, unfenced) = (self.etcd, &pending.swap, Conditions { after, fenced: None });
        let Some(record) = self.record else { return etcd.swap(swap, unfenced).await.map_err(etcd_failure) };
        let (fence, progress) = (record.fence(), record.encode_lane(pending.number, pending.count()));
        if self.request.limits.fits_progress(swap.entry().key.len(), swap.entry().value.len()) {
            let swapped = etcd
                .swap(swap, Conditions { after, fenced: Some((&fence, &progress)) })
                .await
                .map_err(etcd_failure)?;
            return if swapped == Swapped::Fenced { Err(record.taken_over()) } else { Ok(swapped) };
        }
        // The transaction has room for nothing else, so the fence is read just before it and the progress is written just after it.
        if etcd
            .get(&fence.key)
            .await
            .map_err(etcd_failure)?
            .is_none_or(|found| found.revision != fence.revision)
        {
            return Err(record.taken_over());
        }
        let swapped = etcd.swap(swap, unfenced).await.map_err(etcd_failure)?;
        if let Swapped::Done(_) = swapped {
            etcd.put(&progress).await.map_err(etcd_failure)?;
        }
        Ok(swapped)
    }
}
