//! The connection pool for one server. It has the same connectors as kube's pool.

use std::{io, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use etcd_operator_core::no_proxy;
use etcd_operator_pki::{self as pki, Untrusted};
use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_timeout::TimeoutConnector;
use hyper_util::{
    client::{
        legacy::{
            Client,
            connect::{
                HttpConnector,
                proxy::{SocksV5, Tunnel},
            },
        },
        proxy::matcher::{Intercept, Matcher},
    },
    rt::{TokioExecutor, TokioIo},
};
use kube::{
    Config,
    client::{Body, ConfigExt as _},
};
use rustls::{ClientConfig, client::ResolvesClientCert};
use tokio::net::TcpStream;
use tower::{BoxError, ServiceExt as _, service_fn, util::BoxCloneSyncService};

use super::variable;
use crate::client::error::{ConfigError, chain};

/// Each connection keeps the buffer of its largest response, by default up to 400 kB. The response's headers must fit.
const READ_BUFFER: usize = 64 << 10;

/// A connection to the server itself, or a tunnel through a proxy.
type Route = MaybeHttpsStream<TokioIo<TcpStream>>;
type Connector<Stream> = BoxCloneSyncService<Uri, Stream, BoxError>;
pub(super) type Pool = Client<TimeoutConnector<Connector<MaybeHttpsStream<Route>>>, Body>;

/// The cluster's `proxy-url`, else the proxy that the variables name for this server. kube's rules for NO_PROXY differ from
/// kubectl's: it refuses an empty entry, `example.com` does not cover subdomains, and the variable overrides `proxy-url`.
pub(super) fn choose_proxy(config: &Config, use_variables: bool) -> Result<Option<Intercept>, ConfigError> {
    let server = &config.cluster_url;
    let either_case = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase()));
    let name = if server.scheme_str() == Some("https") { "HTTPS_PROXY" } else { "HTTP_PROXY" };
    let (setting, url, exempt) = match (&config.proxy_url, either_case(name)) {
        (Some(url), _) => ("proxy-url", url.to_string(), String::new()),
        // kubectl never takes a proxy from the variables for loopback.
        (None, Some(url)) if use_variables && server.host() != Some("localhost") => {
            (name, url, either_case("NO_PROXY").unwrap_or_default() + ",127.0.0.0/8,::1")
        }
        (None, _) => return Ok(None),
    };
    // A password may contain `@`. Go ends it at the last one, and hyper-util at the first.
    let url = url.trim().replacen('@', "%40", url.matches('@').count().saturating_sub(1));
    let url = if url.contains("://") { url } else { format!("http://{url}") };
    let exempt = no_proxy::for_port(&exempt, port_of(server));
    let choose = |url: &str| Matcher::builder().all(url).no(&exempt).build_lossy().intercept(server);
    // Any valid URL tells whether the server is exempt.
    if choose("http://proxy").is_none() {
        return Ok(None);
    }
    // The URL may have a password, so it is not quoted.
    choose(&url)
        .map(Some)
        .ok_or_else(|| ConfigError(format!("{setting} is not an http, https or socks5 URL")))
}

fn port_of(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 })
}

pub(super) fn pool(
    config: &Config,
    proxy: Option<Intercept>,
    certificate: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<Pool, ConfigError> {
    let mut tls =
        tls_config(config).map_err(ConfigError::of(format!("the CA for {}", config.cluster_url)))?;
    if let Some(certificate) = certificate {
        tls.client_auth_cert_resolver = certificate;
    }
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let route = match proxy {
        // As in Go, the server's CA applies to an https proxy too.
        Some(proxy) => through_proxy(&proxy, with_tls(tcp, tls.clone(), None)?)?,
        None => Connector::new(tcp.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)),
    };
    let secure = with_tls(route, tls, config.tls_server_name.clone())?.map_err(explain_untrusted);
    let mut connector = TimeoutConnector::new(Connector::new(secure));
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    Ok(Client::builder(TokioExecutor::new()).http1_max_buf_size(READ_BUFFER).build(connector))
}

