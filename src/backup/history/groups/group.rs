//! Writes that are shown as one row, and the undo for them.

use std::time::Duration;

use crate::{
    history::{
        item::{Stamp, Write},
        scopes::{Scopes, find_common, folder},
    },
    revision_set::RevisionSet,
    selection::to_pattern,
};

/// The most ranges that an undo lists.
const MOST_RANGES: usize = 100;

/// What the writes of a [`Group`] are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Puts.
    Put,
    /// Deletions.
    Delete,
    /// The deletion of a Kubernetes namespace with its objects.
    Namespace {
        /// Whether the namespace itself is deleted yet.
        is_gone: bool,
    },
}

/// Writes that belong together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// What they are.
    pub change: Change,
    /// The folder that has all their keys. The key itself if it is only one, or that of the namespace.
    pub prefix: Vec<u8>,
    /// Their number. Of a namespace, only the deletions count.
    pub count: u64,
    /// The first of them.
    pub from: Stamp,
    /// The last of them.
    pub to: Stamp,
    /// The earliest [`Write::began`].
    pub began: Stamp,
    /// Whether one of its revisions may have other writes too.
    pub(super) shares_revision: bool,
    /// The places of its first and last deletion among all deletions.
    numbers: (u64, u64),
    /// The revisions of its deletions and their marks. None if they are too many.
    revisions: Option<RevisionSet>,
    scopes: Scopes,
}

/// The arguments of the undo that takes back a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undo {
    /// Its revisions.
    pub revisions: RevisionSet,
    /// Whether their puts are to stay.
    pub only_deletes: bool,
    /// Empty if no other write that was read needs to be kept out.
    pub patterns: Vec<String>,
}

impl Stamp {
    /// Whether `later` comes within this time or, if a time is not known, within this many revisions.
    pub(super) fn is_near(self, later: Self, (pause, revisions): (Duration, i64)) -> bool {
        match (self.time, later.time) {
            (Some(time), Some(later)) => later.since(time) <= pause,
            _ => later.revision - self.revision <= revisions,
        }
    }
}

impl Group {
    /// The group of one write, which has this place among all deletions.
    pub(super) fn of(write: &Write, number: u64) -> Self {
        let mut scopes = Scopes::default();
        scopes.add_key(&write.key);
        Self {
            change: if write.value.is_some() { Change::Put } else { Change::Delete },
            prefix: write.key.to_vec(),
            count: 1,
            from: write.at,
            to: write.at,
            began: write.began,
            shares_revision: true,
            numbers: (number, number),
            revisions: Some(
                [write.began, write.at].map(|at| at.revision..=at.revision).into_iter().collect(),
            ),
            scopes,
        }
    }

    pub(super) fn add_write(&mut self, write: &Write, number: u64) {
        self.widen_prefix(&write.key);
        (self.count, self.to, self.began, self.numbers.1) =
            (self.count + 1, write.at, self.began.min(write.began), number);
        // Only the puts of one revision have an undo.
        if self.change != Change::Put || self.from == self.to {
            self.scopes.add_key(&write.key);
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.widen_prefix(&other.prefix);
        (self.from, self.to, self.began) =
            (self.from.min(other.from), self.to.max(other.to), self.began.min(other.began));
        self.numbers = (self.numbers.0.min(other.numbers.0), self.numbers.1.max(other.numbers.1));
        self.count += other.count;
        let both = self.revisions.take().zip(other.revisions.as_ref()).map(|(own, other)| own.join(other));
        self.revisions = both.filter(|both| both.count_ranges() <= MOST_RANGES);
        self.shares_revision |= other.shares_revision;
        self.scopes.add_all(&other.scopes);
    }

    /// Whether an undo can name exactly the deletions of both, without patterns.
    pub(super) fn can_join(&self, other: &Self) -> bool {
        let ranges = self
            .revisions
            .as_ref()
            .zip(other.revisions.as_ref())
            .map(|(a, b)| a.count_ranges() + b.count_ranges());
        let (first, last) = (self.numbers.0.min(other.numbers.0), self.numbers.1.max(other.numbers.1));
        ranges.is_some_and(|ranges| ranges <= MOST_RANGES) || last - first < self.count + other.count
    }

    fn widen_prefix(&mut self, other: &[u8]) {
        if self.prefix != other {
            self.prefix.truncate(find_common(&self.prefix, other).len());
        }
    }

    /// Patterns that match all its keys.
    pub fn to_patterns(&self) -> Vec<String> {
        let Some((root, name)) =
            split_namespace(&self.prefix).filter(|_| matches!(self.change, Change::Namespace { .. }))
        else {
            return self.scopes.to_patterns();
        };
        vec![to_pattern(&self.prefix), format!("{}*/**/{}/*", to_pattern(root), to_pattern(name))]
    }

    /// Whether [`Self::to_patterns`] match only its keys, or only its namespace.
    pub fn has_exact_patterns(&self) -> bool {
        self.scopes.is_exact() || matches!(self.change, Change::Namespace { .. })
    }

    /// None for the puts of several revisions, which are seldom one accident, and for puts that no short command names exactly.
    pub fn undo(&self) -> Option<Undo> {
        let span = RevisionSet::from_iter([self.from.revision..=self.to.revision]);
        let has_every_deletion = self.numbers.1 - self.numbers.0 < self.count;
        let (revisions, only_deletes, needs_patterns) = match (self.change, &self.revisions) {
            (Change::Put, _) if self.from != self.to => return None,
            (Change::Put, _) if !self.scopes.is_exact() => {
                (Some(span).filter(|_| !self.shares_revision)?, false, false)
            }
            (Change::Put | Change::Namespace { .. }, _) => (span, false, true),
            (Change::Delete, Some(own)) if *own == span || self.began != self.from || !has_every_deletion => {
                (own.clone(), self.shares_revision, false)
            }
            // A range is shorter than a list. With other deletions in it, the group is one run, and has all of its folder.
            (Change::Delete, _) => {
                let first_mark = RevisionSet::from_iter([self.began.revision..=self.began.revision]);
                (span.join(&first_mark), true, !has_every_deletion)
            }
        };
        Some(Undo {
            revisions,
            only_deletes,
            patterns: if needs_patterns { self.to_patterns() } else { Vec::new() },
        })
    }
}

impl Write {
    /// The undo of this write alone.
    pub fn undo(&self) -> Undo {
        let revisions = RevisionSet::from_iter([self.began.revision..=self.at.revision]);
        Undo { revisions, only_deletes: false, patterns: vec![to_pattern(&self.key)] }
    }
}

/// For the key of a Kubernetes namespace: the API server's prefix, and the namespace's name.
pub(super) fn split_namespace(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let (parent, name) = key.split_at(folder(key).len());
    parent.strip_suffix(b"namespaces/").filter(|root| root.ends_with(b"/")).map(|root| (root, name))
}
