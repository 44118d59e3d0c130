//! Delays etcd's SIGTERM until the Services have dropped its Pod, so that its clients reconnect to other members. The operator
//! moves the leadership meanwhile.

use k8s_openapi::api::core::v1::{Lifecycle, LifecycleHandler, Pod, SleepAction};

use crate::client::error::ApiFailure;

/// kube-proxy writes its rules once a second at most.
const SECONDS: i64 = 2;

pub(super) fn with(pod: Pod) -> Pod {
    let sleep = LifecycleHandler { sleep: Some(SleepAction { seconds: SECONDS }), ..Default::default() };
    set(pod, Some(Lifecycle { pre_stop: Some(sleep), ..Default::default() }))
}

/// The Pod without the hook, if the API server or a policy has refused that. Kubernetes 1.29 does by default, and etcd's
/// image has no `sleep`.
pub(crate) fn fallback<T>(pod: &Pod, result: &Result<T, ApiFailure>) -> Option<Pod> {
    matches!(result, Err(ApiFailure::Invalid(why) | ApiFailure::Forbidden(why)) if why.contains("preStop"))
        .then(|| set(pod.clone(), None))
}

fn set(mut pod: Pod, lifecycle: Option<Lifecycle>) -> Pod {
    if let Some(etcd) = pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()) {
        etcd.lifecycle = lifecycle;
    }
    pod
}
