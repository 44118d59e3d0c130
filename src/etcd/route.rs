//! The way to one member's client port, for the agent and for the commands that read and write keys.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{etcd::EtcdFailure, observed::Endpoint};
use futures::FutureExt as _;
use tonic::transport::{Channel, Uri};

use crate::{
    classify,
    tls::{self, Connector, Handshake, TlsConfig},
    tunnel::{Connected, Tunnel},
};

/// How a connection to a member is made.
pub struct Route {
    /// The URL or the member, for messages.
    pub(crate) name: String,
    authority: String,
    /// With the name that the member's certificate must have.
    tls: Option<(Handshake, String)>,
    open: Arc<dyn Fn() -> Connected + Send + Sync>,
}

fn prepare_handshake(name: &str, tls: &TlsConfig, host: &str) -> Result<(Handshake, String), EtcdFailure> {
    let handshake = Handshake::new(tls).map_err(|why| EtcdFailure::Tls(format!("{name}: {why}")))?;
    Ok((handshake, host.trim_matches(['[', ']']).to_owned()))
}

impl Route {
    /// To an `http`, `https`, `unix` or `unixs` URL.
    ///
    /// # Errors
    /// If the URL is not valid, or its certificates are missing or unusable.
    pub fn of_url(url: &str, tls: Option<&TlsConfig>) -> Result<Self, EtcdFailure> {
        let name = url.to_owned();
        let secure = |host: &str| match tls {
            Some(tls) => prepare_handshake(url, tls, host),
            None => Err(EtcdFailure::Tls(format!("{url}: no CA is given"))),
        };
        #[cfg(unix)]
        if let Some((scheme @ ("unix" | "unixs"), path)) = url.split_once(':') {
            let path = path.strip_prefix("//").unwrap_or(path).to_owned();
            // etcd names a socket after its host and port.
            let host = path.rsplit('/').next().and_then(|file| file.split(':').next()).unwrap_or_default();
            let tls = (scheme == "unixs").then(|| secure(host)).transpose()?;
            let connect = |path| async { Ok(Box::new(tokio::net::UnixStream::connect(path).await?) as _) };
            let open = Arc::new(move || connect(path.clone()).boxed());
            return Ok(Self { name, authority: "localhost".to_owned(), tls, open });
        }
        let invalid =
            || EtcdFailure::Unreachable(format!("{url} is not a URL such as https://127.0.0.1:2379"));
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let host = uri.host().ok_or_else(invalid)?;
        let (tls, port) = match uri.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (Some(secure(host)?), 443),
            _ => return Err(invalid()),
        };
        let authority = format!("{host}:{}", uri.port_u16().unwrap_or(port));
        let address = authority.clone();
        Ok(Self { name, authority, tls, open: Arc::new(move || tls::tcp(address.clone(), None).boxed()) })
    }

    /// To a member behind a tunnel.
    ///
    /// # Errors
    /// If the certificates are unusable.
    pub fn through(tunnel: &Tunnel, target: &Endpoint, tls: Option<&TlsConfig>) -> Result<Self, EtcdFailure> {
        let (name, authority) = (format!("member {}", target.member), target.address.to_string());
        let tls = tls.map(|tls| prepare_handshake(&name, tls, &target.server_name)).transpose()?;
        let (tunnel, target) = (tunnel.clone(), target.clone());
        let open = move || {
            let (tunnel, target) = (tunnel.clone(), target.clone());
            async move { tunnel.connect(&target).await }.boxed()
        };
        Ok(Self { name, authority, tls, open: Arc::new(open) })
    }

    /// `limit` is the time for the connection, and for the answer to a ping.
    pub(crate) async fn connect(&self, limit: Duration) -> Result<Channel, EtcdFailure> {
        let failed = |error: tonic::transport::Error| {
            EtcdFailure::Unreachable(format!("{}: {}", self.name, classify::chain(&error)))
        };
        let endpoint = tls::endpoint(&self.authority, self.tls.is_some()).map_err(failed)?;
        let endpoint =
            endpoint.connect_timeout(limit).http2_keep_alive_interval(limit).keep_alive_timeout(limit);
        let open = self.open.clone();
        endpoint
            .connect_with_connector(Connector::new(move || open(), self.tls.clone()))
            .await
            .map_err(failed)
    }
}
