//! The desired record and owners of a member's PVC.

use etcd_operator_api::{EtcdCluster, EtcdClusterStatus, EtcdMember, VolumeRecord, WhenDeleted, labels};
use etcd_operator_core::{ids::ClusterId, record::ClusterRecord, topics::recovery::fencing};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::ResourceExt as _;
use serde_json::json;

use crate::{
    convert::{
        recorded_settings, recovery, restore_in_place,
        time::{from_api, to_api},
    },
    resources::{self, owners},
};

/// The snapshot that the cluster begins with, as its volumes record it.
fn restore_source(cluster: &EtcdCluster) -> Option<String> {
    let restore = cluster.spec.bootstrap.as_ref()?.restore.as_ref()?;
    Some(resources::digest(&json!(restore.source).to_string()))
}

/// Whether `bootstrap.restore` asks for other data than the volume with this record has. The newest data of a cluster is on
/// its volumes, wherever its backups are. A folder that must have a backup may be another cluster's, unless `cluster` says otherwise.
pub(crate) fn asks_for_other_data(cluster: &EtcdCluster, record: Option<&VolumeRecord>) -> bool {
    let Some(restore) = cluster.spec.bootstrap.as_ref().and_then(|it| it.restore.as_ref()) else {
        return false;
    };
    let is_this_cluster = |named: &String| {
        let name = cluster.name_any();
        *named == name
            || *named == format!("{}/{name}", cluster.namespace().unwrap_or_default())
            || record.is_some_and(|record| {
                named.parse().is_ok_and(|id: ClusterId| id.to_string() == record.cluster_id)
            })
    };
    let is_newest = restore
        .source
        .target
        .as_ref()
        .is_some_and(|it| it.latest && it.cluster.as_ref().map_or(it.allow_empty, is_this_cluster));
    !is_newest && restore_source(cluster) != record.and_then(|record| record.restore_source.clone())
}

fn is_staged(member: &EtcdMember, cluster: &EtcdCluster) -> bool {
    restore_in_place::staged(cluster).is_some_and(|name| name.as_str() == member.name_any())
}

/// Converts only the parts of the record that the decision reads, because this runs for each member in each reconcile.
fn is_left_behind(member: &EtcdMember, cluster: &EtcdCluster) -> bool {
    let record = ClusterRecord {
        recovery: cluster.status.as_ref().and_then(|status| status.recovery.as_ref()).map(recovery::recorded),
        in_place: restore_in_place::recorded(cluster),
        ..ClusterRecord::default()
    };
    fencing::is_left_behind(&record, &member.name_any().into())
}

/// A status of an earlier release has `recovery` without `recoveredAt`.
fn last_recovered(status: &EtcdClusterStatus) -> Option<Time> {
    let recovery = status.recovery.as_ref().map(recovery::recorded);
    let recovered = status.recovered_at.as_ref().map(from_api);
    ClusterRecord { recovery, recovered, ..ClusterRecord::default() }.last_recovered().map(to_api)
}

fn record(member: &EtcdMember, cluster: &EtcdCluster) -> Option<VolumeRecord> {
    let recorded =
        cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref()?.parse::<ClusterId>().ok());
    let forms = member.spec.bootstrap
        && !owners::is_adopted(member)
        && (recorded.is_none() || is_staged(member, cluster));
    let id = if forms { ClusterId(resources::seed_cluster_id(member)) } else { recorded? };
    let annotation = |key: &str| member.annotations().get(key).cloned();
    Some(VolumeRecord {
        cluster_id: id.to_string(),
        namespace: member.namespace()?,
        version: member
            .status
            .as_ref()
            .and_then(|status| status.version.clone())
            .unwrap_or_else(|| member.spec.version.clone()),
        recovery: cluster.status.as_ref().and_then(last_recovered),
        member_uid: member.uid()?,
        retain: false,
        restore_source: restore_source(cluster),
        quota_backend_bytes: member.spec.options.as_ref().and_then(|options| options.quota_backend_bytes),
        snapshot_count: member.spec.options.as_ref().and_then(|options| options.snapshot_count),
        tls: member.spec.tls.clone(),
        data_dir: resources::data_dir_subpath(member).map(str::to_owned),
        headless_service: annotation(labels::HEADLESS_SERVICE_NAME),
        peer_host: annotation(labels::PEER_HOST),
        pod_settings: Some(recorded_settings::last_good(member, cluster)),
    })
}

/// The desired metadata of a member's PVC: record, left-behind mark and owners. Until `claim`, an adopted PVC keeps its
/// record and gets no owner.
pub(crate) fn wanted(
    live: &ObjectMeta,
    member: &EtcdMember,
    cluster: &EtcdCluster,
    default: WhenDeleted,
    claim: bool,
) -> ObjectMeta {
    let mut wanted = live.clone();
    let (ours, left_behind) = (owners::is_of_member(live, member), is_left_behind(member, cluster));
    let bound = live.uid.is_some() && resources::data_uid(member) == live.uid.as_deref();
    if live.deletion_timestamp.is_some() || !(ours || bound) {
        return wanted;
    }
    let claimed = claim || owners::is_claimed(live, member) || !owners::is_adopted(member);
    let retain = ours && owners::retains_pvc(member, cluster, default);
    // After a restore has replaced the member, the cluster ID in the status is no longer the member's.
    let kept = VolumeRecord::of(live).filter(|_| left_behind && !claim);
    let record = kept
        .or_else(|| record(member, cluster))
        .filter(|_| claimed)
        .map(|record| VolumeRecord { retain, ..record });
    // Without the record, a PVC that has lost its owners could not be distinguished from one that a user keeps.
    if ours && (record.is_some() || (retain && !claimed)) {
        owners::set_or_retain(&mut wanted, owners::of_pvc(live, member, cluster, default));
    }
    let annotations = wanted.annotations.get_or_insert_default();
    if let Some(record) = record.filter(|record| VolumeRecord::of(live).as_ref() != Some(record)) {
        annotations.insert(labels::MEMBER.to_owned(), json!(record).to_string());
    }
    if left_behind {
        annotations.insert(labels::LEFT_BEHIND.to_owned(), "true".to_owned());
    } else {
        annotations.remove(labels::LEFT_BEHIND);
    }
    wanted.annotations = wanted.annotations.filter(|all| !all.is_empty() || live.annotations.is_some());
    wanted
}
