//! Former members: objects that have a cluster's name and do not belong to its EtcdCluster. Candidates for adoption.

use crate::{
    ids::{ClusterId, MemberName},
    time::Time,
    version::EtcdVersion,
};

/// The EtcdMember, the Pod and the PVC of one such member. At least one of them exists.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FormerMember {
    /// Its name.
    pub name: MemberName,
    /// Its EtcdMember.
    pub member: Ownership,
    /// Its Pod.
    pub pod: Ownership,
    /// Its PVC.
    pub pvc: Ownership,
    /// Whether its data is in its Pod's memory.
    pub memory: bool,
    /// Whether its Pod has the label that the client Service selects by.
    pub voter_label: bool,
    /// The cluster ID that its PVC records.
    pub cluster_id: Option<ClusterId>,
    /// The last recovery that its PVC records.
    pub recovered: Option<Time>,
    /// The version that its PVC or its EtcdMember records.
    pub version: Option<EtcdVersion>,
    /// Whether its EtcdMember has the token of this cluster, and is not older than the EtcdCluster.
    pub same_token: bool,
    /// Why the member cannot be adopted.
    pub obstacle: Option<AdoptionBlocker>,
}

/// Whether an object can be adopted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Ownership {
    /// It does not exist.
    Absent,
    /// The object is not being deleted, and has no owner other than this member or this EtcdCluster.
    Orphan,
    /// The object is being deleted, or has another owner. If that owner is gone, the garbage collector deletes it.
    Taken,
}

/// Why a member cannot be adopted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum AdoptionBlocker {
    /// A recovery or a restore has continued without the member.
    LeftBehind,
    /// Its data has peer URLs in this other namespace.
    Namespace(String),
    /// The member has no EtcdMember, no volume record, and a name that the operator does not generate. Its address is
    /// unknown.
    NoRecord,
    /// Its PVC lacks the labels by which the operator watches it. Only the name says that the PVC may be a member's.
    NoLabels,
    /// The spec has `bootstrap.restore` for certain data, and the member is not known to have been restored from that source.
    RestoreSource,
    /// The spec has `storage.medium: Memory`, and the member has a PVC.
    Medium,
}

impl AdoptionBlocker {
    /// Whether it is about the spec of a new cluster. It does not apply once the cluster has formed.
    pub fn is_of_spec(&self) -> bool {
        matches!(self, Self::RestoreSource | Self::Medium)
    }
}

impl FormerMember {
    /// The ownership of the object that holds the data: the PVC, or the Pod of a member in memory.
    pub fn data(&self) -> Ownership {
        if self.memory { self.pod } else { self.pvc }
    }
}
