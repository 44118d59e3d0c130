//! `kubectl etcd restart`: asks the operator for a rolling restart.

use etcd_operator_api::{EtcdCluster, Reason, conditions, labels};
use k8s_openapi::jiff::Timestamp;

use super::{
    ClusterArg, Failure, Kubernetes, Screen, annotate,
    handover::{self, Work},
    suggest,
};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = kubernetes.cluster(arg.cluster.as_deref()).await?;
    handover::check(kubernetes, &cluster, Work::Members, screen).await?;
    if is_harmful(&cluster) {
        return Err(Failure::refused(format!(
            "the cluster has no quorum, and a member that restarts now no longer says which data it has. Nothing was changed. Run {}",
            suggest(kubernetes, "etcd doctor", &cluster)
        )));
    }
    // Each new value is a new request. With whole seconds, a command repeated at once restarts nothing twice.
    let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let name = annotate(kubernetes, &cluster, labels::RESTARTED_AT, Some(&now)).await?;
    let cost = match cluster.spec.replicas {
        1 | 2 => ". With fewer than three members, etcd accepts no writes while a member restarts",
        _ => "",
    };
    screen.say(format!(
        "{name}: the restart is requested, and not done yet. The operator restarts each member once, when all others serve, the leader last{cost}. Follow with {}",
        suggest(kubernetes, "etcd wait", &cluster)
    ))
}

/// Without a quorum, the operator restarts the survivors at once. That helps only as the retry of an edit that was rolled back.
fn is_harmful(cluster: &EtcdCluster) -> bool {
    let status = cluster.status_or_default();
    let available = conditions::find(&status.conditions, conditions::AVAILABLE);
    available.is_some_and(|available| available.reason == Reason::QuorumLost.as_str())
        && status.last_good.is_none_or(|last_good| last_good.rollback.is_none())
}
