//! How a member joins etcd: its bootstrap flags, the add as a learner, the promotion, and what its status records.

use std::time::Duration;

use crate::{
    action::{MemberAction, MemberDecision, wait, wait_soon},
    etcd::Probe,
    guard::Change,
    ids::MemberId,
    reason::Reason,
    situation::{MemberSituation, ObservedList, Owner},
    view::{JoinInstruction, MemberView, PodView},
};

/// The time until the first reminder of the kubelet. Each further one waits twice as long.
const FIRST_REMINDER: Duration = Duration::from_secs(2);

/// The bootstrap flags for starting this member now. None if the member may not start.
///
/// Only the seed gets `new`, and only until the cluster ID is recorded. Once a member has answered, it gets `existing` with
/// only itself in the list. etcd ignores that if it has data, and exits if it has none. So an emptied volume can neither
/// form a second cluster nor rejoin under a member ID whose log it has lost.
pub fn instruction(member: &MemberView, cluster_formed: bool) -> Option<JoinInstruction> {
    let alone = || member.peer_url.entries(member.name.as_str());
    if member.had_data() {
        return Some(JoinInstruction::Existing { initial_cluster: alone() });
    }
    match (member.seed, cluster_formed) {
        (true, false) => Some(JoinInstruction::New { initial_cluster: alone() }),
        (true, true) => Some(JoinInstruction::Existing { initial_cluster: alone() }),
        (false, _) if member.waiting => Some(JoinInstruction::Wait),
        (false, _) if member.initial_cluster.is_empty() => None,
        (false, _) => Some(JoinInstruction::Existing { initial_cluster: member.initial_cluster.clone() }),
    }
}

/// Adds a new member to etcd's list, and records the `--initial-cluster` that it starts with.
pub(crate) fn join(s: &MemberSituation) -> Option<MemberDecision> {
    let member = &s.facts.member;
    let listed = s.list.at(&member.peer_url);
    if member.adopted && s.list.list().is_some() && listed.is_none() {
        return Some(wait(Reason::RemovedFromEtcd));
    }
    if member.seed || member.waiting || member.had_data() {
        return None;
    }
    match (&s.list, listed) {
        (ObservedList::Known { list, .. }, Some(_)) => {
            let wanted = list.initial_cluster(&member.name, &member.peer_url);
            if member.initial_cluster == wanted {
                return None;
            }
            // Membership changed before the first start. With the old list, etcd would exit at every start.
            Some(MemberDecision::Act(MemberAction::RecordJoin { initial_cluster: wanted }))
        }
        // The member list is unknown, but the member was added once. It starts with the recorded list, which etcd ignores if
        // it has data. Quorum may depend on this voter.
        (ObservedList::Unknown { .. }, _) if !member.initial_cluster.is_empty() => None,
        // Deleted before it joined: there is nothing to add.
        _ if !member.stays() => Some(wait(Reason::MemberLeaving)),
        _ if member.initial_cluster.is_empty() => {
            Some(MemberDecision::Ask(Change::Add { peer_url: member.peer_url.clone() }))
        }
        _ => Some(wait(Reason::RemovedFromEtcd)),
    }
}

/// A waiting Pod learns of its turn from a downward API file. A busy kubelet sometimes leaves that file stale until its periodic
/// sync, 60 to 90 s later, or until the Pod changes again.
pub(crate) fn remind_kubelet(s: &MemberSituation) -> Option<MemberDecision> {
    let pod = s.facts.pod.present().filter(|pod| pod.instruction != Some(JoinInstruction::Wait))?;
    let count = pod.reminders.filter(|_| s.facts.probe.status().is_none())?.saturating_add(1);
    let due = s.facts.no_progress_since? + FIRST_REMINDER.saturating_mul(2_u32.saturating_pow(count) - 1);
    Some(if s.now < due {
        MemberDecision::Wait { reason: Reason::MemberNotStarted, again: due.since(s.now) }
    } else {
        MemberDecision::Act(MemberAction::RemindKubelet { pod_uid: pod.uid.clone(), count })
    })
}

/// Records the result of the last probe in the member's status.
pub(crate) fn record_answer(s: &MemberSituation) -> Option<MemberDecision> {
    record(s, s.facts.pod.present())
}

/// Like [`record_answer`], for a member that runs in `pod`.
pub(crate) fn record(s: &MemberSituation, pod: Option<&PodView>) -> Option<MemberDecision> {
    let old = &s.facts.member.recorded;
    let Owner::Present { cluster_id, .. } = s.owner else { return None };
    let mut new = old.clone();
    let keeps = s.facts.member.memory && old.member_id.is_some() && old.pod_uid.is_some();
    if let Some(pod) = pod.filter(|p| p.ours && !keeps) {
        new.pod_uid = Some(pod.uid.clone());
    }
    new.node = pod.and_then(|pod| pod.node.clone()).or(new.node);
    match &s.facts.probe {
        // An answer from another cluster or another member says nothing about this member.
        Probe::Answered { status, .. }
            if Some(status.cluster_id) == cluster_id && is_me(old.member_id, status.member_id, s) =>
        {
            new.member_id = Some(status.member_id);
            new.is_voter = !status.is_learner;
            new.ready = s.facts.probe.serves();
            new.version = status.version.or(old.version);
            // The data is where the Pod has it, even if the annotation has changed since.
            let pod = s.facts.pod.present().filter(|pod| pod.ours);
            new.data_dir = pod.and_then(|pod| pod.data_dir.clone()).or(new.data_dir);
        }
        Probe::Answered { .. } => new.ready = false,
        // If only the operator is cut off, the recorded readiness stays.
        Probe::Silent { .. } if s.facts.is_down() => new.ready = false,
        Probe::Silent { .. } | Probe::Unknown { .. } => {}
    }
    // The node alone is not worth a write, unless an evacuation needs it.
    let mut compared = new.clone();
    if !s.records_node {
        compared.node.clone_from(&old.node);
    }
    if compared == *old {
        return None;
    }
    // The Pod's UID alone causes no write either, until the member serves.
    compared.pod_uid.clone_from(&old.pod_uid);
    let only_pod = compared == *old;
    if only_pod && !new.ready { None } else { Some(MemberDecision::Record(new)) }
}

/// A first answer counts only if etcd lists that ID at this member's peer URL, or if the member is the seed. After that the
/// ID never changes.
fn is_me(recorded: Option<MemberId>, answered: MemberId, s: &MemberSituation) -> bool {
    match recorded {
        Some(id) => id == answered,
        None => s.list.at(&s.facts.member.peer_url).map_or(s.facts.member.seed, |m| m.id == answered),
    }
}

/// Asks the guard to promote a learner that answers.
pub(crate) fn promote(s: &MemberSituation) -> Option<MemberDecision> {
    let learns = s.facts.probe.status().is_some_and(|status| status.is_learner) && s.facts.member.stays();
    let peer_url = s.facts.member.peer_url.clone();
    let next = match s.spec_unproved {
        true => wait_soon(Reason::RollingUpdate),
        false => MemberDecision::Ask(Change::Promote { peer_url }),
    };
    learns.then_some(next)
}
