//! The agent's termination message. The kubelet copies it into the Pod's status, so it outlives the log.

use serde::{Deserialize, Serialize};

/// How an attempt at a task has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::large_enum_variant, reason = "a Pod has only one")]
pub enum Outcome {
    /// A snapshot is stored, or a prefix is restored.
    Stored(Artifact),
    /// A member's volume is filled.
    Restored(Restored),
    /// A recovery has raised the revision.
    Raised {
        /// What was done.
        message: String,
        /// Whether the member continues from its database, with a new WAL.
        has_repaired_wal: bool,
    },
    /// Any other task is done, as this message says.
    Done(String),
    /// The attempt has failed.
    Failed(Error),
}

/// A failed attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// What the operator acts on.
    pub cause: Cause,
    /// What a user reads.
    pub message: String,
}

/// Why an attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// For a reason that may pass.
    Transient,
    /// etcd sent no snapshot, perhaps because of a NetworkPolicy.
    EtcdUnreadable,
    /// A recovery has repaired the WAL, and failed afterwards.
    AfterWalRepair,
    /// Every further attempt would fail too.
    Permanent,
    /// A prefix restore could not begin in time.
    Expired,
}

impl Cause {
    /// Whether no further attempt can succeed.
    pub fn is_final(self) -> bool {
        match self {
            Self::Transient | Self::EtcdUnreadable | Self::AfterWalRepair => false,
            Self::Permanent | Self::Expired => true,
        }
    }
}

/// What a restore has left on a member's volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// What was restored.
    pub message: String,
    /// The size of the database. None if it could not be read.
    pub database_bytes: Option<u64>,
    /// Whether later changes of users, passwords or roles are missing.
    pub has_older_users: bool,
}

/// A stored file. Catalog entries and the records of prefix restores store this form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Artifact {
    /// Its address.
    pub uri: String,
    /// Its size as stored. 0 if a prefix was taken out of it.
    pub size_bytes: u64,
    /// Its size before compression and encryption. None without them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unpacked_bytes: Option<u64>,
    /// `sha256:…` of the unpacked file. Empty if a prefix was taken out of it.
    pub checksum: String,
    /// It has every write up to this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// The number of keys of a prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// The version of the member that it was read from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_version: Option<String>,
    /// The ID of the cluster that it was read from.
    #[serde(rename = "clusterID", skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The revision of users and roles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_revision: Option<u64>,
    /// Whether etcd had the alarm CORRUPT.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub corrupt_alarm: bool,
    /// What a prefix restore has done with the keys, or would do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
    /// Which keys those are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub named: Option<Box<Named>>,
}

/// The keys and revisions of a restore or an undo. Bytes that are not text are written as `\xNN`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Named {
    /// The first keys that are written or deleted.
    pub keys: Vec<String>,
    /// The first keys that are left alone, because a client has written them since.
    pub left_alone: Vec<String>,
    /// The revisions that it has written, as an undo takes them. Empty if there are none.
    pub revisions: String,
    /// Empty if `revisions` have no other writes. Else patterns that match all its keys.
    pub patterns: Vec<String>,
}

/// Numbers of keys in the restore of a prefix.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Changes {
    /// Keys that were absent, and are back.
    pub returned: u64,
    /// Keys that were overwritten.
    pub changed: u64,
    /// Keys that were deleted.
    pub deleted: u64,
    /// Keys that needed no write.
    pub unchanged: u64,
    /// Keys that a client wrote during the restore.
    pub written_meanwhile: u64,
    /// Keys whose lease has ended.
    pub lease_ended: u64,
    /// Written keys that are Kubernetes objects with a deletionTimestamp.
    pub terminating: u64,
    /// The cluster's revision before the first write.
    pub revision_before: i64,
}

/// A failure in the Pods of ff226816.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Untyped {
    Failed(String),
    Refused(String),
}

impl Outcome {
    /// Reads a termination message. None if the agent has not written it.
    pub fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok().or_else(|| Self::read_untyped(text))
    }

    /// Converts the message of a Pod that has run the agent of ff226816. These words are its format, so they never change.
    fn read_untyped(text: &str) -> Option<Self> {
        if let Some((message, bytes)) = text.rsplit_once(". Bytes in the database: ") {
            let has_older_users = message.contains("Later changes of users, passwords or roles are missing");
            let (message, database_bytes) = (message.to_owned(), bytes.parse().ok());
            return Some(Self::Restored(Restored { message, database_bytes, has_older_users }));
        }
        let (cause, message) = match serde_json::from_str(text).ok()? {
            Untyped::Failed(message) if message.starts_with("cannot read the cluster's database") => {
                (Cause::EtcdUnreadable, message)
            }
            Untyped::Refused(message) if message.starts_with("the restore has expired") => {
                (Cause::Expired, message)
            }
            Untyped::Failed(message) => (Cause::Transient, message),
            Untyped::Refused(message) => (Cause::Permanent, message),
        };
        Some(Self::Failed(Error { cause, message }))
    }

    /// Its sentence for a user. A stored file has none.
    pub fn message_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Stored(_) => None,
            Self::Restored(Restored { message, .. })
            | Self::Raised { message, .. }
            | Self::Done(message)
            | Self::Failed(Error { message, .. }) => Some(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_the_last_release_are_read() {
        let failed = |cause| Some(Outcome::Failed(Error { cause, message: "why".into() }));
        assert_eq!(Outcome::read(r#"{"failed":"why"}"#), failed(Cause::Transient));
        assert_eq!(Outcome::read(r#"{"refused":"why"}"#), failed(Cause::Permanent));
        for (text, cause) in [
            (r#"{"failed":"cannot read the cluster's database: timed out"}"#, Cause::EtcdUnreadable),
            (r#"{"refused":"the restore has expired and never acts"}"#, Cause::Expired),
        ] {
            assert!(
                matches!(Outcome::read(text), Some(Outcome::Failed(error)) if error.cause == cause),
                "{text}"
            );
        }
        let stored = Artifact { uri: "s3://b/a.db".into(), keys: Some(2), ..Artifact::default() };
        let text = r#"{"stored":{"uri":"s3://b/a.db","revision":null,"keys":2}}"#;
        assert_eq!(Outcome::read(text), Some(Outcome::Stored(stored)));
        let message = "a.db is restored. Later changes of users, passwords or roles are missing".to_owned();
        let text = format!("{message}. Bytes in the database: 4096");
        let restored = Restored { message, database_bytes: Some(4_096), has_older_users: true };
        assert_eq!(Outcome::read(&text), Some(Outcome::Restored(restored)));
        assert_eq!(Outcome::read("panic: not ours"), None);
    }
}
