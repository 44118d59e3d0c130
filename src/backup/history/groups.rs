//! Sums up writes, so that an accident is one group with one undo.
//!
//! - A revision that deletes several keys is a group of its own.
//! - All writes in a Kubernetes namespace are one group, from the put that marks the namespace to its deletion.
//! - Single deletions that follow each other closely in one folder are a run. Runs that follow each other closely are a burst.
//! - Puts are summed up by folder, for about a minute.

mod bursts;
mod group;
mod namespaces;
mod puts;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::group::{Change, Group, Undo};
use self::{bursts::Bursts, namespaces::Namespaces, puts::Puts};
use super::item::{Stamp, Write};
use crate::selection::Selection;

/// How long writes are collected before their groups are returned, and for how many revisions without a time.
const WINDOW: (Duration, i64) = (Duration::from_secs(60), 10_000);
/// Groups that are held in memory.
const MOST_GROUPS: usize = 20_000;

/// The groups that are not returned yet.
#[derive(Default)]
pub struct Groups {
    /// Whether the writes of every key are added.
    has_all_keys: bool,
    puts: Puts,
    bursts: Bursts,
    namespaces: Namespaces,
    /// The groups that nothing is added to.
    complete: Vec<Group>,
    began: Option<Stamp>,
    /// The last revision, and its number of writes.
    revision: (i64, u64),
    /// The deletions of that revision.
    deleted: Option<Group>,
    /// The number of deletions so far.
    deletions: u64,
}

impl Groups {
    /// For the writes of these keys.
    pub fn new(selection: &Selection) -> Self {
        Self { has_all_keys: selection.to_patterns().is_empty(), ..Self::default() }
    }

    /// Adds the next write. Returns the groups of the window before it, if that has ended.
    pub fn add(&mut self, write: &Write) -> Vec<Group> {
        let mut ended = Vec::new();
        if write.at.revision != self.revision.0 {
            self.end_revision();
            self.revision = (write.at.revision, 0);
            let is_over = self.began.is_some_and(|began| !began.is_near(write.at, WINDOW));
            if is_over || self.puts.len() + self.bursts.len() + self.complete.len() >= MOST_GROUPS {
                ended = self.end_window(Some(write.at));
            }
            self.began.get_or_insert(write.at);
        }
        self.revision.1 += 1;
        self.deletions += u64::from(write.value.is_none());
        if self.namespaces.absorb(write, &mut self.complete) {
            return ended;
        }
        if write.value.is_some() {
            self.bursts.note_put(write);
            self.puts.add(write);
        } else {
            self.puts.end_folder(&write.key);
            match &mut self.deleted {
                Some(group) => {
                    self.bursts.end_run(&group.prefix);
                    self.bursts.end_run(&write.key);
                    group.add_write(write, self.deletions);
                }
                None => self.deleted = Some(Group::of(write, self.deletions)),
            }
        }
        ended
    }

    /// Returns the last groups. The next write may be of another history.
    pub fn finish(&mut self) -> Vec<Group> {
        self.end_revision();
        let mut last = std::mem::take(self);
        self.has_all_keys = last.has_all_keys;
        last.complete.extend(last.namespaces.drain());
        last.end_window(None)
    }

    fn end_revision(&mut self) {
        self.puts.end_revision(self.revision.0, self.revision.1);
        let Some(mut group) = self.deleted.take() else { return };
        group.shares_revision = group.count < self.revision.1;
        if group.count == 1 {
            return self.bursts.add(group, self.has_all_keys);
        }
        self.bursts.interrupt(&group.prefix);
        self.complete.push(group);
    }

    /// Returns the window's groups in the order of their first writes. A burst that may go on `at` this point stays.
    fn end_window(&mut self, at: Option<Stamp>) -> Vec<Group> {
        self.began = None;
        let mut all = std::mem::take(&mut self.complete);
        all.extend(self.puts.drain());
        all.extend(self.bursts.drain(at));
        all.sort_by(|a, b| (a.from, &a.prefix).cmp(&(b.from, &b.prefix)));
        all
    }
}
