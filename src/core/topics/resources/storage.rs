//! Where a member keeps its data: on the recorded PVC and no other, or in the memory of one Pod.

use crate::{
    action::{MemberAction, MemberDecision, delete_pod, wait},
    reason::Reason,
    record::MemberRecord,
    situation::{MemberSituation, ObservedList, Owner},
    view::{Presence, PvcView},
    volume::{is_foreign, is_memory_lost},
};

/// A member with its data in memory gets no second Pod once it may have acknowledged anything. Its Pod is recorded as soon
/// as the Pod is observed.
pub(crate) fn memory(s: &MemberSituation) -> Option<MemberDecision> {
    let member = &s.facts.member;
    if !member.memory {
        return None;
    }
    if is_memory_lost(member, &s.facts.pod, &s.list) {
        return Some(wait(Reason::MemoryLost));
    }
    match &s.facts.pod {
        Presence::Present(pod) if pod.ours && member.recorded.pod_uid.as_ref() != Some(&pod.uid) => {
            let record = MemberRecord { pod_uid: Some(pod.uid.clone()), ..member.recorded.clone() };
            Some(MemberDecision::Record(record))
        }
        // The first Pod is gone. The member may have joined or formed the cluster since the last probe, unless it is a trial.
        Presence::Absent if member.recorded.pod_uid.is_some() && member.trial.is_none() => {
            match (&s.owner, &s.list) {
                (Owner::Present { cluster_id: Some(_), .. }, ObservedList::Unknown { .. }) => {
                    Some(wait(Reason::NotKnownYet))
                }
                (Owner::Present { cluster_id: Some(_), .. }, _) if member.seed => {
                    Some(wait(Reason::MemoryLost))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// The volume that the member may start on. It is recorded before use, and no other is accepted later. None for a member
/// that keeps its data in memory.
#[allow(clippy::result_large_err, reason = "every check returns a decision by value")]
pub(crate) fn volume(s: &MemberSituation) -> Result<Option<&PvcView>, MemberDecision> {
    let recorded = &s.facts.member.recorded;
    if s.facts.member.memory {
        return Ok(None);
    }
    match (&s.facts.pvc, &recorded.pvc_uid) {
        (Presence::Unknown, _) => Err(wait(Reason::NotKnownYet)),
        (Presence::Present(pvc), _) if is_foreign(pvc, recorded) => Err(wait(Reason::ForeignObject)),
        (Presence::Present(pvc), Some(uid)) if pvc.uid != *uid => Err(wait(Reason::VolumeReplaced)),
        (Presence::Present(pvc), _) if pvc.deleting => Err(wait(Reason::VolumeMissing)),
        (Presence::Present(pvc), Some(_)) => Ok(Some(pvc)),
        (Presence::Present(pvc), None) => {
            Err(MemberDecision::Record(MemberRecord { pvc_uid: Some(pvc.uid.clone()), ..recorded.clone() }))
        }
        // A member that has ever had data never gets an empty volume under the same identity.
        (Presence::Absent, Some(_)) => Err(wait(Reason::VolumeMissing)),
        (Presence::Absent, None) if s.facts.member.had_data() => Err(wait(Reason::VolumeMissing)),
        (Presence::Absent, None) => Err(MemberDecision::Act(MemberAction::CreatePvc)),
    }
}

/// The next step if the volume is missing or not usable yet.
pub(crate) fn volume_missing(s: &MemberSituation) -> Option<MemberDecision> {
    volume(s).err().map(|decision| pod_that_waits_for_a_volume(s).unwrap_or(decision))
}

/// Repairs the PVC's labels, without which the watch misses the PVC. A missing Pod is created first.
pub(crate) fn repair_labels(s: &MemberSituation) -> Option<MemberDecision> {
    let podless = matches!(s.facts.pod, Presence::Absent) && !s.facts.member.dormant;
    let pvc = volume(s).ok()?.filter(|pvc| !pvc.labels_correct && !podless)?;
    Some(MemberDecision::Act(MemberAction::PatchPvc { pvc_uid: pvc.uid.clone() }))
}

/// Takes ownership of an adopted PVC once etcd has answered from it as this member of this cluster.
pub(crate) fn claim(s: &MemberSituation) -> Option<MemberDecision> {
    let (pvc, status) = (volume(s).ok()??, s.facts.probe.status()?);
    let ours = matches!(s.owner, Owner::Present { cluster_id: Some(id), .. } if id == status.cluster_id);
    let listed = s.list.at(&s.facts.member.peer_url).is_some_and(|listed| listed.id == status.member_id);
    (pvc.ours && !pvc.claimed && ours && listed)
        .then(|| MemberDecision::Act(MemberAction::ClaimPvc { pvc_uid: pvc.uid.clone() }))
}

/// Expands a PVC that is smaller than the spec says.
pub(crate) fn grow(s: &MemberSituation) -> Option<MemberDecision> {
    let smaller = |pvc: &&PvcView| pvc.requested.is_some() && pvc.requested < s.facts.member.blueprint.size;
    // The API server lets only a bound PVC grow.
    let pvc = volume(s)
        .ok()?
        .filter(smaller)
        .filter(|pvc| pvc.capacity.is_some() && s.facts.cannot_grow.is_none())?;
    Some(MemberDecision::Act(MemberAction::GrowPvc {
        size: s.facts.member.blueprint.size?,
        pvc_uid: pvc.uid.clone(),
    }))
}

/// Deletes an unscheduled Pod while the recorded PVC is missing. The Pod would start on any PVC that later gets that name.
/// Nothing runs in the Pod yet.
fn pod_that_waits_for_a_volume(s: &MemberSituation) -> Option<MemberDecision> {
    s.facts.member.recorded.pvc_uid.as_ref()?;
    let why = match &s.facts.pvc {
        Presence::Unknown => return None,
        Presence::Absent => Reason::VolumeMissing,
        Presence::Present(pvc) if pvc.deleting => Reason::VolumeMissing,
        Presence::Present(_) => Reason::VolumeReplaced,
    };
    let pod = s.facts.pod.present().filter(|p| p.ours && !p.deleting)?;
    let taken = pod.node.is_some() || pod.ip.is_some() || pod.started;
    (!taken).then(|| MemberDecision::Act(delete_pod(pod, why)))
}
