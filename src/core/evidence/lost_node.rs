//! Whether a member is stranded on a lost node, judged by its Node and its Pod.
//!
//! A lost node looks the same as one that will come back. So for a voter this counts only if the user has set
//! `--replace-lost-node-after`. A learner has no vote and its data is a copy, so it is replaced without that flag.

use std::time::Duration;

use crate::{
    evidence::placement,
    nodes::NodeView,
    situation::{ClusterSituation, MemberFacts},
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
    // Without a record, this is the node for which the volume was provisioned. A network volume may have left it long ago.
    let is_last = m.member.recorded.node.is_some() || !m.member.had_data();
    match node {
        Some(node) if !node.down => false,
        Some(_) if is_last => is_stranded(m) || is_held_by_volume(m),
        _ => is_stranded(m),
    }
}

/// Whether the scheduler has refused a node because of the volume.
fn is_held_by_volume(m: &MemberFacts) -> bool {
    let is_pending = m.pod.present().is_some_and(|pod| pod.ours && !pod.deleting && pod.node.is_none());
    is_pending && matches!(m.trouble(), Some(PodFailure::Unschedulable(why)) if why.volume_node_conflict)
}

/// How long a learner may be stranded. Kubernetes evicts Pods from an unreachable node after the same time, and no other
/// member can join while the learner exists.
const LEARNER: Duration = Duration::from_secs(300);

/// Whether the member's node has been lost long enough for the member to be replaced.
pub(crate) fn is_lost(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let learner = s.list.at(&m.member.peer_url).is_some_and(|listed| listed.is_learner);
    let after = s.lost_node_after.into_iter().chain(learner.then_some(LEARNER)).min();
    let (Some(after), Some(since)) = (after, m.node_lost) else { return false };
    is_on_lost_node(m, placement::node(s, m)) && s.now.since(since) >= after
}
