//! How members move to another StorageClass, to smaller volumes, or to a tmpfs of another size.
//!
//! The edit becomes part of the target only when the data is known to fit, so that a lost member never gets a volume that is
//! too small. If the data outgrows the edit, the target gets the old volumes back. The quota stays until the last is replaced.
//!
//! The cluster gets one extra member, the successor, and an old member is deleted once the successor votes.
//! The deletion comes last because it cannot be undone: a StorageClass that never binds costs only the successor.

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act, delete},
    condition::ReasonMessage,
    disk::{self, MIB},
    etcd::Alarm,
    evidence::volume_drift::{is_to_be_replaced, needs_another_volume, needs_larger_tmpfs},
    ids::MemberName,
    reason::Reason,
    record::VolumeReplacement,
    running::{largest_database, ready},
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Target},
    topics::rollout::{drift, plan},
    view::{PodFailure, PodView, Presence},
};

/// The voters that would have to be replaced.
fn affected<'a>(s: &'a ClusterSituation, wanted: &'a Blueprint) -> impl Iterator<Item = &'a MemberFacts> {
    s.voters().filter(move |m| needs_another_volume(s, m, wanted))
}

/// A database that is too large for the wanted volumes. Sizes are in MiB.
#[derive(Debug, thiserror::Error)]
#[error(
    "no volume is replaced: the database of member {member} takes {file} MiB. With room for a defragmentation and etcd's WAL it needs volumes of {needed}Mi, not {size}Mi. Raise storage.size, or set storage back. Or delete keys, compact (which destroys the history of all keys) and defragment: the change continues when the data fits"
)]
struct Misfit<'a> {
    member: &'a MemberName,
    file: u64,
    needed: u64,
    size: u64,
}

/// None if the data fits on the wanted volumes. The file size counts, not the bytes in use: a successor receives the free pages too.
fn does_not_fit<'a>(s: &'a ClusterSituation, wanted: &Blueprint) -> Option<Misfit<'a>> {
    affected(s, wanted).find(|m| !needs_larger_tmpfs(m, wanted))?;
    let (m, file) = largest_database(s)?;
    // A tenth stays free, or the next writes would raise the alarm NOSPACE.
    let (needed, size) =
        (disk::needed_mib(file.div_ceil(9).saturating_mul(10), wanted.wal), wanted.size? / MIB);
    (size < needed).then(|| Misfit { member: &m.member.name, file: file.div_ceil(MIB), needed, size })
}

fn differ(one: &Blueprint, other: &Blueprint) -> bool {
    (one.size, &one.class) != (other.size, &other.class)
}

/// Whether the volumes of `had` cannot become those of `wanted` in place.
fn is_edit(s: &ClusterSituation, had: &Blueprint, wanted: &Blueprint) -> bool {
    let memory = s.members.iter().any(|m| m.member.memory);
    had.class != wanted.class || wanted.size < had.size || (memory && wanted.size != had.size)
}

/// The settings of the old member with the largest volume.
fn old_volumes<'a>(s: &'a ClusterSituation, wanted: &'a Blueprint) -> Option<&'a Blueprint> {
    affected(s, wanted).map(|m| &m.member.blueprint).max_by_key(|has| has.size)
}

/// The storage before the edit. Adopted members have no recorded target yet.
fn before(s: &ClusterSituation) -> Option<&Blueprint> {
    s.target().or_else(|| old_volumes(s, &s.cluster.blueprint))
}

/// Whether the edit expands a voter's volume, which shows that the data fits. That expansion may end an outage.
fn grows_a_voter(s: &ClusterSituation, had: &Blueprint, wanted: &Blueprint) -> bool {
    let sizes = s.voters().filter_map(|m| m.pvc.present()?.requested);
    had.class == wanted.class && sizes.map(Some).any(|size| size < wanted.size)
}

/// Gives `next` its size and StorageClass. Returns why they differ from the spec. An edit that replaces no voter needs no answer
/// from etcd.
pub(crate) fn apply(s: &ClusterSituation, next: &mut Blueprint) -> Option<ReasonMessage> {
    let (had, wanted) = (before(s)?, next.clone());
    let begins = is_edit(s, had, &wanted);
    let old = old_volumes(s, &wanted).filter(|_| begins || under_way(s).is_some())?;
    let (kept, why) = match does_not_fit(s, &wanted) {
        Some(misfit) => {
            let still_fits = begins && (under_way(s).is_none() || does_not_fit(s, had).is_none());
            (if still_fits { had } else { old }, (Reason::StorageChangeRefused, misfit.to_string()))
        }
        None if begins && !grows_a_voter(s, had, &wanted) && ready(s).is_none_or(|serving| serving == 0) => {
            let message = "the change of storage waits until a voter serves, because the size of the data must be checked first";
            (had, (Reason::StorageChanged, message.into()))
        }
        None => return None,
    };
    (next.size, next.class) = (kept.size, kept.class.clone());
    Some(why)
}

