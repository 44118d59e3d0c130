//! What a member's Pod has unless the API server or a policy refuses it.

use etcd_operator_api::{EtcdMember, names};
use etcd_operator_core::{certificates::Port, stage::Stage};
use k8s_openapi::api::core::v1::{Lifecycle, LifecycleHandler, Pod, SleepAction};
use kube::ResourceExt as _;

use super::address;
use crate::client::error::ApiFailure;

/// Delays etcd's SIGTERM until the Services have dropped its Pod, so that its clients reconnect to other members. The operator
/// moves the leadership meanwhile. kube-proxy writes its rules once a second at most.
const PRE_STOP_SECONDS: i64 = 2;
/// Istio's sidecar calls from 127.0.0.6, and etcd refuses a peer whose address is not in its certificate.
const ISTIO: [&str; 2] =
    ["traffic.sidecar.istio.io/excludeInboundPorts", "traffic.sidecar.istio.io/excludeOutboundPorts"];

pub(super) fn with(mut pod: Pod, member: &EtcdMember) -> Pod {
    let sleep =
        LifecycleHandler { sleep: Some(SleepAction { seconds: PRE_STOP_SECONDS }), ..Default::default() };
    set_lifecycle(&mut pod, Some(Lifecycle { pre_stop: Some(sleep), ..Default::default() }));
    // Any other member may be in a mesh already, and its peers would then call it through their sidecars.
    let checks_address = address::stage(member, Port::Peer) == Stage::Tls
        && member.spec.options.as_ref().is_none_or(|options| options.verify_peers_by_name != Some(true));
    if checks_address && !ISTIO.iter().any(|key| pod.annotations().contains_key(*key)) {
        pod.annotations_mut().extend(ISTIO.map(|key| (key.to_owned(), names::PEER_PORT.to_string())));
    }
    pod
}

/// Sends the Pod, and again without each extra that a refusal names. Kubernetes 1.29 refuses the hook by default, and etcd's image
/// has no `sleep`.
pub(crate) async fn or_without<T, F: Future<Output = Result<T, ApiFailure>>>(
    mut pod: Pod,
    send: impl Fn(Pod) -> F,
) -> Result<T, ApiFailure> {
    loop {
        let result = send(pod.clone()).await;
        let Err(ApiFailure::Invalid(why) | ApiFailure::Forbidden(why)) = &result else { return result };
        let (why, refused) = (why.to_lowercase(), pod.clone());
        if why.contains("prestop") {
            set_lifecycle(&mut pod, None);
        }
        if why.contains("istio") || why.contains("annotation") {
            pod.annotations_mut().retain(|key, _| !ISTIO.contains(&key.as_str()));
        }
        if pod == refused {
            return result;
        }
    }
}

fn set_lifecycle(pod: &mut Pod, lifecycle: Option<Lifecycle>) {
    if let Some(etcd) = pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()) {
        etcd.lifecycle = lifecycle;
    }
}
