//! The keys of the prefix as they were when the restore began, and the fate of each key.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher as _, RandomState},
};

use etcd_operator_core::{
    etcd::{EtcdFailure, Refusal},
    kinds::prefix_restore::{Fate, Live, Saved, fate, footprint},
};
use etcd_operator_etcd::Keys;
use etcd_operator_task::ExistingKeys;

use super::{etcd_failure, record::Start, request::Request};
use crate::{
    failure::Failure,
    object::{Pair, RECORDS},
};

/// A key of the cluster, without its bytes.
pub(super) struct Known {
    pub(super) revision: i64,
    /// Its [`footprint`].
    pub(super) bytes: u32,
    content: u64,
    is_in_backup: bool,
}

/// Each key is held as 128 bits of a keyed hash.
pub(super) struct Cluster {
    keys: HashMap<[u64; 2], Known>,
    /// Keys that clients have deleted since the restore began, and that a compaction has hidden.
    deleted: HashSet<[u64; 2]>,
    hashers: [RandomState; 2],
    /// The leases that exist. None if the restore grants its own leases.
    pub(super) leases: Option<HashSet<i64>>,
    /// The revision up to which a compaction may hide that clients have deleted keys. None if no deletion is hidden.
    pub(super) hidden_until: Option<i64>,
    begun: i64,
    replaces: bool,
}

impl Cluster {
    /// After a compaction, it reads the present.
    pub(super) async fn read(request: &Request, etcd: &Keys, start: Start) -> Result<Self, Failure> {
        let scan = match etcd.scan_at(&request.prefix, start.begun).await {
            Err(EtcdFailure::Refused(Refusal::Compacted)) => etcd.scan(&request.prefix).await,
            scan => scan,
        };
        let mut scan = scan.map_err(etcd_failure)?;
        let mut cluster = Self {
            keys: HashMap::with_capacity(scan.count as usize),
            deleted: HashSet::new(),
            hashers: Default::default(),
            leases: None,
            hidden_until: None,
            begun: start.begun,
            replaces: request.existing_keys == ExistingKeys::Replace,
        };
        let mut survivors = 0;
        while let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
            survivors += page.iter().filter(|entry| entry.created <= start.begun).count() as u64;
            for entry in page.iter().filter(|entry| !entry.key.starts_with(RECORDS.as_bytes())) {
                let known = Known {
                    revision: entry.revision,
                    bytes: footprint(entry.key.len(), entry.value.len()) as u32,
                    content: cluster.hash_content(&entry.value, entry.lease),
                    is_in_backup: false,
                };
                cluster.keys.insert(cluster.hash_key(&entry.key), known);
            }
        }
        let is_whole = scan.revision == start.begun || start.existing == Some(survivors);
        cluster.hidden_until = (!is_whole).then_some(scan.revision);
        Ok(cluster)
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

    pub(super) fn find(&self, key: &[u8]) -> Option<&Known> {
        self.keys.get(&self.hash_key(key))
    }

    pub(super) fn mark_in_backup(&mut self, key: &[u8]) {
        let id = self.hash_key(key);
        self.keys.entry(id).and_modify(|known| known.is_in_backup = true);
    }

    pub(super) fn mark_deleted(&mut self, key: &[u8]) {
        let id = self.hash_key(key);
        self.deleted.insert(id);
    }

    fn live(&self, known: &Known) -> Live {
        Live { content: known.content, is_newer: known.revision > self.begun }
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
        (fate(Some(saved), known.map(|known| self.live(known)), self.replaces), known)
    }

    /// The fate of a key that the backup lacks. None if [`Self::mark_in_backup`] has seen the key.
    pub(super) fn judge_absent(&self, known: &Known) -> Option<Fate> {
        (!known.is_in_backup).then(|| fate(None, Some(self.live(known)), self.replaces))
    }

    /// The fates of all keys that the backup lacks.
    pub(super) fn judge_the_rest(&self) -> impl Iterator<Item = Fate> {
        self.keys.values().filter_map(|known| self.judge_absent(known))
    }
}
