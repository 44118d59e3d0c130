//! Owns how a member is reached whose Pod address leads nowhere from here, as through the API server's port-forward.
//! Does I/O only through what it is given.

use std::{fmt, io, sync::Arc};

use etcd_operator_core::seen::Endpoint;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection to a member, before TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// What a connection to a member comes to.
pub(crate) type Connected = BoxFuture<'static, io::Result<Box<dyn Stream>>>;

/// Makes the connections to members.
#[derive(Clone)]
pub struct Tunnel(Arc<dyn Fn(Endpoint) -> Connected + Send + Sync>);

impl Tunnel {
    /// A tunnel whose connections `connect` makes.
    pub fn new(connect: impl Fn(Endpoint) -> Connected + Send + Sync + 'static) -> Self {
        Self(Arc::new(connect))
    }

    /// One connection to this member.
    ///
    /// # Errors
    /// As it could not be made.
    pub async fn connect(&self, target: &Endpoint) -> io::Result<Box<dyn Stream>> {
        (self.0)(target.clone()).await
    }
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tunnel")
    }
}
