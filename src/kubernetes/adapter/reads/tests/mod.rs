mod adoption;
mod cert_manager;
mod client_service;
mod copies;
mod defrag;
mod eviction;
mod go_takeover;
mod looks_settled;
mod outdated;
mod outdated_crds;
mod restore_in_place;
mod stored;
mod subscribe;
mod uncached;
mod world;

use super::*;

/// Reads the cluster as a reconcile does.
fn observe(kubernetes: &Kubernetes, key: &ClusterKey) -> Arc<ObservedCluster> {
    kubernetes.subscribe(key);
    kubernetes.cluster(key)
}
