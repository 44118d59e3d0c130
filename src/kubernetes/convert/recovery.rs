//! Converts the record of a recovery between core and the EtcdCluster's status, and reads the state of its Pod.

use etcd_operator_api::{RecoveryPhase, RecoveryStatus, RefusedRecovery, names};
use etcd_operator_core::{
    record::{Phase, Recovery, RefusedRequest},
    view::{NotRaised, PodFailure},
};
use etcd_operator_task::{Cause, Error, Outcome};
use k8s_openapi::api::core::v1::Pod;

use crate::convert::{
    helper_pod::{last_termination, read_outcome},
    pod_status::{agent_message, trouble},
    time::{from_api, to_api},
};

/// Whether this Pod of a recovery has the agent.
pub(super) fn has_agent(pod: &Pod) -> bool {
    let mut all = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    all.any(|container| container.name == names::INSTALL_CONTAINER)
}

/// Why this Pod of a recovery does not raise the revision.
pub(super) fn revision_not_raised(pod: &Pod) -> Option<NotRaised> {
    if !has_agent(pod) {
        return Some(NotRaised::Skipped(
            "the operator does not know its own image (--operator-image)".to_owned(),
        ));
    }
    let all = pod.status.as_ref()?.init_container_statuses.as_deref().unwrap_or_default();
    let why = match trouble(pod, all.iter().find(|c| c.name == names::INSTALL_CONTAINER)) {
        Some(
            PodFailure::ImagePull(why)
            | PodFailure::ImageNotFound(why)
            | PodFailure::CannotStart(why)
            | PodFailure::Misconfigured(why),
        ) => why,
        Some(PodFailure::CrashLooping(_)) => "the operator's init container failed".to_owned(),
        _ => {
            let end = last_termination(pod).filter(|end| end.exit_code != 0)?;
            // The next Pod may get more memory.
            let is_own_failure = end.reason.as_deref() != Some("OOMKilled");
            let said = agent_message(end).filter(|why| !why.is_empty());
            said.or_else(|| is_own_failure.then(|| "the operator's agent failed".to_owned()))?
        }
    };
    Some(NotRaised::Blocked(why))
}

/// Whether the agent in this Pod has reported a damaged WAL.
pub(super) fn has_damaged_wal(pod: &Pod) -> bool {
    matches!(
        last_termination(pod).map(read_outcome),
        Some(
            Outcome::Raised { has_repaired_wal: true, .. }
                | Outcome::Failed(Error { cause: Cause::AfterWalRepair, .. })
        )
    )
}

/// What the status records.
pub(crate) fn recorded(status: &RecoveryStatus) -> Recovery {
    let number = |n: Option<i64>| n.and_then(|n| u64::try_from(n).ok());
    Recovery {
        request: status.request.clone(),
        survivor: status.survivor.clone().into(),
        phase: match status.phase {
            RecoveryPhase::Fencing => Phase::Fencing,
            RecoveryPhase::Rewriting => Phase::Rewriting,
            RecoveryPhase::Returning => Phase::Returning,
            RecoveryPhase::Recovered => Phase::Recovered,
            RecoveryPhase::Cancelled => Phase::Cancelled,
        },
        reached: number(status.term).zip(number(status.index)),
        others: status.others.iter().cloned().map(Into::into).collect(),
        left_behind: status.left_behind.iter().cloned().map(Into::into).collect(),
        revision_not_raised: status.revision_not_raised.clone(),
        has_damaged_wal: status.damaged_wal,
        begun: from_api(&status.begun),
        ended: status.ended.as_ref().map(from_api),
    }
}

/// The status of a recovery.
pub(crate) fn status(recovery: &Recovery) -> RecoveryStatus {
    let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    RecoveryStatus {
        request: recovery.request.clone(),
        survivor: recovery.survivor.to_string(),
        phase: match recovery.phase {
            Phase::Fencing => RecoveryPhase::Fencing,
            Phase::Rewriting => RecoveryPhase::Rewriting,
            Phase::Returning => RecoveryPhase::Returning,
            Phase::Recovered => RecoveryPhase::Recovered,
            Phase::Cancelled => RecoveryPhase::Cancelled,
        },
        term: recovery.reached.map(|(term, _)| number(term)),
        index: recovery.reached.map(|(_, index)| number(index)),
        others: recovery.others.iter().map(ToString::to_string).collect(),
        left_behind: recovery.left_behind.iter().map(ToString::to_string).collect(),
        revision_not_raised: recovery.revision_not_raised.clone(),
        damaged_wal: recovery.has_damaged_wal,
        begun: to_api(recovery.begun),
        ended: recovery.ended.map(to_api),
    }
}

/// The refused request that the status records.
pub(crate) fn refused(status: &RefusedRecovery) -> RefusedRequest {
    RefusedRequest { request: status.request.clone(), why: status.why.clone() }
}

/// The status of a refused request.
pub(crate) fn refused_status(refused: &RefusedRequest) -> RefusedRecovery {
    RefusedRecovery { request: refused.request.clone(), why: refused.why.clone() }
}
