//! The local endpoints of `run` and `shell`, one for each member. Only this user can use them, and only while the session lasts.
//!
//! They are Unix sockets in a private folder. On Windows, or if a socket's path would be too long, they are ports on loopback.
//! Every user can connect to a port, so the ports demand a certificate that is made for the session and kept in that folder.

use std::{ffi::OsString, io, io::Write as _, path::Path, sync::Arc};

use etcd_operator_etcd::Stream;
use futures::future::BoxFuture;
use rustls::{RootCertStore, ServerConfig, pki_types::PrivatePkcs8KeyDer, server::WebPkiClientVerifier};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// The longest path of a Unix socket on macOS, in bytes. Linux allows 107.
#[cfg(unix)]
const MAX_SOCKET_PATH: usize = 103;

/// The environment variables that point etcdctl at the listeners.
type Variables = Vec<(&'static str, OsString)>;

pub(crate) enum Listener {
    #[cfg(unix)]
    Socket(tokio::net::UnixListener),
    Port(TcpListener, TlsAcceptor),
}

impl Listener {
    /// The next connection. The handshake is a separate future, so that a silent client blocks no other client.
    pub(crate) async fn accept(&self) -> io::Result<BoxFuture<'static, io::Result<Box<dyn Stream>>>> {
        match self {
            #[cfg(unix)]
            Self::Socket(listener) => {
                let stream: Box<dyn Stream> = Box::new(listener.accept().await?.0);
                Ok(Box::pin(async move { Ok(stream) }))
            }
            Self::Port(listener, tls) => {
                let accepted = loop {
                    match listener.accept().await {
                        Err(e)
                            if matches!(
                                e.kind(),
                                io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
                            ) => {}
                        accepted => break accepted?.0,
                    }
                };
                let handshake = tls.accept(accepted);
                Ok(Box::pin(async move { Ok(Box::new(handshake.await?) as Box<dyn Stream>) }))
            }
        }
    }
}

/// A listener for each member, in their order.
pub(crate) async fn bind(folder: &Path, members: &[&str]) -> io::Result<(Vec<Listener>, Variables)> {
    let (mut listeners, mut endpoints, mut variables) = (Vec::new(), Vec::new(), Vec::new());
    #[cfg(unix)]
    if members.iter().all(|member| folder.join(member).as_os_str().len() <= MAX_SOCKET_PATH) {
        for socket in members.iter().map(|member| folder.join(member)) {
            listeners.push(Listener::Socket(tokio::net::UnixListener::bind(&socket)?));
            endpoints.push(format!("unix://{}", socket.display()));
        }
    }
    if listeners.is_empty() {
        let tls = session_certificate(folder, &mut variables).map_err(io::Error::other)?;
        for _ in members {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            endpoints.push(format!("https://{}", listener.local_addr()?));
            listeners.push(Listener::Port(listener, tls.clone()));
        }
    }
    variables.push(("ETCDCTL_ENDPOINTS", endpoints.join(",").into()));
    Ok((listeners, variables))
}

/// One self-signed certificate serves both ends, and each end trusts nothing else. etcd itself does not accept it.
fn session_certificate(
    folder: &Path,
    variables: &mut Variables,
) -> Result<TlsAcceptor, Box<dyn std::error::Error + Send + Sync>> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    for (variable, pem) in
        [("ETCDCTL_CACERT", &certificate), ("ETCDCTL_CERT", &certificate), ("ETCDCTL_KEY", &key)]
    {
        let (mut file, path) = tempfile::Builder::new().suffix(".pem").tempfile_in(folder)?.keep()?;
        file.write_all(pem.as_bytes())?;
        variables.push((variable, path.into()));
    }
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone())?;
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    #[expect(deprecated, reason = "the build has one crypto provider, so rustls cannot take a wrong one")]
    let mut config = ServerConfig::builder()
        .with_client_cert_verifier(WebPkiClientVerifier::builder(Arc::new(roots)).build()?)
        .with_single_cert(vec![made.cert.der().clone()], key.into())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}
