//! Reads a cluster's EtcdDefrags from the cache, and moves clients and snapshots out of the way of a defragmentation.

use etcd_operator_api::{EtcdDefrag, EtcdSnapshot, SnapshotPhase, labels, names};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    ids::MemberName,
    kinds::defrag::DefragQueue,
    reason::Reason,
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use serde_json::json;

use super::Kubernetes;
use crate::{
    access::writer::Target,
    convert::{defrag, helper_pod::agent},
    ports::ClusterKey,
};

impl Kubernetes {
    /// A Service's selector cannot negate, so the other Pods get a label first.
    pub(super) async fn select_all_but(self, key: ClusterKey, member: Option<MemberName>) -> ActionResult {
        let live = self.find::<Service>(&key.namespace, &names::client_service(&key.name));
        let Some(live) = live else {
            return Ok(Outcome::Outdated);
        };
        let label = json!({ labels::SERVES_FOR: member.as_ref().map(MemberName::as_str) });
        if let Some(MemberName(member)) = &member {
            let pods = self.0.stores.of_cluster::<Pod>(&key.namespace, &key.name);
            for pod in
                pods.iter().filter(|pod| pod.labels().contains_key(labels::ROLE) && pod.name_any() != *member)
            {
                if pod.labels().get(labels::SERVES_FOR) != Some(member) {
                    self.patch(Failpoint::PatchPod, &**pod, json!({ "metadata": { "labels": label } }))
                        .await?;
                }
            }
        }
        self.patch(Failpoint::RepairObject, &*live, json!({ "spec": { "selector": label } })).await
    }

    pub(super) async fn delete_snapshot_pod(self, key: ClusterKey, name: String) -> ActionResult {
        let Some(snapshot) = self.0.stores.get::<EtcdSnapshot>(&key.namespace, &name) else {
            return Ok(Outcome::Outdated);
        };
        let pods = self.0.stores.owned_by::<Pod>(&*snapshot);
        let Some(pod) = pods.first() else { return Ok(Outcome::Outdated) };
        self.0.writer.delete::<Pod>(Failpoint::DeletePod, &Target::of(&**pod)?).await?;
        let message = "the snapshot starts over, because it kept a full database from reusing its free pages";
        self.0.events.publish(&*snapshot, Reason::SnapshotRetried, message.to_owned());
        Ok(Outcome::Done)
    }

    pub(super) fn pending_defrags(&self, key: &ClusterKey) -> DefragQueue {
        let (namespace, cluster) = (&key.namespace, &key.name);
        let mut all = self.0.stores.of_cluster::<EtcdDefrag>(namespace, cluster);
        all.retain(|defrag| !defrag::has_ended(defrag) && defrag.metadata.deletion_timestamp.is_none());
        all.sort_by_key(|defrag| (defrag.creation_timestamp(), defrag.name_any()));
        // A snapshot that waits for its first or next attempt is not reading the database, nor is one on a node that is
        // gone.
        let runs = |snapshot: &EtcdSnapshot| {
            let pods = self.0.stores.owned_by::<Pod>(snapshot);
            snapshot.status.as_ref().and_then(|status| status.phase) == Some(SnapshotPhase::Started)
                && pods
                    .iter()
                    .map(|pod| agent(pod, None))
                    .any(|agent| agent.running && agent.deleting.is_none())
        };
        let snapshots = self.0.stores.of_cluster::<EtcdSnapshot>(namespace, cluster);
        DefragQueue {
            defrags: all.iter().map(|defrag| defrag::view(defrag)).collect(),
            snapshot: snapshots.iter().find(|snapshot| runs(snapshot)).map(|snapshot| snapshot.name_any()),
            refused: self.0.stores.refusal(namespace, cluster),
        }
    }
}
