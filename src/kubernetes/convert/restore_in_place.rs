//! Converts a restore in place between core and the EtcdCluster, and builds its EtcdMember.

use etcd_operator_api::{
    EtcdCluster, EtcdMember, EtcdSnapshot, ObservedClusterSpec, RestoreInPlace, RestoreInPlacePhase as Phase,
    RestoreInPlaceStatus, RestoreSpec, SnapshotBefore, labels, names,
};
use etcd_operator_core::{
    ids::{ClusterId, MemberName},
    record::{InPlace, RestoreStage},
    spec::RefusedField,
    view::{InPlaceRequest, SnapshotState},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde_json::json;
use sha1::{Digest as _, Sha1};

use crate::resources::revision;
use crate::{
    convert::{
        snapshot,
        time::{from_api, to_api},
    },
    resources::{self, BuildError, NewMember},
};

fn last(cluster: &EtcdCluster) -> Option<&RestoreInPlaceStatus> {
    cluster.status.as_ref()?.restore_in_place.as_ref()
}

fn hash<const N: usize>(text: &str) -> [u8; N] {
    let digest = Sha1::digest(text.as_bytes());
    let mut bytes = digest.iter().copied();
    std::array::from_fn(|_| bytes.next().unwrap_or_default())
}

fn request_id(request: &RestoreInPlace) -> String {
    resources::digest(&json!(request).to_string())
}

fn source_hash(request: &RestoreInPlace) -> String {
    resources::digest(&json!(request.source).to_string())
}

/// What the spec asks for. `snapshot` is the EtcdSnapshot that [`saves`] names, and `is_saving` whether its agent runs.
pub(crate) fn request(
    cluster: &EtcdCluster,
    snapshot: Option<&EtcdSnapshot>,
    is_saving: bool,
    from_member: bool,
) -> Option<Box<InPlaceRequest>> {
    let request = cluster.spec.restore_in_place.as_ref()?;
    // Each restore has another revision, so each gets other names.
    let (uid, before) = (cluster.uid().unwrap_or_default(), last(cluster).map_or(0, |r| r.revision));
    let name = |n: u8| {
        let suffix = names::suffix(hash(&format!("{uid}/{before}/{n}")));
        MemberName(format!("{}-{suffix}", cluster.name_any()))
    };
    let state = snapshot.map_or(SnapshotState::Running(None), snapshot::progress);
    Some(Box::new(InPlaceRequest {
        id: request_id(request),
        made: super::request::made(cluster, crate::client::request_times::RESTORE),
        is_saving,
        replaces: request.cluster_id.parse().ok(),
        source: source_hash(request),
        names: (0..3).map(name).collect(),
        snapshot: (!request.skip_snapshot).then_some(state),
        stop_first: request.stop_first,
        from_member,
    }))
}

/// The name that an EtcdMember would have if the cluster's next restore read its volume.
pub(crate) fn source_member(cluster: &EtcdCluster) -> Option<&str> {
    let source = match is_formed(cluster) {
        true => &cluster.spec.restore_in_place.as_ref()?.source,
        false => &cluster.spec.bootstrap.as_ref()?.restore.as_ref()?.source,
    };
    source.pvc.as_ref()?.claim_name.strip_prefix(&names::pvc(""))
}

fn is_formed(cluster: &EtcdCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some())
}

/// The refusal of a `bootstrap.restore` from the volume of an EtcdMember.
pub(crate) fn refused_source(cluster: &EtcdCluster, from_member: bool) -> Option<RefusedField> {
    let member = source_member(cluster).filter(|_| from_member && !is_formed(cluster))?;
    Some(RefusedField {
        field: "spec.bootstrap.restore.source.pvc".to_owned(),
        why: format!(
            "it is the volume of EtcdMember {member}, whose etcd may write to it. Create the EtcdCluster again from a snapshot, or from a copy of the file on another volume"
        ),
    })
}

/// Name and destination of the EtcdSnapshot that the restore waits for.
pub(crate) fn saves(cluster: &EtcdCluster) -> Option<(String, &SnapshotBefore)> {
    let name = last(cluster).filter(|r| r.phase == Phase::Saving)?.snapshot.clone()?;
    Some((name, cluster.spec.restore_in_place.as_ref()?.snapshot_before.as_ref()?))
}

/// When the data was last replaced.
pub(crate) fn replaced_at(cluster: &EtcdCluster) -> Option<Time> {
    last(cluster)?.replaced_at.clone()
}

/// The request, if it names this cluster's ID.
fn standing(cluster: &EtcdCluster) -> Option<&RestoreInPlace> {
    let id = cluster.status.as_ref()?.cluster_id.as_ref()?.parse::<ClusterId>();
    cluster.spec.restore_in_place.as_ref().filter(|r| r.cluster_id.parse::<ClusterId>() == id)
}

