//! Which voters share a node, where they could go, and which of them is to move now.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    nodes::{NodeView, Reach},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    view::PodFailure,
};

/// How long a node must have been free before a voter restarts. A drain or a pool upgrade may still move the voter, and an operator
/// that has just started restarts no member. A replacement does not wait: no drain can move its voter.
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
    let own = node(s, m).filter(|node| !node.down)?;
    if s.nodes.free.is_empty() || !may_move(s) || !m.member.stays() || neighbours(s, m) == 0 {
        return None;
    }
    let with_volume: &[String] = match s.nodes.volumes.get(&m.member.uid) {
        _ if m.member.memory => &[],
        Some(Reach::Somewhere { free }) => free,
        Some(Reach::Reading | Reach::Nowhere) | None => return None,
    };
    let ways = [(Way::Restart, with_volume), (Way::Replacement, &s.nodes.free)];
    let cheapest = ways.into_iter().find_map(|(way, free)| {
        let untried: Vec<String> = free.iter().filter(|node| !tried.contains(node)).cloned().collect();
        (!untried.is_empty()).then_some((way, untried))
    });
    // On a cordoned node, a Pod that finds no room elsewhere could not come back.
    cheapest.filter(|(way, _)| *way == Way::Replacement || !own.unschedulable)
}

/// Whether a node has been free for long enough to move in this way.
pub(crate) fn has_lasted(s: &ClusterSituation, way: Way) -> bool {
    way == Way::Replacement || s.crowded_since.is_some_and(|since| s.now.since(since) >= PATIENCE)
}

/// How this member is to move. None unless the status names it and its present Pod, so that no move is made twice.
pub(crate) fn due(s: &ClusterSituation, m: &MemberFacts) -> Option<Way> {
    let recorded = s.cluster.recorded.voter_move.as_deref()?;
    let ((name, pod_uid), pod) = (recorded.voter.as_ref()?, m.pod.present()?);
    let is_due = *name == m.member.name && *pod_uid == pod.uid;
    let (way, _) = way(s, m, &recorded.tried).filter(|_| is_due && m.probe.serves() && s.takes_writes())?;
    has_lasted(s, way).then_some(way)
}

/// Whether a drain has evicted this voter from a shared node, and its volume ties it to that node. The PDB keeps the other voter
/// there, so the drain ends only when this voter is replaced. That is a repair: it waits for no window, and needs no record.
pub(crate) fn is_drained(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let Some(own) = node(s, m).filter(|node| node.unschedulable && !node.down) else { return false };
    let is_evicted = m.pod.present().is_none_or(|pod| pod.deleting || pod.node.is_none());
    let is_tied = match (s.nodes.volumes.get(&m.member.uid), m.trouble()) {
        (Some(Reach::Somewhere { free }), _) => free.is_empty(),
        (None, Some(PodFailure::Unschedulable(why))) => why.volume_node_conflict,
        _ => false,
    };
    // A neighbour that leaves has its successor already, but cannot leave while a voter is down.
    let blocks_drain = |other: &MemberFacts| {
        other.member.uid != m.member.uid
            && other.pod.present().is_some_and(|pod| !pod.deleting && pod.node.as_ref() == Some(&own.name))
            && (!s.nodes.free.is_empty() || !other.member.stays())
    };
    is_evicted && is_tied && m.member.stays() && s.is_voter(m) && s.voters().any(blocks_drain)
}

/// Whether this new member's Pod is set up, on a node that takes Pods.
pub(crate) fn is_set_up(s: &ClusterSituation, m: &MemberFacts) -> bool {
    m.member.stays()
        && m.pod.present().is_some_and(|pod| pod.ip.is_some() && pod.trouble.is_none() && !pod.deleting)
        && node(s, m).is_some_and(NodeView::takes_pods)
}

/// Whether this drained voter is to be replaced now: a node is there for a new member, and no other voter would keep that member from
/// joining. The quorum loses nothing, because the voter is down.
pub(crate) fn is_evacuated(s: &ClusterSituation, m: &MemberFacts) -> bool {
    if !is_drained(s, m) || !matches!(m.trouble(), Some(PodFailure::Unschedulable(_))) {
        return false;
    }
    // A member that has not waited gets its Pod only as a learner, and etcd adds none while a voter is down.
    let awaits_add =
        |new: &MemberFacts| new.member.stays() && !s.is_listed(new) && new.pod.present().is_none();
    let usable = s.nodes.of_members.values().filter(|node| node.takes_pods());
    let taken: BTreeSet<&String> = usable.map(|node| &node.name).collect();
    let has_place = s.waiting.iter().chain(&s.members).any(|new| !s.is_voter(new) && is_set_up(s, new))
        || (s.nodes.usable_nodes > taken.len() && s.members.iter().any(awaits_add));
    has_place && s.voters().all(|other| other.probe.serves() || is_drained(s, other))
}

/// Whether a successor is to be prepared for this member now.
pub(crate) fn awaits_successor(s: &ClusterSituation, m: &MemberFacts) -> bool {
    (due(s, m) == Some(Way::Replacement) && !s.is_outside_window()) || is_drained(s, m)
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
