//! When the healing after a round has failed. Each cluster has its own limits, so that another cluster's Pods hide nothing.
//!
//! Times count from the start of the healing. `tests/chaos` runs the tests.

use std::collections::BTreeSet;
use std::time::Duration;

use super::plan::CLUSTERS;

/// Healing is stuck after this long without a new Pod. A kubelet waits up to five minutes before it restarts a container.
const STUCK_AFTER: Duration = Duration::from_secs(420);
/// Healing is in a loop after more new Pods than this for each member: a CA rotation takes three, and a replacement one.
const PODS_PER_MEMBER: usize = 4;

/// The UIDs of the members' Pods, in the order of [`CLUSTERS`].
pub(crate) type Pods = [BTreeSet<String>; 3];

pub(crate) struct Progress {
    /// Every Pod since the start.
    seen: Pods,
    /// The limit for the number of those Pods.
    most: [usize; 3],
    last_new_pod: [Duration; 3],
    last_right: [Duration; 3],
}

impl Progress {
    /// In a cluster that shrinks to its `wanted` size, the members that leave may need new Pods too.
    pub(crate) fn new(pods: Pods, wanted: [usize; 3]) -> Self {
        let most = std::array::from_fn(|n| pods[n].len() + PODS_PER_MEMBER * wanted[n].max(pods[n].len()));
        Self { seen: pods, most, last_new_pod: [Duration::ZERO; 3], last_right: [Duration::ZERO; 3] }
    }

    /// Records the Pods that exist now.
    pub(crate) fn record(&mut self, pods: Pods, now: Duration) {
        for (n, pods) in pods.into_iter().enumerate() {
            if !pods.is_subset(&self.seen[n]) {
                self.last_new_pod[n] = now;
            }
            self.seen[n].extend(pods);
        }
    }

    /// Takes what is wrong with each cluster.
    ///
    /// # Errors
    /// A cluster that is wrong is stuck, or in a loop.
    pub(crate) fn check_clusters(
        &mut self,
        looks: &[Result<(), String>],
        now: Duration,
    ) -> Result<(), String> {
        for (n, (cluster, look)) in CLUSTERS.into_iter().zip(looks).enumerate() {
            let Err(error) = look else {
                self.last_right[n] = now;
                continue;
            };
            // While another cluster heals, one wrong look fails nothing. Afterwards a cluster that flaps fails too.
            let others_heal = self.last_new_pod.iter().any(|last| now <= *last + STUCK_AFTER);
            if !others_heal || now > self.last_new_pod[n].max(self.last_right[n]) + STUCK_AFTER {
                return Err(format!("{cluster}: no new Pod in {} s: {error}", STUCK_AFTER.as_secs()));
            }
            if self.seen[n].len() > self.most[n] {
                return Err(format!("{cluster}: over {PODS_PER_MEMBER} new Pods for each member: {error}"));
            }
        }
        Ok(())
    }

    /// Takes an error that names no cluster.
    ///
    /// # Errors
    /// All clusters are stuck, or one is in a loop.
    pub(crate) fn check_namespace(&self, error: &str, now: Duration) -> Result<(), String> {
        if self.last_new_pod.iter().all(|last| now > *last + STUCK_AFTER) {
            return Err(format!("no new Pod in {} s: {error}", STUCK_AFTER.as_secs()));
        }
        match (0..CLUSTERS.len()).find(|n| self.seen[*n].len() > self.most[*n]) {
            Some(n) => {
                Err(format!("{}: over {PODS_PER_MEMBER} new Pods for each member: {error}", CLUSTERS[n]))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn pods(counts: [usize; 3]) -> Pods {
        counts.map(|count| (0..count).map(|n| n.to_string()).collect())
    }

    fn only_wrong(cluster: usize) -> [Result<(), String>; 3] {
        std::array::from_fn(|n| if n == cluster { Err("wrong".to_owned()) } else { Ok(()) })
    }

    #[test]
    fn a_small_cluster_cannot_use_the_pods_of_the_others() {
        let mut progress = Progress::new(pods([3, 1, 3]), [3, 1, 3]);
        progress.record(pods([3, 5, 3]), SECOND);
        assert_eq!(progress.check_clusters(&only_wrong(1), SECOND), Ok(()));
        assert_eq!(progress.check_namespace("wrong", SECOND), Ok(()));
        progress.record(pods([3, 6, 3]), SECOND);
        let failure = Err("green: over 4 new Pods for each member: wrong".to_owned());
        assert_eq!(progress.check_clusters(&only_wrong(1), SECOND), failure);
        assert_eq!(progress.check_namespace("wrong", SECOND), failure);
    }

    #[test]
    fn the_limit_counts_the_members_that_join_and_those_that_leave() {
        let mut progress = Progress::new(pods([5, 1, 3]), [1, 5, 3]);
        for (counts, passes) in [([25, 21, 3], true), ([26, 22, 3], false)] {
            progress.record(pods(counts), SECOND);
            assert_eq!([0, 1].map(|n| progress.check_clusters(&only_wrong(n), SECOND).is_ok()), [passes; 2]);
        }
    }

    #[test]
    fn a_new_pod_gives_more_time_only_to_its_own_cluster() {
        let mut progress = Progress::new(pods([3, 1, 3]), [3, 1, 3]);
        progress.record(pods([4, 1, 3]), STUCK_AFTER);
        assert_eq!(progress.check_clusters(&only_wrong(1), STUCK_AFTER), Ok(()));
        let late = STUCK_AFTER + SECOND;
        assert_eq!(
            progress.check_clusters(&only_wrong(1), late),
            Err("green: no new Pod in 420 s: wrong".to_owned())
        );
        assert_eq!(progress.check_clusters(&only_wrong(0), late), Ok(()));
        assert_eq!(progress.check_clusters(&only_wrong(1), late), Ok(()), "green was right a moment ago");
        assert_eq!(progress.check_namespace("wrong", late), Ok(()));

        let later = late + STUCK_AFTER;
        progress.record(pods([4, 1, 3]), later);
        assert_eq!(
            progress.check_clusters(&only_wrong(0), later),
            Err("red: no new Pod in 420 s: wrong".to_owned())
        );
        assert_eq!(progress.check_namespace("wrong", later), Err("no new Pod in 420 s: wrong".to_owned()));
    }
}
