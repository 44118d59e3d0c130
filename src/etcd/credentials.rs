//! Auth tokens, and where a call gets one.

use std::fmt;

use etcd_operator_core::{etcd::EtcdFailure, observed::Endpoint};
use futures::future::BoxFuture;

/// An etcd auth token. It is a secret: neither `Debug` nor any error shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// A token as etcd's Authenticate returned it.
    pub fn new(token: impl Into<String>) -> Self {
        Self(token.into())
    }

    pub(crate) fn secret(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// The source of each call's token.
///
/// A token belongs to the cluster, not to a connection, and is sent with each call. Nothing is sent on connect, because a
/// learner refuses Authenticate.
pub trait Credentials: Send + Sync {
    /// The token for the next call to `target`. None if the cluster runs without auth.
    ///
    /// `refused` is the token that etcd has just refused. An implementation that still holds it logs in again. One that
    /// already holds a newer token returns that.
    ///
    /// # Errors
    /// If no token is available. The call is then not sent.
    fn token<'a>(
        &'a self,
        target: &'a Endpoint,
        refused: Option<&'a Token>,
    ) -> BoxFuture<'a, Result<Option<Token>, EtcdFailure>>;

    /// The token for a call that etcd has refused because it had none. None if there is no way to log in.
    ///
    /// # Errors
    /// If no token is available. The caller then gets etcd's error.
    fn required(&self) -> BoxFuture<'_, Result<Option<Token>, EtcdFailure>> {
        Box::pin(async { Ok(None) })
    }

    /// Records that a voter has answered both Status and a linearizable read.
    fn note_probe_allowed(&self) {}
}

/// A fixed token, or none for a cluster without auth.
impl Credentials for Option<Token> {
    fn token<'a>(
        &'a self,
        _: &'a Endpoint,
        _: Option<&'a Token>,
    ) -> BoxFuture<'a, Result<Option<Token>, EtcdFailure>> {
        Box::pin(async { Ok(self.clone()) })
    }
}
