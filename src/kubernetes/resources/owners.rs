//! Decides which objects belong to a cluster or a member, and which owner references they should have.
//!
//! An object with a member's data has two owners, the EtcdMember and the EtcdCluster, so that Kubernetes never deletes it
//! with the EtcdMember alone. A retained object has no owner, and is recognised by its name and labels.

use etcd_operator_api::{EtcdCluster, EtcdMember, StorageMedium, VolumeRecord, WhenDeleted, labels};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt as _;

use crate::{
    client::owner_refs::{controller_uid, is_controlled_by},
    resources::Owner,
};

fn references(meta: &ObjectMeta) -> &[OwnerReference] {
    meta.owner_references.as_deref().unwrap_or_default()
}

fn is_ours(reference: &OwnerReference) -> bool {
    reference.api_version == etcd_operator_api::API_VERSION
        && ["EtcdCluster", "EtcdMember"].contains(&reference.kind.as_str())
}

/// Whether deleting an EtcdCluster or an EtcdMember can cascade to the object.
pub(crate) fn has_owner(meta: &ObjectMeta) -> bool {
    references(meta).iter().any(is_ours)
}

fn label<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.labels.as_ref()?.get(key).map(String::as_str)
}

/// Whether the object has no controller, and no EtcdCluster other than this one among its owners.
pub(crate) fn is_orphan(meta: &ObjectMeta, cluster_uid: Option<&str>) -> bool {
    let foreign =
        |reference: &OwnerReference| is_ours(reference) && Some(reference.uid.as_str()) != cluster_uid;
    controller_uid(meta).is_none() && !references(meta).iter().any(foreign)
}

/// Whether the object has the labels by which the operator watches the objects of this cluster.
pub(crate) fn is_labelled(meta: &ObjectMeta, cluster: &str) -> bool {
    label(meta, labels::MANAGED_BY) == Some(labels::MANAGED_BY_VALUE)
        && label(meta, labels::CLUSTER) == Some(cluster)
}

/// Whether an object with a name that this cluster needs is the cluster's.
pub(crate) fn is_of(meta: &ObjectMeta, name: &str, uid: &str) -> bool {
    is_controlled_by(meta, uid) || (is_orphan(meta, Some(uid)) && is_labelled(meta, name))
}

/// [`is_of`] for an EtcdCluster object.
pub(crate) fn is_of_cluster(meta: &ObjectMeta, cluster: &EtcdCluster) -> bool {
    is_of(meta, &cluster.name_any(), cluster.metadata.uid.as_deref().unwrap_or_default())
}

/// Whether its cluster found this member and did not create it.
pub(crate) fn is_adopted(member: &EtcdMember) -> bool {
    member.annotations().contains_key(labels::ADOPTED)
}

/// Whether the Pod or PVC was made for this EtcdMember, or the member has written its record there.
pub(crate) fn is_claimed(meta: &ObjectMeta, member: &EtcdMember) -> bool {
    let uid = member.metadata.uid.as_deref().unwrap_or_default();
    is_controlled_by(meta, uid) || VolumeRecord::of(meta).is_some_and(|record| record.member_uid == uid)
}

/// Whether a Pod or PVC with this member's name is the member's. A PVC whose owners a person has removed is not: the member runs on
/// it, and the operator neither deletes it nor gives it an owner.
pub(crate) fn is_of_member(meta: &ObjectMeta, member: &EtcdMember) -> bool {
    if is_controlled_by(meta, member.metadata.uid.as_deref().unwrap_or_default()) {
        return true;
    }
    if !is_orphan(meta, controller_uid(&member.metadata)) {
        return false;
    }
    if is_claimed(meta, member) {
        return has_owner(meta) || VolumeRecord::of(meta).is_some_and(|record| record.retain);
    }
    let found = is_adopted(member) && is_labelled(meta, &member.spec.cluster_name) && !is_left_behind(meta);
    found || (has_owner(meta) && !is_left_behind(meta))
}

/// Whether the PVC is marked, so that it is never adopted.
pub(crate) fn is_left_behind(meta: &ObjectMeta) -> bool {
    meta.annotations
        .as_ref()
        .and_then(|all| all.get(labels::LEFT_BEHIND))
        .is_some_and(|value| value == "true")
}

