//! `kubectl etcd forfeit-leadership`: transfers leadership away from the member of --pod.

use etcd_operator_core::etcd::EtcdFailure;
use etcd_operator_etcd::{EtcdReads as _, EtcdWrites as _};

use super::{Failure, Kubernetes, Screen, Selection, required_pod};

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
    // etcd refuses a transferee that does not respond. The next voter is then tried.
    let mut refused = None;
    for voter in list.voters().filter(|v| v.id != status.member_id) {
        match etcd.move_leader(&leader, voter.id).await {
            Ok(()) => return Ok(()),
            Err(failure @ EtcdFailure::Refused(_)) => refused = Some(failure),
            Err(failure) => return Err(failure.into()),
        }
    }
    match refused {
        Some(failure) => Err(failure.into()),
        None => Err(Failure::refused(format!("{pod} is the only voter, so it stays the leader"))),
    }
}
