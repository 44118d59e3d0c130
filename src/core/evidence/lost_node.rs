//! Whether a member is stranded on a lost node, judged by its Node and its Pod.
//!
//! A Node that is deleted with the member's volume is evidence. A Node that is not Ready looks the same as one that will come
//! back, so for a voter that counts only if the user has set `--replace-lost-node-after`. A learner has no vote and its data is a
//! copy, so it is replaced whatever that flag says.

use std::time::Duration;

use crate::{
    evidence::placement,
    nodes::{NodeView, Reach},
    scheduler::Unschedulable,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    view::{PodFailure, Presence},
};

/// Whether the Pod alone suggests that the member's node is gone: no available node can mount its volume, or the Pod is stuck
/// terminating and does not answer.
pub fn is_stranded(m: &MemberFacts) -> bool {
    let Presence::Present(pod) = &m.pod else { return false };
    if m.member.memory || !pod.ours {
        return false;
    }
    if pod.deleting {
        return pod.node.is_some() && m.is_down();
    }
    match &pod.trouble {
        Some(PodFailure::Unschedulable(why)) => pod.node.is_none() && why.no_node_has_volume,
        _ => false,
    }
}

/// Whether the member's last Node is deleted or not Ready, and the member cannot run elsewhere. The Pod alone decides if that
/// Node is unknown.
///
/// Also true for a node that is only down for a while. The caller measures the duration.
pub(crate) fn is_on_lost_node(m: &MemberFacts, node: Option<&NodeView>) -> bool {
    match node {
        Some(node) if !node.down => false,
        Some(_) if knows_last_node(m) => is_stranded(m) || is_held_by_volume(m),
        _ => is_stranded(m),
    }
}

/// Without a record, the member's node is the one for which the volume was provisioned. A network volume may have left it long ago.
fn knows_last_node(m: &MemberFacts) -> bool {
    m.member.recorded.node.is_some() || !m.member.had_data()
}

/// Why the scheduler finds no node for the member's Pod.
fn unschedulable(m: &MemberFacts) -> Option<&Unschedulable> {
    match &m.pod.present().filter(|pod| pod.ours && !pod.deleting && pod.node.is_none())?.trouble {
        Some(PodFailure::Unschedulable(why)) => Some(why),
        _ => None,
    }
}

/// Whether the scheduler has refused a node because of the volume.
fn is_held_by_volume(m: &MemberFacts) -> bool {
    unschedulable(m).is_some_and(|why| why.volume_node_conflict)
}

/// Whether the member's Node is deleted, and no other Node can mount its volume. The PersistentVolume tells that. If the operator
/// cannot read it, the scheduler's message must leave no room for a Node that is only full or not Ready.
pub(crate) fn is_deleted_with_volume(
    m: &MemberFacts,
    node: Option<&NodeView>,
    reach: Option<&Reach>,
) -> bool {
    if m.member.memory || m.member.dormant || !m.is_down() || node.is_some_and(|node| !node.deleted) {
        return false;
    }
    if let Some(reach) = reach {
        return *reach == Reach::Nowhere;
    }
    let is_deleted = node.is_some() && knows_last_node(m);
    unschedulable(m)
        .is_some_and(|why| why.volume_has_no_node || (is_deleted && why.volume_node_conflict && !why.no_room))
}

/// How long a Node may be deleted, and a learner stranded. A kubelet that restarts registers its Node again, and Kubernetes evicts
/// Pods from an unreachable node after the same time.
pub const GRACE: Duration = Duration::from_secs(300);

/// Whether the member's node has been lost long enough for the member to be replaced.
pub(crate) fn is_lost(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let (node, reach) = (placement::node(s, m), s.nodes.volumes.get(&m.member.uid));
    let deleted = m.node_deleted.filter(|_| is_deleted_with_volume(m, node, reach));
    let lost = m.node_lost.filter(|_| is_on_lost_node(m, node)).into_iter().chain(deleted).min();
    let has_lasted = |since: Option<Time>, after| since.is_some_and(|since| s.now.since(since) >= after);
    // No other member can join while a learner exists.
    let is_learner = s.list.at(&m.member.peer_url).is_some_and(|listed| listed.is_learner);
    (is_learner && has_lasted(lost, GRACE))
        || match s.lost_node_after {
            None => has_lasted(deleted, GRACE),
            Some(after) => !after.is_zero() && has_lasted(lost, after),
        }
}
