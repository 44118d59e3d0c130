//! What is known of a snapshot's file in the store.

use crate::time::Time;

/// What the status of an EtcdSnapshot says of its file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredFile {
    /// Its size as stored.
    pub bytes: Option<u64>,
    /// It has every write up to this revision.
    pub revision: Option<i64>,
    /// The version of etcd that it is from.
    pub etcd_version: Option<String>,
    /// When it was stored.
    pub completed: Option<Time>,
    /// When a Pod last found it.
    pub checked: Option<Time>,
    /// Whether it was found to be missing or replaced.
    pub missing: bool,
    /// Its name in a [`Listing`]. None if a listing does not cover it.
    pub listed_as: Option<String>,
}

/// The message about a snapshot whose file is gone.
pub fn describe_loss(snapshot: &str) -> String {
    format!(
        "the file of EtcdSnapshot {snapshot} is gone from the store, was replaced, or has lost its entry in the catalog"
    )
}
