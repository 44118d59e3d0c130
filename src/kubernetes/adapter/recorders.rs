//! Asks the recorders of a cluster's continuous backups how far they have got.

use etcd_operator_api::EtcdSnapshotSchedule;
use etcd_operator_core::reconcile::Recorded;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;

use super::Kubernetes;
use crate::{controllers::snapshot_schedule::stored_revision, ports::ClusterKey};

impl Kubernetes {
    /// The position of the slowest schedule. A schedule has two recorders while one replaces the other.
    pub(super) async fn ask_recorders(self, key: ClusterKey) -> Recorded {
        let stores = &self.0.stores;
        let mut schedules = stores.of_cluster::<EtcdSnapshotSchedule>(&key.namespace, &key.name);
        schedules.retain(|schedule| schedule.spec.continuous.is_some() && !schedule.spec.suspend);
        let answers = schedules.iter().map(|schedule| async move {
            let pods = stores.owned_by::<Pod>(&**schedule);
            let stored = join_all(pods.iter().map(|pod| stored_revision(pod))).await;
            stored.into_iter().flatten().max().map_or(Recorded::Unknown, Recorded::UpTo)
        });
        join_all(answers).await.into_iter().min().unwrap_or(Recorded::NotNeeded)
    }
}
