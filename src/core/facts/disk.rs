//! The disk budget: how a volume is divided between the database and the WAL.
//!
//! A full disk crashes etcd, on all members at about the same time. A full quota only stops writes.

use std::fmt;

/// Bytes of one MiB.
pub const MIB: u64 = 1 << 20;
/// What a database file may take beyond its quota: bbolt grows it 16 MiB ahead, and etcd compares the quota with the size at the
/// last commit.
const OVERSHOOT: u64 = 32 * MIB;
/// etcd purges WAL files only every 30 seconds, so there is one more than it keeps for a while.
pub const UNPURGED: u64 = 64 * MIB;
/// etcd preallocates two WAL files of 64 MB when it starts.
pub const FIRST_WAL: u64 = 128_000_000;

/// etcd's default quota.
pub const DEFAULT_QUOTA: u64 = 2 << 30;
/// A smaller quota would hold only a few of the largest requests.
const SMALLEST_QUOTA: u64 = 8 * MIB;
/// The smallest volume that holds a quota beside the shortest WAL.
pub const SMALLEST_VOLUME: u64 = 240 * MIB;
/// The smallest volume on which etcd keeps its default number of WAL files.
pub const ROOMY_VOLUME: u64 = 1_024 * MIB;
/// Bytes of etcd's default WAL: five files that are kept, and one that is preallocated.
pub const DEFAULT_WAL: u64 = 6 * WAL_FILE;
/// The default of `--snapshot-count` since etcd 3.6.
pub const SNAPSHOT_COUNT: u64 = 10_000;
/// The default of `--snapshot-count` in etcd 3.5.
pub const SNAPSHOT_COUNT_3_5: u64 = 100_000;
/// Bytes of one WAL file, rounded up.
pub const WAL_FILE: u64 = 64 * MIB;

/// Bytes a second at which a slow disk or network copies a database.
pub const COPY_RATE: u64 = 5_000_000;

/// The flags with which a Pod differs from its member's spec, so that etcd fits the volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct PodBudget {
    /// `--quota-backend-bytes`.
    pub quota: Option<u64>,
    /// `--max-wals`.
    pub max_wals: Option<u64>,
}

/// Bytes that the WAL may take on this volume without `maxWals`. They grow evenly from two files at 512Mi to etcd's default at
/// 1Gi, so that a larger volume never holds a smaller quota.
pub fn wal_for(volume: u64) -> u64 {
    (DEFAULT_WAL.saturating_sub(ROOMY_VOLUME.saturating_sub(volume) / 2) / MIB * MIB).max(2 * WAL_FILE)
}

/// The `--max-wals` for that. None for etcd's default.
pub fn max_wals_for(volume: u64) -> Option<u64> {
    (volume < ROOMY_VOLUME).then(|| wal_for(volume) / WAL_FILE - 1)
}

/// Bytes of a volume that the WAL leaves to the database. A tenth is left to the file system.
pub(crate) fn largest_file(volume: u64, wal: u64) -> u64 {
    (volume - volume / 10).saturating_sub(wal.saturating_add(UNPURGED))
}

/// The largest quota that a volume holds beside `wal` bytes, in bytes of whole MiB. The database counts twice: a
/// defragmentation writes a copy beside it, and so does a member that receives a snapshot from the leader. bbolt writes no page
/// ahead, so a small database overshoots by half at most.
pub fn held(volume: u64, wal: u64) -> u64 {
    let databases = largest_file(volume, wal);
    (databases / 2).saturating_sub(OVERSHOOT).max((databases / 3).min(OVERSHOOT)) / MIB * MIB
}

/// MiB of the smallest volume that holds this quota, see [`held`]. `wal` is None for the WAL that suits the volume.
pub fn needed_mib(quota: u64, wal: Option<u64>) -> u64 {
    let quota = quota.div_ceil(MIB);
    let databases = if quota <= OVERSHOOT / MIB { 3 * quota } else { 2 * (quota + OVERSHOOT / MIB) };
    let beside = |wal: u64| ((databases + wal.saturating_add(UNPURGED) / MIB) * 10).div_ceil(9);
    let small = || (SMALLEST_VOLUME / MIB..ROOMY_VOLUME / MIB).find(|mib| beside(wal_for(mib * MIB)) <= *mib);
    wal.map_or_else(|| small().unwrap_or(beside(DEFAULT_WAL)), beside)
}

