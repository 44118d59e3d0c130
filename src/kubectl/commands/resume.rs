//! `kubectl etcd resume`: resumes reconciliation.

use etcd_operator_api::labels;
use kube::ResourceExt as _;

use super::{ClusterArg, Failure, Kubernetes, Screen, annotate, handover};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = kubernetes.cluster(arg.cluster.as_deref()).await?;
    let name = annotate(kubernetes, &cluster, labels::RECONCILE_PAUSED, None).await?;
    if let Err(failure) = handover::check_operator(kubernetes).await {
        return Err(Failure::refused(format!("{name} is no longer paused, but {failure}")));
    }
    screen.println(format!("{name}: reconciliation is resumed"))?;
    if cluster.spec.replicas == 0 {
        let scale = format!("`kubectl scale etcdcluster {} --replicas=N`", cluster.name_any());
        screen.say(format!("The cluster is scaled to zero. Start it with {}", kubernetes.qualify(&scale)))?;
    }
    Ok(())
}
