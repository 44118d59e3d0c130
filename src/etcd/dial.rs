//! Dials one member: URL, TLS, deadlines, keep-alive.

use std::{
    collections::BTreeMap,
    fmt,
    future::ready,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_core::{etcd::EtcdFailure, ids::MemberName, observed::Endpoint, time::timeouts};
use futures::FutureExt as _;
use socket2::TcpKeepalive;
use tonic::{ConnectError, transport::Endpoint as Transport};
use tower::BoxError;

use crate::{
    classify,
    connection::Connection,
    rpc::{Channel, boxed},
    tls::{self, Connector, Handshake, TlsConfig},
    tunnel::{Stream, Tunnel},
};

/// The kernel ends a connection for reads after 6 s of silence. It costs the process nothing, unlike HTTP/2 pings, of which
/// etcd allows only one in 5 s.
const TCP_KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(3))
    .with_interval(Duration::from_secs(1))
    .with_retries(3);

/// Timeouts of each step. The operator uses [`Deadlines::default`]; tests shorten them.
#[derive(Debug, Clone, Copy)]
pub struct Deadlines {
    /// From the first SYN to an accepted connection. A Pod answers within its node's round trip,
    /// and a lost SYN is sent again after 1 s.
    pub connect: Duration,
    /// One read, over all its targets.
    pub read: Duration,
    /// One membership call, without the check that comes before it.
    pub membership: Duration,
    /// Interval of HTTP/2 pings on a connection that is made for one call. etcd requires at least 5 s between them.
    pub keep_alive: Duration,
    /// How long a ping may stay unanswered.
    pub keep_alive_timeout: Duration,
    /// An unused channel is dropped after this.
    pub idle: Duration,
    /// Interval of the Status calls on a standing connection. Nothing else shows an alarm.
    pub heartbeat: Duration,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(2),
            read: timeouts::ETCD_READ,
            membership: timeouts::MEMBERSHIP_CALL,
            keep_alive: Duration::from_secs(31),
            keep_alive_timeout: Duration::from_secs(5),
            idle: Duration::from_secs(120),
            heartbeat: Duration::from_secs(14),
        }
    }
}

/// The source of TLS settings for a cluster's members. It is asked at each dial, so the next connection uses a renewed
/// certificate.
pub trait Certificates: Send + Sync {
    /// The TLS settings for this member. None for plain HTTP. Never blocks.
    ///
    /// # Errors
    /// If the certificates are unavailable. The message names the Secret and what it lacks. Nothing is sent then.
    fn tls_for(&self, member: &MemberName) -> Result<Option<Arc<TlsConfig>>, EtcdFailure>;
}

/// Fixed settings for every member. None is plain HTTP.
impl Certificates for Option<Arc<TlsConfig>> {
    fn tls_for(&self, _: &MemberName) -> Result<Option<Arc<TlsConfig>>, EtcdFailure> {
        Ok(self.clone())
    }
}

/// Dials one member at a time. Never balances and never retries.
#[derive(Clone)]
pub struct Dialer {
    deadlines: Deadlines,
    certificates: Arc<dyn Certificates>,
    tunnel: Option<Tunnel>,
    /// The last TLS failure that was logged for each member.
    logged: Arc<Mutex<BTreeMap<MemberName, String>>>,
}

impl Default for Dialer {
    /// Plain HTTP.
    fn default() -> Self {
        Self::new(Deadlines::default(), Arc::new(None))
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").field("deadlines", &self.deadlines).finish_non_exhaustive()
    }
}

impl Dialer {
    /// A dialer for the members of one cluster.
    pub fn new(deadlines: Deadlines, certificates: Arc<dyn Certificates>) -> Self {
        Self { deadlines, certificates, tunnel: None, logged: Arc::default() }
    }

    /// Opens all connections through `tunnel`.
    #[must_use]
    pub fn through(mut self, tunnel: Tunnel) -> Self {
        self.tunnel = Some(tunnel);
        self
    }

    pub(crate) fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    /// The current TLS settings for this target.
    pub(crate) fn tls(&self, target: &Endpoint) -> Result<Option<Arc<TlsConfig>>, EtcdFailure> {
        self.certificates.tls_for(&target.member)
    }

