//! Keeps the members that a recovery or a restore continues without from forming a second cluster.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    ids::{MemberName, Uid},
    record::{ClusterRecord, Phase, Recovery, RestoreStage},
    situation::{ClusterSituation, MemberFacts, RecoveryRole},
    view::{MemberView, Presence},
};

/// Whether these members have no Pod and get none: each actor has reported that it is fenced, and no create is in doubt. The cache
/// may still lack a Pod that has just been created, so live reads follow.
pub(super) fn holds<'a>(s: &ClusterSituation, members: impl IntoIterator<Item = &'a MemberFacts>) -> bool {
    let is_stopped =
        |m: &MemberFacts| matches!(m.pod, Presence::Absent) && m.role.is_some_and(RecoveryRole::is_fenced);
    !is_in_doubt(s) && members.into_iter().all(is_stopped)
}

/// Whether a Pod whose create has no known outcome may still appear.
pub(super) fn is_in_doubt(s: &ClusterSituation) -> bool {
    s.now < s.pods_in_doubt_until
}

/// The time until that doubt ends, if a recovery or a restore may wait for it. No watch event marks that moment.
pub(crate) fn due_in(s: &ClusterSituation) -> Option<Duration> {
    let record = &s.cluster.recorded;
    let waits = record.recovery.as_ref().is_some_and(Recovery::is_under_way)
        || record.in_place.as_ref().is_some_and(|r| r.stage.stops_members());
    (waits && is_in_doubt(s)).then(|| s.pods_in_doubt_until.since(s.now))
}

/// The recovery that is about to rewrite this member's data. None if it was cancelled, has gone on, or has another survivor.
pub fn rewriting<'a>(record: &'a ClusterRecord, survivor: &MemberName) -> Option<&'a Recovery> {
    record.recovery.as_ref().filter(|r| r.phase == Phase::Rewriting && r.survivor == *survivor)
}

/// The members that must have no Pod when the survivor's recovery Pod is created. None if that Pod must not be created at
/// all: the recovery is off, or another EtcdMember is not being deleted. `record` and `members` must come from live reads.
pub fn must_have_no_pod(
    record: &ClusterRecord,
    survivor: &MemberName,
    survivor_uid: &Uid,
    members: &[MemberView],
) -> Option<BTreeSet<MemberName>> {
    // A Pod can outlive its EtcdMember.
    let mut names: BTreeSet<MemberName> = rewriting(record, survivor)?.others.iter().cloned().collect();
    // A staged member runs no etcd while any other member has a Pod.
    for other in members.iter().filter(|m| m.uid != *survivor_uid && !is_staged(record, &m.name)) {
        if other.stays() {
            return None;
        }
        names.extend(other.may_run().then(|| other.name.clone()));
    }
    Some(names)
}

/// The members that must have no Pod when the restored etcd of `staged` starts. A waiting member has no data. None if it is not due
/// to start. `record` and `members` must come from live reads.
pub fn before_restored_start(
    record: &ClusterRecord,
    staged: &MemberName,
    members: &[MemberView],
) -> Option<Vec<MemberName>> {
    record.in_place.as_ref().filter(|r| r.stage == RestoreStage::Starting && r.member == *staged)?;
    Some(members.iter().filter(|m| m.name != *staged && !m.waiting).map(|m| m.name.clone()).collect())
}

/// Whether this member's PVC is marked as left behind: the cluster continues without its data, or is about to. The survivor
/// of a recovery runs alone only after the other volumes are marked.
pub fn is_left_behind(record: &ClusterRecord, name: &MemberName) -> bool {
    let by_recovery = record.recovery.as_ref().is_some_and(|r| {
        let fenced = r.phase != Phase::Cancelled && r.others.contains(name);
        fenced || (r.left_behind.contains(name) && r.survivor != *name)
    });
    let by_restore = record.in_place.as_ref().is_some_and(|r| r.replaced.contains(name));
    by_recovery || by_restore || is_staged(record, name)
}

fn is_staged(record: &ClusterRecord, name: &MemberName) -> bool {
    record.in_place.as_ref().is_some_and(|r| r.staged() == Some(name))
}
