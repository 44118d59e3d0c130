//! Keeps the members that a recovery or a restore continues without from forming a second cluster.

use std::collections::BTreeSet;

use crate::{
    ids::{MemberName, Uid},
    record::{ClusterRecord, Phase, Recovery, RestoreStage},
    view::MemberView,
};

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

/// The members that must have no Pod when the restored etcd of `staged` starts. None if it is not due to start. `record` and
/// `members` must come from live reads.
pub fn before_restored_start(
    record: &ClusterRecord,
    staged: &MemberName,
    members: &[MemberView],
) -> Option<Vec<MemberName>> {
    record.in_place.as_ref().filter(|r| r.stage == RestoreStage::Starting && r.member == *staged)?;
    Some(members.iter().filter(|m| m.name != *staged && m.may_run()).map(|m| m.name.clone()).collect())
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
