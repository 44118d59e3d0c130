//! Collects the writes in each Kubernetes namespace that is being deleted.

use std::collections::HashMap;

use super::group::{Change, Group, split_namespace};
use crate::history::item::Write;

/// The marked namespaces, by name.
#[derive(Default)]
pub(super) struct Namespaces(HashMap<Vec<u8>, Group>);

impl Namespaces {
    /// Returns whether the write belongs to the deletion of a namespace. A deletion that it ends is added to `complete`.
    pub(super) fn absorb(&mut self, write: &Write, complete: &mut Vec<Group>) -> bool {
        if self.0.is_empty() && !write.is_terminating {
            return false;
        }
        let own_name = split_namespace(&write.key).map(|(_, name)| name);
        if let Some(name) = own_name.filter(|_| write.is_terminating) {
            let begin = || {
                let mut group = Group::of(write, 0);
                (group.change, group.count) = (Change::Namespace { is_gone: false }, 0);
                group
            };
            self.0.entry(name.to_vec()).or_insert_with(begin);
        }
        let Some(name) = own_name.or_else(|| write.key.rsplit(|byte| *byte == b'/').nth(1)) else {
            return false;
        };
        let Some(group) = self.0.get_mut(name).filter(|group| is_within(&group.prefix, &write.key)) else {
            return false;
        };
        group.to = write.at;
        group.count += u64::from(write.value.is_none());
        if group.prefix == write.key && !write.is_terminating {
            // A put is an undo of the mark.
            group.change = Change::Namespace { is_gone: write.value.is_none() };
            complete.extend(self.0.remove(name));
        }
        true
    }

    pub(super) fn drain(&mut self) -> Vec<Group> {
        self.0.drain().map(|(_, group)| group).collect()
    }
}

/// Whether a key, whose last folder has the namespace's name, is of that namespace. A resource may have the same name.
fn is_within(namespace: &[u8], key: &[u8]) -> bool {
    let below_root = split_namespace(namespace).and_then(|(root, _)| key.strip_prefix(root));
    namespace == key || below_root.is_some_and(|rest| rest.iter().filter(|byte| **byte == b'/').count() >= 2)
}
