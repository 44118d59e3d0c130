//! Converts the record of a recovery between core and the EtcdCluster's status, and reads the state of its Pod.

use etcd_operator_api::{RecoveryPhase, RecoveryStatus, RefusedRecovery, names};
use etcd_operator_core::{
    record::{Phase, Recovery, RefusedRequest},
    view::{NotRaised, PodFailure},
};
use k8s_openapi::api::core::v1::Pod;

use crate::convert::{
    pod_status::trouble,
    time::{from_api, to_api},
};

/// Why this Pod of a recovery does not raise the revision.
pub(crate) fn revision_not_raised(pod: &Pod) -> Option<NotRaised> {
    if !pod.spec.as_ref()?.init_containers.iter().flatten().any(|c| c.name == names::REVISION_CONTAINER) {
        return Some(NotRaised::Skipped(
            "the operator does not know its own image (--operator-image)".to_owned(),
        ));
    }
    let all = pod.status.as_ref()?.init_container_statuses.as_deref()?;
    let [install, raise] =
        [names::INSTALL_CONTAINER, names::REVISION_CONTAINER].map(|name| all.iter().find(|c| c.name == name));
    let end = raise.and_then(|raise| raise.state.as_ref()?.terminated.as_ref());
    let said = end.and_then(|end| end.message.clone()).filter(|why| !why.is_empty());
    match (trouble(pod, install), trouble(pod, raise)) {
        (
            Some(
                PodFailure::ImagePull(why)
                | PodFailure::ImageNotFound(why)
                | PodFailure::CannotStart(why)
                | PodFailure::Misconfigured(why),
            ),
            _,
        ) => Some(NotRaised::Blocked(why)),
        (Some(PodFailure::CrashLooping(_)), _) | (_, Some(PodFailure::CrashLooping(_))) => Some(
            NotRaised::Blocked(said.unwrap_or_else(|| "the operator's init container failed".to_owned())),
        ),
        _ if end?.exit_code == 0 => said.map(NotRaised::Skipped),
        _ => said.map(NotRaised::Blocked),
    }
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
