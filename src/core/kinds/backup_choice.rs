//! Which backup a target means. The agent asks with what the store has, and the plugin with what the objects report.

use crate::kinds::windows::{Base, Span, Target};

/// What is known of the continuous backup. The spans are oldest first.
#[derive(Debug, Clone, Copy)]
pub enum Recording<'a> {
    /// There is none, so a time means the last snapshot before it.
    Off,
    /// The revisions in the store. A target is met exactly, or not at all.
    Stored(&'a [Span]),
    /// The windows in a schedule's status. The status lags, so the last window counts as open. It omits old windows, and
    /// lists none while no recorder runs.
    Reported(&'a [Span]),
}

/// Where the state of a target comes from. The numbers are indexes into the arguments of [`choose_backup`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backup {
    /// This snapshot, as it is.
    Snapshot(usize),
    /// The revisions of this span, applied to a snapshot.
    Recorded(usize),
    /// The end of the continuous backup, which [`super::windows::latest`] finds in the store.
    Latest,
    /// No reported window begins early enough, so only the store can tell.
    Unreported,
}

/// `snapshots` are in the order of [`super::windows::sort_snapshots`]. None if no backup has the target: an earlier state never
/// stands in for one that should have been recorded.
pub fn choose_backup(snapshots: &[Base], recording: Recording<'_>, target: Target) -> Option<Backup> {
    match (recording, target) {
        (Recording::Off, _) => {
            // A number that is no snapshot's revision may be a time.
            let is_meant = |at: &usize| match target {
                Target::Revision(revision) => snapshots[*at].point.revision == revision,
                _ => true,
            };
            find_last_snapshot(snapshots, target).filter(is_meant).map(Backup::Snapshot)
        }
        (_, Target::Latest) => Some(Backup::Latest),
        (Recording::Reported(windows), _) => {
            if !windows.first().is_some_and(|first| first.from.is_reached_by(target)) {
                return Some(Backup::Unreported);
            }
            let open =
                windows.last().filter(|last| last.from.is_reached_by(target)).map(|_| windows.len() - 1);
            open.or_else(|| windows.iter().rposition(|window| window.contains(target))).map(Backup::Recorded)
        }
        (Recording::Stored(spans), _) => {
            let has_target =
                |span: &Span| span.window(snapshots).is_some_and(|window| window.contains(target));
            let recorded = spans.iter().rposition(has_target);
            let wins = |base: &Base| match (target, recorded.map(|at| &spans[at])) {
                // A cluster that was created again uses the same numbers. The newest that has this one counts.
                (Target::Revision(revision), span) => {
                    base.revision() == Some(revision)
                        && span.is_none_or(|span| base.point.time > span.to.time && !span.continues(base))
                }
                (Target::Time(time), None) => base.point.time == time,
                _ => false,
            };
            snapshots.iter().rposition(wins).map(Backup::Snapshot).or(recorded.map(Backup::Recorded))
        }
    }
}

/// The index of the last snapshot at or before the target.
pub fn find_last_snapshot(snapshots: &[Base], target: Target) -> Option<usize> {
    snapshots.iter().rposition(|base| {
        let is_comparable = base.revision().is_some() || !matches!(target, Target::Revision(_));
        is_comparable && base.point.is_reached_by(target)
    })
}

#[cfg(test)]
mod tests {
    use super::{Backup::*, *};
    use crate::{
        ids::ClusterId,
        kinds::windows::{
            Point,
            tests::{base, span},
        },
        time::Time,
    };

    /// The cluster of `base` and `span` makes one revision a second.
    fn at(second: u64) -> Target {
        Target::Time(Time(second * 1_000))
    }

    #[test]
    fn without_a_recording_a_time_means_the_last_snapshot_before_it_and_a_revision_must_match() {
        let without_revision = Base { point: Point { revision: 0, time: Time(30_000) }, ..base(0) };
        let chosen = |target| choose_backup(&[base(10), base(20), without_revision], Recording::Off, target);
        assert_eq!([at(9), at(10), at(19)].map(chosen), [None, Some(Snapshot(0)), Some(Snapshot(0))]);
        assert_eq!([0, 15, 20].map(Target::Revision).map(chosen), [None, None, Some(Snapshot(1))]);
        assert_eq!(chosen(Target::Latest), Some(Snapshot(2)));
    }

    #[test]
    fn the_store_and_the_status_agree_within_the_windows_and_only_the_status_is_open_at_its_ends() {
        let (snapshots, spans) = ([base(10), base(30)], [span(10, 20), span(30, 40)]);
        let both = |target| {
            [Recording::Stored(&spans), Recording::Reported(&spans)]
                .map(|it| choose_backup(&snapshots, it, target))
        };
        for (n, expected) in [
            (9, [None, Some(Unreported)]),
            (10, [Some(Recorded(0)); 2]),
            (20, [Some(Recorded(0)); 2]),
            (21, [None; 2]),
            (35, [Some(Recorded(1)); 2]),
            (41, [None, Some(Recorded(1))]),
        ] {
            assert_eq!(both(Target::Revision(n)), expected, "revision {n}");
            assert_eq!(both(at(n.unsigned_abs())), expected, "second {n}");
        }
        assert_eq!(both(Target::Latest), [Some(Latest); 2]);
        assert_eq!(choose_backup(&snapshots, Recording::Reported(&[]), at(10)), Some(Unreported));
    }

    #[test]
    fn outside_the_stored_windows_only_the_exact_point_of_a_snapshot_is_restored() {
        let chosen = |target| choose_backup(&[base(5), base(15)], Recording::Stored(&[span(10, 20)]), target);
        assert_eq!([at(5), Target::Revision(5)].map(chosen), [Some(Snapshot(0)); 2]);
        assert_eq!([at(6), at(12), Target::Revision(12)].map(chosen), [None; 3], "no snapshot leads there");
    }

    #[test]
    fn a_revision_that_was_used_twice_means_the_newest_backup_that_has_it() {
        let point = Point { revision: 15, time: Time(90_000) };
        let snapshots = [base(10), Base { cluster: Some(ClusterId(2)), point, ..base(0) }];
        let chosen = |revision| {
            choose_backup(&snapshots, Recording::Stored(&[span(10, 20)]), Target::Revision(revision))
        };
        assert_eq!([15, 16].map(chosen), [Some(Snapshot(1)), Some(Recorded(0))]);
    }
}
