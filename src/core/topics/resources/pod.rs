//! A member's Pod: when it is created and deleted, and which labels and annotations it has.

use std::time::Duration;

use crate::{
    action::{MemberAction, MemberDecision, delete_pod, kill_pod, wait, wait_soon},
    etcd::Probe,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts, MemberSituation, ObservedList},
    time::timeouts,
    topics::membership::join::instruction,
    view::{JoinInstruction, PodFailure, PodView, Presence},
};

/// Deletes the Pod of a dormant member.
pub(crate) fn stop(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present().filter(|pod| pod.ours && !pod.deleting)?;
    (s.facts.member.dormant && s.scales_to_zero).then(|| delete(pod, Reason::Paused))
}

/// Keeps a dormant member without a Pod.
pub(crate) fn pause(s: &MemberSituation) -> Option<MemberDecision> {
    let there = matches!(s.facts.pod, Presence::Present(_));
    if !s.facts.member.dormant || (there && !s.scales_to_zero) {
        return None;
    }
    Some(match &s.facts.pod {
        Presence::Unknown => wait(Reason::NotKnownYet),
        Presence::Present(pod) if pod.ours => wait(Reason::PodTerminating),
        // The pause came in the middle of a restart. The next Pod has the current spec anyway.
        Presence::Absent if s.facts.member.permit.is_some() => MemberDecision::Act(MemberAction::ClearPermit),
        Presence::Absent | Presence::Present(_) => wait(Reason::Paused),
    })
}

pub(super) fn join_instruction(s: &MemberSituation) -> Option<JoinInstruction> {
    // Restored data is a cluster already. With `new`, etcd would form an empty cluster with the same ID if the data is gone.
    let restored = s.from_snapshot && !s.facts.member.restores;
    instruction(&s.facts.member, s.is_formed() || restored)
}

fn delete(pod: &PodView, why: Reason) -> MemberDecision {
    MemberDecision::Act(delete_pod(pod, why))
}

/// Creates the Pod if it is missing.
pub(crate) fn create(s: &MemberSituation) -> Option<MemberDecision> {
    let Some(instruction) = join_instruction(s) else { return Some(wait(Reason::NotKnownYet)) };
    Some(match &s.facts.pod {
        Presence::Present(_) => return None,
        Presence::Unknown => wait(Reason::NotKnownYet),
        Presence::Absent if !s.facts.member.stays() && not_asked_yet(s) => wait_soon(Reason::NotKnownYet),
        // Back off, so that a node that rejects every Pod is not flooded.
        Presence::Absent if s.now < s.facts.failed_pods.until => {
            MemberDecision::Wait { reason: Reason::PodEnded, again: s.facts.failed_pods.until.since(s.now) }
        }
        Presence::Absent => {
            let pvc = s.facts.pvc.present().filter(|_| !s.facts.member.memory);
            let pvc_uid = pvc.map(|pvc| pvc.uid.clone());
            MemberDecision::Act(MemberAction::CreatePod {
                instruction,
                pvc_uid,
                successor: s.successor.clone(),
                voter_label: s.starts_labelled && s.pdb_covers_label,
                budget: s.budget,
            })
        }
    })
}

/// Whether a voter's next Pod matches the client Service from its creation, because only such a Pod gets the readiness gate of a load
/// balancer. The gate also delays clients inside Kubernetes, so they must have another member.
pub fn starts_labelled(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let serves = |other: &MemberFacts| {
        other.member.name != m.member.name && other.pod.present().is_some_and(PodView::is_ready_voter)
    };
    s.cluster.client_service_keeps_selector && m.member.stays() && s.is_voter(m) && s.voters().any(serves)
}

/// A leaving member that has lost its Pod is started again only if it is needed: etcd lists it, or no member list could be
/// read for a whole pass of the guard. Right after the operator starts there is no list yet, and the Pod may be gone because
/// etcd has already removed the member.
fn not_asked_yet(s: &MemberSituation) -> bool {
    matches!(s.list, ObservedList::Unknown { since } if s.now.since(since) < timeouts::GUARD_RECONCILE)
}

/// Handles a Pod that is foreign, terminating or terminated.
pub(crate) fn replace(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present()?;
    if pod.deleting {
        return Some(wait(Reason::PodTerminating));
    }
    if !pod.ours {
        return Some(wait(Reason::ForeignObject));
    }
    // Its work is done, or it was created too late.
    if pod.is_recovery {
        return Some(MemberDecision::Act(kill_pod(pod, Reason::Recovering)));
    }
    pod.ended.then(|| delete(pod, Reason::PodEnded))
}

/// Repairs the Pod's join instruction, voter label and selector labels.
pub(crate) fn reconcile_metadata(s: &MemberSituation) -> Option<MemberDecision> {
    let (pod, instruction) = (s.facts.pod.present()?, join_instruction(s)?);
    let voter_label = voter_label(s, pod);
    let right = pod.instruction.as_ref() == Some(&instruction)
        && pod.voter_label == voter_label
        && pod.labels_correct;
    let pod_uid = pod.uid.clone();
    (!right).then_some(MemberDecision::Act(MemberAction::PatchPod { pod_uid, instruction, voter_label }))
}

/// Whether the Pod should have the label `role=voter`. The label follows the role that the member reports, once the cluster
/// ID is recorded. Before that no write may be acknowledged, because the operator could not recognise the cluster again.
/// While the member does not answer, the label stays as it is, except that a recorded voter with a Ready Pod gets it: then
/// only the operator cannot reach the member. The label is not added before the PDB covers it.
fn voter_label(s: &MemberSituation, pod: &PodView) -> bool {
    // An adopted Pod keeps its label until etcd has confirmed the member's role.
    if s.facts.member.adopted && (!s.is_formed() || s.facts.member.recorded.member_id.is_none()) {
        return pod.voter_label;
    }
    let votes = match &s.facts.probe {
        Probe::Answered { status, .. } => {
            let itself = s.facts.member.recorded.member_id == Some(status.member_id);
            !status.is_learner && itself && (pod.voter_label || s.pdb_covers_label)
        }
        Probe::Silent { .. } | Probe::Unknown { .. } => {
            let serves = pod.ready && s.facts.member.recorded.is_voter && s.pdb_covers_label;
            pod.voter_label || serves
        }
    };
    s.is_formed() && votes && !s.is_released
}

/// Waits until the member can be probed.
pub(crate) fn wait_for_start(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present()?;
    if s.facts.member.waiting {
        return Some(wait(Reason::WaitingToJoin));
    }
    if pod.ip.is_none() {
        // The Pod watch triggers the next reconcile.
        return Some(wait(pod.trouble.as_ref().map_or(Reason::MemberNotStarted, PodFailure::reason)));
    }
    (!s.is_formed()).then(|| wait(Reason::WaitingForSeed))
}

/// Waits until the member is a serving voter with the voter label.
pub(crate) fn wait_for_service(s: &MemberSituation) -> Option<MemberDecision> {
    match &s.facts.probe {
        // The label follows as soon as the PDB covers it. The PDB watch triggers that.
        probe if probe.serves() => {
            let labelled = s.facts.pod.present().is_some_and(|pod| pod.voter_label);
            (!labelled).then(|| wait(Reason::InProgress))
        }
        Probe::Answered { .. } => Some(wait_soon(Reason::AwaitingQuorum)),
        _ if s.facts.member.recorded.member_id.is_none() => Some(wait(Reason::MemberNotStarted)),
        Probe::Silent { .. } | Probe::Unknown { .. } => {
            Some(MemberDecision::Wait { reason: Reason::MembersUnhealthy, again: Duration::from_secs(2) })
        }
    }
}
