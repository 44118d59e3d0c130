//! What can be restored from snapshots and recorded revisions. The status, the agent and the plugin all ask here.

use std::collections::BTreeMap;

use crate::{ids::ClusterId, time::Time};

/// A revision that a cluster had reached at a time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    /// etcd's revision.
    pub revision: i64,
    /// By the clock of the Pod that read the revision.
    pub time: Time,
}

/// Revisions of one cluster, without a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The cluster.
    pub cluster: ClusterId,
    /// Names the cluster's last recovery, after which revisions may be used again. 0 without one.
    pub recovery: u64,
    /// The first point.
    pub from: Point,
    /// The last point.
    pub to: Point,
}

/// A snapshot that revisions can be applied to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Base {
    /// When its EtcdCluster was created. None if that was not recorded.
    pub created: Option<Time>,
    /// Names the Kubernetes cluster that it ran in. None if that was not recorded.
    pub origin: Option<u32>,
    /// None if nothing but its time is known.
    pub cluster: Option<ClusterId>,
    /// As in [`Span`].
    pub recovery: u64,
    /// It has every write up to this point, and may have a few more.
    pub point: Point,
}

impl Point {
    /// Whether the target is at this point or after it.
    pub fn is_reached_by(&self, target: Target) -> bool {
        match target {
            Target::Latest => true,
            Target::Time(time) => self.time <= time,
            Target::Revision(revision) => self.revision <= revision,
        }
    }
}

impl Base {
    /// None if the revision was not recorded, for which the point has 0. etcd's revisions begin at 1.
    pub(crate) fn revision(&self) -> Option<i64> {
        Some(self.point.revision).filter(|revision| *revision != 0)
    }
}

impl Span {
    /// Whether the snapshot is of the same cluster, with no recovery between them.
    pub fn shares_history(&self, base: &Base) -> bool {
        (base.cluster, base.recovery) == (Some(self.cluster), self.recovery)
    }

    /// Whether these revisions continue the snapshot.
    pub fn continues(&self, base: &Base) -> bool {
        self.shares_history(base) && (self.from.revision..=self.to.revision).contains(&base.point.revision)
    }

    /// Whether the cluster went back after these revisions, for example to a copy of its volume.
    fn is_undone_by(&self, later: &Self) -> bool {
        (later.cluster, later.recovery) == (self.cluster, self.recovery)
            && later.from.time > self.to.time.max(self.from.time)
            && later.from.revision < self.to.revision
            // Unless a revision is used twice, a wrong clock explains it too.
            && (later.to.revision > self.from.revision || later.from.revision >= self.from.revision)
    }

    /// The part that can be restored, which begins at the oldest snapshot.
    pub fn window(&self, bases: &[Base]) -> Option<Self> {
        let from = bases.iter().filter(|base| self.continues(base)).map(|base| base.point).min()?;
        Some(Self { from, to: Point { time: self.to.time.max(from.time), ..self.to }, ..*self })
    }

    /// Whether the target lies within.
    pub fn contains(&self, target: Target) -> bool {
        match target {
            Target::Latest => false,
            Target::Time(time) => (self.from.time..=self.to.time).contains(&time),
            Target::Revision(revision) => (self.from.revision..=self.to.revision).contains(&revision),
        }
    }
}

/// What to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// Everything that is stored.
    Latest,
    /// The last revision that is known to be from this time or before.
    Time(Time),
    /// Exactly this revision.
    Revision(i64),
}

/// The newest state that can be restored. The numbers are indexes into the arguments of [`latest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Latest {
    /// The newest snapshot.
    pub base: usize,
    /// The revisions that continue it furthest.
    pub recorded: Option<usize>,
    /// Later revisions, which a gap separates from that state.
    pub cut_off: Option<usize>,
}

