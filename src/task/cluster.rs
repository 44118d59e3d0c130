//! What a task says about an etcd cluster.

use std::path::PathBuf;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// How the agent reaches a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Etcd {
    /// Client URLs, in the order in which they are tried.
    pub endpoints: Vec<String>,
    /// The cluster's ID. An address leads to another cluster if one of its Pods has taken over the IP.
    pub cluster_id: Option<String>,
    /// None for plaintext.
    pub tls: Option<Tls>,
}

/// The mounted certificates for the client port. Any of the files may be missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tls {
    /// The members' CA. With mTLS, their own certificate and key lie beside it.
    pub ca: PathBuf,
    /// The folders with the copies of that Secret, between which a rotation moves the members.
    pub copies: Vec<PathBuf>,
    /// The operator's client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// What the client port asks of a connection, weakest first. Catalog entries and segments store these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClientTlsMode {
    /// Plaintext.
    None,
    /// TLS, without a client certificate.
    Server,
    /// mTLS.
    Mutual,
}

impl ClientTlsMode {
    /// Whether a port with this mode exposes data that was written under `had`. Authentication makes up for client certificates.
    pub fn exposes(self, had: Self, has_auth: bool) -> bool {
        self < had && (self == Self::None || !has_auth)
    }
}

/// What a backup records about the EtcdCluster that it is from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Its namespace/name.
    pub cluster: String,
    /// When it was created.
    pub created_at: Option<Timestamp>,
    /// Names its last recovery, which keeps the cluster ID and may reuse revisions. 0 without one.
    pub recovery: u64,
    /// What its client port asks for.
    pub client_tls: ClientTlsMode,
    /// Whether it has authentication.
    pub has_auth: bool,
}

/// The sizes that every member accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Bytes of a database.
    pub database: u64,
    /// Bytes of a request.
    pub request: usize,
    /// Operations of a transaction.
    pub operations: usize,
}

/// The member whose data directory a restore fills. The fields are etcd's flags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// `--name`.
    pub name: String,
    /// `--initial-cluster`.
    pub initial_cluster: String,
    /// `--initial-cluster-token`.
    pub token: String,
    /// `--initial-advertise-peer-urls`.
    pub peer_urls: String,
}
