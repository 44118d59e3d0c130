//! How members move to another StorageClass, to smaller volumes, or to a tmpfs of another size.
//!
//! The edit becomes part of the target only when the data is known to fit, so that a lost member never gets a volume that is
//! too small. Then the cluster gets one extra member, the successor, and an old member is deleted once the successor votes.
//! The deletion comes last because it cannot be undone: a StorageClass that never binds costs only the successor.

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act, delete},
    condition::ReasonMessage,
    disk::{self, MIB},
    evidence::volume_drift::{is_to_be_replaced, needs_another_volume, needs_larger_tmpfs},
    reason::Reason,
    record::VolumeReplacement,
    running::ready,
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Target},
    topics::rollout::rolling_update,
    view::{PodFailure, PodView, Presence},
};

/// A successor that is unscheduled after this long no longer blocks restarts. Provisioning a volume takes seconds.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(300);

/// The voters that would have to be replaced.
fn affected<'a>(s: &'a ClusterSituation, wanted: &'a Blueprint) -> impl Iterator<Item = &'a MemberFacts> {
    s.voters().filter(move |m| needs_another_volume(s, m, wanted))
}

/// Why the data would not fit on the wanted volumes. The file size counts, not the bytes in use: a successor receives the
/// free pages too.
fn does_not_fit(s: &ClusterSituation, wanted: &Blueprint) -> Option<String> {
    affected(s, wanted).find(|m| !needs_larger_tmpfs(m, wanted))?;
    let files = s.members.iter().filter_map(|m| Some((m, m.probe.status()?.db_size)));
    let (m, file) = files.max_by_key(|(_, file)| *file)?;
    // A tenth stays free, or the next writes would raise the alarm NOSPACE.
    let quota = file.div_ceil(9).saturating_mul(10);
    let (needed, size) = (disk::needed_mib(quota, wanted.wal), wanted.size? / MIB);
    let (short, raise) = if size < needed {
        let message = format!(
            "With room for a defragmentation and etcd's WAL it needs volumes of {needed}Mi, not {size}Mi"
        );
        (message, "storage.size")
    } else if wanted.quota < quota && wanted.quota < m.member.blueprint.quota {
        let message =
            format!("It needs a quota of {} MiB, not {} MiB", quota.div_ceil(MIB), wanted.quota / MIB);
        (message, "options.quotaBackendBytes")
    } else {
        return None;
    };
    Some(format!(
        "no volume is replaced: the database of member {} takes {} MiB. {short}. Raise {raise}, or set storage and any lowered quota back. Or delete keys, compact (which destroys the history of all keys) and defragment: the change continues when the data fits",
        m.member.name,
        file.div_ceil(MIB),
    ))
}

/// The pending edit of `storage`, if it can be accepted beside `target`. An edit that replaces no voter needs no answer from
/// etcd.
fn acceptable(s: &ClusterSituation, target: Option<&Target>) -> Option<VolumeReplacement> {
    // While something else holds the spec back, the size check would go stale.
    target.filter(|target| target.template == s.cluster.template)?;
    let wanted = s.cluster.storage_edit.as_deref()?;
    let replaces = affected(s, wanted).next().is_some();
    if replaces && (ready(s).is_none_or(|serving| serving == 0) || does_not_fit(s, wanted).is_some()) {
        return None;
    }
    // A refused expansion leaves a volume smaller than its member's spec.
    let size = |m: &MemberFacts| m.pvc.present().and_then(|pvc| pvc.requested).or(m.member.blueprint.size);
    let smaller = affected(s, wanted).any(|m| size(m) > wanted.size);
    Some(VolumeReplacement { size: wanted.size?, class: wanted.class.clone(), smaller })
}

/// Whether an edit was accepted, and the next status makes it the target.
fn is_about_to_begin(s: &ClusterSituation) -> bool {
    let recorded = &s.cluster.recorded;
    let both = recorded.volume_replacement.as_ref().zip(recorded.target.as_ref());
    both.is_some_and(|(r, target)| r.is_for(&s.cluster.blueprint) && !r.is_for(&target.blueprint))
}

/// Whether the target is about to get other volumes, so that nothing should be done for the current target.
fn target_changes(s: &ClusterSituation) -> bool {
    is_about_to_begin(s) || acceptable(s, s.cluster.recorded.target.as_ref()).is_some()
}

/// What the next status records beside `target`: the accepted edit, until no member is left to replace.
pub(crate) fn record(s: &ClusterSituation, target: Option<&Target>) -> Option<VolumeReplacement> {
    let (recorded, target) = match (acceptable(s, target), &s.cluster.recorded.volume_replacement) {
        (Some(accepted), _) => return Some(accepted),
        (None, recorded) => (recorded.clone()?, &target?.blueprint),
    };
    if is_about_to_begin(s) {
        return Some(recorded);
    }
    // Follow a size that has grown since, so that going back to the accepted size is checked again.
    let size = target.size?;
    s.members.iter().any(|m| is_to_be_replaced(s, m)).then_some(VolumeReplacement { size, ..recorded })
}

