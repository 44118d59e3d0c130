//! Maps clusters to shards, and tracks the shards that this process may work on.
//!
//! The Lease loop grants and revokes shards by the table in [`super::assignment`]. A shard stays in this process's row from
//! before it is granted until its work has stopped.

use std::{collections::BTreeSet, num::NonZeroU32};

use tokio::{sync::watch::Sender, time::sleep_until};

use crate::leader::ownership::Ownership;

/// The Go operator of the same API group uses this Lease name too, so the two exclude each other.
pub const LEASE: &str = "aa20b3a9.etcd-operator.cozystack.io";

/// The shards of this process. Clones share them.
#[derive(Debug, Clone)]
pub struct Shards {
    count: NonZeroU32,
    pub(super) held: Sender<Held>,
}

#[derive(Debug, Default)]
pub(super) struct Held {
    /// Work may start and continue.
    pub(super) granted: BTreeSet<u32>,
    /// Work has started and has not stopped yet.
    pub(super) busy: BTreeSet<u32>,
}

impl Default for Shards {
    fn default() -> Self {
        Self::new(NonZeroU32::MIN)
    }
}

impl Shards {
    /// A single shard needs no table: it belongs to the Lease's holder.
    pub fn new(count: NonZeroU32) -> Self {
        let granted = (count.get() == 1).then_some(0).into_iter().collect();
        Self { count, held: Sender::new(Held { granted, busy: BTreeSet::new() }) }
    }

    /// The number of shards of all replicas together.
    pub fn count(&self) -> u32 {
        self.count.get()
    }

    /// Whether other replicas may work at the same time.
    pub fn are_shared(&self) -> bool {
        self.count() > 1
    }

    /// The shard of a cluster. It depends on the name, not the UID: snapshots know only the name, and the members of a
    /// deleted cluster must have the same owner as its successor.
    pub fn of(&self, namespace: &str, name: &str) -> u32 {
        hash([namespace, name]) % self.count
    }

    /// The value of the shard label. It has the count, so that the labels of another count exclude nothing. Objects keep it,
    /// so this must never change.
    pub(crate) fn label(&self, shard: u32) -> String {
        format!("{shard}-of-{}", self.count)
    }

    /// The shard with exactly this [`Shards::label`].
    pub(crate) fn of_label(&self, label: &str) -> Option<u32> {
        let shard = label.split_once('-')?.0.parse().ok()?;
        (shard < self.count() && self.label(shard) == label).then_some(shard)
    }

    /// Waits until this shard is granted, and keeps it from other replicas until [`Shard::release`]. `tenure` is the process's.
    pub async fn take(&self, index: u32, tenure: &Ownership) -> Shard {
        let mut changes = self.held.subscribe();
        while !self.held.send_if_modified(|held| held.granted.contains(&index) && held.busy.insert(index)) {
            // The sender is ours, so this never fails.
            let _ = changes.changed().await;
        }
        Shard { index, ownership: tenure.for_shard(), held: self.held.clone() }
    }
}

/// A shard that this process works on. If it is dropped without a release, the process keeps it until it leaves the Lease.
#[derive(Debug)]
pub struct Shard {
    index: u32,
    ownership: Ownership,
    held: Sender<Held>,
}

impl Shard {
    /// Ends with the process's tenure, or when the shard is released.
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Returns when another replica should have this shard.
    pub async fn revoked(&self) {
        let _ = self.held.subscribe().wait_for(|held| !held.granted.contains(&self.index)).await;
    }

    /// Call this when all work on the shard's clusters has stopped. Another replica gets the shard once no slow write can land.
    pub fn release(self) {
        self.ownership.release_shard();
        let until = self.ownership.writes_in_doubt_until();
        let free = move || _ = self.held.send_if_modified(|held| held.busy.remove(&self.index));
        let Some(until) = until else { return free() };
        tokio::spawn(async move {
            sleep_until(until).await;
            free();
        });
    }
}

/// FNV-1a, then splitmix64's finalizer, because FNV alone spreads similar names badly. Replicas of different builds work side by side
/// during a rollout, so this must never change.
pub(super) fn hash<'a>(words: impl IntoIterator<Item = &'a str>) -> u32 {
    let bytes = words.into_iter().flat_map(|word| word.bytes().chain([b'/']));
    let mut hash = bytes
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (hash ^ (hash >> 31)) as u32
}

#[cfg(test)]
mod tests;
