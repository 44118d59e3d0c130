//! The snapshot before a version change, as core's decisions see it.

use etcd_operator_api::{EtcdCluster, EtcdSnapshot, SnapshotBefore, names};
use etcd_operator_core::view::{PreUpgradeSnapshot, SnapshotState};
use kube::ResourceExt;

use crate::convert::{restore_in_place, snapshot, time::from_api};

/// Name of the EtcdSnapshot that a change of version waits for.
pub(crate) fn snapshot_name(cluster: &EtcdCluster) -> Option<String> {
    let since = cluster.status.as_ref()?.upgrade_waits_since.as_ref()?;
    Some(names::upgrade_snapshot(&cluster.name_any(), since.0))
}

/// Name and destination of the EtcdSnapshot that the cluster waits for. A restore's snapshot takes priority.
pub(crate) fn awaited(cluster: &EtcdCluster) -> Option<(String, &SnapshotBefore)> {
    restore_in_place::saves(cluster).or_else(|| snapshot_name(cluster).zip(cluster.spec.snapshot_before()))
}

/// The snapshot that comes before the change of version. None if the spec asks for none.
pub(crate) fn view(cluster: &EtcdCluster, snapshot: Option<&EtcdSnapshot>) -> Option<PreUpgradeSnapshot> {
    cluster.spec.snapshot_before()?;
    Some(PreUpgradeSnapshot {
        name: snapshot_name(cluster),
        state: snapshot.map_or(SnapshotState::Running(None), snapshot::progress),
        stored_at: snapshot
            .and_then(|snapshot| snapshot.status.as_ref()?.completed_at.as_ref())
            .map(from_api),
    })
}

#[cfg(test)]
mod tests;
