//! `kubectl etcd forfeit-leadership`: transfers leadership away from the member of --pod.

use etcd_operator_core::{
    etcd::EtcdFailure,
    guard::{Follower, rank_transferees},
};
use etcd_operator_etcd::{EtcdReads as _, EtcdWrites as _};

use super::{Failure, Kubernetes, Screen, Selection, qualified_name, required_pod};

pub(super) async fn run(kubernetes: &Kubernetes, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let pod = required_pod(kubernetes, "forfeit-leadership")?;
    let selection = Selection::of(kubernetes, None).await?;
    let (etcd, target) = (&selection.connection.etcd, selection.pod_endpoint()?);
    let status = etcd.status(target).await?;
    if status.leader != Some(status.member_id) {
        return screen.println(format!("{pod} is not the leader, so there is nothing to do"));
    }
    let leader = selection.connection.with_ids(target).await?;
    let list = etcd.list(std::slice::from_ref(&leader)).await?;
    let others = Vec::from_iter(list.voters().map(|v| v.id).filter(|id| *id != status.member_id));
    if others.is_empty() {
        return Err(Failure::refused(format!("{pod} is the only voter, so it stays the leader")));
    }
    let transferees = if let Some(cluster) = &selection.cluster {
        let all = Selection::of_cluster(kubernetes, Some(&qualified_name(cluster))).await?;
        let (voters, _) = all.voters().await;
        Vec::from_iter(all.rank_transferees(&voters).iter().map(|v| v.status.member_id))
    } else {
        // Without an EtcdCluster the other Pods are unknown, so no voter can be probed.
        let unknown = others.iter().map(|id| Follower { id: *id, applied_index: 0, stability: None });
        rank_transferees(&Vec::from_iter(unknown), others.len() + 1, &[])
    };
    // etcd refuses a transferee that does not respond. The next voter is then tried.
    let mut refusal =
        Failure::refused(format!("no other voter serves and reaches a quorum, so {pod} stays the leader"));
    for transferee in transferees {
        match etcd.move_leader(&leader, transferee).await {
            Err(failure @ EtcdFailure::Refused(_)) => refusal = failure.into(),
            moved => return Ok(moved?),
        }
    }
    Err(refusal)
}
