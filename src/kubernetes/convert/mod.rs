//! Converts between Kubernetes objects and core's values. No I/O.

pub(crate) mod adoption;
pub(crate) mod client_certificate;
pub(crate) mod clients;
pub(crate) mod continuous;
pub(crate) mod crl;
pub(crate) mod default_peer;
pub(crate) mod defrag;
pub mod diagnosis;
mod handshake_size;
pub(crate) mod helper_pod;
pub(crate) mod jwt;
pub mod observed;
pub(crate) mod peer_sans;
pub mod pod_status;
mod recorded_settings;
pub(crate) mod recovery;
pub(crate) mod request;
pub(crate) mod resource_quota;
pub(crate) mod restore_in_place;
pub(crate) mod root_password;
pub(crate) mod secret_names;
pub(crate) mod self_signed;
pub mod snapshot;
pub mod status;
pub(crate) mod target;
pub mod time;
pub(crate) mod tls;
pub(crate) mod tls_status;
pub(crate) mod upgrade;
pub(crate) mod users;
pub(crate) mod volume_record;
mod voter_move;
pub(crate) mod x509;

use etcd_operator_api::{Reason, conditions, readiness::Readiness};

/// Sets the Ready condition, and the conditions that follow from it. `failed` means that the object has failed for good.
pub(crate) fn set_ready(status: Readiness<'_>, ready: bool, failed: bool, reason: Reason, message: &str) {
    let (generation, now) = (status.generation, status.now);
    conditions::upsert(status.conditions, conditions::READY, ready.into(), reason, message, generation, now);
    status.follow_ready(failed);
}

/// `metadata.generation`, as core counts it.
pub(crate) fn generation(object: &impl kube::Resource) -> u64 {
    object.meta().generation.and_then(|n| u64::try_from(n).ok()).unwrap_or_default()
}
