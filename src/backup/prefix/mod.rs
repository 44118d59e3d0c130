//! Saves the keys of one prefix to a file, and restores them into a running cluster.

pub(crate) mod file;
mod record;
mod restore;
mod save;

use etcd_operator_core::{etcd::EtcdFailure, kinds::prefix_restore::is_valid};

pub(crate) use self::{restore::restore, save::save};
use crate::{failure::Failure, settings::required};

/// The prefix that is saved or restored to.
fn key_prefix() -> Result<String, Failure> {
    let prefix = required("KEY_PREFIX")?;
    if !is_valid(&prefix) {
        return Err(Failure::Permanent(format!(
            "the prefix {prefix:?} must be a name that ends with a slash"
        )));
    }
    Ok(prefix)
}

fn etcd_failure(failure: EtcdFailure) -> Failure {
    Failure::Transient(format!("a request to the cluster failed: {failure}"))
}
