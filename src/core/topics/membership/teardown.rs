//! The steps that remove a member: from etcd first, then its Pod, then its PVC, then the finalizer of its EtcdMember.
//! `removal_check.rs` decides when they may begin, and `resources/shutdown.rs` whether the Pod goes first.

use crate::{
    action::{MemberAction, MemberDecision, delete_pod, wait},
    guard::Change,
    reason::Reason,
    record::MemberRecord,
    situation::{MemberSituation, RemovalCheck, Shutdown},
    topics::membership::join::instruction,
    view::Presence,
    volume::{is_foreign, is_volume_doomed},
};

/// If the EtcdCluster is gone, the member is released without a call to etcd. Its Pod goes first: a foreign finalizer may
/// hold the EtcdMember for long, and the Pod would serve behind the client Service of a new cluster with the same name.
pub(crate) fn release_orphan(s: &MemberSituation) -> MemberDecision {
    if s.facts.member.stays() || !s.facts.member.finalizer {
        return wait(Reason::ClusterGone);
    }
    MemberDecision::Act(match &s.facts.pod {
        Presence::Present(pod) if pod.ours && !pod.deleting => delete_pod(pod, Reason::ClusterGone),
        _ => MemberAction::Release,
    })
}

/// The finalizer is removed, so nothing is left to do.
pub(crate) fn released(s: &MemberSituation) -> Option<MemberDecision> {
    (!s.facts.member.stays() && !s.facts.member.finalizer).then(|| wait(Reason::MemberLeaving))
}

/// The order makes sure that a volume is never released while etcd still counts on it.
pub(crate) fn leave(s: &MemberSituation) -> Option<MemberDecision> {
    let member = &s.facts.member;
    if member.stays() || s.departure != RemovalCheck::Go {
        return None;
    }
    if s.is_formed() && !s.removed {
        let remove = Change::Remove { peer_url: member.peer_url.clone(), id: member.recorded.member_id };
        return Some(unlabel(s).unwrap_or(MemberDecision::Ask(remove)));
    }
    // Recorded before the Pod is deleted. After a quorum loss, the operator could not otherwise tell that this member is
    // unfit for a recovery.
    if s.is_formed() && member.recorded.is_voter {
        let record = MemberRecord { is_voter: false, ready: false, ..member.recorded.clone() };
        return Some(MemberDecision::Record(record));
    }
    // The volume of a seed holds no data before the cluster has formed.
    let replaced = is_volume_doomed(&s.facts.pvc, &member.recorded) && (s.is_formed() || member.adopted);
    let action = match (&s.facts.pod, &s.facts.pvc) {
        (Presence::Unknown, _) | (_, Presence::Unknown) => return Some(wait(Reason::NotKnownYet)),
        (Presence::Present(pod), _) if pod.ours && pod.deleting => return Some(wait(Reason::PodTerminating)),
        (Presence::Present(pod), _) if pod.ours => delete_pod(pod, Reason::MemberLeaving),
        (_, Presence::Present(pvc)) if pvc.deleting || is_foreign(pvc, &member.recorded) => {
            MemberAction::Release
        }
        (_, Presence::Present(pvc)) if pvc.ours && pvc.claimed && !replaced => {
            MemberAction::DeletePvc { pvc_uid: pvc.uid.clone() }
        }
        // A user retains the PVC or has created it, or its content is unconfirmed.
        (_, Presence::Present(pvc)) if !pvc.left_behind => {
            MemberAction::LeavePvcBehind { pvc_uid: pvc.uid.clone() }
        }
        _ => MemberAction::Release,
    };
    Some(MemberDecision::Act(action))
}

/// Removes the voter label before the member is removed from etcd. Otherwise the PDB would count a Pod that no longer votes,
/// and allow the eviction of another voter.
///
/// One of two voters keeps the label. The PDB allows no eviction anyway, and without it a drain could evict the member while the
/// quorum needs it.
fn unlabel(s: &MemberSituation) -> Option<MemberDecision> {
    if s.shutdown == Shutdown::KeepLabel || s.list.list().is_some_and(|list| list.voters().count() == 2) {
        return None;
    }
    let pod = s.facts.pod.present().filter(|pod| pod.ours && !pod.deleting && pod.voter_label)?;
    let instruction = instruction(&s.facts.member, true).or_else(|| pod.instruction.clone())?;
    Some(MemberDecision::Act(MemberAction::PatchPod {
        pod_uid: pod.uid.clone(),
        instruction,
        voter_label: false,
    }))
}
