//! Says which part of the period is known. No output may call a part empty that is not known.

use etcd_operator_backup::{
    STORED_WITHIN,
    history::{Gap, GapKind, History, Query, RECENT, Recording, Retained},
};
use etcd_operator_core::{
    kinds::windows::{Point, Target},
    time::Time,
};

use super::advice::show_second;
use crate::commands::place::Place;

pub(super) fn find_last_revision(history: &History<'_>) -> i64 {
    let recorded = history.recording.map(|recording| recording.ends().1.revision);
    recorded.max(history.retained.map(|retained| retained.newest)).unwrap_or_default()
}

/// The part of the period after the backup, if etcd is not read. `trouble` is why the schedule is not ready.
pub(super) fn find_unknown_end(
    history: &History<'_>,
    trouble: Option<&str>,
    now: Time,
    is_empty: bool,
) -> Option<Gap> {
    let last = history.recording.filter(|_| history.retained.is_none())?.ends().1;
    find_after(history.query, last, trouble, now, is_empty)
}

/// A recorder that works is always seconds behind, so those seconds are a gap only if the output `is_empty` otherwise.
fn find_after(query: &Query, last: Point, trouble: Option<&str>, now: Time, is_empty: bool) -> Option<Gap> {
    let time = match query.until {
        Target::Time(time) if time <= last.time => return None,
        Target::Revision(revision) if revision <= last.revision => return None,
        Target::Time(time) => time.min(now),
        Target::Revision(_) | Target::Latest => now,
    };
    if !is_empty && trouble.is_none() && now.since(last.time) < STORED_WITHIN {
        return None;
    }
    let mut why = format!("the backup ends at revision {}, so later writes are not known", last.revision);
    why.extend(trouble.map(|trouble| format!(". {trouble}")));
    Some(Gap {
        from: last.into(),
        to: Point { time: time.max(last.time), ..last }.into(),
        kind: GapKind::Unrecorded,
        why,
    })
}

/// The last paragraph of the output. `is_default` says that the user has named no beginning.
pub(super) fn describe(history: &History<'_>, place: &Place<'_>, is_default: bool) -> String {
    match (history.recording, history.retained) {
        (Some(recording), retained) => {
            let last = recording.ends().1.revision;
            let later = retained.filter(|retained| retained.newest != last);
            let later = later.map(|retained| {
                format!(
                    ". Later writes are from etcd, which is at revision {}, and have no time",
                    retained.newest
                )
            });
            describe_recording(recording, history.query, is_default) + &later.unwrap_or_default()
        }
        (None, Some(Retained { oldest, newest, .. })) => {
            let is_file = matches!(place, Place::File(_));
            let more = match is_default && !is_file && newest - oldest > RECENT {
                true => format!(". These are {RECENT} revisions. For all, add --since {}", oldest + 1),
                false => String::new(),
            };
            let what = if is_file { "The file" } else { "etcd" };
            format!(
                "{what} reaches back to revision {oldest}, and is at {newest}. Only a continuous backup has times{more}"
            )
        }
        (None, None) => String::new(),
    }
}

fn describe_recording(recording: &Recording, query: &Query, is_default: bool) -> String {
    let (first, last) = recording.ends();
    let from = match query.since {
        Target::Time(since) if since > last.time => {
            format!(
                "The backup ends at {}, before this period. For earlier writes, add --since",
                show_second(last.time)
            )
        }
        Target::Time(since) if since > first.time && is_default => {
            format!("This is the hour from {}. For earlier writes, add --since", show_second(since))
        }
        Target::Time(since) if since > first.time => format!("This is the time from {}", show_second(since)),
        Target::Revision(since) if since > first.revision => {
            format!("This is the time from revision {since}")
        }
        _ => format!("The backup begins at {}, after revision {}", show_second(first.time), first.revision),
    };
    let damage =
        recording.damaged_end().map(|why| format!(". Later writes may be hidden: {why}")).unwrap_or_default();
    format!(
        "{from}. Writes are recorded up to {}, revision {}{damage}",
        show_second(last.time),
        last.revision
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_after_a_backup_is_a_gap_unless_its_recorder_keeps_up_and_there_are_other_rows() {
        const LAST: Point = Point { revision: 7, time: Time(100_000) };
        let query = |until| Query { selection: Default::default(), since: Target::Revision(1), until };
        let (open, lagging) = (query(Target::Latest), Some("BackupLagging"));
        let gap = find_after(&open, LAST, lagging, Time(103_000), false).unwrap();
        assert!(
            gap.why.ends_with("BackupLagging")
                && (gap.from, gap.to.time) == (LAST.into(), Some(Time(103_000)))
        );
        for (now, is_empty, is_gap) in
            [(103_000, true, true), (103_000, false, false), (200_000, false, true)]
        {
            assert_eq!(find_after(&open, LAST, None, Time(now), is_empty).is_some(), is_gap);
        }
        assert!(find_after(&query(Target::Revision(7)), LAST, lagging, Time(200_000), true).is_none());
    }
}