/// Whether the target is about to get other volumes, so that nothing should be done for the current target.
fn target_changes(s: &ClusterSituation) -> bool {
    let mut next = s.cluster.blueprint.clone();
    apply(s, &mut next);
    s.target().is_some_and(|target| differ(target, &next))
}

/// What the next status records beside the target `next`: the accepted edit, until no member is left to replace.
pub(crate) fn record(s: &ClusterSituation, next: &Blueprint) -> Option<VolumeReplacement> {
    let recorded = s.cluster.recorded.volume_replacement.as_ref();
    if recorded.is_none() && !is_edit(s, before(s)?, next) {
        return None;
    }
    // A waiting member may have been admitted already.
    let left = || s.members.iter().chain(&s.waiting).filter(|m| needs_another_volume(s, m, next));
    if let Some(unchanged) = recorded.filter(|recorded| recorded.is_for(next)) {
        // The end of a shrink lowers the quota, so it waits until the size of the data is known.
        let is_measured = !unchanged.smaller || largest_database(s).is_some();
        return (left().next().is_some() || !is_measured).then(|| unchanged.clone());
    }
    // A refused expansion leaves a volume smaller than its member's spec.
    let size = |m: &MemberFacts| m.pvc.present().and_then(|pvc| pvc.requested).or(m.member.blueprint.size);
    let smaller = left().any(|m| size(m) > next.size);
    left().next().and(Some(VolumeReplacement { size: next.size?, class: next.class.clone(), smaller }))
}

/// Whether the last volume of a shrink has been replaced. `record` is the result of [`record`] for `next`.
pub(crate) fn has_shrunk(s: &ClusterSituation, next: &Blueprint, record: Option<&VolumeReplacement>) -> bool {
    record.is_none()
        && s.cluster.recorded.volume_replacement.as_ref().is_some_and(|r| r.smaller && r.is_for(next))
}

fn under_way(s: &ClusterSituation) -> Option<&Blueprint> {
    s.cluster.recorded.volume_replacement.as_ref().and(s.target())
}

fn is_known(s: &ClusterSituation) -> bool {
    s.list.list().is_some() && s.staying().all(|m| m.member.memory || m.pvc != Presence::Unknown)
}

/// The old member to replace next. None if the operator is to replace none now.
///
/// A member that shares a node or a zone with a new member goes last. Until then the scheduler puts each successor where a
/// member has just left, so the spread stays the same. Among the others the leader goes last.
fn next(s: &ClusterSituation) -> Option<&MemberFacts> {
    let wanted =
        under_way(s).filter(|wanted| s.cluster.is_rolling_update && does_not_fit(s, wanted).is_none())?;
    let shares = |m: &MemberFacts, domain: fn(&PodView) -> &Option<String>| {
        let of = |m: &MemberFacts| m.pod.present().and_then(|pod| domain(pod).clone());
        of(m).is_some() && s.voters().any(|new| !is_to_be_replaced(s, new) && of(new) == of(m))
    };
    affected(s, wanted).filter(|m| m.member.stays()).min_by_key(|m| {
        let leads = m.member.recorded.member_id == s.leader();
        (shares(m, |pod| &pod.node), shares(m, |pod| &pod.zone), leads, m.member.created)
    })
}

/// Deletes a successor that has never voted and whose spec has been corrected or reverted since.
pub(crate) fn discard_successor(s: &ClusterSituation) -> Option<ClusterDecision> {
    under_way(s).filter(|_| is_known(s) && !s.has_alarm(Alarm::Corrupt))?;
    // A pause may have interrupted a promotion.
    let is_awake = |target: &&Target| target.replicas > 0 && s.members.iter().all(|m| !m.member.dormant);
    let target = s.cluster.recorded.target.as_ref().filter(is_awake)?;
    let surplus = s.staying().count() > target.replicas;
    // A cluster that lacks a voter keeps a running learner, whatever its volume.
    let outdated = |m: &MemberFacts| match (surplus, m.is_down()) {
        (true, true) => {
            is_to_be_replaced(s, m)
                || drift::differs(s, &s.cluster.recorded.unless_paused(&target.blueprint), m)
        }
        (false, false) => false,
        _ => is_to_be_replaced(s, m),
    };
    let successor = s.staying().find(|m| !s.is_voter(m) && !m.member.recorded.is_voter && outdated(m))?;
    Some(delete(successor, Reason::StorageChanged))
}

