//! The supervisors that are to be woken.
//!
//! If a whole fleet were woken at once, each further event would wait for all of it, and every cluster would hold its view at
//! the same time. So a few are woken in each turn of the runtime's queue.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_core::ids::Uid;

/// How many are woken in one turn.
const BATCH: usize = 8;

#[derive(Default)]
pub(crate) struct Backlog {
    /// The numbers of each cluster's first and last event.
    events: BTreeMap<Uid, [u64; 2]>,
    by_first: BTreeSet<(u64, Uid)>,
    by_last: BTreeSet<(u64, Uid)>,
    count: u64,
}

impl Backlog {
    pub(crate) fn push(&mut self, cluster: Uid) {
        self.count += 1;
        let first = self.remove(&cluster).unwrap_or(self.count);
        self.by_first.insert((first, cluster.clone()));
        self.by_last.insert((self.count, cluster.clone()));
        self.events.insert(cluster, [first, self.count]);
    }

    /// Those with the newest events, so that an event after a flood does not wait for it. And those that have waited longest.
    pub(crate) fn next_batch(&mut self) -> Vec<Uid> {
        let take = |turn| {
            let (_, cluster) =
                if turn % 2 == 0 { self.by_last.last() } else { self.by_first.first() }?.clone();
            self.remove(&cluster).map(|_| cluster)
        };
        (0..BATCH).map_while(take).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns the number of its first event.
    fn remove(&mut self, cluster: &Uid) -> Option<u64> {
        let [first, last] = self.events.remove(cluster)?;
        self.by_first.remove(&(first, cluster.clone()));
        self.by_last.remove(&(last, cluster.clone()));
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_event_and_the_longest_wait_go_first_and_each_cluster_once() {
        let (mut backlog, uid) = (Backlog::default(), |n: usize| Uid::from(n.to_string()));
        (0..100).chain([0, 50]).chain(60..90).chain([30]).for_each(|n| backlog.push(uid(n)));
        let mut all = backlog.next_batch();
        assert_eq!((all.len(), &all[..2]), (BATCH, &[uid(30), uid(0)][..]));
        while !backlog.is_empty() {
            all.extend(backlog.next_batch());
        }
        assert_eq!((all.len(), BTreeSet::from_iter(all).len()), (100, 100));
    }
}
