//! The EtcdSnapshot controller. It creates and deletes the agent's Pod and writes the status, as core decides. The Pod takes
//! the snapshot.

use std::sync::Arc;

use etcd_operator_api::{
    EtcdCluster, EtcdMember, EtcdSnapshot, EtcdSnapshotStatus, SnapshotLocation, SnapshotPhase, conditions,
    labels,
};
use etcd_operator_core::{
    kinds::snapshot::{Cause, ClusterState, SnapshotDecision, SnapshotView, explain, next},
    reason::Reason,
    time::Time,
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::json;

use crate::{
    access::writer::{Created, Target},
    cache::Stored,
    client::{
        error::ApiFailure,
        patch::{diff, diff_of},
    },
    controllers::runtime::{ControllerContext, Reconciler, Requeue},
    convert::{
        helper_pod::{agent, last_termination},
        observed::cluster_state,
        snapshot::status,
        time::to_api,
    },
    resources::{self, BuildError},
};

/// Reconciles EtcdSnapshots.
pub struct SnapshotReconciler(pub ControllerContext);

impl Reconciler for SnapshotReconciler {
    type Object = EtcdSnapshot;

    fn context(&self) -> &ControllerContext {
        &self.0
    }

    async fn reconcile(&self, snapshot: &EtcdSnapshot) -> Result<Requeue, ApiFailure> {
        self.0.reconcile_with_agent(snapshot).await
    }
}

/// A kind for which the agent runs once in a Pod, to copy data between a cluster and a file.
pub(crate) trait AgentTask: Stored {
    const BUILD_POD: BuildPod<Self>;
    /// Whether the agent writes to etcd.
    const WRITES_KEYS: bool = false;

    /// The reason and message of the Ready condition.
    fn explain(&self, cause: &Cause) -> (Reason, String);

    fn cluster(&self) -> &str {
        self.cluster_name().unwrap_or_default()
    }

    fn current_status(&self) -> Option<&EtcdSnapshotStatus>;

    /// See [`SnapshotView::expires`].
    fn expires(&self, _: &EtcdCluster) -> Option<Time> {
        None
    }

    /// What the status records of the cluster's spec.
    fn record(&self, _: &EtcdCluster) -> Option<serde_json::Value> {
        None
    }

    /// Where the file is or will be. None if there is none.
    fn location(&self) -> Option<&SnapshotLocation>;

    /// Adds to its Pod what depends on other objects.
    fn complete_pod(&self, _: &mut Pod, _: &ControllerContext) {}
}

/// Builds the agent's Pod from the task, its cluster, the cluster's members and the operator's image.
pub(crate) type BuildPod<K> = fn(&K, &EtcdCluster, &[Arc<EtcdMember>], &str) -> Result<Pod, BuildError>;

impl AgentTask for EtcdSnapshot {
    const BUILD_POD: BuildPod<Self> = resources::snapshot_pod;

    fn explain(&self, cause: &Cause) -> (Reason, String) {
        explain(cause)
    }

    fn current_status(&self) -> Option<&EtcdSnapshotStatus> {
        self.status.as_ref()
    }

    fn record(&self, cluster: &EtcdCluster) -> Option<serde_json::Value> {
        cluster.protected_spec().record().filter(|_| self.spec.prefix.is_none())
    }

    fn location(&self) -> Option<&SnapshotLocation> {
        Some(&self.spec.destination)
    }
}

impl ControllerContext {
    pub(crate) async fn reconcile_with_agent<K: AgentTask>(
        &self,
        snapshot: &K,
    ) -> Result<Requeue, ApiFailure> {
        // Includes a terminating Pod: its agent may write until the Pod is gone.
        let pod = self.stores.owned_by::<Pod>(snapshot).into_iter().next();
        let (now, mut view) = (self.now(), self.view(snapshot, pod.as_deref()));
        if self.stores.is_divided() && matches!(next(&view, now), SnapshotDecision::CreatePod) {
            view.into_member = self.is_on_volume_of_member(snapshot).await?;
        }
        match next(&view, now) {
            SnapshotDecision::Done => Ok(Requeue::Never),
            SnapshotDecision::SetStatus(cause) => {
                if let Some((pod, agent)) = pod.as_deref().zip(view.pod.as_ref()) {
                    self.set_cluster_label(snapshot, pod, agent.tries_cluster_label()).await?;
                }
                let requeue = self.set_phase(snapshot, pod.as_deref(), &cause.or_expired(&view, now)).await?;
                let due = view.pod.as_ref().and_then(|pod| pod.due(now)).into_iter();
                let due = due.chain(view.expires.filter(|at| *at > now)).min();
                Ok(if due.is_some() && requeue == Requeue::OnChange {
                    Requeue::at(due, now)
                } else {
                    requeue
                })
            }
            SnapshotDecision::CreatePod if self.record_spec(snapshot).await? => Ok(Requeue::Now),
            SnapshotDecision::CreatePod => match self.create_pod(snapshot).await {
                Err(ApiFailure::Forbidden(why) | ApiFailure::Invalid(why)) => {
                    self.set_phase(snapshot, None, &Cause::PodRefused(why).or_expired(&view, now)).await?;
                    Ok(Requeue::Backoff)
                }
                other => other,
            },
            SnapshotDecision::DeletePod => match &pod {
                Some(pod) => self.delete_helper(pod).await,
                None => Ok(Requeue::OnChange),
            },
        }
    }

    fn view<K: AgentTask>(&self, snapshot: &K, pod: Option<&Pod>) -> SnapshotView {
        let namespace = snapshot.namespace().unwrap_or_default();
        let cluster = self.stores.get::<EtcdCluster>(&namespace, snapshot.cluster());
        let phase = snapshot.current_status().and_then(|status| status.phase);
        SnapshotView {
            ended: matches!(phase, Some(SnapshotPhase::Complete | SnapshotPhase::Failed)),
            cluster: cluster.as_deref().map_or(ClusterState::Absent, cluster_state),
            pod: pod.map(|pod| agent(pod, cluster.as_deref())),
            image_known: self.image.is_some(),
            writes_keys: K::WRITES_KEYS,
            expires: cluster.as_deref().and_then(|cluster| snapshot.expires(cluster)),
            from_backup: snapshot.labels().contains_key(labels::VELERO_RESTORE),
            // The cache holds only the PVCs of members.
            into_member: snapshot.location().and_then(|location| location.pvc.as_ref()).is_some_and(|pvc| {
                self.stores.get::<PersistentVolumeClaim>(&namespace, &pvc.claim_name).is_some()
            }),
        }
    }

    async fn set_cluster_label(
        &self,
        task: &impl AgentTask,
        pod: &Pod,
        wanted: bool,
    ) -> Result<(), ApiFailure> {
        let is_harmless = || {
            let cluster =
                self.stores.get::<EtcdCluster>(&task.namespace().unwrap_or_default(), task.cluster());
            cluster.is_some_and(|cluster| !resources::would_repel_members(pod, &cluster))
        };
        let wanted = wanted && is_harmless();
        if wanted == pod.labels().contains_key(labels::CLUSTER) {
            return Ok(());
        }
        let change = json!({ "metadata": { "labels": { labels::CLUSTER: wanted.then(|| task.cluster()) } } });
        match self.writer.patch::<Pod>(Failpoint::PatchPod, &Target::of(pod)?, change).await {
            // The status matters more.
            Ok(_) | Err(ApiFailure::Forbidden(_) | ApiFailure::Invalid(_)) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Asks the API server, because the cache lacks the PVCs of other shards.
    async fn is_on_volume_of_member(&self, snapshot: &impl AgentTask) -> Result<bool, ApiFailure> {
        let Some(pvc) = snapshot.location().and_then(|location| location.pvc.as_ref()) else {
            return Ok(false);
        };
        let namespace = snapshot.namespace().unwrap_or_default();
        let live = self.reader.get::<PersistentVolumeClaim>(&namespace, &pvc.claim_name).await?;
        let manager = live.as_ref().and_then(|live| live.labels().get(labels::MANAGED_BY));
        Ok(manager.is_some_and(|manager| manager == labels::MANAGED_BY_VALUE))
    }

    /// Records the spec that the next Pod gets. Returns whether the status has changed. An older CRD drops the field, which
    /// must not stop the snapshot.
    async fn record_spec<K: AgentTask>(&self, task: &K) -> Result<bool, ApiFailure> {
        let namespace = task.namespace().unwrap_or_default();
        let Some(cluster) = self.stores.get::<EtcdCluster>(&namespace, task.cluster()) else {
            return Ok(false);
        };
        let record =
            |task: &K| json!({"clusterSpec": task.current_status().and_then(|it| it.cluster_spec.as_ref())});
        let Some(patch) = diff(&record(task), &json!({"clusterSpec": task.record(&cluster)})) else {
            return Ok(false);
        };
        self.patch_status(task, patch).await?;
        Ok(self.stores.get::<K>(&namespace, &task.name_any()).is_some_and(|now| record(&now) != record(task)))
    }

    async fn create_pod<K: AgentTask>(&self, snapshot: &K) -> Result<Requeue, ApiFailure> {
        let namespace = snapshot.namespace().unwrap_or_default();
        let cluster = self.stores.get::<EtcdCluster>(&namespace, snapshot.cluster());
        // The cluster may have been replaced since the decision, and the agent needs its cluster ID.
        let cluster = cluster.filter(|cluster| cluster_state(cluster) == ClusterState::Formed);
        let (Some(cluster), Some(image)) = (cluster, &self.image) else { return Ok(Requeue::Now) };
        let members = self.stores.owned_by::<EtcdMember>(&*cluster);
        let pod = (K::BUILD_POD)(snapshot, &cluster, &members, image);
        let mut pod = pod.map_err(|error| ApiFailure::Other(error.to_string()))?;
        snapshot.complete_pod(&mut pod, self);
        let name = pod.name_any();
        match self.create_helper(pod, &cluster).await? {
            Created::New(_) => Ok(Requeue::Now),
            // Either our Pod, which the cache will soon show, or a foreign Pod.
            Created::Exists => Err(ApiFailure::name_taken("Pod", &name)),
        }
    }

    async fn set_phase<K: AgentTask>(
        &self,
        snapshot: &K,
        pod: Option<&Pod>,
        cause: &Cause,
    ) -> Result<Requeue, ApiFailure> {
        let (phase, (reason, message)) = (cause.phase(), snapshot.explain(cause));
        let namespace = snapshot.namespace().unwrap_or_default();
        // This failure is final and the cache may be stale, so confirm with a live read.
        if reason == Reason::ClusterNotFound
            && self.reader.get::<EtcdCluster>(&namespace, snapshot.cluster()).await?.is_some()
        {
            return Ok(Requeue::Backoff);
        }
        let (before, generation) = (snapshot.current_status(), snapshot.meta().generation);
        let (end, message) = (pod.and_then(last_termination), conditions::qualify(&message, &namespace, ""));
        let status = status(before, generation, end, phase, reason, &message, &to_api(self.now()));
        let patch = diff_of(before, &status);
        let Some(patch) = patch.map_err(|error| ApiFailure::Other(error.to_string()))? else {
            return Ok(Requeue::OnChange);
        };
        self.patch_status(snapshot, patch).await?;
        tracing::info!(namespace, snapshot = snapshot.name_any(), %reason, "{message}");
        if !matches!(reason, Reason::SnapshotStarting | Reason::SnapshotRunning) {
            self.events.publish(snapshot, reason, message);
        }
        Ok(Requeue::Now)
    }
}

#[cfg(test)]
mod tests;
