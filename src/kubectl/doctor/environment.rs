//! What the doctor reads beside the cluster. What the user may not read is reported, not guessed.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_api::{EtcdCluster, conditions::cut, names, pods::is_ready};
use etcd_operator_core::{diagnosis::Expiry, time::Time};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Event, Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, LogParams},
};
use serde::{Deserialize, Serialize};

use super::{Certificate, OperatorState, certificates};
use crate::backups::Backups;
use crate::connect::{Kubernetes, Observation, list, objects, probe, request};
use crate::failure::Failure;
use crate::retained::{self, State};

/// The objects that a cluster depends on. None stands for objects that could not be read.
#[derive(Serialize, Deserialize, Debug, Clone, Default, PartialEq)]
pub struct Environment {
    /// Unix time in seconds.
    pub now: i64,
    /// The members' volumes.
    pub volumes: Option<Vec<PersistentVolumeClaim>>,
    /// The names of this cluster's PVCs that no member uses.
    pub retained: Vec<String>,
    /// The two Services.
    pub services: Option<Vec<Service>>,
    /// The nodes of the members' Pods. A node that is missing here has been deleted.
    pub nodes: Option<Vec<Node>>,
    /// The Warning Events of the members' Pods and PVCs.
    pub events: Vec<Event>,
    /// By member: the last error in its log before it crashed.
    pub logged: BTreeMap<String, String>,
    /// The certificates that the members use.
    pub certificates: Vec<Certificate>,
    /// The schedules and snapshots.
    pub backups: Option<Backups>,
    /// Whether an operator is running.
    pub operator: OperatorState,
    /// What could not be read, and why.
    pub unreadable: Vec<(String, String)>,
}

impl Environment {
    pub(crate) fn time(&self) -> Time {
        from_seconds(self.now)
    }

    /// One message for each thing that could not be read.
    pub(crate) fn not_checked(&self) -> Vec<String> {
        self.unreadable.iter().map(|(what, why)| format!("{what}. {why}")).collect()
    }

    /// The certificate that expires first.
    pub(crate) fn next_expiry(&self) -> Option<Expiry> {
        self.certificates
            .iter()
            .map(|it| Expiry { at: from_seconds(it.expiry), certificate: it.name.clone() })
            .min()
    }
}

fn from_seconds(seconds: i64) -> Time {
    Time(u64::try_from(seconds).unwrap_or_default().saturating_mul(1_000))
}

/// Reads all that the diagnosis needs, and probes each member.
///
/// # Errors
/// If the cluster's EtcdMembers or Pods cannot be listed.
pub async fn gather(
    kubernetes: &Kubernetes,
    cluster: EtcdCluster,
) -> Result<(Observation, Environment), Failure> {
    let (members, pods) = objects(kubernetes, &cluster).await?;
    let known = Observation::unprobed(cluster, members, pods);
    Ok(futures::join!(Box::pin(probe(kubernetes, known.clone())), Box::pin(read(kubernetes, &known))))
}

async fn read(kubernetes: &Kubernetes, observed: &Observation) -> Environment {
    let namespace = observed.cluster.namespace().unwrap_or_default();
    let cluster = observed.cluster.name_any();
    let claims = observed.members.iter().map(|member| names::pvc(&member.name_any())).collect();
    let services = vec![names::headless_service(&cluster), names::client_service(&cluster)];
    let (volumes, retained, services, nodes, events, logged, (certificates, unread), backups, operator) = futures::join!(
        kubernetes.named::<PersistentVolumeClaim>(&namespace, &cluster, claims),
        retained::find(kubernetes, Some(&namespace), Some(&cluster)),
        kubernetes.named::<Service>(&namespace, &cluster, services),
        nodes(kubernetes, observed),
        warnings(kubernetes, &namespace, observed),
        join_all(observed.pods.iter().map(|pod| last_error(kubernetes, pod))),
        certificates::read(kubernetes.api(&namespace), observed),
        Backups::read(kubernetes, &namespace, &cluster),
        OperatorState::read(kubernetes),
    );
    let mut unreadable = Vec::new();
    let mut note = |what: &str, failure: Failure| unreadable.push((what.to_owned(), failure.to_string()));
    unread.into_iter().for_each(|failure| note("some certificates", failure));
    // This needs the same RBAC permission as the members' PVCs, whose error is reported.
    let retained = retained.into_iter().flatten().filter(|volume| volume.state != State::Terminating);
    Environment {
        now: Timestamp::now().as_second(),
        volumes: volumes.map_err(|e| note("volumes", e)).ok(),
        retained: retained.map(|volume| volume.name).collect(),
        services: services.map_err(|e| note("Services", e)).ok(),
        nodes: nodes.map_err(|e| note("nodes", e)).ok(),
        events: events.map_err(|e| note("Events", e)).unwrap_or_default(),
        logged: logged.into_iter().flatten().collect(),
        certificates,
        backups: backups.map_err(|e| note("backups", e)).ok(),
        operator: operator.map_err(|e| note("whether an operator runs", e)).unwrap_or_default(),
        unreadable,
    }
}

async fn nodes(kubernetes: &Kubernetes, observed: &Observation) -> Result<Vec<Node>, Failure> {
    let names: BTreeSet<&str> =
        observed.pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref()).collect();
    let api = Api::<Node>::all(kubernetes.client.clone());
    let read = async |name: &str| request(format!("reading Node {name}"), api.get_opt(name)).await;
    let found = futures::future::try_join_all(names.into_iter().map(read)).await?;
    Ok(found.into_iter().flatten().collect())
}

/// Only a Pod that is not Ready needs them.
async fn warnings(
    kubernetes: &Kubernetes,
    namespace: &str,
    observed: &Observation,
) -> Result<Vec<Event>, Failure> {
    if observed.pods.iter().all(is_ready) {
        return Ok(Vec::new());
    }
    let mut events =
        list::<Event>(&kubernetes.api(namespace), &ListParams::default().fields("type=Warning")).await?;
    events.retain(|event| {
        let name = event.involved_object.name.as_deref().unwrap_or_default();
        observed.pods.iter().any(|pod| name.ends_with(&pod.name_any()))
    });
    Ok(events)
}

/// The Pod's name, and the error in the last lines before etcd's fatal one. None if etcd has not crashed, or the log cannot be
/// read.
async fn last_error(kubernetes: &Kubernetes, pod: &Pod) -> Option<(String, String)> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let etcd = containers.find(|it| it.name == names::CONTAINER && it.restart_count > 0 && !it.ready)?;
    let previous = etcd.state.as_ref()?.terminated.is_none();
    let params = LogParams {
        container: Some(etcd.name.clone()),
        previous,
        tail_lines: Some(10),
        ..LogParams::default()
    };
    let (api, name) = (kubernetes.api::<Pod>(&pod.namespace()?), pod.name_any());
    let log = request("reading a log", api.logs(&name, &params)).await.ok()?;
    let error = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        let error =
            line["error"].as_str().filter(|_| matches!(line["level"].as_str(), Some("warn" | "error")))?;
        Some(cut(error.to_owned(), 300))
    };
    Some((
        name,
        log.lines().rev().filter_map(error).find(|error| !error.starts_with("cannot fetch cluster info"))?,
    ))
}