/// Sorts snapshots, oldest first. Those of one cluster go by their revisions, because a clock may have been wrong. Dates only
/// place the clusters among each other.
///
/// `describe` also returns when the snapshot was stored, by another clock than that of its date.
pub fn sort_snapshots<T: Clone>(all: &mut [T], now: Time, describe: impl Fn(&T) -> (Base, Time)) {
    all.sort_by_key(|it| describe(it).0.point.time);
    let described = Vec::from_iter(all.iter().map(describe));
    // A cluster that goes back, as to a copy of its volume, uses revisions again. A date alone does not prove that.
    let follows_rollback = |(base, stored): &&(Base, Time)| {
        let mut earlier = described.iter().take_while(|(other, _)| other.point.time < base.point.time);
        base.point.time <= now
            && earlier.any(|(other, other_stored)| {
                let is_confirmed = (stored > other_stored && base.point.time > *other_stored)
                    || base.recovery > other.recovery
                    || base.created > other.created;
                other.cluster == base.cluster && other.point.revision > base.point.revision && is_confirmed
            })
    };
    let rollbacks = Vec::from_iter(described.iter().filter(follows_rollback).map(|(base, _)| base));
    let mut places = BTreeMap::<ClusterId, Vec<usize>>::new();
    for (place, (base, _)) in described.iter().enumerate() {
        base.cluster.into_iter().for_each(|cluster| places.entry(cluster).or_default().push(place));
    }
    for places in places.into_values() {
        let mut own = Vec::from_iter(places.iter().map(|place| (described[*place].0, all[*place].clone())));
        own.sort_by_cached_key(|(base, _)| {
            let precedes = |it: &&&Base| it.cluster == base.cluster && it.point.time <= base.point.time;
            (rollbacks.iter().filter(precedes).count(), base.point.revision)
        });
        places.into_iter().zip(own).for_each(|(place, (_, snapshot))| all[place] = snapshot);
    }
}

