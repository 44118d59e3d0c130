//! Turns a target into a snapshot, and the segments to apply to it. A target that cannot be met exactly is refused.

use std::{cmp::Ordering, collections::BTreeSet, time::Duration};

use etcd_operator_core::{
    ids::ClusterId,
    kinds::{
        backup_choice::{Backup, Recording, choose_backup},
        shared_folder::{Lifetime, find_source_clusters},
        windows::{Point, Span, Target, latest},
    },
    time::Time,
};

use super::{
    Catalog, StoredSnapshot,
    chains::{self, Run},
    scheduled, search,
};
use crate::{
    failure::Failure,
    time::{now, show},
};

/// How many windows a refusal names.
const SHOWN: usize = 3;
/// How much older than its target a state may be. Marks are a second apart, unless the recorder or the cluster was away.
pub(crate) const PRECISION: Duration = Duration::from_secs(5);
/// A recorder stores the marks of an idle cluster once a minute.
pub const STORED_WITHIN: Duration = Duration::from_secs(65);

#[derive(Default)]
pub(crate) struct Plan<'a> {
    /// The snapshots that lead to the target, the nearest first.
    pub(crate) bases: Vec<&'a StoredSnapshot>,
    /// None if the snapshot is restored as it is.
    pub(crate) revision: Option<i64>,
    pub(crate) run: Option<&'a Run>,
    /// A time at which the cluster had that state. None if only the segments can tell.
    pub(crate) time: Option<Time>,
    /// Keys that do not begin with this may be left out.
    pub(crate) prefix: Vec<u8>,
}

pub(super) fn describe(span: &Span) -> String {
    let (from, to) = (span.from, span.to);
    format!("revisions {} to {} ({} to {})", from.revision, to.revision, show(from.time), show(to.time))
}

impl Catalog {
    /// Drops all but the cluster that `target` means.
    pub(crate) fn choose_cluster(&mut self, target: Target) -> Result<(), Failure> {
        let of_runs = self.chains.runs.iter().map(|run| run.cluster.as_str());
        let clusters: BTreeSet<&str> =
            self.usable().filter_map(|found| found.cluster.as_deref()).chain(of_runs).collect();
        if clusters.len() > 1 {
            return Err(self.refusal(&format!(
                "has backups of several clusters: {}. Choose one with target.cluster, or --of for kubectl etcd",
                Vec::from_iter(clusters).join(", ")
            )));
        }
        // A chain's name outlasts its first segments.
        let whole = |Run { chain, span, .. }: &Run| Span {
            from: Point { time: chains::start(chain).unwrap_or(span.from.time), ..span.from },
            ..*span
        };
        let spans: Vec<Span> = self.chains.runs.iter().map(whole).collect();
        match &find_source_clusters(&self.bases(), &spans, target)[..] {
            [one] if self.has_snapshot_of(one.cluster) => self.retain(one.cluster),
            [] | [_] => {}
            several => {
                let choice =
                    |one: &Lifetime| format!("{} ({} to {})", one.cluster, show(one.from), show(one.to));
                return Err(self.refusal(&format!(
                    "has backups of clusters that may have run at the same time. Choose an ID with target.cluster, or --of for kubectl etcd: {}",
                    Vec::from_iter(several.iter().map(choice)).join(", ")
                )));
            }
        }
        Ok(())
    }

    /// Drops what was backed up after a restore in place was `requested`: that is the data which the restore is to replace.
    /// Its own copy of that data goes whatever the clocks say. Returns a further sentence if a snapshot was dropped.
    pub(crate) async fn rewind(
        &mut self,
        requested: Time,
        replaces: Option<ClusterId>,
    ) -> Result<Option<String>, Failure> {
        self.rewound = true;
        let is_later = |found: &mut StoredSnapshot| {
            let is_copy = found.file.contains("-before-restore.db") && found.cluster_id == replaces;
            // A date in the future is wrong, so the store's clock counts.
            is_copy || requested < if found.time > now() { found.stored } else { found.time }
        };
        let later = self.snapshots.extract_if(.., is_later).last();
        if later.is_some() && self.snapshots.is_empty() {
            return Err(self.refusal(&format!(
                "had no snapshot when the restore was requested, at {}. To restore a later one, name its file",
                show(requested)
            )));
        }
        let mut runs = std::mem::take(&mut self.chains.runs);
        runs.retain(|run| run.span.from.time <= requested);
        for run in runs.iter_mut().filter(|run| run.span.to.time > requested) {
            // While the recorder was away, any of the writes may have come before the request.
            run.span.to = self.point_at(run, requested).await?.unwrap_or_else(|unknown| unknown.to);
        }
        self.chains.runs = runs;
        Ok(later
            .map(|later| format!(". Snapshots from after the request were left out, such as {}", later.file)))
    }

