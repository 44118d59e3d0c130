//! Sums up writes by time and prefix.
//!
//! Writes are collected for about a minute. Each burst of deletions in one folder of keys is one group, and so are the puts between.
//! A folder with many groups below it becomes one.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use etcd_operator_core::{kinds::windows::Point, time::Time};

use super::Write;

/// How long writes are collected. A burst of deletions may make it twice as long.
const WINDOW: Duration = Duration::from_secs(60);
/// Deletions with a longer pause between them are two bursts.
const PAUSE: Duration = Duration::from_secs(3);
/// A folder with more groups below it becomes one.
const MOST_BELOW: usize = 30;
/// Groups and keys that are held in memory.
const MOST_GROUPS: usize = 20_000;
const MOST_KEYS: usize = 400_000;

/// Either puts or deletions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// Whether they are deletions.
    pub deleted: bool,
    /// The folder that has all their keys. The key itself if it is only one.
    pub prefix: Vec<u8>,
    /// Their number.
    pub count: u64,
    /// The first of them.
    pub from: Point,
    /// The last of them.
    pub to: Point,
    /// The last point before any of them began.
    pub before: Point,
    /// No deleted key was put after this revision.
    last_put: i64,
    /// The number of groups that it was made from.
    parts: usize,
}

/// The key up to its last slash.
fn folder(key: &[u8]) -> &[u8] {
    &key[..key.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)]
}

impl Group {
    /// The group of one write.
    pub fn of(write: &Write) -> Self {
        let at = Point { revision: write.revision, time: write.time };
        let (deleted, prefix) = (write.value.is_none(), write.key.to_vec());
        Self { deleted, prefix, count: 1, from: at, to: at, before: write.before, last_put: 0, parts: 1 }
    }

    /// A point at which every deleted key had its last value. None for puts, and if there is no such point.
    pub fn undo(&self) -> Option<Point> {
        (self.deleted && self.last_put <= self.before.revision).then_some(self.before)
    }

    fn continues_with(&self, next: &Self) -> bool {
        let has_one_point = self.last_put.max(next.last_put) <= self.before.min(next.before).revision;
        // An empty prefix cannot be restored.
        let has_prefix = self.prefix.first() == next.prefix.first();
        !self.deleted || (has_one_point && has_prefix && next.from.time.since(self.to.time) <= PAUSE)
    }

    fn add(&mut self, other: &Self) {
        if self.prefix != other.prefix {
            let shared = self.prefix.iter().zip(&other.prefix).take_while(|(a, b)| a == b).count();
            // Keys without a slash have only their common beginning.
            let length = Some(folder(&self.prefix[..shared]).len()).filter(|length| *length > 0);
            self.prefix.truncate(length.unwrap_or(shared));
        }
        (self.from, self.to) = (self.from.min(other.from), self.to.max(other.to));
        (self.before, self.last_put) = (self.before.min(other.before), self.last_put.max(other.last_put));
        self.count += other.count;
    }
}

/// The groups of the present window.
#[derive(Default)]
pub struct Groups {
    all: Vec<Group>,
    /// For puts and for deletions: the index of the last group of each folder.
    open: [HashMap<Vec<u8>, usize>; 2],
    /// The revision of each key's last put, by a hash of the key.
    puts: HashMap<u64, i64>,
    hasher: RandomState,
    /// Puts up to this revision may be missing there.
    forgotten: Option<i64>,
    began: Option<Time>,
    last_deletion: Time,
}

impl Groups {
    /// Adds the next write. Returns the groups of the window before it, if that has ended.
    pub fn add(&mut self, write: &Write) -> Vec<Group> {
        let age = write.time.since(self.began.unwrap_or(write.time));
        let is_over = age >= 2 * WINDOW || (age >= WINDOW && write.time.since(self.last_deletion) > PAUSE);
        let mut is_full = false;
        if self.all.len() >= MOST_GROUPS {
            self.merge();
            is_full = self.all.len() >= MOST_GROUPS / 2;
        }
        let ended = if is_over || is_full { self.end_window() } else { Vec::new() };
        if self.puts.len() >= MOST_KEYS {
            self.puts.clear();
            self.forgotten = Some(write.revision);
        }
        let forgotten = *self.forgotten.get_or_insert(write.revision - 1);
        self.began.get_or_insert(write.time);
        let (mut group, id) = (Group::of(write), self.hasher.hash_one(&write.key));
        if group.deleted {
            group.last_put = self.puts.remove(&id).unwrap_or(forgotten.min(write.before.revision));
            self.last_deletion = write.time;
        } else if !write.is_terminating {
            self.puts.insert(id, write.revision);
        }
        let folder = folder(&write.key);
        if group.deleted {
            // Later puts must not seem to come before it.
            self.open[0].remove(folder);
        }
        let open = &mut self.open[usize::from(group.deleted)];
        match open.get(folder).and_then(|n| self.all.get_mut(*n)).filter(|last| last.continues_with(&group)) {
            Some(last) => last.add(&group),
            None => {
                open.insert(folder.to_vec(), self.all.len());
                self.all.push(group);
            }
        }
        ended
    }

