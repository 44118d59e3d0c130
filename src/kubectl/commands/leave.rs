//! `kubectl etcd leave`: the Go plugin's command for replacing the member of --pod.

use std::time::Duration;

use etcd_operator_api::EtcdMember;
use etcd_operator_etcd::EtcdReads as _;

use super::{Failure, Kubernetes, Screen, Selection, replace_member, request, required_pod};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    timeout: Duration,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let pod = required_pod(kubernetes, "leave")?;
    let members = kubernetes.api::<EtcdMember>(&kubernetes.namespace);
    if request(format!("reading EtcdMember {pod}"), members.get_opt(pod)).await?.is_some() {
        return replace_member::run_to_end(kubernetes, pod, timeout, screen).await;
    }
    let selection = Selection::of(kubernetes, None).await?;
    let list = selection.connection.etcd.list(std::slice::from_ref(selection.pod_endpoint()?)).await?;
    match list.members.iter().find(|listed| listed.name == pod) {
        Some(listed) => Err(Failure::refused(format!(
            "{pod} has no EtcdMember, so the operator does not remove it. Run kubectl etcd remove-member {:x} --pod {pod}",
            listed.id.0
        ))),
        None => screen.println(format!("etcd lists no member {pod}, so there is nothing to remove")),
    }
}
