//! Makes sure that a PDB does not count a member's next Pod as evicted.
//!
//! An eviction lists the Pod's name in the PDB's `status.disruptedPods`, until the disruption controller sees the Pod
//! terminate. In a namespace with hundreds of PDBs it handles Pod events seconds late, and finds the next Pod under that name.
//! The PDB then allows no eviction for two minutes. Changes of a PDB are handled at once.

use std::time::Duration;

use etcd_operator_api::{labels, names};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::json;

use super::Kubernetes;
use crate::{access::writer::Target, ports::ClusterKey, resources::owners};

/// Enough for a controller that keeps up, and less than a Pod takes to terminate.
const SYNC_TIME: Duration = Duration::from_millis(250);

impl Kubernetes {
    /// Changes the PDB if it still lists the evicted Pod. A failure costs only time.
    pub(super) async fn resync_pdb(&self, key: &ClusterKey, evicted: &Target) {
        tokio::time::sleep(SYNC_TIME).await;
        let name = names::disruption_budget(&key.name);
        let Some(pdb) = self.0.stores.get::<PodDisruptionBudget>(&key.namespace, &name) else { return };
        let disrupted = pdb.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
        let is_ours = owners::is_of(&pdb.metadata, &key.name, key.uid.as_str());
        if is_ours && disrupted.is_some_and(|pods| pods.contains_key(&evicted.name)) {
            let change = json!({ "metadata": { "annotations": { labels::LAST_EVICTION: evicted.uid } } });
            let _ = self.patch(Failpoint::PatchPdb, &*pdb, change).await;
        }
    }
}
