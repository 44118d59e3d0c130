//! The EtcdDefragPolicy controller. It creates EtcdDefrags, deletes those that miss their deadline or exceed the history
//! limit, and writes the policy's status, as core decides. These EtcdDefrags run like any other.

use std::{sync::Arc, time::Duration};

use etcd_operator_api::{
    ConcurrencyPolicy, DefragPhase, DefragRun, EtcdCluster, EtcdDefrag, EtcdDefragPolicy,
    EtcdDefragPolicyStatus, Reason, conditions, labels, readiness::Readiness,
};
use etcd_operator_core::kinds::{
    defrag_policy::{
        DefragState, PolicyDecision, PolicyDefrag, PolicyReport, PolicyView, Run, SelectedCluster, expired,
        next,
    },
    snapshot::ClusterState,
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::{api::core::v1::LocalObjectReference, apimachinery::pkg::apis::meta::v1::Time};
use kube::{
    ResourceExt,
    core::{Selector, SelectorExt as _},
};

use crate::{
    access::writer::{Created, Target},
    client::error::ApiFailure,
    controllers::{
        cron::{CronSchedule, last_scheduled},
        runtime::{ControllerContext, Reconciler, Requeue},
    },
    convert::{
        defrag,
        observed::cluster_state,
        set_ready,
        time::{from_timestamp, to_api, to_timestamp},
    },
    resources,
};

/// Reconciles EtcdDefragPolicies.
pub struct DefragPolicyReconciler(pub ControllerContext);

impl Reconciler for DefragPolicyReconciler {
    type Object = EtcdDefragPolicy;

    fn context(&self) -> &ControllerContext {
        &self.0
    }

    async fn reconcile(&self, policy: &EtcdDefragPolicy) -> Result<Requeue, ApiFailure> {
        // Until EtcdDefrags are listed, an existing run may be missing from the cache.
        if self.0.stores.is_served::<EtcdDefrag>() != Some(true) {
            return Ok(Requeue::Backoff);
        }
        let now = self.0.now();
        let spec = &policy.spec;
        let cron = CronSchedule::of_policy(policy);
        let clusters = self.clusters(policy);
        let (cron, clusters) = match cron.and_then(|cron| Ok((cron, clusters?))) {
            Ok(both) => both,
            Err(message) => {
                let run = last_run(policy.status.as_ref());
                let report =
                    PolicyReport { due: None, requeue_at: None, run, reason: Reason::InvalidSpec, message };
                return self.update_status(policy, report, now).await;
            }
        };
        let defrags = self.runs(policy);
        let view = PolicyView {
            suspended: spec.suspend,
            window: spec.window().map(|minutes| Duration::from_secs(u64::from(minutes.unsigned_abs()) * 60)),
            since: last_scheduled(policy),
            deadline: spec
                .starting_deadline_seconds
                .map(|seconds| Duration::from_secs(seconds.unsigned_abs())),
            concurrent: spec.concurrency_policy == Some(ConcurrencyPolicy::Allow),
            history_limit: spec.history_limit.and_then(|limit| usize::try_from(limit).ok()),
            clusters: clusters.iter().map(|cluster| selected_cluster(cluster)).collect(),
            defrags: defrags.iter().map(|defrag| policy_defrag(defrag)).collect(),
            last: last_run(policy.status.as_ref()),
        };
        match next(&view, now, &|time| cron.after(time)) {
            PolicyDecision::Defragment(cluster, window) => self.defragment(policy, &cluster, window).await,
            PolicyDecision::GiveUp(name) => self.delete(&defrags, &name).await,
            PolicyDecision::SetStatus(report) => {
                // Record a run's result in the status before its EtcdDefrag is deleted.
                let requeue = self.update_status(policy, report, now).await?;
                match expired(&view, now) {
                    Some(old) => self.delete(&defrags, &old.name).await,
                    None => Ok(requeue),
                }
            }
        }
    }
}

impl DefragPolicyReconciler {
    /// The EtcdDefrags that the policy owns, by name.
    fn runs(&self, policy: &EtcdDefragPolicy) -> Vec<Arc<EtcdDefrag>> {
        let mut runs = self.0.stores.owned_by::<EtcdDefrag>(policy);
        runs.retain(|run| run.metadata.deletion_timestamp.is_none());
        runs.sort_by_key(|run| run.name_any());
        runs
    }

    async fn delete(&self, runs: &[Arc<EtcdDefrag>], name: &str) -> Result<Requeue, ApiFailure> {
        let Some(run) = runs.iter().find(|run| run.name_any() == name) else { return Ok(Requeue::Backoff) };
        self.0.writer.delete::<EtcdDefrag>(Failpoint::DeleteDefrag, &Target::of(&**run)?).await?;
        Ok(Requeue::Now)
    }

    /// The clusters that the policy selects, or the error in its selector.
    fn clusters(&self, policy: &EtcdDefragPolicy) -> Result<Vec<Arc<EtcdCluster>>, String> {
        let (stores, namespace) = (&self.0.stores, policy.namespace().unwrap_or_default());
        if let Some(cluster) = &policy.spec.cluster_ref {
            return Ok(stores.get::<EtcdCluster>(&namespace, &cluster.name).into_iter().collect());
        }
        let selector = policy.spec.cluster_selector.clone().unwrap_or_default();
        let selector = Selector::try_from(selector).map_err(|error| {
            format!("spec.clusterSelector cannot be used: {error}. Correct spec.clusterSelector")
        })?;
        let mut clusters = stores.in_namespace::<EtcdCluster>(&namespace);
        clusters.retain(|cluster| selector.matches(cluster.labels()));
        Ok(clusters)
    }

    async fn defragment(
        &self,
        policy: &EtcdDefragPolicy,
        cluster: &str,
        window: etcd_operator_core::time::Time,
    ) -> Result<Requeue, ApiFailure> {
        let window = to_timestamp(window)
            .ok_or_else(|| ApiFailure::Other("the scheduled time is out of range".to_owned()))?;
        let defrag = resources::scheduled_defrag(policy, cluster, window)
            .map_err(|error| ApiFailure::Other(error.to_string()))?;
        let (namespace, name) = (policy.namespace(), defrag.name_any());
        match self.0.writer.create(Failpoint::CreateDefrag, &defrag).await? {
            Created::New(_) => {
                tracing::info!(
                    namespace,
                    policy = policy.name_any(),
                    defrag = name,
                    "created a scheduled EtcdDefrag"
                );
                Ok(Requeue::Now)
            }
            // Either our EtcdDefrag, which the cache will soon show, or a foreign object.
            Created::Exists => Err(ApiFailure::name_taken("EtcdDefrag", &name)),
        }
    }

    async fn update_status(
        &self,
        policy: &EtcdDefragPolicy,
        report: PolicyReport,
        now: etcd_operator_core::time::Time,
    ) -> Result<Requeue, ApiFailure> {
        let mut status = status(policy, &report, &to_api(now));
        add_go_operator_fields(&mut status, policy, &self.runs(policy), &report, &to_api(now));
        let (before, requeue_at) = (policy.status.as_ref(), report.requeue_at);
        let conditions = before.map(|before| before.conditions.as_slice()).unwrap_or_default();
        self.0.update_status(policy, before, &status, conditions, report.reason, report.message).await?;
        Ok(Requeue::at(requeue_at, now))
    }
}

fn selected_cluster(cluster: &EtcdCluster) -> SelectedCluster {
    let uid = cluster.uid().unwrap_or_default();
    SelectedCluster {
        name: cluster.name_any(),
        runs: cluster_state(cluster) == ClusterState::Formed,
        // The first part of a UID is random.
        offset: uid.get(..8).and_then(|part| u32::from_str_radix(part, 16).ok()).unwrap_or_default(),
    }
}

fn policy_defrag(defrag: &EtcdDefrag) -> PolicyDefrag {
    let status = defrag.status.as_ref();
    let due = defrag.annotations().get(labels::SCHEDULED_AT).and_then(|due| due.parse().ok());
    let due = due.or_else(|| Some(defrag.creation_timestamp()?.0));
    PolicyDefrag {
        name: defrag.name_any(),
        cluster: defrag.spec.cluster_ref.name.clone(),
        window: due.map(from_timestamp).unwrap_or_default(),
        state: match status.and_then(|status| status.phase) {
            Some(DefragPhase::Complete) => DefragState::Complete,
            Some(DefragPhase::Running) => DefragState::Running,
            _ if defrag::has_ended(defrag) => DefragState::Failed,
            _ => DefragState::Waiting,
        },
    }
}

/// The last run, from the status.
fn last_run(status: Option<&EtcdDefragPolicyStatus>) -> Option<Run> {
    let run = status?.last_run.as_ref()?;
    Some(Run {
        window: from_timestamp(run.scheduled_at.0),
        over: run.completed_at.is_some(),
        defragmented: usize::try_from(run.defragmented).unwrap_or_default(),
        failed: run.failed.clone(),
        missed: run.missed.clone(),
    })
}

fn status(policy: &EtcdDefragPolicy, report: &PolicyReport, now: &Time) -> EtcdDefragPolicyStatus {
    let mut status = policy.status.clone().unwrap_or_default();
    let previous = status.last_run.take();
    status.next_schedule_time = report.due.and_then(to_timestamp).map(Time);
    status.last_run = report.run.as_ref().and_then(|run| {
        let scheduled_at = Time(to_timestamp(run.window)?);
        let previous = previous.filter(|previous| previous.scheduled_at == scheduled_at);
        let completed = previous.and_then(|previous| previous.completed_at);
        Some(DefragRun {
            scheduled_at,
            completed_at: run.over.then(|| completed.unwrap_or_else(|| now.clone())),
            defragmented: i32::try_from(run.defragmented).unwrap_or(i32::MAX),
            failed: run.failed.clone(),
            missed: run.missed.clone(),
        })
    });
    let (conditions, observed_generation) = (&mut status.conditions, &mut status.observed_generation);
    let readiness =
        Readiness { conditions, observed_generation, generation: policy.metadata.generation, now };
    set_ready(readiness, report.reason == Reason::ScheduleActive, false, report.reason, &report.message);
    status
}

/// Adds the status fields and the Active condition of the Go operator.
fn add_go_operator_fields(
    status: &mut EtcdDefragPolicyStatus,
    policy: &EtcdDefragPolicy,
    runs: &[Arc<EtcdDefrag>],
    report: &PolicyReport,
    now: &Time,
) {
    let active = runs.iter().filter(|run| policy_defrag(run).state.is_active());
    status.active = active.map(|run| LocalObjectReference { name: run.name_any() }).collect();
    let complete = runs.iter().filter(|run| policy_defrag(run).state == DefragState::Complete);
    let finished = complete.filter_map(|run| run.status.as_ref()?.completed_at.clone());
    status.last_successful_time = finished.chain(status.last_successful_time.take()).max();
    let scheduled = status.last_run.as_ref().map(|run| run.scheduled_at.clone());
    status.last_schedule_time = status.last_schedule_time.take().max(scheduled);
    let (reason, message) = match report.reason {
        Reason::ScheduleSuspended => (Reason::Suspended, report.message.as_str()),
        Reason::InvalidSpec => (Reason::InvalidSchedule, report.message.as_str()),
        _ => (Reason::Scheduled, "runs are created as the schedule says"),
    };
    let (active, generation) = ((reason == Reason::Scheduled).into(), policy.metadata.generation);
    conditions::upsert(&mut status.conditions, conditions::ACTIVE, active, reason, message, generation, now);
}

#[cfg(test)]
mod tests;
