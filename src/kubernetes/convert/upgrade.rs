//! The snapshot before a version change, as core's decisions see it.

use etcd_operator_api::{EtcdCluster, EtcdSnapshot, SnapshotBefore, names};
use etcd_operator_core::view::{PreUpgradeSnapshot, SnapshotState};
use kube::ResourceExt;

use crate::convert::{restore_in_place, snapshot};

/// Name of the EtcdSnapshot that a change of version waits for.
pub(crate) fn snapshot_name(cluster: &EtcdCluster) -> Option<String> {
    let since = cluster.status.as_ref()?.upgrade_waits_since.as_ref()?;
    Some(names::upgrade_snapshot(&cluster.name_any(), since.0))
}

/// Name and destination of the EtcdSnapshot that the cluster waits for. A restore's snapshot takes priority.
pub(crate) fn awaited(cluster: &EtcdCluster) -> Option<(String, &SnapshotBefore)> {
    restore_in_place::saves(cluster).or_else(|| snapshot_name(cluster).zip(cluster.spec.snapshot_before()))
}

/// The snapshot that comes before the change of version. None if the spec asks for none or changes no version.
pub(crate) fn view(cluster: &EtcdCluster, snapshot: Option<&EtcdSnapshot>) -> Option<PreUpgradeSnapshot> {
    cluster.spec.snapshot_before()?;
    let observed = cluster.status.as_ref()?.observed.as_ref()?;
    (observed.version != cluster.spec.version).then(|| PreUpgradeSnapshot {
        name: snapshot_name(cluster),
        state: snapshot.map_or(SnapshotState::Running(None), snapshot::progress),
    })
}

#[cfg(test)]
mod tests;
