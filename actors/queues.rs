//! The limits on concurrent creations, rollouts and replacements. [`QueuePhase`] says which clusters wait and which count.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_operator_core::{time::Time, topics::rollout_limit::QueuePhase};

/// Wakes a cluster's supervisor. Its address identifies the cluster's place in the queue.
type Wake = Arc<dyn Fn() + Send + Sync>;

/// Queues of clusters, by name. The first `max` clusters of a queue may go ahead. Clones share the queues.
#[derive(Clone)]
pub struct Queues {
    max: usize,
    timeout: Duration,
    queues: Arc<Mutex<HashMap<String, Vec<Wake>>>>,
}

impl fmt::Debug for Queues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Queues({})", self.max)
    }
}

impl Queues {
    /// At most `max` clusters of a queue at once, and at least one. Each counts for at most `timeout`.
    pub fn new(max: usize, timeout: Duration) -> Self {
        Self { max: max.max(1), timeout, queues: Arc::default() }
    }

    /// At most `max` clusters of a queue at once, or none at all. Each decides for itself how long it counts.
    pub fn without_timeout(max: usize) -> Self {
        Self { max, timeout: Duration::MAX, queues: Arc::default() }
    }

    /// A place at the end of this queue. `wake` is called when its turn comes.
    pub(crate) fn join(&self, queue: &str, wake: impl Fn() + Send + Sync + 'static) -> Place {
        let wake: Wake = Arc::new(wake);
        self.queues().entry(queue.to_owned()).or_default().push(wake.clone());
        Place { limit: self.clone(), queue: queue.to_owned(), wake }
    }

    // No write leaves a queue half changed, so the map stays valid after a panic under the lock.
    fn queues(&self) -> MutexGuard<'_, HashMap<String, Vec<Wake>>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A cluster's place in a queue. Dropping it frees the place, so a supervisor that crashes keeps none.
pub(crate) struct Place {
    limit: Queues,
    queue: String,
    wake: Wake,
}

impl Place {
    fn index(&self, queue: &[Wake]) -> Option<usize> {
        queue.iter().position(|wake| Arc::ptr_eq(wake, &self.wake))
    }

    /// Whether the cluster may go ahead. One that has begun always may, and moves ahead of the clusters that wait.
    pub(crate) fn admits(&self, phase: QueuePhase) -> bool {
        let mut queues = self.limit.queues();
        let Some(queue) = queues.get_mut(&self.queue) else { return true };
        let Some(index) = self.index(queue).filter(|index| *index >= self.limit.max) else { return true };
        if phase == QueuePhase::Running {
            let own = queue.remove(index);
            queue.insert(0, own);
        }
        phase == QueuePhase::Running
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut queues = self.limit.queues();
        let Some(queue) = queues.get_mut(&self.queue) else { return };
        let Some(index) = self.index(queue) else { return };
        queue.remove(index);
        if index < self.limit.max
            && let Some(next) = queue.get(self.limit.max - 1)
        {
            next();
        }
        if queue.is_empty() {
            queues.remove(&self.queue);
        }
    }
}

/// One cluster's state in the limit.
#[derive(Default)]
pub(crate) struct Turn {
    place: Option<Place>,
    /// When the cluster stops counting. None until it is admitted.
    until: Option<Time>,
}

impl Turn {
    /// Takes or frees a place as the phase needs it. Returns whether the cluster must wait.
    pub(crate) fn must_wait(
        &mut self,
        phase: Option<QueuePhase>,
        now: Time,
        join: impl FnOnce() -> Place,
    ) -> bool {
        match (phase, self.until) {
            (None, _) => *self = Self::default(),
            (Some(_), Some(until)) => drop(self.place.take_if(|_| now >= until)),
            (Some(phase), None) => {
                let place = self.place.get_or_insert_with(join);
                if !place.admits(phase) {
                    return true;
                }
                self.until = Some(now + place.limit.timeout);
            }
        }
        false
    }

    /// Starts its time again, if it still has its place.
    pub(crate) fn renew(&mut self, now: Time) {
        self.until =
            self.until.map(|until| self.place.as_ref().map_or(until, |place| now + place.limit.timeout));
    }