/// When an operator last worked on the request in the spec. None unless that request has expired.
pub(crate) fn expired_at(cluster: &EtcdCluster) -> Option<Time> {
    let (id, record) = (request_id(standing(cluster)?), cluster.status.as_ref()?.restore_request.as_ref()?);
    (record.id == id && record.expired.is_some()).then(|| record.seen_at.clone())
}

/// Whether the spec has a request that may still act.
pub(crate) fn is_pending(cluster: &EtcdCluster) -> bool {
    standing(cluster).is_some() && expired_at(cluster).is_none()
}

/// The name of the staged member, which waits beside the cluster with the restored data.
pub(crate) fn staged(cluster: &EtcdCluster) -> Option<MemberName> {
    recorded(cluster)?.staged().cloned()
}

/// The EtcdMember that gets the snapshot. None if it is not due.
pub(crate) fn member(cluster: &EtcdCluster) -> Option<Result<EtcdMember, BuildError>> {
    let request = cluster.spec.restore_in_place.as_ref()?;
    let r = last(cluster).filter(|r| r.phase == Phase::Preparing && r.source_hash == source_hash(request))?;
    // Use the current spec, even if the old members cannot be updated to it, unless a member has failed with it.
    let observed = cluster.status.as_ref()?.observed.as_ref()?;
    let mut target =
        ObservedClusterSpec { tls: observed.tls.clone(), ..ObservedClusterSpec::from(&cluster.spec) };
    target = revision::unless_paused(cluster, &target).into_owned();
    if let Some(count) = observed.options.as_ref().and_then(|options| options.snapshot_count) {
        target.options.get_or_insert_default().snapshot_count.get_or_insert(count);
    }
    Some(resources::member(cluster, &target, NewMember { name: &r.member, seed: true }).map(|mut member| {
        member.spec.restore = Some(RestoreSpec { source: request.source.clone() });
        member.annotations_mut().insert(labels::RESTORE_REVISION.to_owned(), r.revision.to_string());
        member
    }))
}

/// What the status records.
pub(crate) fn recorded(cluster: &EtcdCluster) -> Option<Box<InPlace>> {
    let status = last(cluster)?;
    Some(Box::new(InPlace {
        // An invalid ID must not hide the record, which keeps members stopped.
        replaces: status.cluster_id.parse().unwrap_or(ClusterId(0)),
        source: status.source_hash.clone(),
        member: status.member.clone().into(),
        stage: match status.phase {
            Phase::Preparing => RestoreStage::Preparing,
            Phase::Saving => RestoreStage::Saving,
            Phase::Fencing => RestoreStage::Fencing,
            Phase::Starting => RestoreStage::Starting,
            Phase::Growing => RestoreStage::Growing,
            Phase::Restored => RestoreStage::Restored,
            Phase::Withdrawing => RestoreStage::Withdrawing,
            Phase::Cancelled => RestoreStage::Cancelled,
        },
        since: from_api(&status.since),
        requested: status.requested_at.as_ref().map(from_api),
        restored: status.restored.clone(),
        revision: u64::try_from(status.revision).unwrap_or_default(),
        snapshot: status.snapshot.clone(),
        replaced: status.replaced.iter().cloned().map(Into::into).collect(),
        replaced_at: status.replaced_at.as_ref().map(from_api),
    }))
}

/// The status of a restore.
pub(crate) fn status(r: &InPlace) -> RestoreInPlaceStatus {
    RestoreInPlaceStatus {
        cluster_id: r.replaces.to_string(),
        source_hash: r.source.clone(),
        member: r.member.to_string(),
        phase: match r.stage {
            RestoreStage::Preparing => Phase::Preparing,
            RestoreStage::Saving => Phase::Saving,
            RestoreStage::Fencing => Phase::Fencing,
            RestoreStage::Starting => Phase::Starting,
            RestoreStage::Growing => Phase::Growing,
            RestoreStage::Restored => Phase::Restored,
            RestoreStage::Withdrawing => Phase::Withdrawing,
            RestoreStage::Cancelled => Phase::Cancelled,
        },
        since: to_api(r.since),
        requested_at: r.requested.map(to_api),
        restored: r.restored.clone(),
        revision: i64::try_from(r.revision).unwrap_or(i64::MAX),
        snapshot: r.snapshot.clone(),
        replaced: r.replaced.iter().map(ToString::to_string).collect(),
        replaced_at: r.replaced_at.map(to_api),
    }
}

#[cfg(test)]
mod tests;
