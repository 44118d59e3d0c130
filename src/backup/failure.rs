//! The error type of this crate.

use std::{io, path::Path};

/// Why a command failed. The text ends up in a status condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// Another attempt may succeed.
    #[error("{0}")]
    Transient(String),
    /// Every further attempt would fail too.
    #[error("{0}")]
    Permanent(String),
}

/// For an operation on a local file.
pub(crate) fn failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::Transient(format!("cannot {what} {}: {error}", path.display()))
}
