//! Writes the keys of a restore, each in a transaction of its own, with one transaction in flight in each [`Lane`].
//!
//! Kubernetes assumes one object for each revision: a watcher that resumes from an object's revision misses all others of that revision.

use etcd_operator_core::kinds::prefix_restore::{Fate, PROGRESS_GROWTH, footprint};
use etcd_operator_etcd::{Entry, Keys, Swap, Swapped};
use etcd_operator_task::Changes;
use futures::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};

use super::{
    cluster::Cluster,
    etcd_failure,
    extract::Extract,
    record::{LANES, Lane, Progress, Record, Tally as _},
    request::Request,
    room,
};
use crate::{
    failure::Failure,
    object::{Pair, is_terminating},
};

/// What every transaction of an attempt needs.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) request: &'a Request,
    pub(super) etcd: &'a Keys,
    pub(super) record: &'a Record,
    pub(super) extract: &'a Extract,
}

/// A transaction that has ended.
struct Sent {
    number: usize,
    lane: Lane,
    /// Whether it was to delete a key that a client has written. No lane counts that key, because the next attempt finds it again.
    is_spared: bool,
}

pub(super) struct Writer<'a> {
    attempt: Attempt<'a>,
    cluster: &'a Cluster,
    /// None while the lane has a transaction in flight.
    lanes: Vec<Option<Lane>>,
    in_flight: FuturesUnordered<LocalBoxFuture<'a, Result<Sent, Failure>>>,
    /// Bytes that may be written before the database is measured again.
    allowance: u64,
    /// The changes that no lane counts.
    changes: Changes,
}

impl<'a> Writer<'a> {
    /// Writes the keys that no earlier attempt has dealt with, and returns the changes of all attempts. Comes after the claim.
    pub(super) async fn run(
        attempt: Attempt<'a>,
        cluster: &'a Cluster,
        progress: &Progress,
    ) -> Result<Changes, Failure> {
        let lanes = attempt.record.read_lanes(attempt.etcd).await?.into_iter().map(Some).collect();
        let (in_flight, changes) = (FuturesUnordered::new(), progress.changes);
        let mut writer = Self { attempt, cluster, lanes, in_flight, allowance: 0, changes };
        writer.put(progress.done).await?;
        writer.delete().await?;
        writer.lanes.iter().flatten().for_each(|lane| writer.changes.add(lane.changes));
        Ok(writer.changes)
    }

    /// Writes the backup's keys from the index `first` on.
    async fn put(&mut self, first: u64) -> Result<(), Failure> {
        let Self { attempt, cluster, .. } = *self;
        let resumed = Vec::from_iter(self.lanes.iter().flatten().map(|lane| lane.done.max(first)));
        // The keys that need no write. A lane records them with its next write, so they never wait for the lane.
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
                    continue;
                }
            };
            let mut lane = self.take_lane(number).await?;
            lane.done = index + 1;
            lane.changes.add(std::mem::take(&mut passed[number]));
            let Pair { key, value, lease } = pair;
            let entry = Entry { key: key.into(), value: value.into(), lease, revision, ..Entry::default() };
            self.start(number, lane, Swap::Put(entry)).await?;
        }
        passed.into_iter().for_each(|changes| self.changes.add(changes));
        self.drain().await
    }

    /// Deletes the keys that the backup lacks. An earlier attempt's deletions are simply not found again.
    async fn delete(&mut self) -> Result<(), Failure> {
        let Self { attempt: Attempt { request, etcd, .. }, cluster, .. } = *self;
        cluster.judge_the_rest().filter(|fate| *fate != Fate::Goes).for_each(|fate| self.changes.count(fate));
        if !cluster.judge_the_rest().any(|fate| fate == Fate::Goes) {
            return Ok(());
        }
        // Only their hashes are known.
        let (mut scan, mut started) = (etcd.scan(&request.prefix).await.map_err(etcd_failure)?, 0);
        while let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
            for Entry { key, revision, .. } in page {
                match cluster.find(&key).filter(|known| cluster.judge_absent(known) == Some(Fate::Goes)) {
                    Some(known) if known.revision == revision => {
                        let number = Lane::number(started);
                        let lane = self.take_lane(number).await?;
                        self.start(number, lane, Swap::Delete(Entry { key, revision, ..Entry::default() }))
                            .await?;
                        started += 1;
                    }
                    Some(_) => self.changes.count(Fate::WrittenMeanwhile),
                    None => {}
                }
            }
        }
        self.drain().await
    }

    /// Waits until the lane has no transaction in flight.
    async fn take_lane(&mut self, number: usize) -> Result<Lane, Failure> {
        while self.lanes[number].is_none() && self.finish_one().await? {}
        Ok(self.lanes[number].take().unwrap_or_default())
    }

    /// Waits for any transaction. Returns false if none is in flight.
    async fn finish_one(&mut self) -> Result<bool, Failure> {
        let Some(Sent { number, lane, is_spared }) = self.in_flight.next().await.transpose()? else {
            return Ok(false);
        };
        self.lanes[number] = Some(lane);
        if is_spared {
            self.changes.count(Fate::WrittenMeanwhile);
        }
        Ok(true)
    }

    async fn drain(&mut self) -> Result<(), Failure> {
        while self.finish_one().await? {}
        Ok(())
    }

    async fn start(&mut self, number: usize, lane: Lane, swap: Swap) -> Result<(), Failure> {
        let growth = footprint(swap.entry().key.len(), swap.entry().value.len()) + PROGRESS_GROWTH;
        if growth > self.allowance {
            self.drain().await?;
            self.allowance = room::wait_for(self.attempt.request, self.attempt.etcd, growth).await?;
        }
        self.allowance -= growth;
        self.in_flight.push(self.attempt.send(number, lane, swap).boxed_local());
        Ok(())
    }
}

