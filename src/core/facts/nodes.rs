//! The Nodes that matter to one cluster.

use std::collections::BTreeMap;

use crate::ids::{MemberName, Uid};

/// The nodes of a cluster's members, and those that could take a new member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodesView {
    /// By the UID of the EtcdMember: the node of its Pod or, while that has none, the node on which it ran last.
    pub of_members: BTreeMap<Uid, NodeView>,
    /// The Ready, schedulable nodes that match the selector, affinity and tolerations of a new Pod. Counted up to `replicas + 1`.
    pub usable_nodes: usize,
    /// Whether no such node matches the target. During a pause, new Pods have other settings.
    pub none_for_target: bool,
    /// The zones of such nodes, counted likewise.
    pub usable_zones: usize,
    /// The newest few of those nodes that have no member. Empty unless members share a node and the spec lets them be spread.
    pub free: Vec<String>,
    /// By the UID of the EtcdMember: where its volume can be mounted. Only for a member that shares a node while another is free,
    /// or whose Node is deleted. No entry if the PersistentVolume cannot be read.
    pub volumes: BTreeMap<Uid, Reach>,
}

/// The nodes that can mount a volume, by the node affinity of its PersistentVolume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    /// The PersistentVolume is being read.
    Reading,
    /// No Node can, Ready or not.
    Nowhere,
    /// Some Node can.
    Somewhere {
        /// Like [`NodesView::free`], of the nodes that can mount the volume.
        free: Vec<String>,
    },
}

/// The node of a member.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NodeView {
    /// Its name.
    pub name: String,
    /// Its label `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
    /// Whether it is cordoned, is deleted, or has a taint that members do not tolerate. Taints for node conditions do not count.
    pub unschedulable: bool,
    /// Whether it is deleted or not Ready.
    pub down: bool,
    /// Whether no Node has this name.
    pub deleted: bool,
}

impl NodeView {
    /// Whether a new Pod can run on it.
    pub(crate) fn takes_pods(&self) -> bool {
        !self.down && !self.unschedulable
    }
}

/// What the scheduler must know about a member that replaces others.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Successor {
    /// The other members that stay.
    pub staying: Vec<MemberName>,
    /// The members that are to leave. Never empty.
    pub leaving: Vec<MemberName>,
    /// Whether its Pod is to stay Pending rather than share a node with a member that stays.
    pub needs_own_node: bool,
}
