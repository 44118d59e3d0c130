//! Joins single deletions into runs, and runs into bursts. A wrong join sweeps a routine deletion into an undo, so a doubt keeps them apart.

use std::{collections::HashMap, time::Duration};

use super::group::Group;
use crate::history::{
    item::{Stamp, Write},
    scopes::folder,
};

/// The longest pause within a run: a time, or without one a number of revisions.
const IN_RUN: (Duration, i64) = (Duration::from_secs(3), 100);
/// The same between the runs of a burst: in one Kubernetes namespace, and in folders beside each other.
const IN_NAMESPACE: (Duration, i64) = (Duration::from_secs(3), 20);
const IN_NEIGHBOURS: (Duration, i64) = (Duration::from_secs(3), 5);
/// A run that has this many deletions is under way. What begins meanwhile has another cause.
const UNDER_WAY: u64 = 3;
/// The most bursts that outlast a window.
const MOST_CARRIED: usize = 100;
/// Kubernetes deletes the keys in these folders all the time.
const EXPIRING: [&[u8]; 3] = [b"events", b"leases", b"masterleases"];

/// A run, or a burst.
struct Run {
    group: Group,
    /// The folder of its last run.
    folder: Vec<u8>,
    /// Its first folder, such as `/app/`, and the number of interruptions there before it.
    area: (Vec<u8>, u64),
    /// The revision from which it was under way.
    under_way: Option<i64>,
    /// Whether a key was created in its folder since it began.
    has_creation: bool,
    /// Whether keys come and go in its folder.
    is_routine: bool,
}

#[derive(Default)]
pub(super) struct Bursts {
    runs: Vec<Run>,
    /// The index of the last run of each folder.
    open: HashMap<Vec<u8>, usize>,
    /// For each first folder, the number of revisions that have deleted several keys there.
    interruptions: HashMap<Vec<u8>, u64>,
}

/// The first folder of a key.
fn find_area(key: &[u8]) -> &[u8] {
    (1..key.len()).find(|at| key[*at] == b'/').map_or(folder(key), |at| &key[..=at])
}

fn is_expiring(key: &[u8]) -> bool {
    key.split(|byte| *byte == b'/').nth(2).is_some_and(|resource| EXPIRING.contains(&resource))
}

impl Bursts {
    pub(super) fn len(&self) -> usize {
        self.runs.len()
    }

    /// Adds the group of one deletion. If only some keys are read, a pattern for its folder would match others too.
    pub(super) fn add(&mut self, group: Group, has_all_keys: bool) {
        let area = find_area(&group.prefix);
        let area = (area.to_vec(), self.interruptions.get(area).copied().unwrap_or_default());
        let last = self.open.get(folder(&group.prefix)).and_then(|n| self.runs.get_mut(*n));
        let last = last.filter(|run| has_all_keys || run.group.can_join(&group));
        match last.filter(|run| run.area == area && run.group.to.is_near(group.from, IN_RUN)) {
            Some(run) => {
                run.group.add(&group);
                run.is_routine |= run.has_creation;
                run.under_way = run.under_way.or((run.group.count >= UNDER_WAY).then_some(group.to.revision));
            }
            None => {
                self.open.insert(folder(&group.prefix).to_vec(), self.runs.len());
                let (is_routine, folder) = (is_expiring(&group.prefix), folder(&group.prefix).to_vec());
                self.runs.push(Run { group, folder, area, under_way: None, has_creation: false, is_routine });
            }
        }
    }

    pub(super) fn note_put(&mut self, write: &Write) {
        if write.is_creation()
            && let Some(run) = self.open.get(folder(&write.key)).and_then(|n| self.runs.get_mut(*n))
        {
            run.has_creation = true;
        }
    }

    /// Ends the run beside a key of another group, which a pattern for the run's folder would match.
    pub(super) fn end_run(&mut self, key: &[u8]) {
        self.open.remove(folder(key));
    }

    /// Notes a revision that has deleted several keys under `prefix`. An undo of a range around it would take it back too.
    pub(super) fn interrupt(&mut self, prefix: &[u8]) {
        if !is_expiring(prefix) {
            *self.interruptions.entry(find_area(prefix).to_vec()).or_default() += 1;
        }
    }

    /// Returns the bursts, except those that may go on `at` this point.
    pub(super) fn drain(&mut self, at: Option<Stamp>) -> Vec<Group> {
        self.open.clear();
        let (mut runs, mut bursts) = (std::mem::take(&mut self.runs), Vec::<Run>::new());
        runs.sort_by(|a, b| {
            (a.is_routine, &a.area, a.group.from).cmp(&(b.is_routine, &b.area, b.group.from))
        });
        for run in runs {
            match bursts.last_mut().filter(|burst| burst.continues_with(&run)) {
                Some(burst) => {
                    if run.group.to > burst.group.to {
                        (burst.under_way, burst.folder) = (run.under_way, run.folder);
                    }
                    burst.group.add(&run.group);
                }
                None => bursts.push(run),
            }
        }
        let goes_on =
            |burst: &Run| !burst.is_routine && at.is_some_and(|at| burst.group.to.is_near(at, IN_NAMESPACE));
        self.runs = bursts.extract_if(.., |burst| goes_on(burst)).take(MOST_CARRIED).collect();
        self.interruptions.retain(|area, _| self.runs.iter().any(|run| run.area.0 == *area));
        bursts.into_iter().map(|burst| burst.group).collect()
    }
}

impl Run {
    fn continues_with(&self, next: &Self) -> bool {
        let (from, to) = (next.group.from, self.group.to);
        let ((parent, name), (next_parent, next_name)) =
            (split_folder(&self.folder), split_folder(&next.folder));
        // Under an API server's prefix, folders beside each other are different namespaces.
        let is_neighbour = self.area.0 != b"/registry/"
            && (next.folder.starts_with(parent) || self.folder.starts_with(next_parent));
        let is_close = (name == next_name && to.is_near(from, IN_NAMESPACE))
            || (is_neighbour && to.is_near(from, IN_NEIGHBOURS));
        let is_beside = self.under_way.is_some_and(|since| (since..to.revision).contains(&from.revision));
        !self.is_routine
            && !next.is_routine
            && self.area == next.area
            && is_close
            && !is_beside
            && self.group.can_join(&next.group)
    }
}

/// The folder above a folder, and the name of the folder in it.
fn split_folder(path: &[u8]) -> (&[u8], &[u8]) {
    path.split_at(folder(&path[..path.len().saturating_sub(1)]).len())
}
