//! Retained volumes: PVCs of members that no cluster uses any more. Works without our CRDs.

use std::fmt::Debug;

use etcd_operator_api::{EtcdCluster, EtcdMember, VolumeRecord, labels, names};
use k8s_openapi::{
    NamespaceResourceScope, api::core::v1::PersistentVolumeClaim,
    apimachinery::pkg::apis::meta::v1::OwnerReference, jiff::Timestamp,
};
use kube::{Api, Resource, ResourceExt as _, api::ListParams, core::PartialObjectMeta};
use serde::{Serialize, de::DeserializeOwned};

use crate::connect::{Kubernetes, list};
use crate::failure::Failure;

/// The state of a retained volume.
#[derive(Serialize, Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// An EtcdCluster of the same name can adopt the volume.
    Retained,
    /// The cluster has continued without the volume, so it is never adopted.
    LeftBehind,
    /// The PVC is being deleted, or the garbage collector is about to delete it with its owners.
    Terminating,
}

/// A retained volume.
#[derive(Serialize, Debug, Clone, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Namespace of the PVC.
    pub namespace: String,
    /// Name of the PVC.
    pub name: String,
    /// Name of the EtcdCluster that the PVC was created for.
    pub cluster: String,
    /// Whether the volume can be adopted.
    pub state: State,
    /// etcd's cluster ID. None on a PVC of an earlier build.
    pub cluster_id: Option<String>,
    /// Version of etcd. None on a PVC of an earlier build.
    pub version: Option<String>,
    /// Its capacity. None until it is bound.
    pub size: Option<String>,
    /// Its StorageClass.
    pub storage_class: Option<String>,
    /// Its PersistentVolume.
    pub persistent_volume: Option<String>,
    /// When the PVC was created.
    pub created: Option<Timestamp>,
}

fn is_used_by(
    claim: &PersistentVolumeClaim,
    members: &[PartialObjectMeta<EtcdMember>],
    clusters: &[PartialObjectMeta<EtcdCluster>],
) -> bool {
    let has_member = members.iter().any(|member| {
        member.metadata.namespace == claim.metadata.namespace
            && names::pvc(&member.name_any()) == claim.name_any()
    });
    let has_cluster = clusters.iter().any(|cluster| {
        cluster.metadata.namespace == claim.metadata.namespace
            && cluster.metadata.name.as_ref() == claim.labels().get(labels::CLUSTER)
    });
    has_member && has_cluster
}

/// The retained volumes of one cluster or of all, in one namespace or in all.
pub(crate) async fn find(
    kubernetes: &Kubernetes,
    namespace: Option<&str>,
    cluster: Option<&str>,
) -> Result<Vec<Volume>, Failure> {
    let of_cluster = cluster
        .filter(|name| names::check_cluster_name(name).is_ok())
        .map(|name| format!("={name}"))
        .unwrap_or_default();
    let ours = format!("{}={},{}{of_cluster}", labels::MANAGED_BY, labels::MANAGED_BY_VALUE, labels::CLUSTER);
    let mut claims: Vec<PersistentVolumeClaim> =
        all(kubernetes, namespace, &ListParams::default().labels(&ours)).await?;
    claims.retain(|claim| {
        cluster.is_none() || claim.labels().get(labels::CLUSTER).map(String::as_str) == cluster
    });
    if claims.is_empty() {
        return Ok(Vec::new());
    }
    // Listed after the PVCs, because an EtcdMember is created before its PVC.
    let read = async |members: ListParams, clusters: ListParams| {
        futures::try_join!(
            all::<PartialObjectMeta<EtcdMember>>(kubernetes, namespace, &members),
            all::<PartialObjectMeta<EtcdCluster>>(kubernetes, namespace, &clusters),
        )
    };
    // Usually the cluster's own objects use every PVC. Only the full lists show that nothing uses one.
    if !of_cluster.is_empty() {
        let own = ListParams::default().labels(&format!("{}{of_cluster}", labels::CLUSTER));
        let (members, clusters) =
            read(own, ListParams::default().fields(&format!("metadata.name{of_cluster}"))).await?;
        if claims.iter().all(|claim| is_used_by(claim, &members, &clusters)) {
            return Ok(Vec::new());
        }
    }
    let (members, clusters) = read(ListParams::default(), ListParams::default()).await?;
    let is_used = |claim: &PersistentVolumeClaim| is_used_by(claim, &members, &clusters);
    let is_deleted_cluster = |owner: &OwnerReference| {
        owner.kind == "EtcdCluster" && clusters.iter().all(|it| it.metadata.uid.as_ref() != Some(&owner.uid))
    };
    let goes = |owner: &OwnerReference| {
        let member = members.iter().find(|it| it.metadata.uid.as_ref() == Some(&owner.uid));
        let member_goes = member.is_none_or(|it| it.owner_references().iter().any(is_deleted_cluster));
        is_deleted_cluster(owner) || (owner.kind == "EtcdMember" && member_goes)
    };
    let unused = claims.iter().filter(|claim| !is_used(claim)).map(|claim| match claim.owner_references() {
        owners @ [_, ..] if owners.iter().all(goes) => Volume { state: State::Terminating, ..volume(claim) },
        _ => volume(claim),
    });
    let mut volumes: Vec<Volume> = unused.collect();
    volumes.sort_by(|a, b| (&a.namespace, &a.cluster, &a.name).cmp(&(&b.namespace, &b.cluster, &b.name)));
    Ok(volumes)
}

/// Lists a kind. A missing CRD counts as no objects.
async fn all<K>(
    kubernetes: &Kubernetes,
    namespace: Option<&str>,
    params: &ListParams,
) -> Result<Vec<K>, Failure>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    let api = namespace.map_or_else(|| Api::all(kubernetes.client.clone()), |name| kubernetes.api(name));
    match list(&api, params).await {
        Err(Failure::NoCrd(_)) => Ok(Vec::new()),
        listed => listed,
    }
}

pub(crate) fn volume(claim: &PersistentVolumeClaim) -> Volume {
    let state = if claim.metadata.deletion_timestamp.is_some() {
        State::Terminating
    } else if claim.annotations().get(labels::LEFT_BEHIND).is_some_and(|value| value == "true") {
        State::LeftBehind
    } else {
        State::Retained
    };
    let (cluster_id, version) = VolumeRecord::of(&claim.metadata).map(|r| (r.cluster_id, r.version)).unzip();
    let spec = claim.spec.clone().unwrap_or_default();
    Volume {
        namespace: claim.namespace().unwrap_or_default(),
        name: claim.name_any(),
        cluster: claim.labels().get(labels::CLUSTER).cloned().unwrap_or_default(),
        state,
        cluster_id,
        version,
        size: claim.status.as_ref().and_then(|s| Some(s.capacity.as_ref()?.get("storage")?.0.clone())),
        storage_class: spec.storage_class_name,
        persistent_volume: spec.volume_name,
        created: claim.creation_timestamp().map(|time| time.0),
    }
}
