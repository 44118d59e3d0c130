//! Limits across all clusters of a process: concurrent member replacements, and supervisor starts per second.

use std::{
    collections::HashMap,
    num::NonZeroU32,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_operator_core::{
    ids::Uid, situation::ClusterSituation, time::Time,
    topics::membership::replacement_limit::ReplacementProgress,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Limits concurrent replacements, so that the loss of many nodes does not cause a storm of snapshot transfers.
///
/// [`ReplacementProgress`] decides how long a cluster counts. Clones share the limit.
#[derive(Debug, Clone)]
pub struct ReplacementLimit {
    max: usize,
    running: Arc<Mutex<HashMap<Uid, ReplacementProgress>>>,
}

impl ReplacementLimit {
    /// At most `max` clusters at once. 0 disables automatic replacement.
    pub fn new(max: usize) -> Self {
        Self { max, running: Arc::default() }
    }

    /// Whether this cluster may start a replacement, or has already started one.
    pub fn enter(&self, cluster: &Uid, now: Time) -> bool {
        let mut running = self.running();
        if running.get(cluster).is_some_and(|replacing| !replacing.is_over()) {
            return true;
        }
        let admitted = running.values().filter(|replacing| replacing.counts(now)).count() < self.max;
        if admitted {
            running.insert(cluster.clone(), ReplacementProgress::new(now));
        }
        admitted
    }

    /// Tracks the progress of the cluster's replacement.
    pub(crate) fn observe(&self, cluster: &Uid, situation: &ClusterSituation) {
        if let Some(replacing) = self.running().get_mut(cluster) {
            replacing.observe(situation);
        }
    }

    /// The cluster is healthy again, or deleted.
    pub fn leave(&self, cluster: &Uid) {
        self.running().remove(cluster);
    }

    // Every write replaces whole values, so the map stays valid after a panic under the lock.
    fn running(&self) -> MutexGuard<'_, HashMap<Uid, ReplacementProgress>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Spreads out the first reconciles of clusters. Each opens a connection to every member. If a whole fleet did that at once,
/// probes of healthy members would time out. Clones share the limit.
#[derive(Debug, Clone)]
pub struct StartRateLimit {
    interval: Duration,
    /// When all reserved starts would be over, if they ran one after the other.
    reserved_until: Arc<Mutex<Instant>>,
    starting: Arc<Semaphore>,
}

/// A cluster's turn to start.
#[derive(Debug)]
pub(crate) struct Admission {
    /// The cluster counts as starting until it drops this.
    pub permit: Option<OwnedSemaphorePermit>,
    /// Whether it had to wait for other clusters.
    pub has_queued: bool,
}

impl StartRateLimit {
    /// How many clusters may wait for their first probes. TLS handshakes can take more CPU time than the rate leaves them.
    const AT_ONCE: usize = 24;

    /// Waits until few enough clusters are starting.
    pub(crate) async fn admit(&self) -> Admission {
        let has_queued = self.starting.available_permits() == 0;
        Admission { permit: self.starting.clone().acquire_owned().await.ok(), has_queued }
    }

    /// The same, behind the clusters that the rate still delays.
    pub(crate) async fn admit_again(&self) -> Admission {
        let last = *self.reserved_until.lock().unwrap_or_else(PoisonError::into_inner);
        tokio::time::sleep_until(last).await;
        self.admit().await
    }

    /// Allows a burst of `per_second` starts, then `per_second` each second.
    pub fn new(per_second: NonZeroU32) -> Self {
        Self {
            interval: Duration::from_secs(1) / per_second.get(),
            reserved_until: Arc::new(Mutex::new(Instant::now())),
            starting: Arc::new(Semaphore::new(Self::AT_ONCE)),
        }
    }

    /// Reserves one start and returns its delay.
    pub(crate) fn reserve(&self) -> Duration {
        let (mut reserved_until, now) =
            (self.reserved_until.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        *reserved_until = now.max(*reserved_until) + self.interval;
        (*reserved_until - now).saturating_sub(Duration::from_secs(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_clusters_replace_members_at_once_and_the_next_waits_for_one_to_be_whole() {
        let limit = ReplacementLimit::new(2);
        let (a, b, c): (Uid, Uid, Uid) = ("a".into(), "b".into(), "c".into());
        assert!(limit.enter(&a, Time(0)) && limit.enter(&b, Time(0)) && limit.enter(&a, Time(1)));
        assert!(!limit.enter(&c, Time(2)));
        limit.leave(&a);
        assert!(limit.enter(&c, Time(3)));
    }

    #[test]
    fn a_replacement_that_no_longer_counts_makes_room_and_may_go_on() {
        let limit = ReplacementLimit::new(1);
        assert!(limit.enter(&"a".into(), Time(0)));
        assert!(!limit.enter(&"b".into(), Time(59_999)));
        assert!(limit.enter(&"b".into(), Time(60_000)));
        assert!(limit.enter(&"a".into(), Time(60_001)));
    }

    #[test]
    fn none_at_all_is_a_limit_too() {
        assert!(!ReplacementLimit::new(0).enter(&"a".into(), Time(0)));
    }
}
