//! Remembers that an EtcdPrefixRestore has run, so that neither a later Pod nor its copy from Git runs it again.
//!
//! The receipt must stay with the data, because the objects in Kubernetes may all be created again. It must not be a key, because the
//! keys are the user's. So it is a lease without keys: its ID stands for the request, and its TTL for the object's UID.

use etcd_operator_etcd::Keys;

use super::extract::derive_lease;
use crate::failure::{Failure, etcd_failure};

/// The shortest TTL in seconds, which is 136 years. etcd allows a little more than twice that.
const FOREVER: i64 = 1 << 32;

pub(super) struct Receipt {
    lease: i64,
    ttl: i64,
}

/// The object that has carried out a request.
pub(super) enum Holder {
    None,
    /// An earlier Pod of this object.
    Own,
    /// Another object.
    Other,
}

impl Receipt {
    /// `request` has the object's name, its keys and its source. Stored receipts depend on this text.
    pub(super) fn new(request: &str, uid: &str) -> Self {
        Self { lease: derive_lease(request), ttl: FOREVER + derive_lease(uid) % FOREVER }
    }

    pub(super) async fn find_holder(&self, etcd: &Keys) -> Result<Holder, Failure> {
        Ok(match etcd.ttl(self.lease).await.map_err(etcd_failure)? {
            0 => Holder::None,
            ttl if ttl == self.ttl => Holder::Own,
            _ => Holder::Other,
        })
    }

    pub(super) async fn store(&self, etcd: &Keys) -> Result<(), Failure> {
        etcd.grant(self.lease, self.ttl).await.map_err(etcd_failure)
    }
}

pub(super) fn refuse_copy(name: &str) -> Failure {
    Failure::Permanent(format!(
        "an EtcdPrefixRestore named {name} has restored these keys from this source before, and this one may only be its copy from \
         Git. To restore them again, choose another name"
    ))
}
