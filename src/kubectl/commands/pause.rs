//! `kubectl etcd pause`: suspends reconciliation. This is not scaling to zero: etcd keeps serving.

use etcd_operator_api::labels;

use super::{ClusterArg, Failure, Kubernetes, Screen, annotate, suggest};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = kubernetes.cluster(arg.cluster.as_deref()).await?;
    let name = annotate(kubernetes, &cluster, labels::RECONCILE_PAUSED, Some("true")).await?;
    screen.say(format!(
        "{name}: reconciliation is paused. The operator changes and repairs nothing, and etcd keeps serving. Resume with {}",
        suggest(kubernetes, "etcd resume", &cluster)
    ))
}
