//! The EtcdPrefixRestore that the environment describes, and the checks that every source shares.

use etcd_operator_core::kinds::prefix_restore::Limits;
use etcd_operator_etcd::Keys;

use super::etcd_failure;
use crate::{
    failure::Failure,
    settings::{access, env, number, optional, required},
};

/// As in the spec.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExistingKeys {
    Refuse,
    Keep,
    Replace,
}

pub(super) struct Request {
    pub(super) uid: String,
    pub(super) prefix: String,
    pub(super) existing_keys: ExistingKeys,
    pub(super) keep_writes_after: Option<i64>,
    pub(super) is_dry_run: bool,
    /// Whether nothing ever compacts the cluster's history.
    pub(super) keeps_history: bool,
    pub(super) limits: Limits,
}

pub(super) async fn connect() -> Result<Keys, Failure> {
    access()?.keys().await.map_err(etcd_failure)
}

impl Request {
    pub(super) fn read(is_dry_run: bool) -> Result<Self, Failure> {
        Ok(Self {
            uid: required("RESTORE_UID")?,
            prefix: required("KEY_PREFIX")?,
            existing_keys: match optional("EXISTING_KEYS").as_deref() {
                Some("Replace") => ExistingKeys::Replace,
                Some("Keep") => ExistingKeys::Keep,
                _ => ExistingKeys::Refuse,
            },
            keep_writes_after: optional("KEEP_WRITES_AFTER")
                .map(|_| number("KEEP_WRITES_AFTER"))
                .transpose()?,
            is_dry_run,
            keeps_history: env().is_true("KEEPS_HISTORY"),
            limits: Limits {
                database: number("MAX_DATABASE_BYTES")?,
                request: number("MAX_REQUEST_BYTES")?,
                operations: number("MAX_TXN_OPS")?,
            },
        })
    }

    /// Whether it writes under a prefix that has keys.
    pub(super) fn acts_on_live_keys(&self) -> bool {
        !self.is_dry_run && self.existing_keys != ExistingKeys::Refuse
    }

    /// Refuses a prefix with `existing` keys, unless the spec says what happens to them.
    pub(super) fn check_existing(&self, existing: u64) -> Result<(), Failure> {
        if existing == 0 || self.existing_keys != ExistingKeys::Refuse {
            return Ok(());
        }
        Err(Failure::Permanent(format!(
            "there are {existing} keys under {}. Create the EtcdPrefixRestore again with another prefix, or with \
             existingKeys: Keep or Replace",
            self.prefix
        )))
    }

    /// The refusal of a key that has so many bytes with its value.
    pub(super) fn too_large(&self, bytes: usize) -> Failure {
        Failure::Permanent(format!(
            "a key with its value has {bytes} bytes and does not fit into a request of {} bytes. Raise \
             options.maxRequestBytes",
            self.limits.request
        ))
    }
}