    /// A connection that is made by its first call. See [`Lazy`].
    pub(crate) fn lazy(&self, target: &Endpoint, tls: Option<&TlsConfig>) -> Result<Lazy, EtcdFailure> {
        Ok(Lazy(Arc::new(LazyState {
            tunnel: self.tunnel.clone(),
            target: target.clone(),
            limit: self.deadlines.connect,
            tls: handshake_with(target, tls)?.map(|(handshake, _)| handshake),
            last: tokio::sync::Mutex::default(),
        })))
    }

    /// A channel over exactly one connection, made now. When it is lost, calls fail with "not
    /// connected" instead of reaching whatever answers at that address by then.
    pub(crate) async fn single(&self, target: &Endpoint) -> Result<Channel, EtcdFailure> {
        let tls = handshake_with(target, self.tls(target)?.as_deref())?;
        let endpoint = self.endpoint(target, tls.is_some())?.connect_timeout(self.deadlines.connect);
        let stream = connect(self.tunnel.as_ref(), target, self.deadlines.connect, None).await;
        let mut once = Some(stream.map_err(|why| {
            EtcdFailure::Unreachable(format!("member {} at {}: {why}", target.member, target.address))
        })?);
        let open = move || ready(once.take().ok_or_else(|| io::ErrorKind::NotConnected.into()));
        let connected = endpoint.connect_with_connector(Connector::new(open, tls)).await;
        connected.map(boxed).map_err(|e| classify::connect_error(&e, target))
    }

    /// A connection for HTTP/1. Without TLS etcd takes HTTP/2 for gRPC.
    pub(crate) async fn http1(&self, target: &Endpoint) -> Result<Box<dyn Stream>, EtcdFailure> {
        let tls = self.tls(target)?.map(|tls| Handshake::with_alpn(&tls, b"http/1.1"));
        let tls = tls.transpose().map_err(|why| tls_setup_failure(target, &why))?;
        let connected = async {
            let stream = connect(self.tunnel.as_ref(), target, self.deadlines.connect, None).await?;
            secure(stream, tls.as_ref(), target).await
        };
        connected.await.map_err(|why: io::Error| {
            EtcdFailure::Unreachable(format!("member {} at {}: {why}", target.member, target.address))
        })
    }

    /// Logs why TLS with a member fails, once for each cause. None means that the member has answered.
    pub(crate) fn log_tls(&self, member: &MemberName, failure: Option<String>) {
        let Ok(mut logged) = self.logged.lock() else { return };
        match failure {
            None => _ = logged.remove(member),
            Some(cause) if logged.get(member) == Some(&cause) => {}
            Some(cause) => {
                tracing::warn!(%member, %cause, "no TLS connection to the member");
                logged.insert(member.clone(), cause);
            }
        }
    }

    fn endpoint(&self, target: &Endpoint, tls: bool) -> Result<Transport, EtcdFailure> {
        let d = &self.deadlines;
        // A socket address writes an IPv6 host in brackets, as a URL needs it.
        Ok(tls::endpoint(&target.address.to_string(), tls)
            .map_err(|e| tls_setup_failure(target, &classify::chain(&e)))?
            .http2_keep_alive_interval(d.keep_alive)
            .keep_alive_timeout(d.keep_alive_timeout))
    }
}

/// A connection to a member that is made when it is needed, and again when it is lost. Clones share it.
///
/// A process that took over the address between two calls would answer the second, so a change needs [`Lazy::pin`].
#[derive(Clone)]
pub(crate) struct Lazy(Arc<LazyState>);

struct LazyState {
    tunnel: Option<Tunnel>,
    target: Endpoint,
    limit: Duration,
    tls: Option<Handshake>,
    /// Locked while it is being made, so that concurrent calls share it.
    last: tokio::sync::Mutex<Option<Connection>>,
}

