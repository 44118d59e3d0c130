//! Members whose volumes, sandboxes and images are prepared while another member joins, or before a member is moved. An
//! autoscaler adds a node only for a Pending Pod.
//!
//! A waiting member has no data, etcd does not list it, and no other decision sees it. It is admitted exactly when a member would
//! otherwise be created. It is never updated: one that no longer fits is deleted.

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act, delete, unless_held},
    evidence::{crowding, placement, volume_drift::needs_another_volume},
    lost::lost_volume,
    reason::Reason,
    record::{Phase, Recovery, RestoreStage},
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::drift,
    view::PodFailure,
};

/// The waiting members in the order of their admission.
fn queue(s: &ClusterSituation) -> Vec<&MemberFacts> {
    let mut queue: Vec<&MemberFacts> = s.waiting.iter().filter(|m| m.member.stays()).collect();
    queue.sort_by_key(|m| (m.pod.present().is_none_or(|pod| pod.ip.is_none()), m.member.created));
    queue
}

/// How many members may wait. None may hold the node or the quota that a member ahead of it needs.
fn allowed(s: &ClusterSituation) -> usize {
    let lacks_room = |m: &MemberFacts| match m.trouble() {
        _ if placement::is_retired(s, m) || crowding::is_drained(s, m) => false,
        // A new Pod is also unschedulable until its volume is bound, or an autoscaler has added a node.
        Some(PodFailure::Unschedulable(_)) => s.is_voter(m) || m.is_stalled(),
        _ => m.refused.is_some(),
    };
    let wanted = s.wanted().unwrap_or(0);
    let recovers = s.cluster.recorded.recovery.as_ref().is_some_and(Recovery::is_under_way);
    if let Some(first) = first_of_new_cluster(s) {
        return if lacks_room(first) { 0 } else { wanted.saturating_sub(1) };
    }
    if recovers || s.staged.is_some() || s.members.is_empty() || s.members.iter().any(lacks_room) {
        return 0;
    }
    let members = s.staying().filter(|m| !s.is_replaced(&m.member.name)).count();
    (wanted + usize::from(evacuates(s))).saturating_sub(members)
}

/// The survivor of a recovery or the first member of a restore in place, while it starts to serve. The old Pods are gone by then.
fn first_of_new_cluster(s: &ClusterSituation) -> Option<&MemberFacts> {
    let recorded = &s.cluster.recorded;
    if let Some(staged) = &s.staged {
        let starts = recorded.in_place.as_ref().is_some_and(|r| r.stage == RestoreStage::Starting);
        return (starts && !staged.member.restores).then_some(staged);
    }
    s.member(&recorded.recovery.as_ref().filter(|r| r.phase == Phase::Returning)?.survivor)
}

fn evacuates(s: &ClusterSituation) -> bool {
    s.members.iter().any(|m| placement::is_due(s, m) || crowding::awaits_successor(s, m))
}

/// Deletes a waiting member that is outdated or no longer wanted.
pub(crate) fn discard(s: &ClusterSituation) -> Option<ClusterDecision> {
    queue(s).into_iter().enumerate().find_map(|(place, m)| {
        let differs = |target| drift::differs(s, target, m) || needs_another_volume(s, m, target);
        let why = s
            .revision()
            .as_deref()
            .is_some_and(differs)
            .then_some(Reason::SpecChanged)
            .or_else(|| lost_volume(m));
        // After a drain, its volume may be bound to a node that takes no Pod.
        let is_evicted = m.pod.present().is_some_and(|pod| pod.deleting && !pod.ended)
            || (m.failed_pods.pods > 1 && matches!(m.trouble(), Some(PodFailure::Unschedulable(_))));
        // Until the other member is back on its node, the next Pod would be scheduled there too.
        let shares_node = placement::crowds(s, m)
            .and_then(|other| other.pod.present())
            .is_some_and(|pod| pod.node.is_some() && !pod.deleting && !pod.ended);
        let why = why
            .or(shares_node.then_some(Reason::SingleFailureDomain))
            .or(placement::is_retired(s, m).then_some(Reason::NodeUnschedulable))
            .or(is_evicted.then_some(Reason::PodTerminating));
        Some(delete(m, why.or((place >= allowed(s)).then_some(Reason::ScalingDown))?))
    })
}

/// Creates a waiting member behind one that has its Pod. A restored seed may still change the target.
pub(crate) fn prepare(s: &ClusterSituation, next: &ClusterDecision) -> Option<ClusterDecision> {
    let joins = match s.is_formed() {
        true => (*next == ClusterDecision::Wait(Wait::MemberJoining) || evacuates(s)) && s.has_quorum(),
        false => {
            *next == ClusterDecision::Wait(Wait::WaitingForSeed)
                && s.staying().any(|m| m.member.seed)
                && !s.cluster.restores
        }
    };
    let is_due = match first_of_new_cluster(s) {
        _ if matches!(next, ClusterDecision::Halt { .. }) => false,
        Some(first) => first
            .pod
            .present()
            .is_some_and(|pod| pod.node.is_some() && !pod.is_recovery && pod.restore.is_none()),
        None => joins && s.staying().all(|m| m.pod.present().is_some() || placement::is_retired(s, m)),
    };
    (is_due && s.waiting.len() < allowed(s)).then(|| unless_held(s, ClusterAction::PrepareMember))?
}

/// Gives the cluster one more member.
pub(crate) fn admit_or_create(s: &ClusterSituation) -> ClusterDecision {
    act(queue(s).first().map_or(ClusterAction::CreateMember { seed: false }, |m| {
        ClusterAction::AdmitMember { name: m.member.name.clone(), uid: m.member.uid.clone() }
    }))
}
