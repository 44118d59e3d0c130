//! A cluster's writes in order. A continuous backup has them with their times, and etcd has those that it has not compacted.

pub mod groups;
mod item;
mod recording;
mod retained;
pub(crate) mod scopes;

use std::collections::HashMap;

use etcd_operator_core::kinds::windows::{Point, Target};

use self::retained::fill;
pub use self::{
    item::{Gap, GapKind, Item, Query, Stamp, Write},
    recording::Recording,
    retained::{RECENT, Retained},
};
use crate::failure::Failure;

/// Kubernetes objects whose deletion has begun, and that are remembered until it ends.
const MOST_TERMINATING: usize = 100_000;

/// The sources of one history. Either may be absent.
pub struct History<'a> {
    /// It was opened with the same query.
    pub recording: Option<&'a Recording>,
    /// Has the writes before the recording, in its gaps and after it.
    pub retained: Option<&'a Retained<'a>>,
    /// Where no time is known, a time in `since` stands for the last [`RECENT`] revisions.
    pub query: &'a Query,
}

impl History<'_> {
    /// Visits the items in order.
    ///
    /// # Errors
    /// If the store or etcd fails, a segment cannot be decrypted, or `visit` fails. A missing or damaged segment is a [`Gap`].
    pub async fn read<E: From<Failure>>(
        &self,
        mut visit: impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut marks = HashMap::<Vec<u8>, Stamp>::new();
        let visit = &mut |mut item: Item| {
            match &mut item {
                Item::Write(write) if write.is_terminating && marks.len() < MOST_TERMINATING => {
                    marks.entry(write.key.to_vec()).or_insert(write.at);
                }
                Item::Write(write) if !write.is_terminating && !marks.is_empty() => {
                    write.began =
                        marks.remove(&*write.key).filter(|_| write.value.is_none()).unwrap_or(write.at);
                }
                _ => {}
            }
            visit(item)
        };
        let Some(recording) = self.recording else { return self.read_retained(visit).await };
        let (first, last) = recording.ends();
        self.read_before(first, self.retained.filter(|it| recording.begins_with(it.cluster)), visit).await?;
        recording.read(self.retained, visit).await?;
        let is_past = matches!(self.query.until, Target::Time(until) if until <= last.time);
        match self.retained.filter(|_| !is_past) {
            Some(it) if it.cluster == recording.find_last_cluster() => {
                fill(Some(it), Gap::unrecorded(last, it.newest), self.query, visit).await
            }
            Some(it) => {
                visit(Item::Gap(Gap::replaced(last.into(), it.oldest.into())))?;
                self.read_retained(visit).await
            }
            None => Ok(()),
        }
    }

    /// The last revision before the wanted ones, among those without a time.
    fn find_start(&self, retained: &Retained<'_>) -> i64 {
        match (self.query.since, self.query.until) {
            (Target::Revision(since), _) => (since - 1).max(1),
            (_, Target::Revision(until)) => (until.min(retained.newest) - RECENT).max(retained.oldest),
            _ => (retained.newest - RECENT).max(retained.oldest),
        }
    }

    async fn read_retained<E: From<Failure>>(
        &self,
        visit: &mut impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(retained) = self.retained else { return Ok(()) };
        let (from, to) = (self.find_start(retained).into(), retained.newest.into());
        let why = format!("the revisions up to {} are compacted", retained.oldest);
        fill(self.retained, Gap { from, to, kind: GapKind::Beginning, why }, self.query, visit).await
    }

    /// The part of the period before the recording's `first` point. A cluster has revision 1 until its first write.
    async fn read_before<E: From<Failure>>(
        &self,
        first: Point,
        retained: Option<&Retained<'_>>,
        visit: &mut impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        let unknown = |from: Stamp, to: Stamp| {
            let why = format!(
                "the backup begins after revision {}, so earlier writes are not known",
                first.revision
            );
            Gap { from, to, kind: GapKind::Beginning, why }
        };
        let from = match (self.query.since, retained.map(|it| self.find_start(it))) {
            (Target::Time(time), _) if time >= first.time => return Ok(()),
            (Target::Time(_), Some(start)) if start < first.revision => {
                let why = format!("the writes up to revision {start} have no time, and are not shown");
                fill(None, Gap { why, ..unknown(1.into(), start.into()) }, self.query, visit).await?;
                start.into()
            }
            (Target::Time(time), _) => {
                return fill(
                    None,
                    unknown(Point { revision: 1, time }.into(), first.into()),
                    self.query,
                    visit,
                )
                .await;
            }
            _ => 1.into(),
        };
        fill(retained, unknown(from, first.into()), self.query, visit).await
    }
}
