//! Applies plans: observes, runs the first remaining step, and observes again until no step remains. It can be interrupted
//! at any point.

use std::{collections::BTreeMap, io::Write, time::Duration};

use etcd_operator_core::ids::{ClusterId, MemberId};
use etcd_operator_kubectl::Failure;
use etcd_operator_kubernetes::client::error::ApiFailure;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::ResourceExt as _;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::observed::{EtcdState, Observed};
use crate::plan::{Plan, plan};
use crate::steps::{Action, Kind, Step};
use crate::{api_client::Api, args::Overrides, etcd::EtcdClient, legacy::LegacyCluster};
use crate::{operators::Operators, resources::PENDING_UID, rollback::plan_rollback};

/// For one step, including the garbage collector's part in deleting a StatefulSet.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Between two attempts at an unfinished step.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Stands in for etcd's state when it is not needed.
const NOT_PROBED: &str = "etcd was not probed";

pub(crate) struct Executor<'a, M> {
    pub(crate) api: Api,
    pub(crate) etcd: &'a M,
    /// None if operators may run.
    pub(crate) operators: Option<&'a Operators>,
    pub(crate) overrides: &'a Overrides,
}

/// What a migration must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    cluster: ClusterId,
    members: Vec<(String, MemberId)>,
    revision: i64,
    /// UIDs of Pods and PVCs, and each Pod's restart count.
    objects: BTreeMap<String, (Option<String>, i32)>,
}

impl Fingerprint {
    pub(crate) fn of(observed: &Observed, live: &EtcdState) -> Self {
        let mut members: Vec<_> = live.list.members.iter().map(|m| (m.name.clone(), m.id)).collect();
        members.sort();
        let mut objects = BTreeMap::new();
        for (name, _) in &members {
            if let Some(pod) = observed.pod(name) {
                let status = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
                let restarts = status.into_iter().flatten().map(|container| container.restart_count).sum();
                objects.insert(format!("Pod {name}"), (pod.uid(), restarts));
            }
            if let Some(claim) = observed.claim(name) {
                objects.insert(format!("PVC {}", claim.name_any()), (claim.uid(), 0));
            }
        }
        Self { cluster: live.list.cluster_id, members, revision: live.revision, objects }
    }

    pub(crate) fn differences(&self, after: &Self) -> Vec<String> {
        let mut wrong = Vec::new();
        if self.cluster != after.cluster {
            wrong.push(format!("the cluster ID was {} and is {}", self.cluster, after.cluster));
        }
        if self.members != after.members {
            wrong.push("etcd lists other members than before".to_owned());
        }
        if after.revision < self.revision {
            wrong.push(format!("the revision was {} and is {}", self.revision, after.revision));
        }
        for (name, before) in &self.objects {
            match after.objects.get(name) {
                None => wrong.push(format!("{name} is gone")),
                Some(now) if now.0 != before.0 => wrong.push(format!("{name} was replaced")),
                Some(now) if now.1 != before.1 => wrong.push(format!("{name} has restarted")),
                Some(_) => {}
            }
        }
        wrong
    }
}

