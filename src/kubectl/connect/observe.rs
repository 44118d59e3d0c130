//! Reads a cluster's objects and probes each member.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, EtcdMember};
use etcd_operator_core::etcd::{EtcdFailure, MemberList, MemberStatus, Refusal};
use etcd_operator_etcd::EtcdReads as _;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{etcd::EtcdConnection, kubernetes::Kubernetes};
use crate::failure::Failure;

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

/// An unreachable member is part of the observation, not an error.
pub(crate) async fn observe(kubernetes: &Kubernetes, cluster: EtcdCluster) -> Result<Observation, Failure> {
    let (members, pods, connection) = connect(kubernetes, &cluster).await?;
    let (probes, list) = match connection {
        Ok(connection) => futures::join!(probes(&connection), list(&connection)),
        // If the certificates cannot be read, the objects are still worth showing.
        Err(failure) => {
            let failure = EtcdFailure::Tls(failure.to_string());
            let probe = MemberProbe { status: Err(failure.clone()), serves: Err(failure.clone()) };
            (pods.iter().map(|pod| (pod.name_any(), probe.clone())).collect(), Err(failure))
        }
    };
    Ok(Observation { cluster, members, pods, probes, list })
}

/// The EtcdMembers and Pods of a cluster, and the connection to their etcd.
pub(super) async fn connect(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
) -> Result<(Vec<EtcdMember>, Vec<Pod>, Result<EtcdConnection, Failure>), Failure> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let members = kubernetes.members(cluster).await?;
    // By name: snapshot Jobs of the Go operator carry the cluster's label too.
    let pods =
        kubernetes.named::<Pod>(&namespace, &name, members.iter().map(|m| m.name_any()).collect()).await?;
    let connection = EtcdConnection::open(kubernetes, Some(cluster), &members, &pods).await;
    Ok((members, pods, connection))
}

/// Probes concurrently, so that an unresponsive member does not delay the others.
async fn probes(connection: &EtcdConnection) -> BTreeMap<String, MemberProbe> {
    let ask = async |(name, target): (&String, _)| {
        let (status, mut serves) =
            futures::join!(connection.etcd.status(target), connection.etcd.linearizable_read(target));
        let was_learner = serves == Err(EtcdFailure::Refused(Refusal::LearnerAsked));
        if was_learner && status.as_ref().is_ok_and(|status| !status.is_learner) {
            serves = connection.etcd.linearizable_read(target).await;
        }
        // etcd checks credentials only after it has reached the quorum.
        if let (Ok(_), Err(EtcdFailure::Auth(..))) = (&status, &serves) {
            serves = Ok(());
        }
        (name.clone(), MemberProbe { status: with_cause(connection, status), serves })
    };
    join_all(connection.targets.iter().map(ask)).await.into_iter().collect()
}

async fn list(connection: &EtcdConnection) -> Result<MemberList, EtcdFailure> {
    let targets: Vec<_> = connection.targets.values().cloned().collect();
    with_cause(connection, connection.etcd.list(&targets).await)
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
