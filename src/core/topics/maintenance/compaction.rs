//! Whether the operator compacts a cluster's history, and the budget for it: quota, volume and memory.
//! [`crate::reconcile::Compactor`] decides when, and to which revision.

use std::time::Duration;

use crate::{
    disk::{self, MIB},
    etcd::Alarm,
    ids::ClusterId,
    situation::{ClusterSituation, MemberFacts},
    topics::{
        recovery::{quorum_loss, restore_in_place},
        rollout::{budget::volume, pod_budget},
    },
};

/// Bytes a second that no cluster's clients exceed. One client writes a third of that to a single member on a fast disk.
const FASTEST_WRITES: u64 = 250_000_000;
/// etcd updates a database's size when it commits, which it does this often.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes that etcd needs beside its heap: stacks, Go's runtime, and the pages of its code that it uses all the time.
const BESIDE_HEAP: u64 = 32 * MIB;
/// Under writes, etcd has a heap of about 20 MiB without any history. No compaction saves a member with less room.
const SMALLEST_HEAP: u64 = 24 * MIB;

/// What the databases must stay below.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// See [`Limits::quota`].
    pub quota: u64,
    /// See [`Limits::heap`].
    pub heap: Option<u64>,
}

impl Budget {
    /// How long a database may go unmeasured while clients write: too short for them to fill it, or a quarter of the heap.
    pub fn sample_interval(self, in_use: u64) -> Duration {
        let room = self.quota.saturating_sub(in_use).min(self.heap.map_or(u64::MAX, |heap| heap / 4));
        Duration::from_millis(room / (FASTEST_WRITES / 1_000)).max(COMMIT_INTERVAL)
    }
}

/// What a compaction must achieve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The cluster whose databases count.
    pub cluster: ClusterId,
    /// The size in bytes that no database is to reach.
    pub quota: u64,
    /// The size in bytes that no member's heap is to reach. None without a memory limit.
    pub heap: Option<u64>,
    /// The bytes in use with which defragmentations can end the NOSPACE alarm.
    pub curable: u64,
    /// A revision up to which the history is gone.
    pub compacted: u64,
    /// Whether a snapshot is being read. Its member counts freed pages as in use until the snapshot ends.
    pub has_snapshot: bool,
}

impl Limits {
    /// The part that decides how often a database is measured.
    pub fn budget(self) -> Budget {
        Budget { quota: self.quota, heap: self.heap }
    }
}

/// None while the operator must not compact: the user has turned that off, the data is being replaced, or the members disagree on
/// it. No halt stops a compaction, because clients go on writing, and the call verifies the cluster ID and the member ID.
pub fn limits(s: &ClusterSituation) -> Option<Limits> {
    let replaces_data = quorum_loss::active(s).is_some() || restore_in_place::is_fencing(s);
    if s.cluster.never_compacts || replaces_data || s.has_alarm(Alarm::Corrupt) {
        return None;
    }
    let members = || s.members.iter().filter(|m| !s.is_left_behind(&m.member.name));
    Some(Limits {
        cluster: s.cluster.recorded.cluster_id?,
        quota: members().map(|m| largest_size(s, m)).min()?,
        heap: members().filter_map(|m| largest_heap(s, m)).min(),
        curable: members().map(curable).min()?,
        compacted: s.compacted,
        has_snapshot: s.snapshot.is_some(),
    })
}

/// The member's quota, or less if its volume or its memory would be full first. No compaction saves a volume that the WAL alone can fill.
fn largest_size(s: &ClusterSituation, m: &MemberFacts) -> u64 {
    let enforced =
        volume(m).filter(|volume| s.largest_file.is_some_and(|file| disk::may_be_enforced(*volume, file)));
    let wal = m.member.blueprint.wal_bytes();
    let holds_data = |volume: &u64| disk::quota_for(*volume, wal).is_some();
    let of_volume = enforced.filter(holds_data).map(|volume| disk::largest_file(volume, wal));
    // The file never shrinks by itself. The other half is for the heap, or for the copy that a defragmentation writes.
    let of_memory = memory(s, m).filter(|_| m.member.memory).map(|memory| memory / 2);
    let lower = pod_budget::quota(s, m).or(of_volume).into_iter().chain(of_memory);
    lower.filter(|_| !s.has_alarm(Alarm::NoSpace)).fold(m.quota(), u64::min)
}

/// Bytes of the member's memory limit for the heap and, with data in memory, for the database. The limit in the spec counts just before
/// a Pod has it, because etcd loads its index at the start. A member that does not answer can apply no compaction.
fn memory(s: &ClusterSituation, m: &MemberFacts) -> Option<u64> {
    let present = m.pod.present().and_then(|pod| pod.memory_limit).filter(|_| m.probe.status().is_some());
    let next = s.cluster.memory_limit.filter(|_| may_get_spec(s));
    let wal = if m.member.memory { m.member.blueprint.wal_bytes().saturating_add(disk::UNPURGED) } else { 0 };
    let left =
        present.into_iter().chain(next).map(|limit| limit.saturating_sub(BESIDE_HEAP).saturating_sub(wal));
    left.filter(|left| *left >= SMALLEST_HEAP).min()
}

/// Whether a Pod may get the spec at any moment. A new member gets it outside the window too.
fn may_get_spec(s: &ClusterSituation) -> bool {
    let has_spec = |m: &MemberFacts| m.member.blueprint.pod == s.cluster.blueprint.pod;
    let is_due = !s.is_outside_window() || s.members.iter().chain(&s.waiting).any(has_spec);
    is_due && !s.cluster.paused && s.cluster.refused.is_empty() && s.rollback().is_none()
}

/// The kernel reclaims the pages of a mapped file, but not those of a tmpfs.
fn largest_heap(s: &ClusterSituation, m: &MemberFacts) -> Option<u64> {
    let file = if m.member.memory { largest_size(s, m).max(s.largest_file.unwrap_or(0)) } else { 0 };
    Some(memory(s, m)?.saturating_sub(file).max(SMALLEST_HEAP))
}

fn curable(m: &MemberFacts) -> u64 {
    let copy = volume(m)
        .zip(m.probe.status())
        .map(|(volume, status)| disk::room_for_copy(volume, m.member.blueprint.wal_bytes(), status.db_size));
    disk::room(m.quota()).min(copy.unwrap_or(u64::MAX))
}
