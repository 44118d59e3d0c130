//! `kubectl etcd restart`: asks the operator for a rolling restart.

use etcd_operator_api::{EtcdCluster, labels};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::{ClusterArg, Failure, Kubernetes, Screen, annotate, suggest, warn_if_no_operator};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = kubernetes.cluster(arg.cluster.as_deref()).await?;
    may_be_restarted(&cluster).map_err(Failure::Refused)?;
    // Each new value is a new request. With whole seconds, a command repeated at once restarts nothing twice.
    let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let name = annotate(kubernetes, &cluster, labels::RESTARTED_AT, Some(&now)).await?;
    let cost = match cluster.spec.replicas {
        1 | 2 => ". With fewer than three members, etcd accepts no writes while a member restarts",
        _ => "",
    };
    screen.println(format!(
        "{name}: the operator restarts each member once, when all others serve, the leader last{cost}. Follow with {}",
        suggest(kubernetes, "etcd wait", &cluster)
    ))?;
    warn_if_no_operator(kubernetes, screen).await
}

/// Refuses a restart that the operator would ignore.
fn may_be_restarted(cluster: &EtcdCluster) -> Result<(), String> {
    let name = cluster.name_any();
    if cluster.spec.replicas == 0 {
        return Err(format!("{name} is scaled to zero, so there is no member to restart"));
    }
    if cluster.is_reconcile_paused() {
        return Err(format!("reconciliation of {name} is paused. First run kubectl etcd resume {name}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::healthy;

    #[test]
    fn a_restart_that_the_operator_would_not_make_is_refused() {
        let mut cluster = healthy().cluster;
        assert_eq!(may_be_restarted(&cluster), Ok(()));
        cluster.metadata.annotations =
            Some([(labels::RECONCILE_PAUSED.to_owned(), "true".to_owned())].into());
        assert!(may_be_restarted(&cluster).unwrap_err().contains("kubectl etcd resume db"));
        cluster.spec.replicas = 0;
        assert!(may_be_restarted(&cluster).unwrap_err().contains("scaled to zero"));
    }
}
