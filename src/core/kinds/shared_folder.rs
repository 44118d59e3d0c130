//! Which cluster a target means, if clusters of one name have written to one folder.
//!
//! A cluster that was restored follows the one before it. In a restore drill, two run at once, and only their IDs differ.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    ids::ClusterId,
    kinds::windows::{Base, Span, Target},
    time::Time,
};

/// A recorder that has stored nothing for this long has stopped. An idle one stores a segment each minute.
const STOPPED: Duration = Duration::from_secs(120);

/// The time between snapshots that is assumed for a cluster that has only one.
const DAILY: Duration = Duration::from_secs(24 * 3600);

/// From a cluster's first backup to its last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    /// The cluster.
    pub cluster: ClusterId,
    /// The first.
    pub from: Time,
    /// The last.
    pub to: Time,
}

fn lifetimes(bases: &[Base], recorded: &[Span]) -> Vec<Lifetime> {
    let taken = bases.iter().filter_map(|base| Some((base.cluster?, base.point.time)));
    let ends = recorded.iter().flat_map(|span| [span.from, span.to].map(|end| (span.cluster, end.time)));
    let mut all = BTreeMap::new();
    for (cluster, time) in taken.chain(ends) {
        let known = all.entry(cluster).or_insert(Lifetime { cluster, from: time, to: time });
        (known.from, known.to) = (known.from.min(time), known.to.max(time));
    }
    all.into_values().collect()
}

/// The clusters in the folder that may be the source of a restore to `target`, oldest first.
pub fn find_source_clusters(bases: &[Base], recorded: &[Span], target: Target) -> Vec<Lifetime> {
    let snapshots = |cluster: ClusterId| bases.iter().filter(move |base| base.cluster == Some(cluster));
    let spans = |cluster: ClusterId| recorded.iter().filter(move |span| span.cluster == cluster);
    let mut all = lifetimes(bases, recorded);
    let has_target = |one: &Lifetime| match target {
        Target::Latest => true,
        Target::Time(time) => (one.from..=one.to).contains(&time),
        Target::Revision(revision) => {
            snapshots(one.cluster).any(|base| base.point.revision == revision)
                || spans(one.cluster)
                    .filter_map(|span| span.window(bases))
                    .any(|window| window.contains(target))
        }
    };
    let Some(last) = all.iter().copied().filter(has_target).max_by_key(|one| one.to) else {
        return Vec::new();
    };
    // Retention may have deleted the backups that show which cluster began first, and a drill may run in an old EtcdCluster. So a
    // cluster is younger only if its creation and its first backup both say so.
    let began = |one: &Lifetime| {
        (snapshots(one.cluster).filter_map(|base| base.created).fold(one.from, Time::min), one.from)
    };
    let is_younger = |other: &Lifetime| began(other) > began(&last) && other.from > last.from;
    // A drill that is over must not block an unattended restore for good.
    let came_and_went = |other: &Lifetime| {
        let has_stopped = spans(other.cluster).next().is_some() && last.to.since(other.to) > STOPPED;
        let was_passed = snapshots(last.cluster).filter(|base| base.point.time > other.to).count() > 1;
        target == Target::Latest && is_younger(other) && (has_stopped || was_passed)
    };
    // One Kubernetes cluster has one EtcdCluster of a name. In another, a cluster without a recorder may run until it misses a snapshot.
    let origin = snapshots(last.cluster).min_by_key(|base| base.point.time).and_then(|base| base.origin);
    let may_still_run = |other: &Lifetime| {
        let earlier =
            snapshots(other.cluster).map(|base| base.point.time).filter(|time| *time < other.to).max();
        let period = earlier.map_or(DAILY, |earlier| other.to.since(earlier));
        let own = snapshots(other.cluster).max_by_key(|base| base.point.time).and_then(|base| base.origin);
        let is_elsewhere = own.zip(origin).is_some_and(|(own, origin)| own != origin);
        target == Target::Latest
            && is_elsewhere
            && spans(other.cluster).next().is_none()
            && last.to < other.to + period
    };
    // A cluster that began beside another may be a drill, whether or not the other has the target.
    all.retain(|other| {
        (other.to >= last.from || may_still_run(other))
            && (!is_younger(other) || has_target(other))
            && !came_and_went(other)
    });
    all.sort_by_key(began);
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::windows::tests::{base, span};

    /// The first cluster runs from second 100 to 1,000 with a gap, and the second as given.
    fn meant(from: i64, to: i64, target: Target) -> Vec<u64> {
        let bases = [base(100), base(520), Base { cluster: Some(ClusterId(2)), ..base(from) }];
        let recorded = [span(100, 480), span(520, 1_000), Span { cluster: ClusterId(2), ..span(from, to) }];
        find_source_clusters(&bases, &recorded, target).iter().map(|one| one.cluster.0).collect()
    }

    #[test]
    fn a_moment_in_a_drill_is_ambiguous_even_if_only_the_drill_has_it() {
        for target in [Target::Time(Time(450_000)), Target::Time(Time(500_000)), Target::Revision(500)] {
            assert_eq!(meant(400, 600, target), [1, 2]);
        }
        assert_eq!(meant(400, 600, Target::Time(Time(700_000))), [1]);
        assert_eq!(meant(400, 9_000, Target::Time(Time(2_000_000))), [1, 2]);
    }

    #[test]
    fn production_does_not_look_like_the_drill_once_its_first_backups_are_deleted() {
        let drill = Base { cluster: Some(ClusterId(2)), created: Some(Time(390_000)), ..base(400) };
        let bases = [drill, Base { created: Some(Time(0)), ..base(520) }];
        // The second looks like a drill in an older EtcdCluster that has outlived production.
        for (to, expected) in [(9_000, &[1, 2][..]), (600, &[1, 2]), (500, &[1])] {
            let recorded = [span(520, 1_000), Span { cluster: ClusterId(2), ..span(400, to) }];
            let found = find_source_clusters(&bases, &recorded, Target::Latest);
            assert_eq!(Vec::from_iter(found.iter().map(|one| one.cluster.0)), expected);
        }
    }

    #[test]
    fn the_latest_state_is_ambiguous_unless_the_drill_is_over_or_one_cluster_follows_the_other() {
        assert_eq!(meant(400, 600, Target::Latest), [1]);
        assert_eq!(meant(400, 990, Target::Latest), [1, 2]);
        assert_eq!(meant(400, 9_000, Target::Latest), [1, 2]);
        assert_eq!(meant(1_001, 9_000, Target::Latest), [2]);
    }

    #[test]
    fn a_snapshot_from_another_kubernetes_may_be_a_drill_until_the_first_cluster_misses_one() {
        let clusters = |origin: Option<u32>, time: i64| {
            let ours = |time| Base { origin: Some(1), ..base(time) };
            let later = Base { cluster: Some(ClusterId(2)), origin, ..base(time) };
            find_source_clusters(&[ours(100), ours(200), later], &[], Target::Latest).len()
        };
        assert_eq!([clusters(Some(2), 250), clusters(Some(2), 310)], [2, 1]);
        assert_eq!([clusters(Some(1), 250), clusters(None, 250)], [1, 1], "a successor");
    }
}
