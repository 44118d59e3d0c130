//! TLS for /metrics, so that Prometheus' token does not cross the network unencrypted.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use axum::serve::Listener;
use etcd_operator_pki::{Purpose, Request, Signer, issue, issue_ca};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

const NAME: &str = "etcd-operator-metrics";
/// The end of the year 9999, which RFC 5280 reserves for a certificate that does not expire. The key ends with the process.
const NEVER: u64 = 253_402_300_799;
/// Prometheus' default for a whole scrape.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts connections with a self-signed certificate, as kube-rbac-proxy does.
pub(crate) struct TlsListener {
    tcp: TcpListener,
    acceptor: TlsAcceptor,
    /// A silent client must not hold up the others.
    handshakes: JoinSet<Option<(TlsStream<TcpStream>, SocketAddr)>>,
}

impl TlsListener {
    /// # Errors
    /// No certificate can be issued.
    pub(crate) fn new(tcp: TcpListener) -> io::Result<Self> {
        let acceptor = Arc::new(config().map_err(io::Error::other)?).into();
        Ok(Self { tcp, acceptor, handshakes: JoinSet::new() })
    }
}

fn config() -> Result<ServerConfig, Box<dyn std::error::Error + Send + Sync>> {
    let ca = issue_ca("etcd-operator", 0..NEVER)?;
    let signer =
        Signer { name: "etcd-operator", certificate: ca.certificate.as_bytes(), key: ca.key.as_bytes() };
    let purpose = Purpose { server: true, client: false };
    let own = issue(signer, &Request { name: NAME, hosts: &[NAME.to_owned()], purpose, valid: 0..NEVER })?;
    let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes())?];
    let config = ServerConfig::builder_with_provider(etcd_operator_pki::PROVIDER.clone());
    let config = config.with_safe_default_protocol_versions()?.with_no_client_auth();
    Ok(config.with_single_cert(chain, PrivateKeyDer::from_pem_slice(own.key.as_bytes())?)?)
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            tokio::select! {
                (stream, peer) = Listener::accept(&mut self.tcp) => {
                    let handshake = timeout(HANDSHAKE_TIMEOUT, self.acceptor.accept(stream));
                    self.handshakes.spawn(async move { Some((handshake.await.ok()?.ok()?, peer)) });
                }
                Some(ended) = self.handshakes.join_next() => {
                    if let Ok(Some(accepted)) = ended {
                        return accepted;
                    }
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        self.tcp.local_addr()
    }
}
