//! The error type of this crate.

use std::{io, path::Path};

use etcd_operator_core::etcd::{EtcdFailure, Refusal};
use etcd_operator_task::{Cause, Error};

/// Why a command failed. The text ends up in a status condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// Another attempt may succeed.
    #[error("{0}")]
    Transient(String),
    /// Every further attempt would fail too.
    #[error("{0}")]
    Permanent(String),
    /// No private key fits an encrypted file. That says nothing about the file, and its Secret may still be created.
    #[error("{uri} cannot be restored: {why}")]
    NoKey {
        /// The file.
        uri: String,
        /// Which keys were tried.
        why: String,
    },
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let cause = match failure {
            Failure::Transient(_) => Cause::Transient,
            Failure::Permanent(_) | Failure::NoKey { .. } => Cause::Permanent,
        };
        Self { cause, message: failure.to_string() }
    }
}

/// The same failure, for a cause that a user may correct between two attempts.
pub(crate) fn passing(failure: Failure) -> Failure {
    Failure::Transient(failure.to_string())
}

/// For an operation on a local file.
pub(crate) fn failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::Transient(format!("cannot {what} {}: {error}", path.display()))
}

/// For a request to a cluster.
pub(crate) fn etcd_failure(failure: EtcdFailure) -> Failure {
    Failure::Transient(match failure {
        EtcdFailure::Refused(Refusal::Compacted) => {
            "etcd has compacted the revision while it was read".to_owned()
        }
        _ => format!("a request to the cluster failed: {failure}"),
    })
}