/// The quota for volumes of this size: what they hold, and etcd's default at most. None if they hold no useful quota.
pub fn quota_for(volume: u64, wal: u64) -> Option<u64> {
    Some(held(volume, wal).min(DEFAULT_QUOTA)).filter(|quota| *quota >= SMALLEST_QUOTA)
}

/// Bytes of entries that fit into the kept WAL files. One file is preallocated, and one begins before the last raft snapshot.
fn kept_entries(wal: u64) -> u64 {
    wal.saturating_sub(2 * WAL_FILE).max(WAL_FILE / 2)
}

/// Bytes of a volume that neither the database nor the kept WAL files need.
fn spare(volume: u64, quota: u64, wal: u64) -> u64 {
    held(volume, wal).saturating_sub(quota) * 2
}

/// The size in bytes up to which a database has room. A tenth of the quota stays free, or the next writes would raise NOSPACE.
pub(crate) fn room(quota: u64) -> u64 {
    quota / 10 * 9
}

/// Bytes that the entries since the last raft snapshot may take. etcd purges no WAL file that holds such an entry.
pub fn room_for_entries(volume: u64, quota: u64, wal: u64) -> u64 {
    kept_entries(wal).saturating_add(spare(volume, quota, wal))
}

/// The largest `--snapshot-count` whose entries fit even if each takes `max_request` bytes. Half of the spare room stays free
/// for the writes between two purges.
pub fn snapshot_count_for(volume: u64, quota: u64, wal: u64, max_request: u64) -> u64 {
    let beside = |wal: u64| kept_entries(wal).saturating_add(spare(volume, quota, wal) / 2);
    // A small volume that holds etcd's default WAL holds its entries too.
    let holds_default = volume < ROOMY_VOLUME && quota <= held(volume, DEFAULT_WAL);
    let room = beside(wal).max(if holds_default { beside(DEFAULT_WAL) } else { 0 });
    (room / max_request.max(1)).clamp(1, SNAPSHOT_COUNT)
}

/// Local provisioners enforce no capacity. That shows when a volume holds a larger database `file` than it could.
pub(crate) fn may_be_enforced(volume: u64, file: u64) -> bool {
    file.saturating_add(FIRST_WAL) <= volume
}

/// Bytes in use that a defragmentation can copy beside the database `file`.
pub(crate) fn room_for_copy(volume: u64, wal: u64, file: u64) -> u64 {
    let enforced = may_be_enforced(volume, file);
    // A copy below one WAL file is within the error of the estimate, and may be the only way out of the alarm.
    if enforced { volume.saturating_sub(file.saturating_add(wal)).max(UNPURGED) } else { u64::MAX }
}

/// A defragmentation that would fill a volume: etcd writes a `copy` of the bytes in use beside the database `file`.
#[derive(Debug)]
pub struct NoRoom {
    volume: u64,
    wal: u64,
    file: u64,
    copy: u64,
}

impl fmt::Display for NoRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needed = self.file.saturating_add(self.copy).saturating_add(self.wal);
        write!(
            f,
            "its volume of {} MiB has no room for a copy of the {} MiB in use beside the database file ({} MiB) and etcd's WAL (up to {} MiB). Raise storage.size to {}Mi or more",
            self.volume / MIB,
            self.copy / MIB,
            self.file / MIB,
            self.wal / MIB,
            (needed.div_ceil(MIB) * 10).div_ceil(9)
        )
    }
}

/// None if the copy fits. etcd does not report its disk usage, so this is an estimate.
pub fn no_room_to_defragment(volume: u64, wal: u64, file: u64, copy: u64) -> Option<NoRoom> {
    (copy > room_for_copy(volume, wal, file)).then_some(NoRoom { volume, wal, file, copy })
}
