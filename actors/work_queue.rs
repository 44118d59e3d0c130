//! The one queue from the watches to the supervisors. However many objects change, it holds one entry for each cluster.
//!
//! If a whole fleet were woken at once, each further event would wait for all of it, and every cluster would hold its view at
//! the same time. So the root actor takes a few entries in each turn of the runtime.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::time::Instant;

use crate::{messages::OperatorMsg, wake::Waker};

/// How many clusters are taken in one batch.
const BATCH: usize = 8;

/// Namespace and name of a cluster.
pub(crate) type ClusterName = (String, String);

/// Clusters that need a reconcile. Clones share the queue.
#[derive(Debug, Clone, Default)]
pub struct WorkQueue(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    /// The time of each cluster's first event, and the number of its last.
    events: BTreeMap<ClusterName, (Instant, u64)>,
    by_first: BTreeSet<(Instant, ClusterName)>,
    by_last: BTreeMap<u64, ClusterName>,
    /// The number of events so far, and at the last batch.
    count: u64,
    count_at_batch: u64,
}

/// What the root actor takes at once.
#[derive(Debug)]
pub(crate) struct Batch {
    /// All clusters with an event since the last batch. They may lack a supervisor.
    pub changed: Vec<ClusterName>,
    /// The clusters that are to be woken now, each with the time of its first event: those with the newest events, so that an event
    /// after a flood does not wait for it, and those that have waited longest.
    pub due: Vec<(ClusterName, Instant)>,
    /// Whether clusters are left for the next batch.
    pub has_more: bool,
}

impl WorkQueue {
    /// Queues these clusters, by namespace and name, and wakes the root actor.
    pub fn push(&self, clusters: impl IntoIterator<Item = ClusterName>, operator: &Waker<OperatorMsg>) {
        self.lock().extend(clusters);
        operator.wake();
    }

    pub(crate) fn next_batch(&self) -> Batch {
        self.lock().next_batch()
    }

    // Nothing panics under the lock.
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entries {
    fn extend(&mut self, clusters: impl IntoIterator<Item = ClusterName>) {
        for cluster in clusters {
            self.count += 1;
            let first = self.remove(&cluster).unwrap_or_else(Instant::now);
            self.by_first.insert((first, cluster.clone()));
            self.by_last.insert(self.count, cluster.clone());
            self.events.insert(cluster, (first, self.count));
        }
    }

    fn next_batch(&mut self) -> Batch {
        let since = std::mem::replace(&mut self.count_at_batch, self.count) + 1;
        let changed = self.by_last.range(since..).map(|(_, cluster)| cluster.clone()).collect();
        let take = |n: usize| {
            let cluster = if n.is_multiple_of(2) {
                self.by_last.last_key_value()?.1
            } else {
                &self.by_first.first()?.1
            }
            .clone();
            self.remove(&cluster).map(|first| (cluster, first))
        };
        let due = (0..BATCH).map_while(take).collect();
        Batch { changed, due, has_more: !self.events.is_empty() }
    }

    /// Returns the time of its first event.
    fn remove(&mut self, cluster: &ClusterName) -> Option<Instant> {
        let (cluster, (first, last)) = self.events.remove_entry(cluster)?;
        self.by_first.remove(&(first, cluster));
        self.by_last.remove(&last);
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_event_and_the_longest_wait_go_first_and_each_cluster_once() {
        let (mut queue, began) = (Entries::default(), Instant::now());
        let name = |n: u64| (String::new(), n.to_string());
        for n in (0..100).chain([0, 50]).chain(60..90).chain([30]) {
            queue.extend([name(n)]);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let Batch { changed, due: mut all, mut has_more } = queue.next_batch();
        assert_eq!((changed.len(), all.len()), (100, BATCH));
        assert_eq!(all[..2], [30, 0].map(|n| (name(n), began + Duration::from_secs(n))));
        while has_more {
            let batch = queue.next_batch();
            assert_eq!(batch.changed, []);
            has_more = batch.has_more;
            all.extend(batch.due);
        }
        assert_eq!((all.len(), BTreeMap::from_iter(all).len()), (100, 100));
    }
}
