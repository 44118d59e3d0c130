//! The settings that a new Pod gets: those of the target, or while a rollout is paused the last good ones.

use std::borrow::Cow;

use etcd_operator_api::{EtcdCluster, EtcdOptions, ObservedClusterSpec};

/// None before the first reconcile.
pub(crate) fn of(cluster: &EtcdCluster) -> Option<Cow<'_, ObservedClusterSpec>> {
    Some(unless_paused(cluster, cluster.status.as_ref()?.observed.as_ref()?))
}

/// See [`etcd_operator_core::record::ClusterRecord::unless_paused`].
pub(crate) fn unless_paused<'a>(
    cluster: &EtcdCluster,
    spec: &'a ObservedClusterSpec,
) -> Cow<'a, ObservedClusterSpec> {
    let good = cluster.status.as_ref().and_then(|status| status.last_good.as_deref());
    let Some((good, pause)) = good.and_then(|good| Some((good, good.rollback.as_ref()?))) else {
        return Cow::Borrowed(spec);
    };
    let additional_metadata =
        if pause.keeps_metadata { spec } else { &good.spec }.additional_metadata.clone();
    let ObservedClusterSpec { replicas, storage, tls, options, .. } = spec.clone();
    let EtcdOptions { quota_backend_bytes, snapshot_count, .. } = options.unwrap_or_default();
    let options =
        EtcdOptions { quota_backend_bytes, snapshot_count, ..good.spec.options.clone().unwrap_or_default() };
    let options = Some(options).filter(|options| *options != EtcdOptions::default());
    Cow::Owned(ObservedClusterSpec {
        replicas,
        storage,
        tls,
        options,
        additional_metadata,
        ..good.spec.clone()
    })
}
