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

/// Sends the Pod, and again without the hook if the API server or a policy refuses that. Kubernetes 1.29 does by default, and
/// etcd's image has no `sleep`.
pub(crate) async fn or_without<T, F: Future<Output = Result<T, ApiFailure>>>(
    pod: &Pod,
    send: impl Fn(Pod) -> F,
) -> Result<T, ApiFailure> {
    match send(pod.clone()).await {
        Err(ApiFailure::Invalid(why) | ApiFailure::Forbidden(why)) if why.contains("preStop") => {}
        result => return result,
    }
    send(set(pod.clone(), None)).await
}

fn set(mut pod: Pod, lifecycle: Option<Lifecycle>) -> Pod {
    if let Some(etcd) = pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()) {
        etcd.lifecycle = lifecycle;
    }
    pod
}