/// `bases` are in the order of [`sort_snapshots`]. None if there is no snapshot.
pub fn latest(bases: &[Base], recorded: &[Span], now: Time) -> Option<Latest> {
    let (base, newest) = bases.iter().enumerate().next_back()?;
    let kept = recorded
        .iter()
        .enumerate()
        .filter(|(_, span)| !recorded.iter().any(|later| span.is_undone_by(later)));
    let continuing = kept.clone().filter(|(_, span)| span.continues(newest));
    let furthest = continuing.max_by_key(|(_, span)| span.to);
    let end = furthest.map_or(newest.point, |(_, span)| span.to);
    let cut_off = kept.rev().find(|(_, span)| {
        let later = span.to.time > end.time.max(newest.point.time) && !span.continues(newest);
        // A clock may have been wrong, so a higher revision counts at any time.
        if span.shares_history(newest) {
            let went_back = later && span.to.time <= now && span.to.revision < end.revision;
            span.to.revision > end.revision || went_back
        } else {
            later
        }
    });
    Some(Latest { base, recorded: furthest.map(|(at, _)| at), cut_off: cut_off.map(|(at, _)| at) })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const NOW: Time = Time(1_000_000);

    /// A cluster that makes one revision a second.
    fn point(revision: i64) -> Point {
        Point { revision, time: Time(revision as u64 * 1_000) }
    }

    pub(crate) fn span(from: i64, to: i64) -> Span {
        Span { cluster: ClusterId(1), recovery: 0, from: point(from), to: point(to) }
    }

    pub(crate) fn base(revision: i64) -> Base {
        Base { created: None, origin: None, cluster: Some(ClusterId(1)), recovery: 0, point: point(revision) }
    }

    #[test]
    fn a_window_begins_at_the_oldest_snapshot_of_its_cluster_that_the_revisions_continue() {
        let foreign = Base { cluster: Some(ClusterId(2)), ..base(12) };
        let bases = [
            base(9),
            foreign,
            Base { cluster: None, ..base(13) },
            Base { recovery: 1, ..base(14) },
            base(17),
            base(15),
            base(21),
        ];
        assert_eq!(span(10, 20).window(&bases), Some(span(15, 20)));
        assert_eq!(span(10, 14).window(&bases), None);
        assert_eq!(span(21, 21).window(&bases), Some(span(21, 21)));
    }

    #[test]
    fn the_latest_state_never_hides_revisions_behind_a_gap() {
        let found = |recorded: &[Span]| latest(&[base(5), base(15)], recorded, NOW).unwrap();
        let only = |recorded| Latest { base: 1, recorded, cut_off: None };
        assert_eq!(found(&[]), only(None));
        assert_eq!(found(&[span(1, 10)]), only(None));
        assert_eq!(found(&[span(1, 8), span(12, 30), span(14, 20)]), only(Some(1)));
        assert_eq!(found(&[span(1, 20), span(25, 30)]).cut_off, Some(1));
        assert_eq!(found(&[span(1, 10), span(25, 30)]).cut_off, Some(1));
        assert_eq!(found(&[Span { cluster: ClusterId(2), ..span(15, 20) }]).cut_off, Some(0));
        let early_clock = Span { to: Point { time: Time(1), ..point(30) }, ..span(25, 30) };
        assert_eq!(found(&[span(1, 20), early_clock]).cut_off, Some(1));
        let idle = Span { to: Point { time: Time(99_000), ..point(20) }, ..span(20, 20) };
        assert_eq!(found(&[span(1, 20), idle]), only(Some(0)));
        assert_eq!(latest(&[], &[span(1, 20)], NOW), None);
    }

    /// Each snapshot is its revision, its date and when it was stored, in seconds.
    fn sorted(snapshots: &[(i64, u64, u64)]) -> Vec<i64> {
        let mut all = snapshots.to_vec();
        sort_snapshots(&mut all, NOW, |&(revision, date, stored)| {
            (Base { point: Point { revision, time: Time(date * 1_000) }, ..base(0) }, Time(stored * 1_000))
        });
        all.into_iter().map(|(revision, ..)| revision).collect()
    }

    #[test]
    fn within_one_history_the_revision_decides_whatever_the_dates_say() {
        assert_eq!(sorted(&[(2, 9_000, 100), (3, 200, 201)]), [2, 3], "a date in the future");
        assert_eq!(sorted(&[(2, 9_000, 9_001), (3, 200, 201)]), [2, 3], "also by the store's clock");
        assert_eq!(sorted(&[(2, 500, 100), (3, 200, 201)]), [2, 3], "a date that has passed by now");
        assert_eq!(sorted(&[(2, 100, 101), (3, 5, 201)]), [2, 3], "a clock that was behind");
        assert_eq!(sorted(&[(2, 500, 901), (3, 200, 900)]), [2, 3], "a copy of the folder");
    }

    #[test]
    fn snapshots_after_a_rollback_come_last_although_their_revisions_are_lower() {
        assert_eq!(sorted(&[(5, 100, 101), (9, 200, 201), (6, 300, 301), (7, 400, 401)]), [5, 9, 6, 7]);
    }

    #[test]
    fn writes_after_a_clock_was_set_back_are_part_of_the_latest_state() {
        let ahead = |revision| Point { revision, time: Time(9_000_000 + revision as u64) };
        let recorded = [span(5, 9), Span { from: ahead(1), to: ahead(5), ..span(0, 0) }];
        let found = latest(&[Base { point: ahead(1), ..base(0) }, base(6)], &recorded, NOW);
        assert_eq!(found, Some(Latest { base: 1, recorded: Some(0), cut_off: None }));
    }

    #[test]
    fn the_latest_state_is_never_one_that_the_cluster_has_gone_back_from() {
        let again = |revision| Point { revision, time: Time(100_000 + revision as u64) };
        let recorded = [span(1, 9), Span { from: again(2), to: again(4), ..span(0, 0) }];
        let found = latest(&[base(1), Base { point: again(2), ..base(0) }], &recorded, NOW);
        assert_eq!(found, Some(Latest { base: 1, recorded: Some(1), cut_off: None }));
        assert_eq!(latest(&[base(1)], &recorded, NOW).unwrap().cut_off, Some(1));
    }
}
