//! Reads a cluster's objects and probes each member.

use std::{collections::BTreeMap, time::Duration};

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, pods::is_ready};
use etcd_operator_core::etcd::{EtcdFailure, MemberList, MemberStatus, Refusal};
use etcd_operator_etcd::EtcdReads as _;
use futures::{FutureExt as _, TryFutureExt as _, future::join_all};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{etcd::EtcdConnection, kubernetes::Kubernetes};
use crate::failure::Failure;

/// Longer than an election with etcd's default timeout.
const STRAGGLERS: Duration = Duration::from_millis(2_500);

/// The result of probing one member.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberProbe {
    /// The response to Status.
    pub status: Result<MemberStatus, EtcdFailure>,
    /// Whether a linearizable read succeeds, which takes a voter that is connected to a quorum.
    pub serves: Result<(), EtcdFailure>,
}

/// A cluster's objects and probe results at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct Observation {
    /// The EtcdCluster.
    pub cluster: EtcdCluster,
    /// Its EtcdMembers, oldest first.
    pub members: Vec<EtcdMember>,
    /// Their Pods.
    pub pods: Vec<Pod>,
    /// By Pod name, for running Pods.
    pub probes: BTreeMap<String, MemberProbe>,
    /// etcd's member list.
    pub list: Result<MemberList, EtcdFailure>,
}

impl Observation {
    /// Only the objects.
    pub(crate) fn unprobed(cluster: EtcdCluster, members: Vec<EtcdMember>, pods: Vec<Pod>) -> Self {
        Self { cluster, members, pods, probes: BTreeMap::new(), list: Err(no_answer()) }
    }
}

fn no_answer() -> EtcdFailure {
    EtcdFailure::Ambiguous("no answer".to_owned())
}

/// An unreachable member is part of the observation, not an error.
pub(crate) async fn observe(kubernetes: &Kubernetes, cluster: EtcdCluster) -> Result<Observation, Failure> {
    let (members, pods) = objects(kubernetes, &cluster).await?;
    Ok(probe(kubernetes, Observation::unprobed(cluster, members, pods)).await)
}

/// The highest revision of the members that serve. None if no such member answers this machine in time.
pub(crate) async fn read_revision(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> Option<i64> {
    let observed =
        tokio::time::timeout(2 * STRAGGLERS, observe(kubernetes, cluster.clone())).await.ok()?.ok()?;
    let serving = observed.probes.into_values().filter(|probe| probe.serves.is_ok());
    serving.filter_map(|probe| i64::try_from(probe.status.ok()?.revision).ok()).max()
}

/// The EtcdMembers of a cluster, and their Pods.
pub(crate) async fn objects(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
) -> Result<(Vec<EtcdMember>, Vec<Pod>), Failure> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let (members, labelled) =
        futures::try_join!(kubernetes.members(cluster), kubernetes.labelled::<Pod>(&namespace, &name))?;
    // By name: snapshot Jobs of the Go operator carry the cluster's label too.
    let names = members.iter().map(|m| m.name_any()).collect();
    Ok((members, kubernetes.complete(&namespace, labelled, names).await?))
}

/// Adds what the members answer.
pub(crate) async fn probe(kubernetes: &Kubernetes, mut observed: Observation) -> Observation {
    let Observation { cluster, members, pods, .. } = &observed;
    (observed.probes, observed.list) =
        match EtcdConnection::open(kubernetes, Some(cluster), members, pods).await {
            Ok(connection) => {
                let is_available =
                    conditions::is_true(&cluster.status_or_default().conditions, conditions::AVAILABLE);
                ask_members(&connection, is_available && pods.iter().any(is_ready)).await
            }
            // If the certificates cannot be read, the objects are still worth showing.
            Err(failure) => {
                let failure = EtcdFailure::Tls(failure.to_string());
                let probe = MemberProbe { status: Err(failure.clone()), serves: Err(failure.clone()) };
                (pods.iter().map(|pod| (pod.name_any(), probe.clone())).collect(), Err(failure))
            }
        };
    observed
}

/// Asks all members at once. Without a quorum etcd answers no read until its timeout, and neither does a member on a dead node.
/// So the others get only [`STRAGGLERS`] more once one member has answered, or from the start if Kubernetes knows of an outage.
async fn ask_members(
    connection: &EtcdConnection,
    should_serve: bool,
) -> (BTreeMap<String, MemberProbe>, Result<MemberList, EtcdFailure>) {
    let (began, answered) = (Instant::now(), watch::Sender::new(false));
    let cutoff = async {
        if should_serve {
            let _ = answered.subscribe().wait_for(|has_answered| *has_answered).await;
        }
        // A slow link to the API server slows every member's answer.
        sleep(STRAGGLERS + began.elapsed() * 3).await;
    };
    let (cutoff, etcd) = (cutoff.shared(), &connection.etcd);
    let ask = async |(name, target): (&String, _)| {
        let status =
            etcd.status(target).inspect_ok(|_| answered.send_modify(|has_answered| *has_answered = true));
        let (status, mut serves) = futures::join!(
            until(cutoff.clone(), status),
            until(cutoff.clone(), etcd.linearizable_read(target))
        );
        match (&status, &serves) {
            // The member was promoted between the two calls.
            (Ok(status), Err(EtcdFailure::Refused(Refusal::LearnerAsked))) if !status.is_learner => {
                serves = until(cutoff.clone(), etcd.linearizable_read(target)).await;
            }
            (Ok(status), Err(EtcdFailure::Ambiguous(_))) if status.leader.is_none() => {
                serves = Err(EtcdFailure::Ambiguous(format!("member {name}: no leader")));
            }
            _ => {}
        }
        // etcd checks credentials only after it has reached the quorum.
        if let (Ok(_), Err(EtcdFailure::Auth(..))) = (&status, &serves) {
            serves = Ok(());
        }
        (name.clone(), MemberProbe { status: with_cause(connection, status), serves })
    };
    let targets = Vec::from_iter(connection.targets.values().cloned());
    let list = until(cutoff.clone(), etcd.list(&targets));
    let (probes, list) = futures::join!(join_all(connection.targets.iter().map(ask)), list);
    (probes.into_iter().collect(), with_cause(connection, list))
}

async fn until<T>(
    cutoff: impl Future<Output = ()>,
    call: impl Future<Output = Result<T, EtcdFailure>>,
) -> Result<T, EtcdFailure> {
    tokio::select! { answer = call => answer, () = cutoff => Err(no_answer()) }
}

/// Replaces etcd's refusal with the reason why there is no password. Which calls need one depends on etcd's patch.
fn with_cause<T>(connection: &EtcdConnection, answer: Result<T, EtcdFailure>) -> Result<T, EtcdFailure> {
    match (answer, &connection.credentials_error) {
        (Err(EtcdFailure::Auth(cause, _)), Some(failure)) => {
            Err(EtcdFailure::Auth(cause, failure.to_string()))
        }
        (answer, _) => answer,
    }
}

impl MemberProbe {
    /// Why the member does not serve. None if it serves, or is a learner that responds.
    pub(crate) fn failure(&self) -> Option<String> {
        match (&self.status, &self.serves) {
            (Err(failure), _) => Some(failure.to_string()),
            (Ok(status), Err(EtcdFailure::Refused(Refusal::LearnerAsked))) if status.is_learner => None,
            (Ok(status), Err(failure)) if !status.is_learner => Some(failure.to_string()),
            _ => None,
        }
    }
}
