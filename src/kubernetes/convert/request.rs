//! Converts the record of a request that discards writes, and reads when the request was made.

use etcd_operator_api::{EtcdCluster, RequestStatus};
use etcd_operator_core::{record::Request, time::Time};
use kube::ResourceExt as _;

use crate::convert::time::{from_api, to_api};

/// The latest time at which `field` may have been written. See [`crate::client::request_times`].
pub(crate) fn made(cluster: &EtcdCluster, field: &str) -> Option<Time> {
    let owners = cluster.managed_fields().iter().filter(|entry| entry.manager.as_deref() == Some(field));
    owners.filter_map(|entry| entry.time.as_ref()).map(from_api).max()
}

/// What the status records.
pub(crate) fn recorded(status: &RequestStatus) -> Request {
    Request {
        id: status.id.clone(),
        seen: from_api(&status.seen_at),
        blocked_since: status.blocked_since.as_ref().map(from_api),
        expired: status.expired.clone(),
    }
}

/// The status of a request.
pub(crate) fn status(request: &Request) -> RequestStatus {
    RequestStatus {
        id: request.id.clone(),
        seen_at: to_api(request.seen),
        blocked_since: request.blocked_since.map(to_api),
        expired: request.expired.clone(),
    }
}
