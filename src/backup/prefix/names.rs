//! Collects the keys and revisions that a restore or an undo reports.

use etcd_operator_core::kinds::prefix_restore::Fate;
use etcd_operator_task::Named;

use crate::{history::scopes::Scopes, revision_set::RevisionSet, selection::show_bytes};

/// How many of the written keys are named, and how many of those that are left alone.
const MOST: (usize, usize) = (10, 100);
/// A longer list of revisions is no command to paste.
const LONGEST_LIST: usize = 1_000;

#[derive(Default)]
pub(super) struct Names {
    named: Named,
    revisions: Vec<i64>,
    scopes: Scopes,
}

impl Names {
    pub(super) fn add(&mut self, fate: Fate, key: &[u8]) {
        let (list, most) = match fate {
            Fate::Returns | Fate::Changes | Fate::Goes => (&mut self.named.keys, MOST.0),
            Fate::WrittenMeanwhile => (&mut self.named.left_alone, MOST.1),
            Fate::Stays | Fate::LeaseEnded => return,
        };
        if list.len() < most {
            list.push(show_bytes(key).into_owned());
        }
    }

    pub(super) fn add_write(&mut self, key: &[u8], revision: i64) {
        self.revisions.push(revision);
        self.scopes.add_key(key);
    }

    pub(super) fn finish(self) -> Named {
        let exact: RevisionSet = self.revisions.iter().map(|revision| *revision..=*revision).collect();
        let revisions = exact.to_string();
        if revisions.len() <= LONGEST_LIST {
            return Named { revisions, ..self.named };
        }
        let revisions = RevisionSet::from_iter([exact.first()..=exact.last()]).to_string();
        Named { revisions, patterns: self.scopes.to_patterns(), ..self.named }
    }
}