impl<M: EtcdClient> Executor<'_, M> {
    /// The current plan.
    pub(crate) async fn plan(
        &self,
        legacy: &LegacyCluster,
        rollback: bool,
    ) -> Result<(Observed, Option<EtcdState>, Plan), Failure> {
        let observed = self.api.observe(legacy, self.overrides).await?;
        let live = if rollback && !observed.legacy.security().enable_auth {
            Err(NOT_PROBED.to_owned())
        } else {
            self.probe(&observed).await
        };
        let plan = self.plan_of(&observed, &live, rollback);
        Ok((observed, live.ok(), plan))
    }

    fn plan_of(&self, observed: &Observed, live: &Result<EtcdState, String>, rollback: bool) -> Plan {
        let live = live.as_ref().map_err(String::as_str);
        if rollback {
            plan_rollback(observed, live, self.overrides)
        } else {
            plan(observed, live, self.overrides)
        }
    }

    async fn probe(&self, observed: &Observed) -> Result<EtcdState, String> {
        let secret = observed.root_secret(self.overrides);
        self.etcd.probe(observed, &secret).await.map_err(|failure| failure.to_string())
    }

    /// Dry-runs the Services that are created after clients have lost the old Service. Returns refusals.
    async fn dry_run_services(&self, observed: &Observed, plan: &Plan) -> Vec<String> {
        let mut refusals = Vec::new();
        let steps = plan.steps.iter().filter(|_| plan.refusals.is_empty());
        for action in steps.flat_map(|step| &step.actions) {
            let Action::Create { kind, object } = action else { continue };
            let Some(mut object) = without_cluster_ip(*kind, object) else { continue };
            // The old Service still holds the node ports.
            for port in object["spec"]["ports"].as_array_mut().into_iter().flatten() {
                port.as_object_mut().and_then(|port| port.remove("nodePort"));
            }
            if let Err(why) = self.api.dry_run_create(*kind, observed.namespace(), &object).await {
                let name = object["metadata"]["name"].as_str().unwrap_or_default();
                refusals.push(format!(
                    "Service {name}, which clients will need, cannot be created: {why}. Remove the cause, such as a quota or a webhook, and run this again"
                ));
            }
        }
        refusals
    }

    /// Runs all remaining steps for a cluster.
    pub(crate) async fn execute(
        &self,
        legacy: &LegacyCluster,
        rollback: bool,
        out: &mut (dyn Write + Send),
    ) -> Result<(), Failure> {
        // The timeout also stops two runs that undo each other's steps.
        let mut begun: BTreeMap<String, Instant> = BTreeMap::new();
        // etcd is probed again before the point of no return, and after each change to etcd.
        let (mut live, mut fresh) = (Err(NOT_PROBED.to_owned()), false);
        let (mut probe_due, mut waited) = (true, true);
        // Another run may be active. So slow work comes before the objects are read, and the write directly after.
        loop {
            self.ensure_no_operator().await?;
            let observed = self.api.observe(legacy, self.overrides).await?;
            let is_committed = observed.successor().is_some()
                && (!observed.is_in_progress() || observed.is_past_point_of_no_return());
            let matters = if rollback { observed.legacy.security().enable_auth } else { !is_committed };
            if probe_due && matters {
                live = self.probe(&observed).await;
                (probe_due, fresh) = (false, true);
                let refusals =
                    self.dry_run_services(&observed, &self.plan_of(&observed, &live, rollback)).await;
                if !refusals.is_empty() {
                    return Err(Failure::Refused(refusals.join("\n")));
                }
                continue;
            }
            let next = self.plan_of(&observed, &live, rollback);
            if !next.refusals.is_empty() {
                return Err(Failure::Refused(next.refusals.join("\n")));
            }
            let Some(step) = next.steps.into_iter().next() else { return Ok(()) };
            match begun.get(&step.name) {
                None => {
                    writeln!(out, "  {}", step.name)?;
                    begun.insert(step.name.clone(), Instant::now());
                }
                Some(since) if since.elapsed() > STEP_TIMEOUT => {
                    return Err(Failure::Refused(format!(
                        "\"{}\" timed out after {STEP_TIMEOUT:?}. Make sure that nothing else is changing this cluster, then run this again to continue",
                        step.name
                    )));
                }
                Some(_) if !waited => {
                    sleep(POLL_INTERVAL).await;
                    waited = true;
                    continue;
                }
                Some(_) => {}
            }
            if step.point_of_no_return && !is_committed && !fresh {
                (probe_due, waited) = (true, true);
                continue;
            }
            probe_due |= step.actions.iter().any(|action| matches!(action, Action::RenewRoot { .. }));
            (fresh, waited) = (false, false);
            self.run_step(&observed, &step, out).await?;
        }
    }

    async fn ensure_no_operator(&self) -> Result<(), Failure> {
        let running = self.running_operators().await?;
        if running.is_empty() { Ok(()) } else { Err(Failure::Refused(running.join("\n"))) }
    }

    /// A message for each operator that is not down.
    pub(crate) async fn running_operators(&self) -> Result<Vec<String>, Failure> {
        let Some(operators) = self.operators else { return Ok(Vec::new()) };
        operators.running(&self.api).await
    }

    async fn run_step(
        &self,
        observed: &Observed,
        step: &Step,
        out: &mut (dyn Write + Send),
    ) -> Result<(), Failure> {
        for action in &step.actions {
            match self.run_action(observed, action, out).await? {
                Ok(()) => {}
                // A concurrent write or a lost response. The next observation shows the outcome.
                Err(
                    ApiFailure::Conflict(_)
                    | ApiFailure::NotFound
                    | ApiFailure::Ambiguous(_)
                    | ApiFailure::Unreachable(_)
                    | ApiFailure::Throttled { .. },
                ) => return Ok(()),
                Err(failure) => {
                    return Err(Failure::Api {
                        doing: step.name.clone(),
                        why: format!("{failure}. Run this again to continue"),
                        status: None,
                    });
                }
            }
        }
        Ok(())
    }

    async fn run_action(
        &self,
        observed: &Observed,
        action: &Action,
        out: &mut (dyn Write + Send),
    ) -> Result<Result<(), ApiFailure>, Failure> {
        let namespace = observed.namespace();
        Ok(match action {
            Action::Create { kind, object } | Action::Patch { kind, change: object, .. }
                if object.to_string().contains(PENDING_UID) =>
            {
                return Err(Failure::Refused(format!(
                    "bug in etcd-migrate: a {kind:?} would get an owner that does not exist"
                )));
            }
            Action::Create { kind, object } => {
                let mut done = self.api.create(*kind, namespace, object).await;
                let other = without_cluster_ip(*kind, object);
                // The API server may release a cluster IP shortly after its Service is deleted.
                for _ in 0..10 {
                    if other.is_none() || !matches!(done, Err(ApiFailure::Invalid(_))) {
                        break;
                    }
                    sleep(POLL_INTERVAL / 4).await;
                    done = self.api.create(*kind, namespace, object).await;
                }
                match other.filter(|_| matches!(done, Err(ApiFailure::Invalid(_)))) {
                    Some(object) => {
                        let name = object["metadata"]["name"].as_str().unwrap_or_default();
                        writeln!(out, "  the cluster IP was taken meanwhile. Service {name} gets a new one")?;
                        self.api.create(*kind, namespace, &object).await
                    }
                    None => done,
                }
            }
            Action::Patch { kind, name, change, status } => {
                self.api.patch(*kind, namespace, name, change, *status).await
            }
            Action::Delete { kind, name, uid, orphan } => {
                self.api.delete(*kind, namespace, name, uid, *orphan).await
            }
            Action::CreatePassword { secret } => {
                self.api.create_secret(namespace, &new_password(namespace, secret)).await
            }
            Action::RenewRoot { secret } => {
                self.etcd.renew_root(observed, secret).await?;
                Ok(())
            }
            Action::Wait { .. } => Ok(()),
        })
    }
}

/// The same Service with a newly allocated cluster IP. For clients that is better than no Service.
fn without_cluster_ip(kind: Kind, object: &Value) -> Option<Value> {
    let address = object["spec"]["clusterIP"].as_str();
    if kind != Kind::Service || address.is_none_or(|address| address == "None") {
        return None;
    }
    let mut object = object.clone();
    let spec = object["spec"].as_object_mut()?;
    spec.remove("clusterIP");
    spec.remove("clusterIPs");
    Some(object)
}

fn new_password(namespace: &str, name: &str) -> Secret {
    let password = format!("{:032x}", rand::random::<u128>());
    let data = [("username", "root".to_owned()), ("password", password)];
    let mut secret = Secret {
        type_: Some("kubernetes.io/basic-auth".to_owned()),
        data: Some(data.map(|(key, value)| (key.to_owned(), ByteString(value.into_bytes()))).into()),
        ..Secret::default()
    };
    secret.metadata.name = Some(name.to_owned());
    secret.metadata.namespace = Some(namespace.to_owned());
    secret
}

#[cfg(test)]
pub(crate) mod tests;
