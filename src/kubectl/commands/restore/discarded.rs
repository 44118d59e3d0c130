//! Counts the writes that a restore in place discards. A restore needs neither etcd nor the store from here, so either may fail.

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, RestoreTarget};
use etcd_operator_core::{ids::ClusterId, time::Time};
use etcd_operator_kubernetes::convert::time::from_api;
use kube::ResourceExt as _;

use super::{bucket, choice::Choice};
use crate::{
    args::restore::RestoreArgs,
    backups::Backups,
    connect::{Kubernetes, observe},
    progress,
};

/// A restore may be urgent.
const PATIENCE: Duration = Duration::from_secs(5);

/// The number of revisions after the restored one. A transaction is one. None if it is not known.
pub(super) async fn count(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    backups: &Backups,
    choice: &Choice,
    args: &RestoreArgs,
) -> Option<u64> {
    progress::show("counting the writes that the restore discards");
    let status = cluster.status_or_default();
    let current = async {
        let probes = observe(kubernetes, cluster.clone()).await.ok()?.probes;
        probes.into_values().filter_map(|probe| Some(probe.status.ok()?.revision)).max()
    };
    let both = futures::future::join(current, find_restored(kubernetes, cluster, backups, choice, args));
    let (current, restored) = tokio::time::timeout(PATIENCE, both).await.ok()?;
    let (id, revision, time) = restored?;
    // Both a restore and a recovery make the revision jump.
    let is_recovered = status.recovery.is_some_and(|recovery| from_api(&recovery.begun) >= time);
    let is_same = status.cluster_id?.parse().ok() == Some(id) && !is_recovered;
    current?.checked_sub(revision.unsigned_abs()).filter(|_| is_same)
}

/// The cluster ID and the revision of the restored data, and when its snapshot was taken.
async fn find_restored(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    backups: &Backups,
    choice: &Choice,
    args: &RestoreArgs,
) -> Option<(ClusterId, i64, Time)> {
    let stored = backups.stored().into_iter().find(|it| Some(it.object.name_any()) == choice.snapshot);
    let with = |revision: Option<i64>| {
        Some((stored?.artifact.cluster_id.as_ref()?.parse().ok()?, revision?, stored?.time))
    };
    let chosen = match &choice.source.target {
        None => return with(stored?.artifact.revision),
        Some(RestoreTarget { revision: Some(revision), .. }) => return with(Some(*revision)),
        Some(_) => bucket::follow_target(kubernetes, &cluster.namespace()?, choice, args).await?,
    };
    Some((chosen.snapshot.cluster_id?, chosen.revision?, chosen.snapshot.time))
}