/// The message while the data does not fit or cannot be measured. The data may also have grown since the edit was accepted.
pub(crate) fn refused(s: &ClusterSituation) -> Option<ReasonMessage> {
    if s.cluster.storage_edit.is_some() && ready(s) == Some(0) {
        let message = "the change of storage waits until a voter serves, because the size of the data must be checked first";
        return Some((Reason::StorageChanged, message.into()));
    }
    let wanted = s.cluster.storage_edit.as_deref().or_else(|| under_way(s))?;
    Some((Reason::StorageChangeRefused, does_not_fit(s, wanted)?))
}

fn under_way(s: &ClusterSituation) -> Option<&Blueprint> {
    let recorded = &s.cluster.recorded;
    recorded.volume_replacement.as_ref().and(recorded.target.as_ref()).map(|target| &target.blueprint)
}

fn is_known(s: &ClusterSituation) -> bool {
    s.list.list().is_some() && s.staying().all(|m| m.member.memory || m.pvc != Presence::Unknown)
}

fn all_serve(s: &ClusterSituation) -> bool {
    s.voters().all(|m| m.probe.serves())
}

/// The old member to replace next. None if the operator is to replace none now.
///
/// A member that shares a node or a zone with a new member goes last. Until then the scheduler puts each successor where a
/// member has just left, so the spread stays the same. Among the others the leader goes last.
fn next(s: &ClusterSituation) -> Option<&MemberFacts> {
    let wanted = under_way(s).filter(|wanted| s.cluster.rolls && does_not_fit(s, wanted).is_none())?;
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
    under_way(s).filter(|_| is_known(s) && !s.has_alarm("CORRUPT"))?;
    let target = s.cluster.recorded.target.as_ref()?;
    let surplus = s.staying().count() > target.replicas;
    // A cluster that lacks a voter keeps a running learner, whatever its volume.
    let outdated = |m: &MemberFacts| match (surplus, m.is_down()) {
        (true, true) => is_to_be_replaced(s, m) || rolling_update::differs(s, target, m),
        (false, false) => false,
        _ => is_to_be_replaced(s, m),
    };
    let successor = s.staying().find(|m| !s.is_voter(m) && !m.member.recorded.is_voter && outdated(m))?;
    Some(delete(successor, Reason::StorageChanged))
}

/// With one member more than wanted, deletes an old member once all members vote and serve.
pub(crate) fn retire(s: &ClusterSituation) -> Option<ClusterDecision> {
    let old = next(s).filter(|_| s.wanted().is_some_and(|n| n > 0 && s.staying().count() == n + 1))?;
    let wait = |wait| Some(ClusterDecision::Wait(wait));
    if target_changes(s) {
        return wait(Wait::InProgress);
    }
    if !is_known(s) {
        return wait(Wait::NotKnownYet);
    }
    if let Some(successor) = s.staying().find(|m| !s.is_voter(m)) {
        // A restart may bring new certificates, or remove the anti-affinity by which the old Pods keep the successor out.
        let unplaced = |pod: &PodView| pod.node.is_none() && s.now.since(pod.created) >= SCHEDULING_TIMEOUT;
        let rolls = successor.pod.present().is_some_and(unplaced) && all_serve(s) && !s.is_leaving();
        return rolls.then(|| rolling_update::roll(s)).flatten().or(wait(Wait::MemberJoining));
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
    if all_serve(s) { Some(delete(old, Reason::StorageChanged)) } else { wait(Wait::MembersUnhealthy) }
}

/// Adds a successor while all wanted members serve. This comes before restarts: the successor gets the rest of the spec too,
/// and an old volume may not work with it, for example with another nodeSelector. Only version changes and TLS transitions
/// come first.
pub(crate) fn add_successor(s: &ClusterSituation) -> Option<ClusterDecision> {
    let recorded = &s.cluster.recorded;
    if target_changes(s) {
        return Some(ClusterDecision::Wait(Wait::InProgress));
    }
    let wanted = next(s).and(under_way(s)).filter(|_| s.cluster.storage_edit.is_none())?;
    let steps =
        recorded.tls_pass.is_some() || s.staying().any(|m| m.member.blueprint.version != wanted.version);
    if steps || s.restarting().is_some() || s.staged.is_some() {
        return None;
    }
    Some(if is_known(s) {
        act(ClusterAction::CreateMember { seed: false })
    } else {
        ClusterDecision::Wait(Wait::NotKnownYet)
    })
}

/// Which members are left to replace, and what a successor waits for. None if none is left.
pub(crate) fn message(s: &ClusterSituation) -> Option<String> {
    let wanted = under_way(s)?;
    let left: Vec<&str> = affected(s, wanted).map(|m| m.member.name.as_str()).collect();
    let left = (!left.is_empty()).then(|| left.join(" "))?;
    if !s.cluster.rolls {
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
