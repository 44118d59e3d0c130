//! The commands below the rows of a history.

use etcd_operator_backup::{
    Selection,
    history::{Gap, GapKind, Stamp, groups::Undo},
    show_time,
};
use etcd_operator_core::time::Time;

use crate::{
    args::history::HistoryArgs,
    commands::{
        place::{Place, backup::repeat_flags},
        rewrite::show_patterns,
    },
    connect::{GlobalFlags, quote},
};

/// In whole seconds, rounded down. So a restore to the time of a write is from before that write.
pub(super) fn show_second(time: Time) -> String {
    show_time(Time(time.0 / 1_000 * 1_000))
}

pub(super) struct Advice<'a> {
    place: &'a Place<'a>,
    global: &'a GlobalFlags,
    /// The beginnings of an undo and of a restore.
    undo: String,
    restore: String,
    /// What they need to use the same backup.
    flags: String,
    /// Patterns for all keys that are read. Empty if those are all keys.
    shown: Vec<String>,
    /// Whether the rows are of a cluster that another has replaced, whose revisions mean other writes.
    pub(super) is_former: bool,
}

impl<'a> Advice<'a> {
    pub(super) fn new(
        place: &'a Place<'a>,
        global: &'a GlobalFlags,
        args: &HistoryArgs,
        selection: &Selection,
    ) -> Self {
        let restore = match place {
            Place::File(_) => format!("kubectl etcd restore --from {}", quote(&place.name())),
            _ => place.command("restore"),
        };
        let flags = repeat_flags(args.backup.schedule.as_deref(), args.backup.identity_secret.as_deref());
        Self {
            place,
            global,
            undo: place.command("undo"),
            restore,
            flags,
            shown: selection.to_patterns(),
            is_former: false,
        }
    }

    /// The next rows are from the backup of this cluster, as namespace/name.
    pub(super) fn begin(&mut self, cluster: &str, is_former: bool) {
        self.is_former = is_former;
        if let Place::Folder(_) = self.place {
            let (namespace, name) = cluster.split_once('/').unwrap_or(("default", cluster));
            let command = |verb: &str| {
                self.global.qualify(&quote(namespace), &format!("kubectl etcd {verb} {}", quote(name)))
            };
            (self.undo, self.restore) = (command("undo"), command("restore"));
        }
    }

    /// The command that takes back writes which `began` here. `deleted` gives patterns for their keys, if they are deletions.
    pub(super) fn undo(
        &self,
        undo: &Undo,
        began: Stamp,
        deleted: impl FnOnce() -> Option<Vec<String>>,
    ) -> Option<String> {
        if let Some(at) = self.find_restore_point(began) {
            return Some(self.bring_back(&at, &deleted()?));
        }
        let patterns = if undo.patterns.is_empty() { &self.shown } else { &undo.patterns };
        let deletes = if undo.only_deletes { " --deletes" } else { "" };
        Some(format!("{} {}{deletes}{}{}", self.undo, undo.revisions, show_patterns(patterns), self.flags))
    }

    /// The point before `began`, if no running etcd is known to have that revision. Then only absent keys can come back safely.
    pub(super) fn find_restore_point(&self, began: Stamp) -> Option<String> {
        match self.place {
            Place::File(_) => Some((began.revision - 1).to_string()),
            _ => began.time.filter(|_| self.is_former).map(show_second),
        }
    }

    fn bring_back(&self, at: &str, patterns: &[String]) -> String {
        format!("{} --at {at} --only-missing{}{}", self.restore, show_patterns(patterns), self.flags)
    }

    /// How to get keys from before a gap.
    pub(super) fn get_behind(&self, gap: &Gap) -> Option<String> {
        let all = ["**".to_owned()];
        let patterns = if self.shown.is_empty() { &all[..] } else { &self.shown };
        match (gap.kind, gap.from.time) {
            (GapKind::Untimed, _) => None,
            (GapKind::Beginning, _) => Some(
                "Keys from before that come back from a snapshot: use restore with --snapshot or --from"
                    .to_owned(),
            ),
            (GapKind::Replaced, Some(time)) => {
                Some(format!("before it: {}", self.bring_back(&show_second(time), patterns)))
            }
            _ => Some(format!("before it: {}", self.bring_back(&gap.from.revision.to_string(), patterns))),
        }
    }
}
