//! Wipes or corrupts the data directory of a running member. The directory is reached through /proc, so the volume's location
//! does not matter.

use std::ops::Range;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;

use super::frozen::{self, Frozen};
use super::history::History;

/// Deletes everything in the data directory of this member, and ends its process.
pub fn wipe(member: &str) {
    wipe_all(&[member.to_owned()]);
}

/// The same, of all these members at the same moment: no operator can replace one while another still serves.
pub fn wipe_all(members: &[String]) {
    spoil(members, |data| {
        for entry in std::fs::read_dir(data).unwrap() {
            std::fs::remove_dir_all(entry.unwrap().path()).unwrap();
        }
    });
}

/// Deletes the member's write-ahead log, and ends its process.
pub fn remove_wal(member: &str) {
    spoil(&[member.to_owned()], |data| std::fs::remove_dir_all(data.join("member/wal")).unwrap());
}

/// Overwrites a part of the longest record in the member's write-ahead log, and ends its process. In the longest the
/// middle is surely content. Not the length before it: a record that seems to go on behind the file's end is cut off by
/// etcd, which goes on without.
pub fn damage(member: &str) {
    spoil(&[member.to_owned()], |data| {
        let folder = std::fs::read_dir(data.join("member/wal")).unwrap();
        let logs = folder.map(|e| e.unwrap().path()).filter(|p| p.extension().is_some_and(|e| e == "wal"));
        let log = logs.max().expect("a write-ahead log");
        let mut bytes = std::fs::read(&log).unwrap();
        let longest = records(&bytes).max_by_key(|record| record.len()).expect("a record");
        let middle = longest.start + longest.len() / 2;
        bytes[middle..middle + 8].iter_mut().for_each(|b| *b = !*b);
        std::fs::write(&log, bytes).unwrap();
    });
}

/// Overwrites the member's database with random bytes, and ends its process. The two meta pages stay, so etcd panics with a
/// stack that pushes its message out of what the kubelet keeps.
pub fn scramble_database(member: &str) {
    spoil(&[member.to_owned()], |data| {
        let file = data.join("member/snap/db");
        let mut bytes = std::fs::read(&file).unwrap();
        rand::fill(&mut bytes[2 * 4096..]);
        std::fs::write(file, bytes).unwrap();
    });
}

/// Where the records of a write-ahead log are. Before each stand eight bytes with its length and, in the highest of
/// them, its padding. The file is made with its full size: zeros follow the last record.
fn records(log: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let header = u64::from_le_bytes(log.get(at..at + 8)?.try_into().ok()?);
        let length = usize::try_from(header & 0x00ff_ffff_ffff_ffff).ok().filter(|length| *length > 0)?;
        let padding = if header >> 63 == 0 { 0 } else { usize::try_from((header >> 56) & 0x7).ok()? };
        let record = at + 8..at + 8 + length;
        at = record.end + padding;
        Some(record)
    })
}

/// It stands still meanwhile, so that it neither mends nor notices anything before it ends.
fn spoil(members: &[String], how: impl Fn(&Path)) {
    let frozen = Frozen::all(members);
    for process in frozen::of(members) {
        how(&PathBuf::from(format!("/proc/{process}/root/var/lib/etcd")));
    }
    frozen::kill(members);
    // They are gone, and need no waking.
    std::mem::forget(frozen);
}

/// What the kubelet kept of the last end of this member's process, of all that was seen of its Pod.
pub fn termination_message(pods: &History<Pod>, member: &str) -> Option<String> {
    let seen = pods.of(member).into_iter().rev();
    let mut status = seen.filter_map(|seen| seen.object.status?.container_statuses?.pop());
    status.find_map(|status| {
        let ends = [status.state, status.last_state].into_iter().flatten();
        let mut messages = ends.filter_map(|state| state.terminated?.message);
        messages.find(|message| message.contains("fatal") || message.contains("panic"))
    })
}
