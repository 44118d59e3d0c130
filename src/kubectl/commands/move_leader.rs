//! `kubectl etcd move-leader`: transfers leadership to another voter.

use etcd_operator_etcd::EtcdWrites as _;

use super::{ClusterArg, Failure, Kubernetes, Screen, Selection};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    to: Option<String>,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let selection = Selection::of(kubernetes, arg.cluster.as_deref()).await?;
    let (voters, failures) = selection.voters().await;
    let Some(leader) = voters.iter().find(|v| v.leads) else {
        let why = failures.join("; ");
        return Err(Failure::refused(format!("no leader of {} responds: {why}", selection.name())));
    };
    let transferee = match to.as_deref() {
        Some(name) if name == leader.name => return screen.println(format!("{name} is already the leader")),
        Some(name) => voters.iter().find(|v| v.name == name),
        None => selection.rank_transferees(&voters).first().copied(),
    };
    let Some(transferee) = transferee else {
        let why = match to {
            Some(to) => format!("{to} is not a serving voter"),
            None if voters.len() > 1 => "no other voter reaches a quorum without the leader".to_owned(),
            None => "no other voter serves".to_owned(),
        };
        return Err(Failure::refused(format!("{why}, so {} stays the leader", leader.name)));
    };
    selection.connection.etcd.move_leader(&leader.target, transferee.status.member_id).await?;
    screen.println(format!("Leadership transferred from {} to {}", leader.name, transferee.name))
}