fn through_proxy(
    proxy: &Intercept,
    connector: HttpsConnector<HttpConnector>,
) -> Result<Connector<Route>, ConfigError> {
    let url = proxy.uri().clone();
    let address = url.authority().map(ToString::to_string).unwrap_or_default();
    let route = if matches!(url.scheme_str(), Some("http" | "https")) {
        let mut tunnel = Tunnel::new(url, connector);
        if let Some(header) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(header.clone());
        }
        Connector::new(tunnel.map_err(BoxError::from))
    } else {
        // The connector knows only the schemes http and https.
        let plain = format!("http://{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(1080));
        let anonymous = SocksV5::new(plain.parse().map_err(ConfigError::of("the SOCKS proxy"))?, connector);
        let login = proxy
            .raw_auth()
            .map(|(name, password)| anonymous.clone().with_auth(name.into(), password.into()));
        Connector::new(service_fn(move |target: Uri| {
            let (anonymous, login) = (anonymous.clone(), login.clone());
            async move {
                let Some(login) = login else {
                    return Ok(anonymous.oneshot(target).await.map_err(|e| e.to_string())?);
                };
                // Go offers both methods at once, and hyper-util only one. `ssh -D` takes no password.
                match login.oneshot(target.clone()).await.map_err(|error| error.to_string()) {
                    Ok(stream) => Ok(stream),
                    Err(refusal) => anonymous.oneshot(target).await.map_err(|_| BoxError::from(refusal)),
                }
            }
        }))
    };
    Ok(Connector::new(service_fn(move |server: Uri| {
        let (route, address) = (route.clone(), address.clone());
        // Both connectors take 443 for a missing port.
        let target = format!("{}:{}", server.host().unwrap_or_default(), port_of(&server));
        async move {
            let connected = route.oneshot(target.parse()?).await;
            connected.map_err(|error| {
                format!("proxy {address} does not connect to {target}: {}", chain(&*error)).into()
            })
        }
    })))
}

fn with_tls<C>(
    connector: C,
    tls: ClientConfig,
    server_name: Option<String>,
) -> Result<HttpsConnector<C>, ConfigError> {
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = server_name {
        let name = name.try_into().map_err(ConfigError::of("tls-server-name"))?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(builder.enable_http1().wrap_connector(connector))
}

/// Verifies a kubeconfig's CA by Go's rules: kube refuses a server certificate that is its own CA, as `openssl req -x509`
/// makes it. kube is left with the system's CAs, and with a Pod's CA, which it reloads.
fn tls_config(config: &Config) -> Result<ClientConfig, BoxError> {
    let mut config = config.clone();
    config.auth_info = Default::default();
    if config.accept_invalid_certs || config.cluster_url.scheme_str() != Some("https") {
        // Otherwise kube loads the system's CAs, and fails in an image that has none.
        config.root_cert = Some(Vec::new());
    } else if let (Some(roots), None) = (&config.root_cert, &config.root_cert_file) {
        let pem = |der| {
            format!(
                "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
                BASE64_STANDARD.encode(der)
            )
        };
        return Ok(pki::client_config(roots.iter().map(pem).collect::<String>().as_bytes(), None)?);
    }
    Ok(config.rustls_client_config()?)
}

/// Takes the reason for a refused certificate out of rustls's error, which prints it as a data structure.
fn explain_untrusted(error: BoxError) -> BoxError {
    let mut cause: &(dyn std::error::Error + 'static) = &*error;
    while let Some(inner) = cause.downcast_ref().and_then(io::Error::get_ref) {
        cause = inner;
    }
    match cause.downcast_ref().and_then(Untrusted::of) {
        Some(refusal) => refusal.clone().into(),
        None => error,
    }
}
