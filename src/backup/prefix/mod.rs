//! Saves the keys of one prefix to a file, and writes earlier values of keys into a running cluster.
//!
//! One engine serves the restore and the undo, in the plugin and in a Pod. A [`Merge`] has the wanted values and the cluster's keys,
//! and writes what differs. A restore in a Pod also keeps a record in etcd, so that the next Pod can finish it.

#[cfg(target_os = "linux")]
mod attempt;
mod cluster;
#[cfg(target_os = "linux")]
mod deletions;
mod encryption;
mod extract;
pub(crate) mod file;
mod merge;
mod names;
mod receipt;
mod record;
mod request;
#[cfg(target_os = "linux")]
mod restore;
mod room;
mod save;
mod spool;
mod undo;
mod writer;

use etcd_operator_core::kinds::prefix_restore::is_valid;

#[cfg(target_os = "linux")]
pub(crate) use self::restore::restore;
pub(crate) use self::save::save;
pub use self::{
    extract::{Extract, Source},
    merge::Merge,
    request::Request,
    undo::Undo,
};
use crate::failure::Failure;

/// Refuses a prefix that a prefix file must not be saved from, or restored to.
fn check_prefix(prefix: &str) -> Result<(), Failure> {
    if is_valid(prefix) {
        return Ok(());
    }
    Err(Failure::Permanent(format!("the prefix {prefix:?} must be a name that ends with a slash")))
}
