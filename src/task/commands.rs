//! The agent's tasks, with a struct for each.

use std::path::PathBuf;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Etcd, Limits, Member, MountedKeys, Origin, Packing, Source, Store};

/// The agent's command that carries out the task in [`variables::TASK`](crate::variables::TASK).
pub const RUN: &str = "run";

/// What a helper Pod does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// Stores the file of an EtcdSnapshot.
    Snapshot(Snapshot),
    /// Records a cluster's writes until the Pod is deleted.
    Record(Record),
    /// Fills a new member's volume from a backup.
    Restore(Restore),
    /// Carries out an EtcdPrefixRestore.
    RestorePrefix(RestorePrefix),
    /// Makes a sample restore.
    Verify(Verify),
    /// Deletes an expired snapshot.
    Delete(Delete),
    /// Looks for a schedule's newest snapshot.
    Find(Find),
    /// Raises the revision of a recovery's survivor. etcd's command line follows [`RUN`], where the kubelet expands its variables.
    RaiseRevision(RaiseRevision),
}

impl Task {
    /// The task as JSON without a `$`. The kubelet would expand `$(NAME)`, so a spec could put root's password into a URL.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default().replace('$', "\\u0024")
    }
}

/// See [`Task::Snapshot`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The cluster to read.
    pub etcd: Etcd,
    /// None in a Pod of the Go operator.
    pub origin: Option<Origin>,
    /// What the file gets.
    pub content: Content,
    /// The folder.
    pub store: Store,
    /// How the file is packed. That decides its extensions.
    pub packing: Packing,
    /// The EtcdSnapshot's name, with which that of the file begins.
    pub name: String,
    /// The EtcdSnapshot's UID, which marks the file as its own.
    pub uid: String,
}

/// What the file of an EtcdSnapshot gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// etcd's database.
    Database,
    /// etcd's database, which the segments of a continuous backup continue.
    Base {
        /// Whether etcd's hash of the keys is recorded, for a sample restore.
        has_hash: bool,
    },
    /// The keys under this prefix.
    Prefix(String),
}

/// See [`Task::Record`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The cluster to watch.
    pub etcd: Etcd,
    /// What the segments say about it.
    pub origin: Origin,
    /// The folder.
    pub store: Store,
    /// The public keys of age. None without encryption.
    pub recipients: Option<Vec<String>>,
    /// None without a Secret.
    pub credentials: Option<MountedCredentials>,
    /// Names the chains that are continued.
    pub timeline: String,
    /// Seconds after which a segment is sealed.
    pub interval_seconds: u64,
    /// Where segments wait for their upload.
    pub spool: PathBuf,
    /// The port of the [`RecorderReport`](crate::RecorderReport).
    pub port: u16,
}

/// The store's Secret as files, which the kubelet keeps up to date. Variables keep the values that the container started with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountedCredentials {
    /// Where it is mounted.
    pub folder: PathBuf,
    /// The variables that it replaces. Each is the name of a file.
    pub variables: Vec<String>,
}

/// See [`Task::Restore`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The backup.
    pub source: Source,
    /// The member that gets the data.
    pub member: Member,
    /// None for a new cluster.
    pub in_place: Option<InPlace>,
    /// The data that a restore in place replaces.
    pub replaces: Option<Replaced>,
}

/// What the data of a restore in place must meet. etcd is started on it as a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InPlace {
    /// The lowest revision that it may have.
    pub revision: u64,
    /// The bytes that it must fit into.
    pub quota: u64,
}

/// The data that a restore in place replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    /// Its cluster ID.
    pub cluster_id: String,
    /// When the restore was requested. `latest` means no later backup.
    pub requested_at: Option<Timestamp>,
}

/// See [`Task::RestorePrefix`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePrefix {
    /// The cluster to write to.
    pub etcd: Etcd,
    /// As in [`Origin`].
    pub recovery: u64,
    /// What its members accept.
    pub limits: Limits,
    /// Whether nothing ever compacts its history.
    pub keeps_history: bool,
    /// When its data was last restored in place or recovered, in seconds. 0 if it never was.
    pub data_replaced: i64,
    /// Whether another EtcdPrefixRestore of the cluster has not ended, and so must still find the record of this one.
    pub keeps_record: bool,
    /// The backup. None if etcd has the revisions.
    pub source: Option<Source>,
    /// Its `clusterID`.
    pub cluster_id: Option<String>,
    /// Its `revision`.
    pub revision: Option<i64>,
    /// Its `undo`.
    pub undo: Option<Undo>,
    /// Where the backup is unpacked.
    pub scratch: PathBuf,
    /// The EtcdPrefixRestore's name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// When it was created, in seconds.
    pub created: i64,
    /// When it expires unless it has begun, in seconds.
    pub expires: Option<i64>,
    /// Its `prefix`.
    pub prefix: String,
    /// Its `match`.
    pub patterns: Vec<String>,
    /// Its `allowOldEncryptionKey`.
    pub allows_old_encryption_key: bool,
    /// Its `existingKeys`.
    pub existing_keys: ExistingKeys,
    /// Its `keepWritesAfter`.
    pub keep_writes_after: Option<i64>,
    /// Its `dryRun`.
    pub is_dry_run: bool,
}

/// The writes that are taken back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// Revisions and ranges, as the user has typed them.
    pub revisions: String,
    /// Whether their puts stay.
    pub only_deletes: bool,
}

/// What happens if there are keys under the prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExistingKeys {
    /// The restore fails.
    Refuse,
    /// They stay.
    Keep,
    /// They become those of the backup.
    Replace,
}

/// See [`Task::Verify`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verify {
    /// The folder.
    pub store: Store,
    /// The snapshot's name in the folder.
    pub file: String,
    /// The checksum that it was stored with.
    pub checksum: Option<String>,
    /// The snapshot before, to which the segments up to `file` are applied. None without a continuous backup.
    pub previous_file: Option<String>,
    /// The keys for an encrypted backup.
    pub private_keys: Option<MountedKeys>,
    /// The temporary member.
    pub member: Member,
    /// Its client port on loopback.
    pub port: u16,
}

/// See [`Task::Delete`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The folder.
    pub store: Store,
    /// The snapshot's name in the folder.
    pub file: String,
    /// The UID of its EtcdSnapshot. A file without that mark stays.
    pub uid: String,
    /// Nothing is deleted unless the folder has this snapshot. None if it is in another folder.
    pub newest: Option<Newest>,
    /// The segments before this snapshot are deleted too. None without a continuous backup.
    pub keep_from: Option<KeepFrom>,
}

/// A schedule's newest snapshot, as it was stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newest {
    /// Its name in the folder.
    pub file: String,
    /// The UID of its EtcdSnapshot. None if a copy of the file will do.
    pub uid: Option<String>,
    /// Its size as stored.
    pub bytes: Option<u64>,
}

/// The snapshot with which the restorable window begins after a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepFrom {
    /// The schedule's current timeline.
    pub timeline: String,
    /// The snapshot's name in the folder.
    pub file: String,
    /// Its revision.
    pub revision: i64,
    /// When it was begun.
    pub time: Timestamp,
}

/// See [`Task::Find`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Find {
    /// The folder.
    pub store: Store,
    /// The snapshot to look for.
    pub newest: Newest,
    /// Whether a lost file fails for good, as in the hourly check. Before a deletion, the Pod keeps looking.
    pub is_loss_final: bool,
}

/// See [`Task::RaiseRevision`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseRevision {
    /// The cluster's ID, which a member that has lost its WAL has nowhere else.
    pub cluster_id: Option<String>,
}
