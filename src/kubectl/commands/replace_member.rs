//! `kubectl etcd replace-member`: deletes an EtcdMember, which the operator then replaces.

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions};
use etcd_operator_kubernetes::client::by_name;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};

use super::{Failure, Kubernetes, Screen, request, warn_if_no_operator};

pub(super) async fn run(kubernetes: &Kubernetes, name: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let members = kubernetes.api::<EtcdMember>(&kubernetes.namespace);
    let member = request(format!("reading EtcdMember {name}"), by_name::get(&members, name)).await?;
    if let Some(cluster) = kubernetes.find_cluster(&member.spec.cluster_name).await? {
        may_be_replaced(&cluster).map_err(Failure::Refused)?;
    }
    let same_uid = Preconditions { uid: member.uid(), resource_version: None };
    let params = DeleteParams { preconditions: Some(same_uid), ..DeleteParams::default() };
    request(format!("deleting EtcdMember {name}"), members.delete(name, &params)).await?;
    let follow = format!("kubectl etcd status {} --watch", member.spec.cluster_name);
    screen.println(format!(
        "{name}: the operator replaces the member and deletes its volume. A healthy member is removed after its replacement \
         is a voter. Follow with {}",
        kubernetes.qualify(&follow)
    ))?;
    warn_if_no_operator(kubernetes, screen).await
}

/// A deletion cannot be undone, and without a quorum the member may hold the last copy of the data.
fn may_be_replaced(cluster: &EtcdCluster) -> Result<(), String> {
    if conditions::is_true(&cluster.status_or_default().conditions, conditions::AVAILABLE) {
        return Ok(());
    }
    Err(format!(
        "{} is not available, so no replacement can join, and this member's data may be needed. Nothing was changed. Run \
         kubectl etcd doctor",
        cluster.name_any()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::healthy;

    #[test]
    fn no_member_is_replaced_without_a_quorum() {
        let mut cluster = healthy().cluster;
        assert_eq!(may_be_replaced(&cluster), Ok(()));
        cluster.status.as_mut().unwrap().conditions[0].status = "False".to_owned();
        assert!(may_be_replaced(&cluster).unwrap_err().contains("data may be needed"));
    }
}
