//! The controller that creates the EtcdSnapshot before a version change or a restore in place.
//!
//! The supervisor records in the status since when the change has been waiting, and the snapshot's name is derived from that
//! time. This is a separate controller, so that a failed create blocks nothing else in the cluster.

use etcd_operator_api::{EtcdCluster, EtcdSnapshot};
use etcd_operator_core::reason::Reason;
use etcd_operator_failpoints::Failpoint;
use kube::ResourceExt;

use crate::{
    access::writer::Created,
    client::error::ApiFailure,
    controllers::runtime::{ControllerContext, Reconciler, Requeue},
    convert::{restore_in_place, upgrade::awaited},
    resources,
};

/// Reconciles the EtcdClusters that wait for a snapshot.
pub struct PreUpgradeSnapshotReconciler(pub ControllerContext);

impl Reconciler for PreUpgradeSnapshotReconciler {
    type Object = EtcdCluster;

    fn context(&self) -> &ControllerContext {
        &self.0
    }

    async fn reconcile(&self, cluster: &EtcdCluster) -> Result<Requeue, ApiFailure> {
        let Some((name, before)) = awaited(cluster) else { return Ok(Requeue::Never) };
        let (what, held_back) = match restore_in_place::saves(cluster) {
            Some(_) => ("restore", Reason::RestoreHeldBack),
            None => ("upgrade", Reason::UpgradeHeldBack),
        };
        let paused = cluster.is_reconcile_paused();
        let namespace = cluster.namespace().unwrap_or_default();
        if paused || self.0.stores.get::<EtcdSnapshot>(&namespace, &name).is_some() {
            return Ok(Requeue::OnChange);
        }
        let mut snapshot = resources::upgrade_snapshot(cluster, &name, before)
            .map_err(|error| ApiFailure::Other(error.to_string()))?;
        // The volumes outlive the EtcdCluster, and so must the only way back to the data that they had.
        snapshot.metadata.owner_references.take_if(|_| held_back == Reason::RestoreHeldBack);
        match self.0.writer.create(Failpoint::CreateSnapshot, &snapshot).await {
            Ok(Created::New(_)) => {
                tracing::info!(
                    namespace,
                    cluster = cluster.name_any(),
                    snapshot = name,
                    "created the EtcdSnapshot that the {what} waits for"
                );
                Ok(Requeue::Now)
            }
            // Our snapshot, which the cache will soon show.
            Ok(Created::Exists) => Ok(Requeue::Backoff),
            Err(failure) => {
                let why = match &failure {
                    ApiFailure::NotFound => Some("its kind is not installed. Apply deploy/crds".to_owned()),
                    ApiFailure::Invalid(_) | ApiFailure::Forbidden(_) => Some(failure.to_string()),
                    // Transient.
                    _ => None,
                };
                if let Some(why) = why {
                    let message = format!(
                        "EtcdSnapshot {name} is needed before the {what} and cannot be created: {why}"
                    );
                    self.0.events.publish(cluster, held_back, message);
                }
                Err(failure)
            }
        }
    }
}

#[cfg(test)]
mod tests;
