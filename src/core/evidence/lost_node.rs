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

/// The scheduler's message for a node that cannot mount the volume: before Kubernetes 1.34, and since.
const OUT_OF_REACH: [&str; 2] =
    ["node(s) had volume node affinity conflict", "node(s) didn't match PersistentVolume's node affinity"];

/// The scheduler's message for a tainted node: one of the control plane, or one that is down. Since 1.35 it does not name
/// the taint.
const TAINTED: &str = "node(s) had untolerated taint";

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
        Some(PodFailure::Unschedulable(message)) => pod.node.is_none() && no_node_has_the_volume(message),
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

/// Whether the scheduler has refused a node because of the volume. Otherwise the volume may only be waiting for a node with room.
fn is_held_by_volume(m: &MemberFacts) -> bool {
    let is_pending = m.pod.present().is_some_and(|pod| pod.ours && !pod.deleting && pod.node.is_none());
    let Some(PodFailure::Unschedulable(message)) = m.trouble() else { return false };
    // Before Kubernetes 1.31, the scheduler considers no other node than that of a local volume.
    let is_only_node = message.contains(&format!("available: 1 {TAINTED}")) && !message.contains(", ");
    let mut signs = OUT_OF_REACH.into_iter().chain([PodFailure::NO_SUCH_NODE]);
    is_pending && (is_only_node || signs.any(|text| message.contains(text)))
}

/// A full or cordoned node still exists. Any other entry in the scheduler's message may be about the node with the volume.
fn no_node_has_the_volume(message: &str) -> bool {
    let Some((_, reasons)) = message.split_once("nodes are available: ") else { return false };
    let mut out_of_reach = false;
    for reason in reasons.trim_end_matches('.').split(", ") {
        let reason = reason.trim_start_matches(|c: char| c.is_ascii_digit()).trim_start();
        if OUT_OF_REACH.contains(&reason) {
            out_of_reach = true;
        } else if !reason.starts_with(TAINTED) {
            return false;
        }
    }
    out_of_reach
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
