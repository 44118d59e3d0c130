//! The cluster's keys that a restore or an undo may write, and the fate of each key.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher as _, RandomState},
};

use bytes::Bytes;
use etcd_operator_core::{
    etcd::{EtcdFailure, Refusal},
    kinds::prefix_restore::{Fate, Live, Saved, fate, footprint},
};
use etcd_operator_etcd::Keys;
use prost::Message as _;

use super::{record::Start, request::Request, spool::Spool};
use crate::{
    failure::{Failure, etcd_failure},
    object::Pair,
};

/// A key of the cluster, without its bytes.
pub(super) struct Known {
    pub(super) revision: i64,
    /// Its [`footprint`].
    pub(super) bytes: u32,
    content: u64,
    /// Whether a client has written it since the restore began, or since the writes that are taken back.
    pub(super) is_newer: bool,
    is_in_backup: bool,
}

/// Each key is held as 128 bits of a keyed hash.
pub(super) struct Cluster {
    keys: HashMap<[u64; 2], Known>,
    /// The bytes of those keys.
    names: Spool,
    /// Keys that clients have deleted since, and that `keys` does not show.
    deleted: HashSet<[u64; 2]>,
    hashers: [RandomState; 2],
    /// The leases that exist. None if the restore grants its own leases, or needs none.
    pub(super) leases: Option<HashSet<i64>>,
    /// The revision up to which a compaction may hide that clients have deleted keys. None if no deletion is hidden.
    pub(super) hidden_until: Option<i64>,
    replaces: bool,
}

impl Cluster {
    /// Only if it `replaces` does an existing key change.
    pub(super) fn new(request: &Request, replaces: bool) -> Result<Self, Failure> {
        let (keys, deleted, hashers) = Default::default();
        let names = Spool::create(request.scratch.join("live-keys"))?;
        Ok(Self { keys, names, deleted, hashers, leases: None, hidden_until: None, replaces })
    }

    /// The keys as they were when the restore began. After a compaction, it reads the present.
    pub(super) async fn read(
        request: &Request,
        etcd: &Keys,
        start: Start,
        replaces: bool,
    ) -> Result<Self, Failure> {
        let (mut cluster, mut survivors, mut latest) = (Self::new(request, replaces)?, 0, start.begun);
        for stem in request.selection.list_stems() {
            let scan = match etcd.scan_at(&stem, start.begun).await {
                Err(EtcdFailure::Refused(Refusal::Compacted)) => etcd.scan(&stem).await,
                scan => scan,
            };
            let mut scan = scan.map_err(etcd_failure)?;
            while let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
                survivors += page.iter().filter(|entry| entry.created <= start.begun).count() as u64;
                for pair in
                    page.into_iter().filter(|entry| request.selection.allows(&entry.key)).map(Pair::from)
                {
                    let known = Known { is_newer: pair.revision > start.begun, ..cluster.summarize(&pair) };
                    cluster.insert(pair.key, known)?;
                }
            }
            latest = latest.max(scan.revision);
        }
        cluster.hidden_until = (latest > start.begun && start.existing != Some(survivors)).then_some(latest);
        cluster.flush()?;
        Ok(cluster)
    }

    pub(super) fn summarize(&self, pair: &Pair) -> Known {
        Known {
            revision: pair.revision,
            bytes: footprint(pair.key.len(), pair.value.len()) as u32,
            content: self.hash_content(&pair.value, pair.lease),
            is_newer: false,
            is_in_backup: false,
        }
    }

    pub(super) fn insert(&mut self, key: Bytes, known: Known) -> Result<(), Failure> {
        self.keys.insert(self.hash_key(&key), known);
        self.names.add(&Pair { key, ..Pair::default() }.encode_to_vec()).map(drop)
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.names.flush()
    }

    fn hash_key(&self, key: &[u8]) -> [u64; 2] {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(key))
    }

    fn hash_content(&self, value: &[u8], lease: i64) -> u64 {
        self.hashers[0].hash_one((value, lease))
    }

    pub(super) fn count_keys(&self) -> u64 {
        self.keys.len() as u64
    }

    pub(super) fn mark_in_backup(&mut self, key: &[u8]) {
        let id = self.hash_key(key);
        self.keys.entry(id).and_modify(|known| known.is_in_backup = true);
    }

    pub(super) fn mark_deleted(&mut self, key: &[u8]) {
        let id = self.hash_key(key);
        self.deleted.insert(id);
    }

    /// The fate of a key of the backup, and what is known of that key in the cluster.
    pub(super) fn judge(&self, pair: &Pair) -> (Fate, Option<&Known>) {
        let id = self.hash_key(&pair.key);
        let known = self.keys.get(&id);
        if known.is_none() && self.deleted.contains(&id) {
            return (Fate::WrittenMeanwhile, None);
        }
        let saved = Saved {
            content: self.hash_content(&pair.value, pair.lease),
            lease_has_ended: pair.lease != 0
                && self.leases.as_ref().is_some_and(|leases| !leases.contains(&pair.lease)),
        };
        (fate(Some(saved), known.map(Known::to_live), self.replaces), known)
    }

    /// The keys that [`Self::mark_in_backup`] has not seen, each with its fate and its revision.
    pub(super) fn judge_the_rest(
        &self,
    ) -> Result<impl Iterator<Item = Result<(Fate, Pair), Failure>>, Failure> {
        let judge = |pair: Pair| {
            let known = self.keys.get(&self.hash_key(&pair.key)).filter(|known| !known.is_in_backup)?;
            Some((
                fate(None, Some(known.to_live()), self.replaces),
                Pair { revision: known.revision, ..pair },
            ))
        };
        Ok(self.names.open()?.filter_map(move |pair| pair.map(judge).transpose()))
    }
}

impl Known {
    fn to_live(&self) -> Live {
        Live { content: self.content, is_newer: self.is_newer }
    }
}
