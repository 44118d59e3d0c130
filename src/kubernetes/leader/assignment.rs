//! Assigns shards to replicas, through a table in an annotation of the Lease.
//!
//! The replicas hold the Lease together, under one identity. Each renewal also writes the table, and fails if the Lease
//! changed since it was read. Three rules give each shard at most one owner:
//!
//! - A replica takes only shards that are in no row.
//! - A replica removes a shard from its own row only when its work on that shard has stopped.
//! - A replica removes another row only when that row has not changed for its duration, as observed here. The other
//!   replica's tenure is over by then.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::shards::{Shards, hash};
use crate::leader::settings::{DURATION, LeaseSettings};

/// The annotation with the table. Another holder leaves it as it is, so it counts only while the replicas hold the Lease.
const TABLE: &str = "etcd-operator.cozystack.io/shards";

/// The rows, by the identity of their replicas.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ShardTable(BTreeMap<String, Row>);

#[derive(Debug, Default, Serialize, Deserialize)]
struct Row {
    shards: BTreeSet<u32>,
    /// Changes with each renewal. Random, because a counter would repeat itself after a restart.
    beat: u32,
    /// How long the row lasts without a renewal.
    #[serde(default)]
    seconds: u32,
}

impl Row {
    fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds.into()).max(DURATION)
    }
}

impl ShardTable {
    /// `None` if the annotation is missing or damaged.
    pub(crate) fn of(lease: &Lease) -> Option<Self> {
        serde_json::from_str(lease.annotations().get(TABLE)?).ok()
    }

    fn write(&self, lease: &mut Lease) {
        // Strings and numbers always serialize.
        lease.annotations_mut().insert(TABLE.to_owned(), serde_json::to_string(self).unwrap_or_default());
    }

    /// The number of shards that this replica should have. The remainder goes to the replicas that have most, so that few
    /// shards move.
    fn share(&self, identity: &str, count: usize) -> usize {
        let mut replicas: Vec<_> = self.0.iter().collect();
        replicas.sort_by_key(|(_, row)| Reverse(row.shards.len()));
        replicas.iter().cycle().take(count).filter(|(replica, _)| *replica == identity).count()
    }
}

/// Maintains this replica's row of the table.
pub(crate) struct Assigner {
    identity: String,
    holder: String,
    shards: Shards,
    /// The heartbeat of each row, and when this process first observed it.
    beats: BTreeMap<String, (u32, Instant)>,
    /// The shards to grant if the last renewal succeeds.
    planned: BTreeSet<u32>,
}

impl Assigner {
    /// None if there is one shard only.
    pub(crate) fn new(settings: &LeaseSettings) -> Option<Self> {
        let LeaseSettings { identity, shards, watches, .. } = settings;
        let namespaces: BTreeSet<&str> = watches.iter().map(String::as_str).collect();
        shards.are_shared().then(|| Self {
            identity: identity.clone(),
            holder: format!("{}-shards-{:08x}", shards.count(), hash(namespaces)),
            shards: shards.clone(),
            beats: BTreeMap::new(),
            planned: BTreeSet::new(),
        })
    }

    /// The identity under which the replicas hold the Lease. It depends on the shard count and the namespaces, so a replica
    /// with other settings waits until all of these have left.
    pub(crate) fn holder(&self) -> &str {
        &self.holder
    }

    /// Whether the table has this replica, with every shard that it may be working on.
    pub(crate) fn is_in(&self, table: &ShardTable) -> bool {
        let held = self.shards.held.borrow();
        let row = table.0.get(&self.identity);
        row.is_some_and(|row| held.granted.union(&held.busy).all(|shard| row.shards.contains(shard)))
    }

    /// The duration of this replica's row.
    pub(crate) fn duration(&self, lease: &Lease) -> Option<Duration> {
        ShardTable::of(lease)?.0.get(&self.identity).map(Row::duration)
    }

    /// Writes the next table into `lease`, with this duration for this replica's row, and revokes its surplus shards. Returns the
    /// duration of the Lease, which outlasts every row.
    pub(crate) fn plan(&mut self, mut table: ShardTable, lease: &mut Lease, duration: Duration) -> Duration {
        self.remove_expired(&mut table);
        let mine = table.0.entry(self.identity.clone()).or_default().shards.clone();
        let share = table.share(&self.identity, self.shards.count() as usize);
        let is_free = |shard: &u32| table.0.values().all(|row| !row.shards.contains(shard));
        let free = (0..self.shards.count()).filter(is_free);
        self.planned = mine.iter().copied().chain(free).take(share).collect();
        let mut shards = self.planned.clone();
        // Under one lock, so that no work begins on a shard that the row is about to lose.
        self.shards.held.send_modify(|held| {
            held.granted.retain(|shard| self.planned.contains(shard));
            shards.extend(held.busy.intersection(&mine));
        });
        let seconds = duration.as_secs().try_into().unwrap_or(u32::MAX);
        table.0.insert(self.identity.clone(), Row { shards, beat: rand::random(), seconds });
        table.write(lease);
        table.0.values().map(Row::duration).fold(duration, Duration::max)
    }

    /// Grants the planned shards, once the API server has accepted the renewal.
    pub(crate) fn accepted(&self) {
        self.shards.held.send_modify(|held| held.granted.clone_from(&self.planned));
    }

    /// Takes this replica out of the table of `lease`. Returns whether it is known to be the last one.
    pub(crate) fn leave(&self, lease: &mut Lease) -> bool {
        let Some(mut table) = ShardTable::of(lease) else { return false };
        table.0.remove(&self.identity);
        table.write(lease);
        table.0.is_empty()
    }

    fn remove_expired(&mut self, table: &mut ShardTable) {
        let (now, before) = (Instant::now(), std::mem::take(&mut self.beats));
        table.0.retain(|replica, row| {
            let same = before.get(replica).filter(|(beat, _)| *beat == row.beat);
            let since = same.map_or(now, |(_, since)| *since);
            self.beats.insert(replica.clone(), (row.beat, since));
            *replica == self.identity || now < since + row.duration()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_replica_joins_the_stored_table_and_takes_no_shard_of_another() {
        let list = include_str!("../../../tests/fixtures/stored/809b855/shards.yaml");
        let mut list: serde_json::Value = serde_saphyr::from_str(list).unwrap();
        let mut lease: Lease = serde_json::from_value(list["items"][0].take()).unwrap();
        let settings = LeaseSettings {
            identity: "new".into(),
            shards: Shards::new(4.try_into().unwrap()),
            watches: vec!["tenant".into()],
            ..LeaseSettings::default()
        };
        let mut assigner = Assigner::new(&settings).unwrap();
        assert_eq!(Some(assigner.holder()), lease.spec.as_ref().unwrap().holder_identity.as_deref());

        assigner.plan(ShardTable::of(&lease).unwrap(), &mut lease, DURATION);
        let rows = ShardTable::of(&lease).unwrap().0.into_values();
        let shards: Vec<Vec<u32>> = rows.map(|row| row.shards.into_iter().collect()).collect();
        assert_eq!(shards, [vec![0, 1], vec![2, 3], vec![]]);
    }
}