impl Attempt<'_> {
    async fn send(self, number: usize, mut lane: Lane, swap: Swap) -> Result<Sent, Failure> {
        let (entry, mut written) = (swap.entry(), lane);
        written.changes.terminating += u64::from(is_terminating(&entry.value));
        written.changes.count(match &swap {
            Swap::Put(entry) if entry.revision == 0 => Fate::Returns,
            Swap::Put(_) => Fate::Changes,
            Swap::Delete(_) => Fate::Goes,
        });
        let progress = self.record.encode_lane(number, written);
        let mut swapped = self.swap(&swap, &progress).await?;
        if swapped == Swapped::LeaseMissing
            && let Some(ttl) = self.extract.exact.as_ref().and_then(|exact| exact.ttls.get(&entry.lease))
        {
            self.etcd.grant(entry.lease, *ttl).await.map_err(etcd_failure)?;
            swapped = self.swap(&swap, &progress).await?;
        }
        let is_spared = swapped == Swapped::Conflict && matches!(swap, Swap::Delete(_));
        match swapped {
            Swapped::Done => lane = written,
            Swapped::Conflict if is_spared => {}
            Swapped::Conflict => lane.changes.count(Fate::WrittenMeanwhile),
            Swapped::LeaseMissing => lane.changes.count(Fate::LeaseEnded),
            Swapped::Fenced => return Err(self.record.taken_over()),
        }
        Ok(Sent { number, lane, is_spared })
    }

    /// Applies `swap`, and with it writes `progress`.
    async fn swap(self, swap: &Swap, progress: &Entry) -> Result<Swapped, Failure> {
        let (etcd, fence) = (self.etcd, self.record.fence());
        if self.request.limits.fits_progress(swap.entry().key.len(), swap.entry().value.len()) {
            return etcd.swap(swap, Some((&fence, progress))).await.map_err(etcd_failure);
        }
        // The transaction has room for nothing else, so the fence is read just before it and the progress is written just after it.
        let found = etcd.get(&fence.key).await.map_err(etcd_failure)?;
        if found.is_none_or(|(_, revision)| revision != fence.revision) {
            return Ok(Swapped::Fenced);
        }
        let swapped = etcd.swap(swap, None).await.map_err(etcd_failure)?;
        if swapped == Swapped::Done {
            etcd.put(&progress.key, &progress.value).await.map_err(etcd_failure)?;
        }
        Ok(swapped)
    }
}
