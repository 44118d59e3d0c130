//! The TLS handshake with a member. tonic's own handshake would refuse certificates that etcd accepts.

use std::{
    fmt, io,
    sync::Arc,
    task::{Context, Poll},
};

use etcd_operator_pki::{Untrusted, client_config, unverified_client_config};
use futures::{FutureExt as _, future::BoxFuture};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, client::Resumption, pki_types::ServerName};
use sha2::{Digest as _, Sha256};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio_rustls::TlsConnector;
use tonic::transport::{Endpoint, Uri};

use crate::tunnel::{Connected, Stream};

/// Without this ALPN protocol, etcd treats the connection as HTTP/1.
const H2: &[u8] = b"h2";

/// Parsed TLS settings for a cluster's members. The server name to verify comes from each target. Two are equal if they were
/// made from the same text.
#[derive(Clone)]
pub struct TlsConfig {
    digest: [u8; 32],
    /// The error says what is wrong with the certificates.
    client: Result<Arc<ClientConfig>, String>,
}

impl TlsConfig {
    /// Parses the CA bundle that signed the members' certificates, and the client certificate and key for mTLS. All are PEM.
    /// [`Handshake::new`] reports what is wrong with them.
    pub fn new(ca: &str, identity: Option<&(String, String)>) -> Self {
        Self::parse(Some(ca), identity)
    }

    /// The same for a client that accepts any certificate of a member.
    pub fn unverified(identity: Option<&(String, String)>) -> Self {
        Self::parse(None, identity)
    }

    fn parse(ca: Option<&str>, identity: Option<&(String, String)>) -> Self {
        let identity = identity.map(|(certificate, key)| (certificate.as_bytes(), key.as_bytes()));
        let mut digest = Sha256::new();
        for file in ca.map(str::as_bytes).into_iter().chain(identity.into_iter().flat_map(<[&[u8]; 2]>::from))
        {
            digest.update(file.len().to_le_bytes());
            digest.update(file);
        }
        let client = match ca {
            Some(ca) => client_config(ca.as_bytes(), identity),
            None => unverified_client_config(identity),
        };
        let client = client.map(|mut config| {
            config.alpn_protocols = vec![H2.to_vec()];
            // A resumed handshake would save our signature, which takes 7 ms with RSA 4096. But the member presents no
            // certificate in it, so the operator would not see what new clients see. And a ticket of Go holds the client's
            // chain, beside which rustls keeps the member's: over 4 kB for each member.
            config.resumption = Resumption::disabled();
            Arc::new(config)
        });
        Self { digest: digest.finalize().into(), client }
    }
}

impl PartialEq for TlsConfig {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for TlsConfig {}

impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let presents = self.client.as_ref().is_ok_and(|client| client.client_auth_cert_resolver.has_certs());
        f.debug_struct("TlsConfig").field("client_certificate", &presents).finish_non_exhaustive()
    }
}

/// The client side of TLS handshakes with members.
#[derive(Clone)]
pub struct Handshake(TlsConnector);

impl Handshake {
    /// A handshake for gRPC. Parses and copies nothing.
    ///
    /// # Errors
    /// A message that says what is wrong with the certificates.
    pub fn new(tls: &TlsConfig) -> Result<Self, String> {
        Ok(Self(TlsConnector::from(tls.client.clone()?)))
    }

    pub(crate) fn with_alpn(tls: &TlsConfig, protocol: &[u8]) -> Result<Self, String> {
        let mut config = Arc::unwrap_or_clone(tls.client.clone()?);
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    /// Starts TLS on `stream`. The server's certificate must be valid for `host`.
    pub async fn connect(&self, host: &str, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = self.0.connect(name, stream).await.map_err(|error| {
            let refusal = error.get_ref().and_then(|inner| Untrusted::of(inner.downcast_ref()?)).cloned();
            refusal.map_or(error, io::Error::other)
        })?;
        Ok(Box::new(stream))
    }
}

/// An endpoint for a [`Connector`]. tonic runs its own handshake if the URL has `https`, so only the requests carry that
/// scheme.
pub(crate) fn endpoint(authority: &str, tls: bool) -> Result<Endpoint, tonic::transport::Error> {
    let plain = Endpoint::from_shared(format!("http://{authority}"))?;
    let origin = Endpoint::from_shared(format!("https://{authority}"))?;
    Ok(if tls { plain.origin(origin.uri().clone()) } else { plain })
}

/// Opens a connection, ignoring the address that tonic asks for, and then runs the TLS handshake if there is one.
pub(crate) struct Connector {
    open: Box<dyn FnMut() -> Connected + Send>,
    tls: Option<(Handshake, String)>,
}

impl Connector {
    pub(crate) fn new<F>(
        mut open: impl FnMut() -> F + Send + 'static,
        tls: Option<(Handshake, String)>,
    ) -> Self
    where
        F: Future<Output = io::Result<Box<dyn Stream>>> + Send + 'static,
    {
        Self { open: Box::new(move || open().boxed()), tls }
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (opened, tls) = ((self.open)(), self.tls.clone());
        Box::pin(async move {
            let stream = opened.await?;
            match tls {
                Some((handshake, host)) => handshake.connect(&host, stream).await.map(TokioIo::new),
                None => Ok(TokioIo::new(stream)),
            }
        })
    }
}

pub(crate) async fn tcp(
    address: impl ToSocketAddrs,
    keepalive: Option<&TcpKeepalive>,
) -> io::Result<Box<dyn Stream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    keepalive.map_or(Ok(()), |keepalive| SockRef::from(&stream).set_tcp_keepalive(keepalive))?;
    Ok(Box::new(stream))
}

#[cfg(test)]
mod tests {
    use etcd_operator_pki::{Issued, issue_ca};

    use super::*;

    #[test]
    fn all_handshakes_of_a_config_share_one_identity() {
        let Issued { certificate, key } = issue_ca("ca", 0..1).unwrap();
        let tls = TlsConfig::new(&certificate, Some(&(certificate.clone(), key)));
        let [a, b] = [&tls, &tls.clone()].map(|tls| Handshake::new(tls).unwrap().0);
        assert!(Arc::ptr_eq(a.config(), b.config()));
        let http1 = Handshake::with_alpn(&tls, b"http/1.1").unwrap().0;
        assert!(Arc::ptr_eq(
            &a.config().client_auth_cert_resolver,
            &http1.config().client_auth_cert_resolver
        ));
        assert_eq!(a.config().alpn_protocols, [H2]);
    }

    #[test]
    fn configs_are_equal_only_if_each_file_is() {
        let with =
            |ca, certificate: &str, key: &str| TlsConfig::new(ca, Some(&(certificate.into(), key.into())));
        assert_eq!(with("a", "b", "c"), with("a", "b", "c"));
        for other in [with("x", "b", "c"), with("a", "x", "c"), with("a", "b", "x"), with("ab", "", "c")] {
            assert_ne!(with("a", "b", "c"), other);
        }
        assert_ne!(with("a", "", ""), TlsConfig::new("a", None));
    }

    #[test]
    fn an_unusable_file_is_reported_by_the_handshake() {
        let refused = Handshake::new(&TlsConfig::new("no PEM", None)).err();
        assert!(refused.is_some_and(|why| why.contains("ca.crt")));
    }
}
