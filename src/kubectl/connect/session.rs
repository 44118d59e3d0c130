//! The API server client of one command line. It is opened on first use, because some commands need no kubeconfig.

use tokio::sync::OnceCell;

use super::{GlobalFlags, Kubernetes};
use crate::failure::Failure;

pub(crate) struct Session {
    pub(crate) flags: GlobalFlags,
    opened: OnceCell<Kubernetes>,
}

impl Session {
    pub(crate) fn new(flags: GlobalFlags) -> Self {
        Self { flags, opened: OnceCell::new() }
    }

    pub(crate) async fn open(&self) -> Result<&Kubernetes, Failure> {
        self.opened.get_or_try_init(|| Kubernetes::open(&self.flags)).await
    }

    /// Makes the commands in a refusal ready to paste. Every refusal passes here, so none is qualified where it is made.
    pub(crate) fn qualify(&self, failure: Failure) -> Failure {
        match (failure, self.opened.get()) {
            (Failure::Refused(text), Some(kubernetes)) => Failure::Refused(kubernetes.qualify(&text)),
            (failure, _) => failure,
        }
    }
}
