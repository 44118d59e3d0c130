//! What both the operator and the plugin read from a member's Pod.

use k8s_openapi::api::core::v1::Pod;

/// Whether the Pod's Ready condition is true.
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref());
    conditions.unwrap_or_default().iter().any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Whether its containers are ready, and only a readiness gate keeps it from being Ready.
#[must_use]
pub fn is_gated(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|c| c.type_ == "Ready" && c.reason.as_deref() == Some("ReadinessGatesNotReady"))
}