    /// Comes after [`Self::choose_cluster`].
    pub(crate) async fn plan(&self, target: Target) -> Result<Plan<'_>, Failure> {
        let (runs, usable) = (&self.chains.runs, Vec::from_iter(self.usable()));
        let spans = Vec::from_iter(runs.iter().map(|run| run.span));
        match (choose_backup(&self.bases(), Recording::Stored(&spans), target), target) {
            (_, Target::Latest) => self.latest(),
            (Some(Backup::Snapshot(at)), _) => Ok(Plan {
                bases: vec![usable[at]],
                revision: if let Target::Revision(revision) = target { Some(revision) } else { None },
                time: Some(usable[at].time),
                ..Plan::default()
            }),
            (Some(Backup::Recorded(at)), Target::Time(time)) => {
                let point = self.point_at(&runs[at], time).await?.map_err(|unknown| {
                    self.refusal(&format!(
                        "has no times for {}, when the recorder was away. Restore one of these revisions",
                        describe(&unknown)
                    ))
                })?;
                let mut plan = self.through(&runs[at], point.revision, Some(point.time));
                // A later snapshot may have the same revision, but other users.
                plan.bases.retain(|found| found.time <= time);
                Ok(plan)
            }
            (Some(Backup::Recorded(at)), Target::Revision(revision)) => {
                Ok(self.through(&runs[at], revision, None))
            }
            (_, Target::Time(time)) => Err(self.outside(target, &show(time), Some(time))),
            (_, Target::Revision(revision)) => {
                Err(self.outside(target, &format!("revision {revision}"), None))
            }
        }
    }

    fn refusal(&self, why: &str) -> Failure {
        self.refusal_for_now(why, false)
    }

    /// `may_pass` is whether a file that is still to be stored can end the refusal.
    fn refusal_for_now(&self, why: &str, may_pass: bool) -> Failure {
        let message = format!("{} {why}", self.uri());
        if may_pass { Failure::Transient(message) } else { Failure::Permanent(message) }
    }

    /// Whether a recorder works, so that the operator will store the snapshot that its segments lack.
    fn awaits_snapshot(&self) -> bool {
        !self.rewound && self.chains.runs.iter().any(|run| now().since(run.span.to.time) < STORED_WITHIN)
    }

    /// Whether the folder has backups from after the target. If not, the target may still be on its way.
    fn has_passed(&self, target: Target) -> bool {
        let snapshots = self.snapshots.iter().map(|found| found.base().point);
        snapshots.chain(self.chains.runs.iter().map(|run| run.span.to)).any(|point| match target {
            Target::Latest => false,
            Target::Time(time) => point.time > time && now().since(time) > STORED_WITHIN,
            Target::Revision(revision) => point.revision > revision,
        })
    }

    /// What cannot be read, as a further sentence of a refusal. With a time, only in the snapshot and the chain before it.
    fn last_break(&self, time: Option<Time>) -> String {
        let is_before = |chain: &&String| time.is_none() || chains::start(chain) <= time;
        let (breaks, runs) = (&self.chains.breaks, self.chains.runs.iter().filter(|_| time.is_some()));
        let chain =
            breaks.iter().map(|(chain, _)| chain).chain(runs.map(|run| &run.chain)).filter(is_before).max();
        let broken = breaks.iter().rfind(|(of, _)| Some(of) == chain).map(|(_, problem)| problem);
        let doubt = self
            .usable()
            .rfind(|found| time.map_or(found.doubt.is_some() && broken.is_none(), |time| found.time <= time))
            .and_then(|found| found.doubt.as_ref());
        doubt.or(broken).map(|problem| format!(". {problem}")).unwrap_or_default()
    }

    fn outside(&self, target: Target, shown: &str, time: Option<Time>) -> Failure {
        let windows = self.windows();
        let mut has: Vec<String> =
            windows.iter().rev().take(SHOWN).map(|(_, window)| describe(window)).collect();
        if has.is_empty() {
            has.push("no continuous backup with a snapshot".to_owned());
        }
        let broken = self.last_break(time);
        let is_recording = windows.iter().any(|(_, window)| now().since(window.to.time) < STORED_WITHIN);
        let is_recent =
            is_recording && time.is_some_and(|time| now().since(time) < STORED_WITHIN && time <= now());
        let late = if is_recent { ". The recorder may store that time within a minute" } else { "" };
        let has = has.join(", and ");
        let why =
            format!("does not have {shown}. It has {has}{broken}{late}. See `kubectl etcd backup list`");
        self.refusal_for_now(&why, !self.has_passed(target))
    }

    fn through<'a>(&'a self, run: &'a Run, revision: i64, time: Option<Time>) -> Plan<'a> {
        let leads =
            |found: &&StoredSnapshot| run.span.continues(&found.base()) && found.revision <= Some(revision);
        Plan {
            bases: self.usable().rev().filter(leads).collect(),
            revision: Some(revision),
            run: Some(run),
            time,
            ..Plan::default()
        }
    }

    /// The last point that was read by `time`, by the recorder or for a snapshot. Or the span around `time` that has no times.
    async fn point_at(&self, run: &Run, time: Time) -> Result<Result<Point, Span>, Failure> {
        let folder = &*self.folder;
        let number = run.find(folder, time, |end| end.time >= time).await?;
        let marks = match search::segment(folder, &run.chain, number).await {
            // Its neighbours show the state if it had no writes.
            Err(lost @ Failure::Permanent(_))
                if number > *run.numbers.start() && number < *run.numbers.end() =>
            {
                let (before, _) =
                    search::nearest(folder, &run.chain, number - 1, *run.numbers.start()).await?;
                let (after, _) = search::nearest(folder, &run.chain, number + 1, *run.numbers.end()).await?;
                let (before, after) =
                    before.zip(after).filter(|(before, after)| before.last == after.after).ok_or(lost)?;
                [before.marks, after.marks].concat()
            }
            segment => segment?.header.marks,
        };
        // The search has passed over a segment by the store's clock.
        if number > *run.numbers.start() && marks.first().is_some_and(|(first, _)| *first > time.0) {
            search::header(folder, &run.chain, number - 1).await?;
        }
        let marks =
            Vec::from_iter(marks.into_iter().map(|(time, revision)| Point { revision, time: Time(time) }));
        // A snapshot's date does not count if the recorder saw its revision at quite another time.
        let is_dated_right = |point: &Point| {
            marks.iter().all(|mark| match mark.revision.cmp(&point.revision) {
                Ordering::Less => mark.time <= point.time + PRECISION,
                Ordering::Equal => true,
                Ordering::Greater => point.time <= mark.time + PRECISION,
            })
        };
        let snapshots = self.bases().into_iter().filter(|base| run.span.continues(base));
        let snapshots = snapshots.map(|base| base.point).filter(is_dated_right);
        let (before, after): (Vec<Point>, Vec<Point>) =
            marks.iter().copied().chain(snapshots).partition(|point| point.time <= time);
        let last = before.into_iter().max().unwrap_or_default();
        Ok(match after.into_iter().min() {
            Some(next) if next.revision > last.revision && time.since(last.time) > PRECISION => {
                Err(Span { from: last, to: next, ..run.span })
            }
            Some(next) if next.revision == last.revision => Ok(Point { time, ..last }),
            _ => Ok(last),
        })
    }

    /// Why the snapshot that seems to be the newest may not be, if it has no entry.
    fn doubt(&self, newest: &StoredSnapshot) -> Option<String> {
        let schedules: BTreeSet<&str> =
            self.usable().filter_map(|found| Some(scheduled(&found.file)?.0)).collect();
        let mixed =
            self.filtered || schedules.len() > 1 || self.usable().any(|found| found.checksum.is_some());
        let unknown = newest.checksum.is_none() && mixed;
        newest.doubt.clone().or_else(|| {
            unknown
                .then(|| "it has no entry in the catalog, so its age or its cluster is not sure".to_owned())
        })
    }

    fn latest(&self) -> Result<Plan<'_>, Failure> {
        let runs = &self.chains.runs;
        let spans: Vec<Span> = runs.iter().map(|run| run.span).collect();
        let usable: Vec<&StoredSnapshot> = self.usable().collect();
        let Some(latest) = latest(&self.bases(), &spans, now()) else { return Err(self.nothing()) };
        let (newest, run) = (usable[latest.base], latest.recorded.map(|at| &runs[at]));
        if let Some(why) = self.doubt(newest) {
            let file = &newest.file;
            return Err(self.refusal(&format!(
                "seems to end with {file}, but {why}. Choose a snapshot by its name, time or revision"
            )));
        }
        let end = run.map_or(newest.base().point, |run| run.span.to);
        let cut_off = latest.cut_off.map(|at| {
            let broken = self.last_break(None);
            format!("no snapshot precedes {}{broken}", describe(&spans[at]))
        });
        let hidden = cut_off.or_else(|| self.chains.damaged_since(newest.time));
        if let Some(why) = hidden {
            let instead = match newest.revision {
                Some(_) => format!("restore revision {}", end.revision),
                None => format!("name the file {}", newest.file),
            };
            let why = format!(
                "has writes after {} that cannot be restored: {why}. To accept their loss, {instead}",
                show(end.time)
            );
            return Err(self.refusal_for_now(&why, self.awaits_snapshot()));
        }
        Ok(match run.filter(|_| newest.revision != Some(end.revision)) {
            Some(run) => self.through(run, end.revision, Some(end.time)),
            None => {
                Plan { bases: vec![newest], run, time: Some(newest.time.max(end.time)), ..Plan::default() }
            }
        })
    }

    pub(super) fn nothing(&self) -> Failure {
        let has = match &self.anything {
            _ if !self.snapshots.is_empty() => {
                ", only some from under the CORRUPT alarm. To restore one, name its file".to_owned()
            }
            Some(_) if self.filtered => " for that cluster. Check its name".to_owned(),
            Some(other) => {
                format!(", but it has {other}. Check the name of the folder, or name a file without a target")
            }
            None => ". Check the name of the folder".to_owned(),
        };
        // An empty folder may be a copy that has just begun.
        self.refusal_for_now(
            &format!("has no snapshot to choose{has}"),
            self.anything.is_none() || self.awaits_snapshot(),
        )
    }
}
