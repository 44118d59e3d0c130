//! The EtcdPrefixRestore that the agent carries out, and the checks that every source shares.

use std::path::PathBuf;

use etcd_operator_core::kinds::prefix_restore::Limits;
use etcd_operator_etcd::Keys;
use etcd_operator_task::{ExistingKeys, Point};

use super::etcd_failure;
use crate::{connection::Connection, failure::Failure, settings::Settings};

/// The fields are those of [`etcd_operator_task::RestorePrefix`].
pub(super) struct Request {
    pub(super) connection: Connection,
    pub(super) recovery: u64,
    pub(super) limits: Limits,
    pub(super) keeps_history: bool,
    pub(super) settings: Settings,
    /// None if the source is a file.
    pub(super) point: Option<Point>,
    pub(super) scratch: PathBuf,
    pub(super) uid: String,
    pub(super) prefix: String,
    pub(super) existing_keys: ExistingKeys,
    pub(super) keep_writes_after: Option<i64>,
    pub(super) is_dry_run: bool,
}

impl Request {
    pub(super) async fn connect(&self) -> Result<Keys, Failure> {
        self.connection.open()?.keys().await.map_err(etcd_failure)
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
