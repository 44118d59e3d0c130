//! Classifies the scheduler's message about a Pod that fits no node.

/// The error of a scheduler before Kubernetes 1.31 for a local volume whose Node is deleted.
pub const NO_SUCH_NODE: &str = "nodeinfo not found for node name";

/// For a node that cannot mount the volume: before Kubernetes 1.34, and since.
const OUT_OF_REACH: [&str; 2] =
    ["node(s) had volume node affinity conflict", "node(s) didn't match PersistentVolume's node affinity"];

/// For a tainted node: one of the control plane, or one that is down. Since 1.35 the message does not name the taint.
const TAINTED: &str = "node(s) had untolerated taint";

/// For a node without enough resources.
const FULL: [&str; 2] = ["Insufficient", "Too many pods"];

/// For a node that has the resources, but other Pods that rule this Pod out.
const CONFLICTS: [&str; 4] = ["anti-affinity", "max volume count", "topology spread", "free ports"];

/// Why no node fits a Pod. The scheduler names one cause for each node, so several may hold. None holds for an unknown message.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Unschedulable {
    /// The scheduler's message, only to be shown.
    pub(crate) message: String,
    /// Whether a node lacks resources.
    pub(crate) node_full: bool,
    /// Whether other Pods keep this Pod from a node, by their resources or otherwise.
    pub(crate) no_room: bool,
    /// Whether some node suits this Pod, but the anti-affinity of a Pod there rules it out.
    pub(crate) kept_out: bool,
    /// Whether a PVC is not bound.
    pub(crate) pvc_unbound: bool,
    /// Whether the Pod waits for a new volume, or for the scheduler's cache to show the PVC or its PersistentVolume.
    pub(crate) awaits_provisioning: bool,
    /// Whether any cause is a volume or a PVC. A node's volume limit does not count.
    pub(crate) names_volume: bool,
    /// Whether a node was refused because of the volume. Otherwise the volume may only be waiting for a node with room.
    pub(crate) volume_node_conflict: bool,
    /// Whether no available node can mount the volume.
    pub(crate) no_node_has_volume: bool,
    /// Whether no Node at all can mount the volume. A Node that is not Ready would be named for its taint.
    pub(crate) volume_has_no_node: bool,
}

impl From<&str> for Unschedulable {
    fn from(message: &str) -> Self {
        let has = |words: &str| message.contains(words);
        let node_full = FULL.into_iter().any(has);
        // Before Kubernetes 1.31, the scheduler considers no other node than that of a local volume.
        let is_only_node = has(&format!("available: 1 {TAINTED}")) && !has(", ");
        Self {
            message: message.to_owned(),
            node_full,
            no_room: node_full || CONFLICTS.into_iter().any(has),
            kept_out: has("existing pods anti-affinity"),
            pvc_unbound: has("unbound"),
            awaits_provisioning: has("unbound immediate") || (has("persistentvolume") && has("\" not found")),
            names_volume: message.to_lowercase().split(", ").any(|part| {
                (part.contains("volume") || part.contains("pvc(s)")) && !part.contains("max volume count")
            }),
            volume_node_conflict: is_only_node || has(NO_SUCH_NODE) || OUT_OF_REACH.into_iter().any(has),
            no_node_has_volume: no_node_has_volume(message),
            volume_has_no_node: has(NO_SUCH_NODE) || every_node_lacks_volume(message),
        }
    }
}

/// A full or cordoned node still exists. Any other entry in the scheduler's message may be about the node with the volume.
fn no_node_has_volume(message: &str) -> bool {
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

/// Whether the first cause is the volume, and counts all nodes.
fn every_node_lacks_volume(message: &str) -> bool {
    let counted = message.strip_prefix("0/").and_then(|rest| rest.split_once(" nodes are available: "));
    counted.is_some_and(|(all, reasons)| {
        OUT_OF_REACH.iter().any(|why| reasons.starts_with(&format!("{all} {why}")))
    })
}
