//! The error type of the plugin and of `etcd-migrate`.

use std::{io, path::Path};

use etcd_operator_core::etcd::EtcdFailure;
use etcd_operator_kubernetes::client::error::{chain, is_denial};
use kube::core::Status;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// No usable kubeconfig.
    #[error("no usable kubeconfig: {0}. Check --kubeconfig, --context and KUBECONFIG")]
    Config(String),
    /// A request to the API server failed.
    #[error("{doing}: {why}")]
    Api {
        /// What the request was for.
        doing: String,
        /// The API server's error, or why there was no response.
        why: String,
        /// The API server's response. None if there was none, or if a webhook has chosen its code and reason.
        status: Option<Box<Status>>,
    },
    /// The CRD with this plural is not installed.
    #[error("the API server has no {0}: the CRDs of the operator are not installed")]
    NoCrd(String),
    /// A request to etcd failed.
    #[error("{0}")]
    Etcd(#[from] EtcdFailure),
    /// A backup cannot be read.
    #[error("{0}")]
    Backup(#[from] etcd_operator_backup::Failure),
    /// A local file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// Path of the file.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// The terminal or the pipe is closed.
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
    /// The command was refused or aborted. The message says why, and what to do.
    #[error("{0}")]
    Refused(String),
    /// The same, if the commands in the message are ready to paste.
    #[error("{0}")]
    Qualified(String),
}

impl Failure {
    pub(crate) fn api(doing: impl Into<String>, error: &kube::Error) -> Self {
        let why = match error {
            kube::Error::Api(status) => status.message.clone(),
            kube::Error::Service(cause) => chain(&**cause),
            other => chain(other),
        };
        let status = match error {
            kube::Error::Api(status) if !is_denial(&status.message) => Some(status.clone()),
            _ => None,
        };
        Self::Api { doing: doing.into(), why, status }
    }

    pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.display().to_string();
        move |source| Self::File { path, source }
    }

    /// Whether the reader of the output has gone, as `head` does.
    pub fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }

    /// A [`Failure::Refused`] with this message.
    pub fn refused(text: impl Into<String>) -> Self {
        Self::Refused(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_a_response_is_kept_unless_a_webhook_has_chosen_it() {
        let is_conflict = |message: &str| {
            let error = kube::Error::Api(Status::failure(message, "Conflict").with_code(409).boxed());
            matches!(Failure::api("editing", &error), Failure::Api { status: Some(status), .. } if status.is_conflict())
        };
        assert!(is_conflict("any words"));
        assert!(!is_conflict(r#"admission webhook "policy" denied the request: not now"#));
    }
}
