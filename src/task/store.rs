//! Where backups are, how they are packed, and which of them a restore reads.

use std::{fmt, path::PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ClientTlsMode;

/// A folder of backups, or one file. Names are as the user has typed them, and the agent checks them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Store {
    /// In an S3-compatible store.
    S3(S3),
    /// In Azure Blob Storage.
    Azure(Azure),
    /// In Google Cloud Storage.
    Gcs(Gcs),
    /// On a volume.
    Volume(Volume),
}

impl Store {
    /// The key or the path of the folder or the file.
    pub fn path_mut(&mut self) -> &mut String {
        match self {
            Self::S3(S3 { key, .. }) | Self::Azure(Azure { key, .. }) | Self::Gcs(Gcs { key, .. }) => key,
            Self::Volume(Volume { path, .. }) => path,
        }
    }
}

/// A key in an S3-compatible store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3 {
    /// The store's URL.
    pub endpoint: String,
    /// The bucket's name.
    pub bucket: String,
    /// The folder or the file. Empty for the whole bucket.
    pub key: String,
    /// None if the endpoint implies it.
    pub region: Option<String>,
    /// Whether the bucket goes into the URL's path.
    pub force_path_style: bool,
    /// Which certificates of the endpoint are accepted.
    pub trust: Trust,
}

/// Which certificates of a store are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trust {
    /// Those of the public CAs, and of the CAs in the credentials Secret.
    Usual,
    /// Also those of the CAs in this file. A bundle may be too large for a task.
    CaFile(PathBuf),
    /// Also those of these CAs, in PEM.
    Cas(String),
    /// All.
    AnyCertificate,
}

/// A blob or a folder in Azure Blob Storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Azure {
    /// The storage account's name.
    pub account: String,
    /// The container's name.
    pub container: String,
    /// None for Azure's public cloud.
    pub endpoint: Option<String>,
    /// The folder or the blob.
    pub key: String,
}

/// An object or a folder in Google Cloud Storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gcs {
    /// The bucket's name.
    pub bucket: String,
    /// The folder or the object.
    pub key: String,
    /// Whether the metadata server may be asked for a token.
    pub has_workload_identity: bool,
}

/// A file or a directory on a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Where the volume is mounted.
    pub mount: PathBuf,
    /// The path below the mount.
    pub path: String,
}

/// How new files are packed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packing {
    /// Whether they are compressed with zstd.
    pub compressed: bool,
    /// The public keys of age. None without encryption.
    pub recipients: Option<Vec<String>>,
}

/// A mounted Secret with private keys of age.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountedKeys {
    /// The Secret's name, for messages.
    pub secret: String,
    /// Where it is mounted.
    pub folder: PathBuf,
}

/// The backup that a restore reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// A folder if there is a target, and else a file.
    pub store: Store,
    /// What to choose from the folder.
    pub target: Option<Target>,
    /// The keys for an encrypted backup.
    pub private_keys: Option<MountedKeys>,
    /// Whether a database without etcd's hash is accepted.
    pub allow_missing_hash: bool,
    /// The client TLS of the cluster that is restored into. None if the request accepts less protection than the data had.
    pub client_tls: Option<ClientTlsMode>,
}

/// What to choose from a folder of backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The state to restore.
    pub point: Point,
    /// The name, namespace/name or ID of the cluster that was backed up.
    pub cluster: Option<String>,
    /// Whether an empty folder starts an empty cluster.
    pub allow_empty: bool,
}

/// A state of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Point {
    /// The last one that is stored.
    Latest,
    /// The one at this time.
    Time(Timestamp),
    /// The one at this revision.
    Revision(i64),
}

/// The record of a prefix restore stores a hash of this text.
impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Time(time) => time.fmt(f),
            Self::Revision(revision) => revision.fmt(f),
        }
    }
}
