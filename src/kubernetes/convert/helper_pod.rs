//! Reads the state of a helper Pod and its agent's report.
//!
//! Only the operator's own containers count.

use etcd_operator_api::{EtcdCluster, labels};
use etcd_operator_core::kinds::snapshot::{AgentView, Pending, TerminationMessage};
use etcd_operator_task::{Cause, Error, Outcome, Restored};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use kube::ResourceExt as _;

use crate::convert::{
    pod_status::{self, own},
    time,
};

/// Whether the agent has done its work. A Pod with an injected sidecar never reaches the phase Succeeded.
pub(crate) fn succeeded(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    phase == Some("Succeeded") || last_termination(pod).is_some_and(|end| end.exit_code == 0)
}

/// A helper Pod of `cluster`.
pub(crate) fn agent(pod: &Pod, cluster: Option<&EtcdCluster>) -> AgentView {
    let status = pod.status.as_ref();
    let container = status.and_then(|status| own(status.container_statuses.as_deref()).next());
    let install = status.and_then(|status| own(status.init_container_statuses.as_deref()).next());
    let now = container.and_then(|c| c.state.as_ref()?.terminated.as_ref());
    let restarts = container.map_or(0, |c| u32::try_from(c.restart_count).unwrap_or_default());
    let (running, attempts) =
        (container.is_some_and(pod_status::is_running), restarts + u32::from(now.is_some()));
    let created = pod.metadata.creation_timestamp.as_ref();
    let waiting = created.filter(|_| !running && attempts == 0 && last_termination(pod).is_none());
    let made_from = pod.annotations().get(labels::CLUSTER_GENERATION).and_then(|n| n.parse::<i64>().ok());
    let outcome = last_termination(pod).map(read_outcome);
    let has_cause = |cause| matches!(&outcome, Some(Outcome::Failed(error)) if error.cause == cause);
    let (cut_off, expired) = (has_cause(Cause::EtcdUnreadable), has_cause(Cause::Expired));
    let last_failure = outcome.map(|outcome| match outcome {
        Outcome::Failed(Error { cause, message }) if cause.is_final() => TerminationMessage::Refused(message),
        Outcome::Failed(Error { message, .. }) => TerminationMessage::Failed(message),
        Outcome::Stored(_) | Outcome::Restored(_) | Outcome::Raised { .. } | Outcome::Done(_) => {
            TerminationMessage::Stored
        }
    });
    AgentView {
        ended: matches!(status.and_then(|status| status.phase.as_deref()), Some("Failed" | "Succeeded")),
        running,
        attempts,
        cut_off,
        expired,
        last_failure,
        trouble: pod_status::trouble(pod, container).or_else(|| pod_status::trouble(pod, install)),
        deleting: pod.metadata.deletion_timestamp.as_ref().map(time::from_api),
        forced: pod.metadata.deletion_grace_period_seconds == Some(0),
        pending: waiting.map(|since| Pending { since: time::from_api(since), waits_for: waits_for(pod) }),
        outdated: made_from
            .zip(cluster.and_then(|c| c.metadata.generation))
            .is_some_and(|(then, now)| then < now),
    }
}

/// The first startup step that the Pod has not passed.
fn waits_for(pod: &Pod) -> String {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let lacks = |name: &str| conditions.iter().find(|c| c.type_ == name && c.status == "False");
    let Some(node) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()) else {
        return "the scheduler".to_owned();
    };
    match (lacks("PodReadyToStartContainers"), lacks("Initialized")) {
        (Some(_), _) => format!("its volumes or its network on node {node}"),
        (None, Some(init)) => format!("init containers ({})", init.message.as_deref().unwrap_or("not named")),
        (None, None) => format!("the kubelet of node {node}, or for its image"),
    }
}

/// The last termination of the Pod's container.
pub(crate) fn last_termination(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let container = own(pod.status.as_ref()?.container_statuses.as_deref()).next()?;
    let states = [container.state.as_ref(), container.last_state.as_ref()];
    states.into_iter().flatten().find_map(|state| state.terminated.as_ref())
}

/// The outcome in the agent's termination message, or a failure with the exit code if there is none.
pub(crate) fn read_outcome(end: &ContainerStateTerminated) -> Outcome {
    end.message.as_deref().and_then(Outcome::read).unwrap_or_else(|| {
        let why = end.reason.as_deref().unwrap_or("no reason given");
        let advice = if why == "OOMKilled" { ". Raise helperPods.resources.limits.memory" } else { "" };
        let message = format!("its process exited with code {} ({why}){advice}", end.exit_code);
        Outcome::Failed(Error { cause: Cause::Transient, message })
    })
}

/// What the agent in this Pod has left on a member's volume.
pub(crate) fn restored(pod: &Pod) -> Option<Restored> {
    let Outcome::Restored(restored) = read_outcome(last_termination(pod)?) else { return None };
    Some(restored)
}