impl Lazy {
    /// The open connection, or a new one. A [`ConnectError`] proves that nothing was sent.
    pub(crate) async fn connection(&self) -> Result<Connection, BoxError> {
        let LazyState { tunnel, target, limit, tls, last } = &*self.0;
        let mut last = last.lock().await;
        if let Some(open) = last.as_ref().filter(|connection| connection.is_open()) {
            return Ok(open.clone());
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        let origin = format!("{scheme}://{}", target.address).parse()?;
        let opened = Box::pin(async {
            let failed = |error: io::Error| ConnectError(error.into());
            let stream =
                connect(tunnel.as_ref(), target, *limit, Some(&TCP_KEEPALIVE)).await.map_err(failed)?;
            let stream = secure(stream, tls.as_ref(), target).await.map_err(failed)?;
            Ok::<_, BoxError>(Connection::open(stream, origin).await?)
        });
        Ok(last.insert(opened.await?).clone())
    }

    /// A channel over the present connection, or a new one. When that is lost, calls fail before anything is sent.
    pub(crate) async fn pin(self) -> Result<Channel, EtcdFailure> {
        let connection = self.connection().await.map_err(|e| classify::connect_error(&*e, &self.0.target))?;
        Ok(boxed(tower::service_fn(move |request| {
            let connection = connection.clone();
            async move {
                if !connection.is_open() {
                    return Err(ConnectError(connection.closed().await.into()).into());
                }
                connection.call(request).await
            }
            .boxed()
        })))
    }

    pub(crate) fn channel(self) -> Channel {
        boxed(tower::service_fn(move |request| {
            let lazy = self.clone();
            async move { lazy.connection().await?.call(request).await }.boxed()
        }))
    }
}

async fn connect(
    tunnel: Option<&Tunnel>,
    target: &Endpoint,
    limit: Duration,
    keepalive: Option<&TcpKeepalive>,
) -> io::Result<Box<dyn Stream>> {
    let connected = async {
        match tunnel {
            Some(tunnel) => tunnel.connect(target).await,
            None => tls::tcp(target.address, keepalive).await,
        }
    };
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out");
    tokio::time::timeout(limit, connected).await.map_err(late)?
}

async fn secure(
    stream: Box<dyn Stream>,
    tls: Option<&Handshake>,
    target: &Endpoint,
) -> io::Result<Box<dyn Stream>> {
    match tls {
        Some(tls) => tls.connect(&target.server_name, stream).await,
        None => Ok(stream),
    }
}

fn handshake_with(
    target: &Endpoint,
    tls: Option<&TlsConfig>,
) -> Result<Option<(Handshake, String)>, EtcdFailure> {
    let handshake = tls.map(Handshake::new).transpose().map_err(|why| tls_setup_failure(target, &why))?;
    Ok(handshake.map(|handshake| (handshake, target.server_name.clone())))
}

fn tls_setup_failure(target: &Endpoint, why: &str) -> EtcdFailure {
    EtcdFailure::Tls(format!(
        "member {}: cannot set up TLS, check the cluster's TLS Secrets: {why}",
        target.member
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_operator_core::observed::Expected;

    #[test]
    fn an_ipv6_member_is_dialled_in_brackets() {
        let target = Endpoint::new(
            "a".into(),
            "uid".into(),
            "fd00::7".parse().unwrap(),
            "a.c.ns.svc",
            Expected::default(),
        );
        let endpoint = Dialer::default().endpoint(&target, false).unwrap();
        assert_eq!(endpoint.uri().to_string(), "http://[fd00::7]:2379/");
    }

    #[tokio::test]
    async fn a_pinned_channel_sends_nothing_once_its_connection_is_lost() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let target = Endpoint::new("a".into(), "uid".into(), address.ip(), "a", Expected::default());
        let lazy = Dialer::default().lazy(&Endpoint { address, ..target }, None).unwrap();
        let (pinned, connection) = (lazy.clone().pin().await.unwrap(), lazy.connection().await.unwrap());
        drop(listener.accept().await.unwrap());
        connection.closed().await;
        let request = http::Request::new(tonic::body::Body::empty());
        let error = tower::ServiceExt::oneshot(pinned, request).await.unwrap_err();
        assert!(error.is::<ConnectError>(), "{error}");
        assert!(listener.accept().now_or_never().is_none(), "it has dialled again");
    }

    #[test]
    fn pings_are_as_rare_as_etcd_requires() {
        assert!(Deadlines::default().keep_alive >= Duration::from_secs(5));
    }
}