    /// Whether the cluster's turn has come.
    pub(crate) fn is_admitted(&self) -> bool {
        self.until.is_some()
    }

    /// The time until the cluster must free its place.
    pub(crate) fn expires_in(&self, now: Time) -> Option<Duration> {
        self.place.as_ref().and(self.until).map(|until| until.since(now))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    const DUE: Option<QueuePhase> = Some(QueuePhase::Due);
    const RUNNING: Option<QueuePhase> = Some(QueuePhase::Running);

    #[derive(Default)]
    struct Cluster {
        turn: Turn,
        wakes: Arc<AtomicUsize>,
    }

    impl Cluster {
        fn waits(&mut self, limit: &Queues, namespace: &str, phase: Option<QueuePhase>, ms: u64) -> bool {
            let wakes = self.wakes.clone();
            let wake = move || {
                wakes.fetch_add(1, Relaxed);
            };
            self.turn.must_wait(phase, Time(ms), || limit.join(namespace, wake))
        }
    }

    #[test]
    fn a_free_place_wakes_the_cluster_that_has_waited_longest_and_no_other() {
        let (limit, [mut a, mut b, mut c, mut far]) =
            (Queues::new(1, Duration::from_secs(300)), <[Cluster; 4]>::default());
        assert!(!a.waits(&limit, "ns", DUE, 0) && !far.waits(&limit, "other", DUE, 0));
        assert!(b.waits(&limit, "ns", DUE, 1) && c.waits(&limit, "ns", DUE, 2));
        assert!(!a.waits(&limit, "ns", None, 3));
        assert_eq!((b.wakes.load(Relaxed), c.wakes.load(Relaxed)), (1, 0));
        assert!(c.waits(&limit, "ns", DUE, 4) && !b.waits(&limit, "ns", DUE, 4));
        drop((b, c, far));
        assert!(limit.queues().is_empty());
    }

    #[test]
    fn a_running_rollout_never_waits_and_counts() {
        let (limit, [mut a, mut b, mut c]) =
            (Queues::new(1, Duration::from_secs(300)), <[Cluster; 3]>::default());
        assert!(!a.waits(&limit, "ns", DUE, 0) && b.waits(&limit, "ns", DUE, 0));
        assert!(!c.waits(&limit, "ns", RUNNING, 0) && !a.waits(&limit, "ns", DUE, 0));
        drop(a);
        assert!(b.waits(&limit, "ns", DUE, 1));
        drop(c);
        assert_eq!(b.wakes.load(Relaxed), 1);
        assert!(!b.waits(&limit, "ns", DUE, 2));
    }

    #[test]
    fn a_place_that_is_renewed_outlasts_the_timeout() {
        let (limit, [mut a, mut b]) = (Queues::new(1, Duration::from_secs(300)), <[Cluster; 2]>::default());
        assert!(!a.waits(&limit, "ns", DUE, 0));
        a.turn.renew(Time(300_000));
        assert!(!a.waits(&limit, "ns", DUE, 300_000) && b.waits(&limit, "ns", DUE, 300_000));
    }

    #[test]
    fn a_rollout_that_takes_too_long_frees_its_place_and_goes_on() {
        let (limit, [mut a, mut b]) = (Queues::new(1, Duration::from_secs(300)), <[Cluster; 2]>::default());
        assert!(!a.waits(&limit, "ns", DUE, 0) && !a.waits(&limit, "ns", RUNNING, 299_999));
        assert!(b.waits(&limit, "ns", DUE, 299_999));
        assert_eq!(a.turn.expires_in(Time(299_999)), Some(Duration::from_millis(1)));
        b.turn.renew(Time(299_999));
        assert!(!b.turn.is_admitted());
        assert!(!a.waits(&limit, "ns", RUNNING, 300_000) && !b.waits(&limit, "ns", DUE, 300_000));
        assert!(!a.waits(&limit, "ns", RUNNING, 300_001));
        assert_eq!((a.turn.expires_in(Time(300_001)), limit.queues()["ns"].len()), (None, 1));
    }
}
