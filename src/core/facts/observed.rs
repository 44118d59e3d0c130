//! The observed state of one cluster, read from the cache at one moment. The cache may be stale.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use crate::{
    former::{FormerMember, Ownership},
    ids::{ClusterId, MemberId, MemberName, Uid},
    view::{
        ClusterView, MemberView, MetadataDrift, ObjectState, Owned, PdbState, PodView, Presence, PvcView,
    },
};

/// One EtcdCluster and its objects.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedCluster {
    /// The EtcdCluster. Absent if none has this name and UID.
    pub cluster: Presence<ClusterView>,
    /// The cluster's owned objects, except its members and its PDB.
    pub objects: BTreeMap<Owned, ObjectState>,
    /// The PDB.
    pub pdb: PdbState,
    /// Whether the PDB's status makes the API server refuse the eviction of a Ready Pod.
    pub pdb_refuses: bool,
    /// Where the Services and the PDB differ from `additionalMetadata`.
    pub metadata_drift: Vec<MetadataDrift>,
    /// The EtcdMembers with the cluster's UID as their owner, sorted by name.
    pub members: Vec<ObservedMember>,
    /// Objects with the cluster's name that belong to none of its members, sorted by name.
    pub former: Vec<FormerMember>,
}

impl ObservedCluster {
    /// Whether this cluster has adopted, or may adopt, members of a former EtcdCluster.
    pub fn adopts(&self) -> bool {
        self.former.iter().any(|f| f.data() == Ownership::Orphan)
            || self.members.iter().any(|m| m.member.adopted)
    }
}

/// One EtcdMember with its Pod and PVC.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedMember {
    /// The EtcdMember.
    pub member: MemberView,
    /// The EtcdMember's resourceVersion.
    pub resource_version: String,
    /// Its Pod.
    pub pod: Presence<PodView>,
    /// Its PVC.
    pub pvc: Presence<PvcView>,
    /// Where the Pod and the PVC differ from `additionalMetadata`.
    pub metadata_drift: Vec<MetadataDrift>,
}

/// The port on which every member serves clients.
pub const CLIENT_PORT: u16 = 2379;

/// The port on which every member serves its metrics and probes, without TLS.
pub const METRICS_PORT: u16 = 2381;

/// Where a member can be dialled now, and which IDs must answer there.
///
/// Built from the current objects in each reconcile. An operator that stores addresses ends up knowing only dead endpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The member's name. Only for messages: it is never compared with the name in etcd.
    pub member: MemberName,
    /// The Pod that has this address. Pod IPs are reused, so a channel never outlives its Pod.
    pub pod_uid: Uid,
    /// The Pod's IP and [`CLIENT_PORT`].
    pub address: SocketAddr,
    /// The member's DNS name, which must be a SAN of its certificate. The operator dials an IP, which no certificate lists.
    pub server_name: String,
    /// The IDs that must answer.
    pub expected: Expected,
}

/// The recorded IDs of a member, to compare with those in a response.
///
/// A read compares the IDs that are known. A write is sent only if both are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Expected {
    /// The recorded cluster ID.
    pub cluster_id: Option<ClusterId>,
    /// The member's ID, from its status or from a list.
    pub member_id: Option<MemberId>,
}

impl Endpoint {
    /// The endpoint of a member on [`CLIENT_PORT`].
    pub fn new(
        member: MemberName,
        pod_uid: Uid,
        ip: IpAddr,
        server_name: impl Into<String>,
        expected: Expected,
    ) -> Self {
        let address = SocketAddr::new(ip, CLIENT_PORT);
        Self { member, pod_uid, address, server_name: server_name.into(), expected }
    }
}