/// Replaces the object's EtcdCluster and EtcdMember owners. Other owners stay.
pub(crate) fn set(meta: &mut ObjectMeta, owners: Vec<OwnerReference>) {
    let has = || references(meta).iter().filter(|reference| is_ours(reference));
    let same = |a: &OwnerReference, b: &OwnerReference| {
        a.uid == b.uid && (a.controller == Some(true)) == (b.controller == Some(true))
    };
    if has().count() == owners.len() && owners.iter().all(|owner| has().any(|other| same(owner, other))) {
        return;
    }
    let others = references(meta).iter().filter(|reference| !is_ours(reference)).cloned();
    let all: Vec<OwnerReference> = owners.into_iter().chain(others).collect();
    meta.owner_references = (!all.is_empty()).then_some(all);
}

/// Argo CD takes an object without an owner for its own if `app.kubernetes.io/instance` is the name of an Application.
pub(crate) const NOT_PRUNED: [(&str, &str); 2] = [
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
];

/// [`set`] for a PVC or a Secret. An object without owners is also protected from Argo CD's pruning.
pub(crate) fn set_or_retain(meta: &mut ObjectMeta, owners: Vec<OwnerReference>) {
    for (key, value) in NOT_PRUNED.into_iter().filter(|_| owners.is_empty()) {
        meta.annotations.get_or_insert_default().entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
    set(meta, owners);
}

/// The owner of a Service, a PDB, a Certificate or an EtcdMember.
pub(crate) fn of_cluster_object(cluster: &EtcdCluster) -> Vec<OwnerReference> {
    Owner::of(cluster).map(|owner| owner.reference).into_iter().collect()
}

/// The owner of a Secret that the operator writes.
pub(crate) fn of_secret(cluster: &EtcdCluster, default: WhenDeleted) -> Vec<OwnerReference> {
    if cluster.spec.storage.retains_secrets(default) { Vec::new() } else { of_cluster_object(cluster) }
}

/// The owners of a member's Pod.
pub(crate) fn of_pod(live: &ObjectMeta, member: &EtcdMember, cluster: &EtcdCluster) -> Vec<OwnerReference> {
    of_member_object(live, member, (member.spec.storage.medium == StorageMedium::Memory).then_some(cluster))
}

/// A seed's PVC has no data until the cluster has formed. If it outlived its member, the operator would adopt an empty volume.
fn has_data(member: &EtcdMember, cluster: &EtcdCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some()) || is_adopted(member)
}

/// Whether a member's PVC should outlive the cluster.
pub(crate) fn retains_pvc(member: &EtcdMember, cluster: &EtcdCluster, default: WhenDeleted) -> bool {
    cluster.spec.storage.retains(default) && has_data(member, cluster)
}

/// The owners of a member's PVC.
pub(crate) fn of_pvc(
    live: &ObjectMeta,
    member: &EtcdMember,
    cluster: &EtcdCluster,
    default: WhenDeleted,
) -> Vec<OwnerReference> {
    // A status that has lost its cluster ID takes no owner away.
    let is_owner = references(live).iter().any(|owner| Some(&owner.uid) == cluster.metadata.uid.as_ref());
    let second = (is_owner || has_data(member, cluster)).then_some(cluster);
    if retains_pvc(member, cluster, default) { Vec::new() } else { of_member_object(live, member, second) }
}

fn of_member_object(
    live: &ObjectMeta,
    member: &EtcdMember,
    cluster: Option<&EtcdCluster>,
) -> Vec<OwnerReference> {
    // The garbage collector removes the reference to a member that is deleted in the foreground. Do not add it again.
    let stays = member.metadata.deletion_timestamp.is_none() || controller_uid(live).is_some();
    let first = Owner::of(member).ok().filter(|_| stays).map(|owner| owner.reference);
    let second = cluster.into_iter().flat_map(of_cluster_object);
    let second = second.map(|owner| OwnerReference { controller: None, block_owner_deletion: None, ..owner });
    first.into_iter().chain(second).collect()
}
