//! The EtcdPrefixRestore controller. It reconciles like the EtcdSnapshot controller, with another Pod and other messages.

use std::{sync::Arc, time::Duration};

use etcd_operator_api::{
    EtcdCluster, EtcdPrefixRestore, EtcdSnapshotStatus, SnapshotLocation, SnapshotPhase,
};
use etcd_operator_core::{
    kinds::{prefix_restore, snapshot::Cause},
    reason::Reason,
    time::Time,
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::{
    client::error::ApiFailure,
    controllers::{
        runtime::{ControllerContext, Reconciler, Requeue},
        snapshot::{AgentTask, BuildPod},
    },
    resources::{self},
};

/// Reconciles EtcdPrefixRestores.
pub struct PrefixRestoreReconciler(pub ControllerContext);

impl Reconciler for PrefixRestoreReconciler {
    type Object = EtcdPrefixRestore;

    fn context(&self) -> &ControllerContext {
        &self.0
    }

    async fn reconcile(&self, restore: &EtcdPrefixRestore) -> Result<Requeue, ApiFailure> {
        self.0.reconcile_with_agent(restore).await
    }
}

fn phase(restore: &EtcdPrefixRestore) -> Option<SnapshotPhase> {
    restore.status.as_ref()?.phase
}

impl AgentTask for EtcdPrefixRestore {
    const BUILD_POD: BuildPod<Self> = resources::prefix_restore_pod;
    const WRITES_KEYS: bool = true;

    fn explain(&self, cause: &Cause) -> (Reason, String) {
        match cause {
            _ if self.spec.dry_run => prefix_restore::explain_dry_run(cause),
            Cause::NoCluster if phase(self) == Some(SnapshotPhase::Started) => (
                Reason::ClusterNotFound,
                prefix_restore::unfinished("the EtcdCluster was deleted during the restore"),
            ),
            _ => prefix_restore::explain(cause),
        }
    }

    fn current_status(&self) -> Option<&EtcdSnapshotStatus> {
        self.status.as_ref()
    }

    fn expires(&self, cluster: &EtcdCluster) -> Option<Time> {
        resources::prefix_restore_expires(self, cluster, Duration::ZERO)
    }

    fn location(&self) -> Option<&SnapshotLocation> {
        self.spec.source.as_deref()
    }

    fn complete_pod(&self, pod: &mut Pod, context: &ControllerContext) {
        let (namespace, cluster) = (self.namespace().unwrap_or_default(), &self.spec.cluster_ref.name);
        let is_rival = |other: &Arc<Self>| {
            let has_ended = matches!(phase(other), Some(SnapshotPhase::Complete | SnapshotPhase::Failed));
            other.uid() != self.uid() && !other.spec.dry_run && !has_ended
        };
        let has_rival = context.stores.of_cluster::<Self>(&namespace, cluster).iter().any(is_rival);
        resources::fit_prefix_restore_pod(pod, &context.stores.of_cluster(&namespace, cluster), has_rival);
    }
}

#[cfg(test)]
mod tests {
    use etcd_operator_api::{EtcdMember, EtcdSnapshot};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn object<K: DeserializeOwned>(spec: Value) -> K {
        let metadata =
            json!({"namespace": "ns", "name": "db", "uid": "u", "creationTimestamp": "1970-01-01T00:01:00Z"});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    /// The task of its Pod, in a cluster whose member does not have the new limits yet.
    fn given<K: AgentTask>(spec: Value) -> Value {
        let cluster: EtcdCluster = object(json!({"version": "3.6.16", "options": {"maxTxnOps": 500}}));
        let member: EtcdMember = object(json!({"clusterName": "db", "version": "3.6.16", "storage": {},
            "initialCluster": "", "clusterToken": "t", "options": {"maxTxnOps": 16}}));
        let pod = (K::BUILD_POD)(&object::<K>(spec), &cluster, &[Arc::new(member)], "operator:1").unwrap();
        resources::task_of(&json!(pod))
    }

    #[test]
    fn a_spec_cannot_read_the_variables_of_the_pod() {
        let place = json!({"s3": {"endpoint": "https://s3", "bucket": "b", "key": "$(ETCD_PASSWORD)", "credentialsSecretRef": {"name": "s"}}});
        let spec =
            json!({"clusterRef": {"name": "db"}, "prefix": "/a/", "source": place, "destination": place});
        let (save, restore) = (given::<EtcdSnapshot>(spec.clone()), given::<EtcdPrefixRestore>(spec));
        for store in [&save["Snapshot"]["store"], &restore["RestorePrefix"]["source"]["store"]] {
            assert_eq!(store["S3"]["key"], "$(ETCD_PASSWORD)");
        }
    }

    #[test]
    fn the_agent_gets_the_prefix_as_written_the_smallest_limits_and_replace_only_if_asked() {
        let place = json!({"pvc": {"claimName": "c", "subPath": "a.db"}});
        let mut spec =
            json!({"clusterRef": {"name": "db"}, "prefix": "/$(A)/", "source": place, "destination": place});
        assert_eq!(given::<EtcdSnapshot>(spec.clone())["Snapshot"]["content"], json!({"Prefix": "/$(A)/"}));
        let restore = &given::<EtcdPrefixRestore>(spec.clone())["RestorePrefix"];
        assert_eq!(
            json!([restore["prefix"], restore["created"], restore["existing_keys"]]),
            json!(["/$(A)/", 60, "Refuse"])
        );
        // 1Gi less six logs of 64 MiB, which is below the quota.
        assert_eq!(
            json!([restore["limits"]["operations"], restore["limits"]["database"]]),
            json!([16, 671_088_640])
        );
        spec["existingKeys"] = json!("Replace");
        let replace = &given::<EtcdPrefixRestore>(spec)["RestorePrefix"];
        assert_eq!(json!([replace["existing_keys"], replace["expires"]]), json!(["Replace", 660]));
    }

    #[test]
    fn the_agent_learns_that_history_is_never_compacted() {
        let restore: EtcdPrefixRestore = object(
            json!({"clusterRef": {"name": "db"}, "source": {"pvc": {"claimName": "c"}}, "prefix": "/a/"}),
        );
        for (retention, is_kept) in [("0", true), ("0s", true), ("10m", false)] {
            let cluster =
                object(json!({"version": "3.6.16", "options": {"autoCompactionRetention": retention}}));
            let pod = json!(resources::prefix_restore_pod(&restore, &cluster, &[], "i").unwrap());
            assert_eq!(resources::task_of(&pod)["RestorePrefix"]["keeps_history"], is_kept, "{retention}");
        }
    }

    #[test]
    fn a_restore_whose_cluster_is_deleted_says_that_it_may_be_half_done() {
        let mut restore: EtcdPrefixRestore =
            object(json!({"clusterRef": {"name": "db"}, "undo": {"revisions": "7"}}));
        assert!(!restore.explain(&Cause::NoCluster).1.contains("only a part"));
        restore.status.get_or_insert_default().phase = Some(SnapshotPhase::Started);
        assert!(restore.explain(&Cause::NoCluster).1.contains("only a part"));
    }

    #[test]
    fn the_pod_requests_disk_space_for_a_large_snapshot_and_learns_of_another_restore() {
        let restore = object(json!({"clusterRef": {"name": "db"}, "undo": {"revisions": "7"}}));
        let mut snapshot: EtcdSnapshot = object(json!({"clusterRef": {"name": "db"}, "destination": {}}));
        snapshot.status.get_or_insert_default().artifact.get_or_insert_default().unpacked_bytes =
            Some(1 << 30);
        let cluster = object(json!({"version": "3.6.16"}));
        let mut pod = resources::prefix_restore_pod(&restore, &cluster, &[], "i").unwrap();
        resources::fit_prefix_restore_pod(&mut pod, &[Arc::new(snapshot)], true);
        for (resource, limit) in [("memory", json!("10240Mi")), ("ephemeral-storage", json!(null))] {
            let refusal = format!("maximum {resource} usage per Container is 8Gi");
            let again = json!(resources::sized_as_member(pod.clone(), &cluster, &refusal));
            let amounts = &again["spec"]["containers"][0]["resources"];
            assert_eq!(amounts["requests"]["ephemeral-storage"], "3072Mi");
            assert_eq!(amounts["limits"]["ephemeral-storage"], limit);
        }
        let pod = json!(pod);
        assert_eq!(pod["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"], "3072Mi");
        assert_eq!(resources::task_of(&pod)["RestorePrefix"]["keeps_record"], true);
    }

    #[test]
    fn velero_does_not_bring_back_the_pod_of_a_restore() {
        let restore: EtcdPrefixRestore = object(
            json!({"clusterRef": {"name": "db"}, "source": {"pvc": {"claimName": "c"}}, "prefix": "/a/"}),
        );
        let pod = resources::prefix_restore_pod(&restore, &object(json!({"version": "3.6.16"})), &[], "i");
        assert_eq!(pod.unwrap().metadata.labels.unwrap()["velero.io/exclude-from-backup"], "true");
    }
}