    /// Returns the last groups. The next write may be of another history.
    pub fn finish(&mut self) -> Vec<Group> {
        std::mem::take(self).end_window()
    }

    /// Returns the window's groups in the order of their first writes.
    fn end_window(&mut self) -> Vec<Group> {
        self.merge();
        self.began = None;
        let mut all = std::mem::take(&mut self.all);
        all.sort_by_key(|group| group.from);
        all
    }

    /// Makes one group of all below each crowded folder, the deepest folders first.
    fn merge(&mut self) {
        self.open = Default::default();
        let mut below = BTreeMap::<(usize, Vec<u8>, bool), Vec<Group>>::new();
        for group in self.all.drain(..) {
            let folder = folder(&group.prefix).to_vec();
            below.entry((folder.len(), folder, group.deleted)).or_default().push(group);
        }
        while let Some(((length, path, deleted), mut groups)) = below.pop_last() {
            // A group that was merged for this very folder takes up those that have come since.
            let weigh = |group: &Group| if group.prefix.len() <= length { group.parts } else { 1 };
            let parts: usize = groups.iter().map(weigh).sum();
            if parts > MOST_BELOW {
                let merged = groups.into_iter().reduce(|mut merged, group| {
                    merged.add(&group);
                    merged
                });
                groups = Vec::from_iter(merged.map(|merged| Group { parts, ..merged }));
            }
            match path.split_last().map(|(_, rest)| folder(rest)) {
                Some(parent) => {
                    below.entry((parent.len(), parent.to_vec(), deleted)).or_default().extend(groups)
                }
                None => self.all.extend(groups),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line is a second, and `put`, `mark` or `delete` with a key. Revisions count from 1.
    fn sum_up(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
        let (mut groups, mut all, mut marked) = (Groups::default(), Vec::new(), HashMap::new());
        for (revision, line) in (1..).zip(lines) {
            let [second, verb, key] = line.as_ref().split(' ').collect::<Vec<_>>()[..] else {
                panic!("three words")
            };
            let time = Time(second.parse::<u64>().unwrap() * 1_000);
            let before = marked.remove(key).unwrap_or(Point { revision: revision - 1, time });
            marked.extend((verb == "mark").then(|| (key.to_owned(), before)));
            let (key, value) = (key.to_owned().into(), (verb != "delete").then(Default::default));
            all.extend(groups.add(&Write {
                time,
                revision,
                key,
                value,
                lease: 0,
                is_terminating: verb == "mark",
                before,
            }));
        }
        let describe = |group: Group| {
            let undo = group.undo().map(|point| format!(" at {}", point.revision)).unwrap_or_default();
            let verb = if group.deleted { "deleted" } else { "put" };
            format!("{} {verb} {}{undo}", group.count, group.prefix.escape_ascii())
        };
        all.into_iter().chain(groups.finish()).map(describe).collect()
    }

    #[test]
    fn a_burst_of_deletions_is_one_group_beside_other_writes_and_across_the_end_of_a_minute() {
        let lines =
            ["0 put /a/1", "0 put /a/2", "59 delete /a/1", "60 put /a/3", "61 delete /a/2", "70 delete /a/3"];
        assert_eq!(sum_up(lines), ["2 put /a/", "2 deleted /a/ at 2", "1 put /a/3", "1 deleted /a/3 at 5"]);
    }

    #[test]
    fn each_deleted_key_had_its_last_value_at_the_point_of_its_group() {
        let lines = [
            "0 delete /a/1",
            "0 put /a/2",
            "0 delete /a/2",
            "0 mark /b/1",
            "0 mark /b/2",
            "0 delete /b/2",
            "0 delete /b/1",
        ];
        let groups =
            ["1 deleted /a/1 at 0", "1 put /a/2", "1 deleted /a/2 at 2", "2 put /b/", "2 deleted /b/ at 3"];
        assert_eq!(sum_up(lines), groups);
        let late = ["0 put /a/1", "0 mark /a/1", "0 put /a/2", "70 delete /a/1", "70 delete /a/2"];
        assert_eq!(sum_up(late), ["3 put /a/", "1 deleted /a/1 at 1", "1 deleted /a/2 at 4"]);
        let churn = (0..100).map(|n| if n % 2 == 0 { "0 put /lock" } else { "0 delete /lock" });
        assert_eq!(sum_up(churn), ["50 put /lock", "50 deleted /lock"]);
    }

    #[test]
    fn a_crowded_folder_becomes_one_group_and_its_neighbours_stay_apart() {
        let sessions = (0..3 * MOST_GROUPS).map(|n| format!("0 delete /app/sessions/{n}/token"));
        let others = ["0 delete /app/config/a", "0 delete order-1", "0 delete order-2"].map(String::from);
        let groups = [
            "60000 deleted /app/sessions/ at 0",
            "1 deleted /app/config/a at 60000",
            "2 deleted order- at 60001",
        ];
        assert_eq!(sum_up(sessions.chain(others)), groups);
    }
}
