//! Sums up puts by folder. New keys and overwritten keys stay apart, because only the second lose a value.

use std::collections::{BTreeMap, HashMap};

use super::group::Group;
use crate::history::{item::Write, scopes::folder};

/// A folder with more groups below it becomes one.
const MOST_BELOW: usize = 30;

#[derive(Default)]
pub(super) struct Puts {
    all: Vec<Group>,
    /// For overwritten and for new keys: the index of the last group of each folder.
    open: [HashMap<Vec<u8>, usize>; 2],
}

impl Puts {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn add(&mut self, write: &Write) {
        let (open, folder) = (&mut self.open[usize::from(write.is_creation())], folder(&write.key));
        match open.get(folder).and_then(|n| self.all.get_mut(*n)) {
            Some(group) => group.add_write(write, 0),
            None => {
                open.insert(folder.to_vec(), self.all.len());
                self.all.push(Group::of(write, 0));
            }
        }
    }

    /// Notes that the last revision had `count` writes.
    pub(super) fn end_revision(&mut self, revision: i64, count: u64) {
        if let Some(group) = self.all.last_mut().filter(|group| group.from.revision == revision) {
            group.shares_revision = group.count < count;
        }
    }

    /// Later puts beside this key must not seem to come before its deletion.
    pub(super) fn end_folder(&mut self, key: &[u8]) {
        self.open.iter_mut().for_each(|open| _ = open.remove(folder(key)));
    }

    /// Makes one group of all below each crowded folder, the deepest folders first.
    pub(super) fn drain(&mut self) -> Vec<Group> {
        let (mut below, mut all) = (BTreeMap::<(usize, Vec<u8>), Vec<Group>>::new(), Vec::new());
        for group in std::mem::take(self).all {
            let folder = folder(&group.prefix).to_vec();
            below.entry((folder.len(), folder)).or_default().push(group);
        }
        while let Some(((_, path), mut groups)) = below.pop_last() {
            if groups.len() > MOST_BELOW {
                let others = groups.split_off(1);
                others.iter().for_each(|other| groups[0].add(other));
            }
            match path.split_last().map(|(_, rest)| folder(rest)) {
                Some(parent) => below.entry((parent.len(), parent.to_vec())).or_default().extend(groups),
                None => all.extend(groups),
            }
        }
        all
    }
}
