//! A recorder's answer to `GET /status`. It has no key and no value.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// What a recorder knows of its backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecorderReport {
    /// The revisions in the store, whether or not a snapshot precedes them. The recorder adds to the last entry.
    pub recorded: Vec<Window>,
    /// How long ago the cluster was last known to have no other writes than those.
    pub lag_milliseconds: u64,
    /// Whether that is longer than the recorder's interval explains.
    #[serde(default)]
    pub behind: bool,
    /// The revision of users and roles. 0 without authentication.
    pub auth_revision: u64,
    /// Why it cannot read from etcd or write to the store.
    pub problem: Option<String>,
    /// The schedule's snapshots in the store. None until they are listed.
    pub listing: Option<Listing>,
}

/// Recorded revisions without a gap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// The ID of their cluster.
    #[serde(rename = "clusterID")]
    pub cluster_id: String,
    /// The earliest time.
    pub from: Timestamp,
    /// The latest time.
    pub to: Timestamp,
    /// The lowest revision.
    pub from_revision: i64,
    /// The highest revision.
    pub to_revision: i64,
}

/// The snapshots of a schedule that its recorder has found in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// When the listing began.
    pub at: Timestamp,
    /// The size of each file that has an entry in the catalog, by its name.
    pub files: BTreeMap<String, u64>,
    /// Names that sort before this one are left out. Empty if none is.
    pub from: String,
}
