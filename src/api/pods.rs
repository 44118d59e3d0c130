//! What both the operator and the plugin read from a member's Pod.

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::names;

/// Whether the Pod's Ready condition is true.
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref());
    conditions.unwrap_or_default().iter().any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Whether this is etcd's container, with a liveness probe that fails during a defragmentation. Only the Pods of earlier
/// releases have such a probe.
#[must_use]
pub fn probe_reads_database(container: &Container) -> bool {
    let path = || container.liveness_probe.as_ref()?.http_get.as_ref()?.path.as_deref();
    container.name == names::CONTAINER && path() == Some("/livez")
}

/// Whether its containers are ready, and only a readiness gate keeps it from being Ready.
#[must_use]
pub fn is_gated(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|c| c.type_ == "Ready" && c.reason.as_deref() == Some("ReadinessGatesNotReady"))
}
