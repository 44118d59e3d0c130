//! Keeps two `kubectl etcd defrag` commands from stopping two members at once, with a Lease beside the cluster. etcd cannot hold
//! that lock: with the NOSPACE alarm it takes neither a key nor a lease.

use std::time::Duration;

use etcd_operator_api::EtcdCluster;
use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
    jiff::Timestamp,
};
use kube::{
    Resource as _, ResourceExt as _,
    api::{DeleteParams, PostParams, Preconditions},
};

use super::{Failure, Kubernetes, request};

/// After this time without a renewal, the holder counts as gone. It allows for clocks that differ.
const DURATION_SECONDS: i32 = 30;
const RENEWAL: Duration = Duration::from_secs(5);

/// Runs `work` while this process holds the Lease. A user who may not write Leases goes without.
pub(super) async fn hold(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let api = kubernetes.api::<Lease>(&cluster.namespace().unwrap_or_default());
    let (name, params) = (format!("{}-kubectl-etcd-defrag", cluster.name_any()), PostParams::default());
    let doing = || format!("writing Lease {name}");
    let renewed = |metadata: ObjectMeta| {
        let (renew_time, lease_duration_seconds) =
            (Some(MicroTime(Timestamp::now())), Some(DURATION_SECONDS));
        Lease {
            metadata,
            spec: Some(LeaseSpec { renew_time, lease_duration_seconds, ..LeaseSpec::default() }),
        }
    };
    let taken = || {
        Failure::refused(format!(
            "another defrag command is working on {}, and two members must not be down at once. Nothing was changed",
            cluster.name_any()
        ))
    };
    let acquired = match request(doing(), api.get_opt(&name)).await {
        Ok(Some(lease)) if is_held(&lease) => return Err(taken()),
        Ok(Some(lease)) => request(doing(), api.replace(&name, &params, &renewed(lease.metadata))).await,
        Ok(None) => {
            let owner_references = cluster.owner_ref(&()).map(|owner| vec![owner]);
            let metadata = ObjectMeta { name: Some(name.clone()), owner_references, ..ObjectMeta::default() };
            request(doing(), api.create(&params, &renewed(metadata))).await
        }
        Err(failure) => Err(failure),
    };
    let mut lease = match acquired {
        Ok(lease) => lease,
        Err(Failure::Api { status: Some(status), .. }) if status.code == 409 => return Err(taken()),
        // The API server may also be unable to write, because it runs on this full etcd.
        Err(_) => return work.await,
    };
    let renew = async {
        loop {
            tokio::time::sleep(RENEWAL).await;
            let next = renewed(lease.metadata.clone());
            if let Ok(written) = request(doing(), api.replace(&name, &params, &next)).await {
                lease = written;
            }
        }
    };
    let ended = tokio::select! { ended = work => ended, never = renew => never };
    let preconditions = Some(Preconditions { uid: lease.uid(), resource_version: lease.resource_version() });
    // Otherwise it expires.
    let _ =
        request(doing(), api.delete(&name, &DeleteParams { preconditions, ..DeleteParams::default() })).await;
    ended
}

fn is_held(lease: &Lease) -> bool {
    let renewed = lease.spec.as_ref().and_then(|spec| spec.renew_time.as_ref());
    renewed
        .is_some_and(|time| Timestamp::now().as_second() - time.0.as_second() < i64::from(DURATION_SECONDS))
}
