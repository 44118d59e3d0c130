//! A Pod that the quorum needs is restarted only after a dry run of the next Pod. No rollback would help if the API server
//! admitted no Pod at all.

use super::pod::join_instruction;
use crate::{
    action::{MemberAction, MemberDecision},
    ids::MemberName,
    reason::Reason,
    running::is_up_to_date,
    situation::{ClusterSituation, DryRun, MemberFacts, MemberSituation},
};

/// Whether the quorum may depend on this member's next Pod.
pub fn is_needed(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_spare = s.takes_writes()
        && s.cluster.recorded.broken_links.is_empty()
        && s.is_quorum(|other| other.member.name != m.member.name && other.probe.serves());
    s.is_voter(m) && !is_spare
}

/// The other members whose failing Pods are about to be deleted too. They make room for this member only if it fails as well,
/// because it may lose that room to their next Pods.
pub fn failing_pods_to_go(s: &ClusterSituation, m: &MemberFacts) -> Vec<MemberName> {
    let leaves = |m: &MemberFacts| m.trouble().is_some() && m.member.permit.is_some() && !is_up_to_date(m);
    let others = s.members.iter().filter(|other| other.member.name != m.member.name);
    others.filter(|other| leaves(m) && leaves(other)).map(|other| other.member.name.clone()).collect()
}

/// The dry run, or the wait after a refusal. None if the Pod may be restarted.
pub(crate) fn holds(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present().filter(|_| s.needs_dry_run)?;
    match s.facts.dry_run.as_ref().filter(|last| s.now.since(last.at) < DryRun::TTL) {
        Some(last) => last
            .refusal
            .as_ref()
            .map(|_| MemberDecision::Wait { reason: Reason::ObjectRefused, again: DryRun::TTL }),
        None => Some(MemberDecision::Act(MemberAction::DryRunPod {
            pod_uid: pod.uid.clone(),
            generation: s.facts.member.pod_generation,
            instruction: join_instruction(s)?,
            leaving: s.failing_pods_to_go.clone(),
        })),
    }
}

/// The refusal that holds a member's restart back. It ends when the member no longer repeats the dry run.
pub(crate) fn message(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let refusal = m.dry_run.as_ref().filter(|last| last.is_repeated(s.now))?.refusal.as_ref()?;
    Some(format!(
        "member {} is not restarted, because the quorum needs it and its next Pod would be refused: {refusal}",
        m.member.name
    ))
}
