//! Drift detection for the Services, PDB and Certificates that an EtcdCluster owns.

use etcd_operator_api::labels;
use etcd_operator_core::view::ObjectState;
use etcd_operator_failpoints::Failpoint;
use kube::Resource;
use serde::Serialize;
use serde_json::Value;

use super::{BuildError, metadata, owners};

/// An object as the spec asks for it. None if the spec asks for no such object.
pub(crate) type Built<K> = Result<Option<K>, BuildError>;

/// A kind that an EtcdCluster owns and the operator repairs.
pub trait OwnedKind: Resource<DynamicType = ()> + Serialize + Sized {
    /// The failpoint of a create.
    const CREATE: Failpoint = Failpoint::CreateObject;
    /// The failpoint of a patch.
    const PATCH: Failpoint = Failpoint::RepairObject;

    /// The merge patch that repairs our fields. `None` if they are correct.
    fn repair(live: &Self, wanted: &Self) -> Option<Value>;

    /// Whether a patch can repair the object. If not, the user has to delete it.
    fn can_become(_: &Self, _: &Self) -> bool {
        true
    }

    /// What to create if the API server finds the object invalid. None if it has no optional settings.
    fn fallback(_: &Self) -> Option<Self> {
        None
    }

    /// See [`ObjectState::Closed`].
    fn is_closed(_: &Self, _: &Self) -> bool {
        false
    }
}

/// The state of an object. `wanted` is the builder's result for the cluster with UID `owner`.
pub fn state<K: OwnedKind>(live: Option<&K>, wanted: &K, owner: &str) -> ObjectState {
    match live {
        None => ObjectState::Absent,
        Some(live) if !is_own(live, wanted, owner) || !K::can_become(live, wanted) => ObjectState::Foreign,
        Some(live) if K::is_closed(live, wanted) => ObjectState::Closed,
        Some(live) if K::repair(live, wanted).is_some_and(|repair| metadata::matters(&repair)) => {
            ObjectState::Drifted
        }
        Some(_) => ObjectState::UpToDate,
    }
}

/// Whether `live` belongs to the cluster with UID `owner`.
pub(super) fn is_own<K: OwnedKind>(live: &K, wanted: &K, owner: &str) -> bool {
    let cluster = wanted.meta().labels.as_ref().and_then(|all| all.get(labels::CLUSTER));
    owners::is_of(live.meta(), cluster.map_or("", String::as_str), owner)
}
