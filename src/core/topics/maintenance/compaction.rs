//! Whether the operator compacts a cluster's history, and which size it keeps the databases below.
//! [`crate::reconcile::Compactor`] decides when, and to which revision.

use std::time::Duration;

use crate::{
    disk,
    etcd::Alarm,
    situation::{ClusterSituation, MemberFacts},
    topics::{
        halt::is_halted_anyway,
        recovery::{quorum_loss, restore_in_place},
        rollout::{budget::volume, pod_budget},
    },
};

/// Bytes a second that no cluster's clients exceed. One client writes a third of that to a single member on a fast disk.
const FASTEST_WRITES: u64 = 250_000_000;
/// etcd updates a database's size when it commits, which it does this often.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// What a compaction must achieve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The size in bytes that no database is to reach.
    pub quota: u64,
    /// The bytes in use with which defragmentations can end the NOSPACE alarm.
    pub curable: u64,
    /// A revision up to which the history is gone.
    pub compacted: u64,
    /// Whether a snapshot is being read. Its member counts freed pages as in use until the snapshot ends.
    pub has_snapshot: bool,
}

/// None while the operator must not compact. A refused spec does not stop it, because clients go on writing.
pub fn limits(s: &ClusterSituation) -> Option<Limits> {
    let replaces_data = quorum_loss::active(s).is_some() || restore_in_place::is_fencing(s);
    let is_stopped = s.cluster.deleting || is_halted_anyway(s) || s.has_alarm(Alarm::Corrupt);
    if s.cluster.has_retention || !s.is_formed() || replaces_data || is_stopped {
        return None;
    }
    let members = || s.members.iter().filter(|m| !s.is_left_behind(&m.member.name));
    Some(Limits {
        quota: members().map(|m| largest_size(s, m)).min()?,
        curable: members().map(curable).min()?,
        compacted: s.compacted,
        has_snapshot: s.snapshot.is_some(),
    })
}

/// The member's quota, or less if its volume would be full first. No compaction saves a volume that the WAL alone can fill.
fn largest_size(s: &ClusterSituation, m: &MemberFacts) -> u64 {
    let enforced =
        volume(m).filter(|volume| s.largest_file.is_some_and(|file| disk::may_be_enforced(*volume, file)));
    let wal = m.member.blueprint.wal_bytes();
    let holds_data = |volume: &u64| disk::quota_for(*volume, wal).is_some();
    let of_volume = enforced.filter(holds_data).map(|volume| disk::largest_file(volume, wal));
    let lower = pod_budget::quota(s, m).or(of_volume).filter(|_| !s.has_alarm(Alarm::NoSpace));
    lower.map_or(m.quota(), |lower| lower.min(m.quota()))
}

fn curable(m: &MemberFacts) -> u64 {
    let copy = volume(m)
        .zip(m.probe.status())
        .map(|(volume, status)| disk::room_for_copy(volume, m.member.blueprint.wal_bytes(), status.db_size));
    disk::room(m.quota()).min(copy.unwrap_or(u64::MAX))
}

/// How long a database may go unmeasured while clients write: too short for them to fill it.
pub fn sample_interval(quota: u64, in_use: u64) -> Duration {
    Duration::from_millis(quota.saturating_sub(in_use) / (FASTEST_WRITES / 1_000)).max(COMMIT_INTERVAL)
}
