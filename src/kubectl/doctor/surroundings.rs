//! Translates what the plugin has read into the input of core's diagnosis.

use std::sync::Arc;

use etcd_operator_api::{EtcdCluster, conditions, names};
use etcd_operator_core::{
    diagnosis::{self, Surroundings},
    etcd::{EtcdFailure, Probe},
    ids::MemberName,
    memory::observe_once,
    situation::ClusterSituation,
    time::Time,
};
use etcd_operator_kubernetes::{
    controllers::snapshot_schedule::stale_time,
    convert::{
        diagnosis::{observed_cluster, schedule, stored_problem},
        time::from_api,
    },
};
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::ResourceExt as _;

use super::{Environment, OperatorState};
use crate::{
    connect::{MemberProbe, Observation},
    events::last_seen,
    output::units::age,
};

/// Events that only repeat the Pod's status, or that a healthy start has too.
const REPEATS: [&str; 4] = ["FailedScheduling", "BackOff", "Failed", "Unhealthy"];
/// The kubelet and the volume controller repeat an Event more often than this while its cause lasts.
const EVENT_SECONDS: i64 = 300;

/// The cluster as core sees it.
pub(crate) fn situation(observed: &Observation, environment: &Environment) -> Option<Arc<ClusterSituation>> {
    let (at, Observation { cluster, members, pods, .. }) = (environment.time(), observed);
    let probe = |MemberProbe { status, serves }: &MemberProbe| match status {
        Ok(status) => Probe::Answered { at, status: status.clone(), linearizable: serves.is_ok() },
        Err(EtcdFailure::Auth(..)) => Probe::Unknown { since: at },
        Err(_) => Probe::Silent { at },
    };
    let objects = observed_cluster(
        cluster,
        members,
        pods,
        environment.volumes.as_deref(),
        environment.services.as_deref(),
    );
    // A Pod without a probe has no running container.
    let of = |name: &MemberName| Some(observed.probes.get(name.as_str()).map_or(Probe::Silent { at }, probe));
    observe_once(objects, observed.list.clone().ok(), of, at)
}

pub(super) fn of(observed: &Observation, environment: &Environment) -> Surroundings {
    let member = |name: String| MemberName::from(name);
    let members = || observed.members.iter().map(|m| m.name_any());
    let is_lost = |name: &String| {
        let mut claims =
            environment.volumes.iter().flatten().filter(|claim| claim.name_any() == names::pvc(name));
        claims.any(|claim| claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost"))
    };
    let node_down = |pod: &Pod| Some((member(pod.name_any()), node_down(pod, environment)?));
    let probe_error = |(name, probe): (&String, &MemberProbe)| Some((member(name.clone()), probe.failure()?));
    let stale_at = |it| (schedule(it).object, stale_time(it));
    Surroundings {
        problem: observed.cluster.status.as_ref().and_then(stored_problem),
        operator: match environment.operator {
            OperatorState::Down(since) => diagnosis::OperatorState::Down(since.map_or_else(
                || "there is no operator Lease".to_owned(),
                |since| format!("the operator's Lease was last renewed {} ago", age(since)),
            )),
            OperatorState::Running | OperatorState::Unknown => diagnosis::OperatorState::Running,
        },
        unobserved_since: unobserved_since(&observed.cluster),
        nodes_down: observed.pods.iter().filter_map(node_down).collect(),
        volumes_lost: members().filter(is_lost).map(member).collect(),
        warnings: observed
            .pods
            .iter()
            .filter_map(|pod| Some((member(pod.name_any()), warning(pod, environment)?)))
            .collect(),
        logged: environment
            .logged
            .iter()
            .map(|(name, error)| (member(name.clone()), error.clone()))
            .collect(),
        probe_errors: observed.probes.iter().filter_map(probe_error).collect(),
        expiry: environment.next_expiry(),
        backups: environment.backups.as_ref().map(|backups| backups.views()),
        stale_at: environment.backups.iter().flat_map(|backups| &backups.schedules).map(stale_at).collect(),
        retained: environment.retained.clone(),
    }
}

fn unobserved_since(cluster: &EtcdCluster) -> Option<Time> {
    let status = cluster.status_or_default();
    // The Go operator does not set the field.
    let is_stale = status
        .observed_generation
        .map_or(status.conditions.is_empty(), |seen| Some(seen) < cluster.metadata.generation);
    let edits =
        cluster.managed_fields().iter().filter(|entry| entry.subresource.as_deref() != Some("status"));
    let times = edits.filter_map(|entry| entry.time.as_ref()).chain(&cluster.metadata.creation_timestamp);
    times.map(from_api).max().filter(|_| is_stale)
}

fn node_down(pod: &Pod, environment: &Environment) -> Option<String> {
    let name = pod.spec.as_ref()?.node_name.as_ref()?;
    let Some(node) = environment.nodes.as_ref()?.iter().find(|node| node.name_any() == *name) else {
        return Some(format!("Node {name} no longer exists"));
    };
    let mut all = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = all.find(|c| c.type_ == conditions::READY).filter(|ready| ready.status != "True")?;
    let since = ready
        .last_transition_time
        .as_ref()
        .map(|t| format!(" for {}", age(environment.now - t.0.as_second())));
    Some(format!("Node {name} has not been Ready{}", since.unwrap_or_default()))
}

/// The last Warning about a PVC that is not bound, or else about the Pod.
fn warning(pod: &Pod, environment: &Environment) -> Option<String> {
    let claim =
        environment.volumes.iter().flatten().find(|claim| claim.name_any() == names::pvc(&pod.name_any()));
    let unbound = claim.filter(|claim| claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_none()));
    let uid = unbound.and_then(|claim| claim.uid()).or(pod.uid())?;
    let counts = |event: &&Event| {
        event.type_.as_deref() == Some("Warning")
            && event.involved_object.uid.as_ref() == Some(&uid)
            && !REPEATS.contains(&event.reason.as_deref().unwrap_or_default())
            && last_seen(event).is_some_and(|at| environment.now - at.as_second() <= EVENT_SECONDS)
    };
    environment.events.iter().filter(counts).max_by_key(|event| last_seen(event))?.message.clone()
}
