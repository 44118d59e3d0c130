//! `kubectl etcd leave`: the Go plugin's command for replacing the member of --pod.

use etcd_operator_api::EtcdMember;
use etcd_operator_kubernetes::client::by_name;

use super::{Failure, Kubernetes, Screen, replace_member, request, required_pod};

pub(super) async fn run(kubernetes: &Kubernetes, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let pod = required_pod(kubernetes, "leave")?;
    let members = kubernetes.api::<EtcdMember>(&kubernetes.namespace);
    match request(format!("reading EtcdMember {pod}"), by_name::find(&members, pod)).await? {
        Some(_) => replace_member::run(kubernetes, pod, screen).await,
        None => screen.println(format!("{pod} has no EtcdMember, so there is nothing to remove")),
    }
}
