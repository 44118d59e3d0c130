//! The settings that fit a member to its volume when its Pod is created. They are in no spec, so they restart no member.
//!
//! A cluster that has derived no quota may have etcd's default quota on volumes that do not hold it. Each
//! new Pod gets the quota that its volume holds, if the data fits.

use super::budget::{is_near, is_unset, next_volume};
use crate::{
    disk::{self, DEFAULT_QUOTA, PodBudget},
    running::is_up_to_date,
    situation::{ClusterSituation, MemberFacts},
};

/// The settings for the member's next Pod.
pub fn of(s: &ClusterSituation, m: &MemberFacts) -> PodBudget {
    let has = &m.member.blueprint;
    let is_open = has.wal.is_none() && s.cluster.blueprint.wal.is_none();
    PodBudget { quota: quota(s, m), max_wals: has.size.filter(|_| is_open).and_then(disk::max_wals_for) }
}

/// The quota that the member's volume holds, if the member would otherwise get a higher one.
fn held(s: &ClusterSituation, m: &MemberFacts) -> Option<u64> {
    let has = &m.member.blueprint;
    let quota = disk::quota_for(next_volume(m).or(has.size)?, has.wal_bytes())?;
    (is_unset(s) && has.quota == DEFAULT_QUOTA && quota < DEFAULT_QUOTA).then_some(quota)
}

/// The quota of the member's next Pod. None for that of its spec. A shrink derives its quota at its end, and a restore from
/// the restored data.
pub(crate) fn quota(s: &ClusterSituation, m: &MemberFacts) -> Option<u64> {
    let is_staged = s.staged.as_ref().is_some_and(|staged| staged.member.uid == m.member.uid);
    let is_settled = s.is_formed() && !is_staged && s.cluster.recorded.volume_replacement.is_none();
    held(s, m).filter(|quota| is_settled && s.largest_file.is_some_and(|file| file <= disk::room(*quota)))
}

/// Whether the member's Pod has got a lower quota than its spec.
fn is_fitted(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_default = s.target().is_some_and(|target| target.quota == DEFAULT_QUOTA);
    is_default && m.member.blueprint.quota == DEFAULT_QUOTA && m.quota() < DEFAULT_QUOTA && is_up_to_date(m)
}

/// Whether a database nears the quota that the member's Pod has got, and the next Pod gets a higher one.
pub(super) fn wants_restart(s: &ClusterSituation, m: &MemberFacts) -> bool {
    is_fitted(s, m)
        && s.largest_file.is_some_and(|file| is_near(file, m.quota()))
        && (s.cluster.has_quota || held(s, m).unwrap_or(DEFAULT_QUOTA) > m.quota())
}

/// Whether a restart is due that raises the member's quota.
pub(crate) fn awaits_higher_quota(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.target().is_some_and(|target| m.quota() < target.quota) && (!is_fitted(s, m) || wants_restart(s, m))
}
