//! Gives keys their wanted values while clients go on, by writing only the keys that differ.
//!
//! Each write requires that its key is still as it was read, so no client's write is lost. A first pass only counts. It is the
//! preview, and refuses what could not finish.

use etcd_operator_core::kinds::prefix_restore::{Fate, PROGRESS_GROWTH, TOMBSTONE, footprint};
use etcd_operator_etcd::Keys;
use etcd_operator_task::{Changes, Named};

use super::{
    cluster::Cluster,
    encryption::EncryptionKeys,
    extract::{Extract, Source},
    names::Names,
    record::{Progress, Start, Tally as _},
    request::Request,
    room::{self, Growth},
    undo::Undo,
    writer::{Attempt, Writer},
};
use crate::{
    failure::{Failure, etcd_failure},
    history::Retained,
    object::is_terminating,
    settings::Settings,
};

/// The wanted values, and the cluster's keys.
pub struct Merge<'a> {
    pub(super) request: &'a Request,
    pub(super) extract: Extract,
    pub(super) cluster: Cluster,
    /// The revision at which the cluster's keys were read.
    pub(super) begun: i64,
}

/// What a merge would still do.
#[derive(Default)]
pub(super) struct Count {
    pub(super) changes: Changes,
    pub(super) names: Names,
    pub(super) growth: Growth,
    pub(super) encryption_keys: EncryptionKeys,
}

impl<'a> Merge<'a> {
    /// Makes the keys what they are in `source`. Unless it `replaces`, it only brings back absent keys. A key that was
    /// written after the revision `begun` is left alone.
    ///
    /// # Errors
    /// If the source or the cluster cannot be read.
    pub async fn of_state(
        request: &'a Request,
        etcd: &Keys,
        source: Source<'_>,
        begun: i64,
        replaces: bool,
    ) -> Result<Self, Failure> {
        let cluster = Cluster::read(request, etcd, Start { begun, existing: None }, replaces).await?;
        if cluster.hidden_until.is_some() {
            return Err(Failure::Transient(
                "etcd has compacted its history while the keys were read. Try again".to_owned(),
            ));
        }
        let mut extract = Extract::take(source, &request.selection, &request.scratch.join("keys")).await?;
        extract.sort_by_creation();
        Self::new(request, etcd, (extract, cluster), begun).await
    }

    /// Takes back writes. The continuous backup in `backup` is read if etcd has compacted them.
    ///
    /// # Errors
    /// If a write from the first of them until now is not known.
    pub async fn of_undo(
        request: &'a Request,
        (etcd, retained): (&Keys, &Retained<'_>),
        backup: Option<&Settings>,
        undo: &Undo,
    ) -> Result<Self, Failure> {
        let (mut extract, cluster) = undo.read(request, etcd, retained, backup).await?;
        extract.needs_order = true;
        extract.sort_by_creation();
        Self::new(request, etcd, (extract, cluster), retained.newest).await
    }

    pub(super) async fn new(
        request: &'a Request,
        etcd: &Keys,
        (extract, mut cluster): (Extract, Cluster),
        begun: i64,
    ) -> Result<Self, Failure> {
        if extract.has_leases && extract.exact.is_none() {
            cluster.leases = Some(etcd.leases().await.map_err(etcd_failure)?);
        }
        Ok(Self { request, extract, cluster, begun })
    }

    /// What [`Self::write`] would do. It must come before that.
    ///
    /// # Errors
    /// If the writes could not finish, or would break an API server.
    pub async fn preview(&mut self, etcd: &Keys) -> Result<(Changes, Named), Failure> {
        let count = self.count(|_| false)?;
        if let Some(why) = self.find_obstacle(etcd, &count).await? {
            return Err(Failure::Permanent(why));
        }
        Ok((Changes { revision_before: self.begun, ..count.changes }, count.names.finish()))
    }

    /// Writes the keys, and keeps no record in etcd.
    ///
    /// # Errors
    /// If a request fails. Some keys may be written then.
    pub async fn write(&self, etcd: &Keys) -> Result<(Changes, Named), Failure> {
        let mut progress = Progress::default();
        progress.changes.revision_before = etcd.revision().await.map_err(etcd_failure)?;
        let attempt = Attempt { request: self.request, etcd, record: None, extract: &self.extract };
        Writer::run(attempt, &self.cluster, &progress).await
    }

    /// `is_done` takes the index of a wanted key.
    pub(super) fn count(&mut self, is_done: impl Fn(u64) -> bool) -> Result<Count, Failure> {
        let (mut count, limits) = (Count::default(), self.request.limits);
        for (index, pair) in (0_u64..).zip(self.extract.read()?) {
            let pair = pair?;
            self.cluster.mark_in_backup(&pair.key);
            if is_done(index) {
                continue;
            }
            let ((fate, known), key, value) = (self.cluster.judge(&pair), pair.key.len(), pair.value.len());
            count.changes.count(fate);
            count.names.add(fate, &pair.key);
            if matches!(fate, Fate::Returns | Fate::Changes) {
                if !limits.fits_swap(key, value) {
                    return Err(Failure::Permanent(format!(
                        "a key with its value has {} bytes and does not fit into a request of {} bytes. Raise \
                         options.maxRequestBytes",
                        key + value,
                        limits.request
                    )));
                }
                count.growth.live +=
                    footprint(key, value).saturating_sub(known.map_or(0, |known| known.bytes.into()));
                count.growth.total += footprint(key, value) + PROGRESS_GROWTH;
                count.changes.terminating += u64::from(is_terminating(&pair.value));
                count.encryption_keys.add(&pair);
            }
        }
        for judged in self.cluster.judge_the_rest()? {
            let (fate, pair) = judged?;
            count.changes.count(fate);
            count.names.add(fate, &pair.key);
            count.growth.total += u64::from(fate == Fate::Goes) * (TOMBSTONE + PROGRESS_GROWTH);
        }
        Ok(count)
    }

    /// Why the database has no room for the writes. None if it has. Fails for an old encryption key.
    pub(super) async fn find_obstacle(&self, etcd: &Keys, count: &Count) -> Result<Option<String>, Failure> {
        if !self.request.allows_old_encryption_key {
            count.encryption_keys.check(etcd).await?;
        }
        room::find_lack(self.request, etcd, count.growth).await
    }
}
