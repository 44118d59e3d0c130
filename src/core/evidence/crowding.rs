//! Which voters share a node, where they could go, and which of them is to move now.

use std::time::Duration;

use crate::{
    nodes::{NodeView, Reach},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
};

/// How long a node must have been free. A drain or a pool upgrade may still move the voter, and an operator that has just started
/// restarts no member.
pub(crate) const PATIENCE: Duration = Duration::from_secs(300);

/// How a voter gets to a free node, cheapest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Way {
    /// Its volume follows its next Pod.
    Restart,
    /// Its data cannot follow, so a successor votes on the free node before the voter leaves.
    Replacement,
}

fn node<'a>(s: &'a ClusterSituation, m: &MemberFacts) -> Option<&'a NodeView> {
    s.nodes.of_members.get(&m.member.uid)
}

/// The number of other voters on this member's node.
pub(crate) fn neighbours(s: &ClusterSituation, m: &MemberFacts) -> usize {
    let Some(own) = node(s, m) else { return 0 };
    let others = s.voters().filter(|other| other.member.stays() && other.member.uid != m.member.uid);
    others.filter(|other| node(s, other).is_some_and(|node| node.name == own.name)).count()
}

/// Whether the operator moves voters of this cluster at all. With fewer than three, a restart would pause the quorum.
fn may_move(s: &ClusterSituation) -> bool {
    let recorded = &s.cluster.recorded;
    s.cluster.is_rolling_update
        && s.voters().count().min(s.cluster.replicas) >= 3
        && recorded.pause().is_none()
        && recorded.volume_replacement.is_none()
}

/// How this member could leave a shared node, and the free nodes that it could go to, without those in `tried`.
pub(crate) fn way(s: &ClusterSituation, m: &MemberFacts, tried: &[String]) -> Option<(Way, Vec<String>)> {
    // On a cordoned node, a Pod that finds no room elsewhere could not come back.
    let can_return = node(s, m).is_some_and(|node| !node.unschedulable && !node.down);
    if s.nodes.free.is_empty() || !may_move(s) || !can_return || !m.member.stays() || neighbours(s, m) == 0 {
        return None;
    }
    let with_volume: &[String] = match s.nodes.volumes.get(&m.member.uid) {
        _ if m.member.memory => &[],
        Some(Reach::Somewhere { free }) => free,
        Some(Reach::Reading | Reach::Nowhere) | None => return None,
    };
    [(Way::Restart, with_volume), (Way::Replacement, &s.nodes.free)].into_iter().find_map(|(way, free)| {
        let untried: Vec<String> = free.iter().filter(|node| !tried.contains(node)).cloned().collect();
        (!untried.is_empty()).then_some((way, untried))
    })
}

/// Whether a node has been free for long enough.
pub(crate) fn has_lasted(s: &ClusterSituation) -> bool {
    s.crowded_since.is_some_and(|since| s.now.since(since) >= PATIENCE)
}

/// How this member is to move. None unless the status names it and its present Pod, so that no move is made twice.
pub(crate) fn due(s: &ClusterSituation, m: &MemberFacts) -> Option<Way> {
    let recorded = s.cluster.recorded.voter_move.as_deref()?;
    let ((name, pod_uid), pod) = (recorded.voter.as_ref()?, m.pod.present()?);
    let is_due = *name == m.member.name && *pod_uid == pod.uid && has_lasted(s);
    let (way, _) = way(s, m, &recorded.tried).filter(|_| is_due && m.probe.serves() && s.takes_writes())?;
    Some(way)
}

/// Whether a successor is to be prepared for this member now.
pub(crate) fn awaits_successor(s: &ClusterSituation, m: &MemberFacts) -> bool {
    due(s, m) == Some(Way::Replacement) && !s.is_outside_window()
}

/// Whether it is not known yet where a volume can be mounted.
pub(crate) fn reads_volumes(s: &ClusterSituation) -> bool {
    s.nodes.volumes.values().any(|reach| *reach == Reach::Reading)
}

/// Whether a voter moves, or is expected to.
pub(crate) fn is_curable(s: &ClusterSituation) -> bool {
    let recorded = s.cluster.recorded.voter_move.as_deref();
    let tried = recorded.map_or(&[][..], |recorded| &recorded.tried);
    let moves =
        |m: &MemberFacts| m.member.permit.as_ref().is_some_and(|permit| permit.reason == Reason::VoterMoves);
    (may_move(s) && reads_volumes(s)) || s.voters().any(|m| moves(m) || way(s, m, tried).is_some())
}
