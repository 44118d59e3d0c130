//! A cluster's place in the limit on concurrent replacements. [`ReplacementProgress`] decides how long it counts.

use std::time::Duration;

use etcd_operator_core::{
    situation::ClusterSituation,
    time::Time,
    topics::{membership::replacement_limit::ReplacementProgress, rollout_limit::QueuePhase},
};

use crate::queues::{Place, Queues};

#[derive(Default)]
pub(super) struct Replacement {
    /// None unless a replacement has begun and is not over.
    progress: Option<ReplacementProgress>,
    place: Option<Place>,
}

impl Replacement {
    /// Whether the cluster may begin a replacement, or has begun one. A cluster that may not keeps no place: its lost member may
    /// come back meanwhile.
    pub(super) fn enter(&mut self, limit: &Queues, now: Time) -> bool {
        if self.progress.is_none() {
            self.place = Some(limit.join("", || {})).filter(|place| place.admits(QueuePhase::Due));
            self.progress = self.place.as_ref().map(|_| ReplacementProgress::new(now));
        }
        self.progress.is_some()
    }

    /// Takes or frees the place as the replacement advances. Returns the time until it runs out.
    pub(super) fn observe(&mut self, limit: &Queues, s: &ClusterSituation) -> Option<Duration> {
        self.progress.iter_mut().for_each(|progress| progress.observe(s));
        self.progress.take_if(|progress| progress.is_over());
        let left = self.progress.as_ref().and_then(|progress| progress.counts_for(s.now));
        let place = || self.place.take().unwrap_or_else(|| limit.join("", || {}));
        self.place = left.is_some().then(place).filter(|place| place.admits(QueuePhase::Running));
        left.map(|left| left.max(Duration::from_secs(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_clusters_replace_members_at_once_and_the_next_waits_for_one_to_be_whole() {
        let (limit, [mut a, mut b, mut c]) = (Queues::without_timeout(2), <[Replacement; 3]>::default());
        assert!(a.enter(&limit, Time(0)) && b.enter(&limit, Time(0)) && a.enter(&limit, Time(1)));
        assert!(!c.enter(&limit, Time(2)));
        drop(a);
        assert!(c.enter(&limit, Time(3)));
    }

    #[test]
    fn none_at_all_is_a_limit_too() {
        assert!(!Replacement::default().enter(&Queues::without_timeout(0), Time(0)));
    }
}
