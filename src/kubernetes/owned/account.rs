//! A cluster's ServiceAccount. Pure.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, labels, names};
use k8s_openapi::api::core::v1::ServiceAccount;
use serde_json::{Map, Value};

use super::{OwnedKind, metadata::with_metadata};
use crate::objects::{BuildError, Owner};

/// The ServiceAccount `<cluster>`.
///
/// # Errors
/// If the cluster was not read from the API server.
pub fn account(cluster: &EtcdCluster) -> Result<ServiceAccount, BuildError> {
    let (owner, extra) = (Owner::of(cluster)?, cluster.spec.additional_metadata.as_ref());
    let name = names::service_account(owner.name);
    let metadata = owner.meta(name, labels::for_cluster(owner.name), BTreeMap::new(), extra);
    Ok(ServiceAccount { metadata, ..Default::default() })
}

impl OwnedKind for ServiceAccount {
    fn repair(live: &Self, wanted: &Self) -> Option<Value> {
        with_metadata(Map::new(), &live.metadata, &wanted.metadata)
    }
}
