//! What an EtcdMember does next: its PVC, its Pod, its membership in etcd, its voter label and its removal.
//!
//! The lists are in order of priority: the first check that has something to do, or to wait for, decides. Each reconcile
//! makes one decision, and the next starts from a fresh view.

use crate::{
    action::{MemberAction, MemberDecision, wait},
    reason::{Class, Reason},
    record::MemberRecord,
    situation::{MemberSituation, Owner},
    topics::{
        leadership,
        membership::{join, teardown},
        recovery::{from_snapshot, quorum_loss, restore_in_place},
        resources::{pod, restart, shutdown, storage},
        tls::{repair, transition},
    },
    view::{MetadataDrift, Owned, Presence},
};

type Check = fn(&MemberSituation) -> Option<MemberDecision>;

/// The checks for every member whose EtcdCluster exists.
const OWNED: &[Check] = &[
    halted,
    repair::restart,
    restore_in_place::member,
    quorum_loss::member,
    teardown::released,
    shutdown::decide,
    teardown::leave,
];

/// The checks for a member that is to run.
const LIVING: &[Check] = &[
    // A probe result is worth recording even while the volume or the Pod has a problem.
    join::record_answer,
    pod::stop,
    storage::volume_missing,
    storage::repair_labels,
    // Before any wait for health: a full volume may be the cause.
    storage::grow,
    pod::pause,
    storage::memory,
    join::join,
    pod::create,
    from_snapshot::fill,
    pod::replace,
    pod::reconcile_metadata,
    storage::claim,
    restart::decide,
    pod::wait_for_start,
    join::remind_kubelet,
    join::promote,
    pod::wait_for_service,
    transition::update_urls,
];

/// The checks for a member of a halted cluster. They only replace a lost Pod.
const KEPT: &[Check] = &[
    pod::stop,
    storage::volume_missing,
    pod::pause,
    storage::memory,
    pod::create,
    pod::replace,
    pod::reconcile_metadata,
];

/// What the member does next. Labels and annotations that nothing relies on are repaired only when there is nothing else to
/// do, because another controller may keep rewriting them.
pub fn decide(s: &MemberSituation) -> MemberDecision {
    let decision = next(s);
    if serves_no_more(s, &decision) {
        return MemberDecision::Record(MemberRecord { ready: false, ..s.facts.member.recorded.clone() });
    }
    let idle = matches!(decision, MemberDecision::Wait { .. } | MemberDecision::Settled);
    let acts = matches!(s.owner, Owner::Present { halt_reason: None, .. });
    if let Some(transfer) = leadership::ask(s, &decision).filter(|_| acts) {
        return transfer;
    }
    // A user may delete a halted cluster and apply it again, so its PVCs must lose their owners.
    let may_repair = |drift: &&MetadataDrift| acts || (drift.object == Owned::Pvc && is_kept(s));
    let drift = s.facts.metadata_drift.iter().find(may_repair).filter(|_| idle);
    drift.map_or(decision, |drift| MemberDecision::Act(MemberAction::RepairMetadata(drift.object)))
}

fn next(s: &MemberSituation) -> MemberDecision {
    let answer = |checks: &[Check]| checks.iter().find_map(|check| check(s));
    match &s.owner {
        Owner::Unknown => wait(Reason::NotKnownYet),
        Owner::Gone => teardown::release_orphan(s),
        Owner::Present { .. } => answer(OWNED).or_else(|| answer(LIVING)).unwrap_or(MemberDecision::Settled),
    }
}

/// The cluster is halted, but probe results are still recorded. If the set of members is certain, lost Pods are replaced
/// too. Otherwise a mistake in the spec would cost the quorum after a few evictions.
fn halted(s: &MemberSituation) -> Option<MemberDecision> {
    let Owner::Present { halt_reason: Some(reason), .. } = s.owner else { return None };
    let keep = || KEPT.iter().filter(|_| is_kept(s)).find_map(|check| check(s));
    // Outdated CRDs may drop a part of the record each time, and a new Pod would then never get its voter label.
    let first = (reason == Reason::CrdsOutdated).then(keep).flatten();
    let first = first.filter(|decision| matches!(decision, MemberDecision::Act(_)));
    Some(first.or_else(|| join::record(s, None)).or_else(keep).unwrap_or(wait(reason)))
}

/// Whether the cluster is halted, and this member certainly belongs to it.
fn is_kept(s: &MemberSituation) -> bool {
    let known = s.recovery.is_none() && s.is_formed() && s.facts.member.stays() && s.facts.member.had_data();
    known
        && matches!(s.owner, Owner::Present { halt_reason: Some(reason), .. } if reason.is(Class::ReplacesPods))
}

/// Whether the status still says Ready though there is no Pod, and no new Pod follows. Nothing else would correct the
/// status then.
fn serves_no_more(s: &MemberSituation, next: &MemberDecision) -> bool {
    let no_pod_comes = match next {
        MemberDecision::Wait { .. } | MemberDecision::Ask(_) => true,
        MemberDecision::Act(MemberAction::CreatePod { .. }) => s.facts.refused.is_some(),
        MemberDecision::Act(_) | MemberDecision::Record(_) | MemberDecision::Settled => false,
    };
    let owned = matches!(s.owner, Owner::Present { .. });
    no_pod_comes && owned && s.facts.member.recorded.ready && matches!(s.facts.pod, Presence::Absent)
}
