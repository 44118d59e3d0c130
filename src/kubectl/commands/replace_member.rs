//! `kubectl etcd replace-member`: deletes an EtcdMember, which the operator then replaces.

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};

use super::{
    Failure, Kubernetes, Screen,
    follow::{Step, current},
    handover::{self, Work},
    observe, request, suggest, wait,
};

pub(super) async fn run(kubernetes: &Kubernetes, name: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (cluster, _) = delete(kubernetes, name, screen).await?;
    screen.say(format!(
        "{name}: the replacement is requested, and not done yet. A healthy member is removed after its replacement is a voter, \
         and its volume is deleted. Follow with {}",
        suggest(kubernetes, "etcd wait", &cluster)
    ))
}

/// The same, and waits until the member has left etcd.
pub(super) async fn run_to_end(
    kubernetes: &Kubernetes,
    name: &str,
    timeout: Duration,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (cluster, member) = delete(kubernetes, name, screen).await?;
    let id = member.status_or_default().member_id.and_then(|id| id.parse().ok());
    let step = async || {
        let observed = Box::pin(observe(kubernetes, current(kubernetes, &cluster).await?)).await?;
        // The EtcdMember stays for as long as its Pod, which may be on a dead node.
        let is_unlisted =
            id.zip(observed.list.as_ref().ok()).is_some_and(|(id, list)| list.by_id(id).is_none());
        if is_unlisted || observed.members.iter().all(|other| other.uid() != member.uid()) {
            return Ok(Step::Done(format!("{name} is removed from etcd")));
        }
        Ok(wait::blocked(&observed.cluster)
            .unwrap_or_else(|| wait::doing(&observed.cluster, format!("replacing {name}"))))
    };
    let fate = format!("EtcdMember {name} stays marked for deletion, and the operator keeps trying");
    handover::await_done(kubernetes, wait::member_changes(kubernetes, &cluster), timeout, screen, &fate, step)
        .await
}

async fn delete(
    kubernetes: &Kubernetes,
    name: &str,
    screen: &mut Screen<'_>,
) -> Result<(EtcdCluster, EtcdMember), Failure> {
    let members = kubernetes.api::<EtcdMember>(&kubernetes.namespace);
    let member = request(format!("reading EtcdMember {name}"), members.get(name)).await?;
    let Some(cluster) = kubernetes.find_cluster(&member.spec.cluster_name).await? else {
        return Err(Failure::refused(format!(
            "there is no EtcdCluster {}, so nothing would replace {name}. Nothing was changed",
            member.spec.cluster_name
        )));
    };
    handover::check(kubernetes, &cluster, Work::Members, screen).await?;
    may_be_replaced(&current(kubernetes, &cluster).await?).map_err(Failure::Refused)?;
    let same_uid = Preconditions { uid: member.uid(), resource_version: None };
    let params = DeleteParams { preconditions: Some(same_uid), ..DeleteParams::default() };
    request(format!("deleting EtcdMember {name}"), members.delete(name, &params)).await?;
    Ok((cluster, member))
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
