//! Saves the keys of one prefix to a file, and restores a prefix from any backup into a running cluster.

mod cluster;
#[cfg(target_os = "linux")]
mod deletions;
#[cfg(target_os = "linux")]
mod extract;
pub(crate) mod file;
#[cfg(target_os = "linux")]
mod merge;
mod record;
mod request;
#[cfg(target_os = "linux")]
mod restore;
mod room;
mod save;
#[cfg(target_os = "linux")]
mod writer;

use etcd_operator_core::{etcd::EtcdFailure, kinds::prefix_restore::is_valid};

#[cfg(target_os = "linux")]
pub(crate) use self::restore::restore;
pub(crate) use self::save::save;
use crate::failure::Failure;

/// Refuses a prefix that a prefix file must not be saved from, or restored to.
fn check_prefix(prefix: &str) -> Result<(), Failure> {
    if is_valid(prefix) {
        return Ok(());
    }
    Err(Failure::Permanent(format!("the prefix {prefix:?} must be a name that ends with a slash")))
}

fn etcd_failure(failure: EtcdFailure) -> Failure {
    Failure::Transient(format!("a request to the cluster failed: {failure}"))
}