/// With one member more than wanted, deletes an old member once all members vote and serve.
pub(crate) fn retire(s: &ClusterSituation) -> Option<ClusterDecision> {
    under_way(s).filter(|_| s.wanted().is_some_and(|n| s.staying().count() == n + 1))?;
    let wait = |wait| Some(ClusterDecision::Wait(wait));
    if target_changes(s) {
        return wait(Wait::InProgress);
    }
    let old = next(s)?;
    if !is_known(s) {
        return wait(Wait::NotKnownYet);
    }
    if let Some(successor) = s.staying().find(|m| !s.is_voter(m)) {
        return Some(plan::beside(s, successor));
    }
    // As in every scale-down, a member that is down goes before one that serves.
    if s.staying().any(MemberFacts::is_down) {
        return None;
    }
    if s.is_leaving() {
        return wait(Wait::MemberLeaving);
    }
    if s.restarting().is_some() {
        return wait(Wait::RollingUpdate);
    }
    let all_serve = s.serving() == s.voters().count();
    if all_serve { Some(delete(old, Reason::StorageChanged)) } else { wait(Wait::MembersUnhealthy) }
}

/// Adds a successor while all wanted members serve. This comes before restarts: the successor gets the rest of the spec too,
/// and an old volume may not work with it, for example with another nodeSelector. Only version changes and TLS transitions
/// come first.
pub(crate) fn add_successor(s: &ClusterSituation) -> Option<ClusterDecision> {
    let recorded = &s.cluster.recorded;
    if target_changes(s) {
        return Some(ClusterDecision::Wait(Wait::InProgress));
    }
    // While the spec is refused, members move only off volumes that the data has outgrown.
    let grows = |target| affected(s, target).any(|m| m.member.blueprint.size < target.size);
    let wanted =
        next(s).and(under_way(s)).filter(|target| !differ(target, &s.cluster.blueprint) || grows(target))?;
    let steps =
        recorded.tls_pass.is_some() || s.staying().any(|m| m.member.blueprint.version != wanted.version);
    let can_wait = s.is_outside_window() && !(grows(wanted) && s.urgent_needs.space);
    if steps || s.restarting().is_some() || s.staged.is_some() || can_wait {
        return None;
    }
    Some(if is_known(s) {
        act(ClusterAction::CreateMember { seed: false })
    } else {
        ClusterDecision::Wait(Wait::NotKnownYet)
    })
}

/// Whether a voter has yet to get its new volume.
pub(crate) fn has_members_left(s: &ClusterSituation) -> bool {
    under_way(s).is_some_and(|wanted| affected(s, wanted).next().is_some())
}

/// Which members are left to replace, and what a successor waits for. None if none is left.
pub(crate) fn message(s: &ClusterSituation) -> Option<String> {
    let wanted = under_way(s)?;
    let left: Vec<&str> = affected(s, wanted).map(|m| m.member.name.as_str()).collect();
    let left = (!left.is_empty()).then(|| left.join(" "))?;
    if !s.cluster.is_rolling_update {
        return Some(format!(
            "these members still have their old volumes: {left}. With OnDelete, delete their EtcdMembers one at a time. Each member and its volume are deleted when its successor votes"
        ));
    }
    let waits = s.staying().find(|m| !s.is_voter(m)).and_then(successor_waits).unwrap_or_default();
    Some(format!("these members get new volumes, and each stays until its successor votes: {left}{waits}"))
}

/// With WaitForFirstConsumer a PVC is also unbound because its Pod has no node, so both causes may be named.
fn successor_waits(m: &MemberFacts) -> Option<String> {
    let (pod, name) = (m.pod.present().filter(|pod| pod.node.is_none())?, &m.member.name);
    let volume = m.pvc.present().filter(|pvc| pvc.capacity.is_none()).map(|pvc| {
        let check = match pvc.class.as_deref() {
            Some("") => "a PersistentVolume without a class is available".to_owned(),
            Some(class) => format!("StorageClass {class} exists and provisions volumes"),
            None => "there is a default StorageClass".to_owned(),
        };
        format!(". PVC data-{name} is not bound. If it stays unbound, see its events and check that {check}")
    });
    let node = matches!(pod.trouble, Some(PodFailure::Unschedulable(_)))
        .then_some(". The successor needs a node beside the other members. To cancel, set storage back");
    Some(format!("{}{}", volume.unwrap_or_default(), node.unwrap_or_default()))
}
