//! The supervisors that are to be woken.
//!
//! If a whole fleet were woken at once, each further event would wait for all of it, and every cluster would hold its view at
//! the same time. So a few are woken in each turn of the runtime's queue.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_core::ids::Uid;
use tokio::time::Instant;

/// How many are woken in one turn.
const BATCH: usize = 8;

#[derive(Default)]
pub(crate) struct Backlog {
    /// The time of each cluster's first event, and the number of its last.
    events: BTreeMap<Uid, (Instant, u64)>,
    by_first: BTreeSet<(Instant, Uid)>,
    by_last: BTreeSet<(u64, Uid)>,
    count: u64,
}

impl Backlog {
    pub(crate) fn push(&mut self, cluster: Uid) {
        self.count += 1;
        let first = self.remove(&cluster).unwrap_or_else(Instant::now);
        self.by_first.insert((first, cluster.clone()));
        self.by_last.insert((self.count, cluster.clone()));
        self.events.insert(cluster, (first, self.count));
    }

    /// Those with the newest events, so that an event after a flood does not wait for it. And those that have waited longest.
    /// Each comes with the time of its first event.
    pub(crate) fn next_batch(&mut self) -> Vec<(Uid, Instant)> {
        let take = |turn| {
            let cluster =
                if turn % 2 == 0 { &self.by_last.last()?.1 } else { &self.by_first.first()?.1 }.clone();
            self.remove(&cluster).map(|first| (cluster, first))
        };
        (0..BATCH).map_while(take).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns the time of its first event.
    fn remove(&mut self, cluster: &Uid) -> Option<Instant> {
        let (first, last) = self.events.remove(cluster)?;
        self.by_first.remove(&(first, cluster.clone()));
        self.by_last.remove(&(last, cluster.clone()));
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_event_and_the_longest_wait_go_first_and_each_cluster_once() {
        let (mut backlog, uid, began) =
            (Backlog::default(), |n: u64| Uid::from(n.to_string()), Instant::now());
        for n in (0..100).chain([0, 50]).chain(60..90).chain([30]) {
            backlog.push(uid(n));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let mut all = backlog.next_batch();
        assert_eq!(all.len(), BATCH);
        assert_eq!(all[..2], [30, 0].map(|n| (uid(n), began + Duration::from_secs(n))));
        while !backlog.is_empty() {
            all.extend(backlog.next_batch());
        }
        assert_eq!((all.len(), BTreeMap::from_iter(all).len()), (100, 100));
    }
}
