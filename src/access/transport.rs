//! The connection pool for one server, with its TLS settings and timeouts.

use std::sync::{Arc, Mutex, PoisonError};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use etcd_operator_pki as pki;
use http::{Request, Response, Uri, header};
use hyper::body::Incoming;
use hyper_timeout::TimeoutConnector;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioIo},
};
use kube::{
    Config,
    client::{Body, ConfigExt as _},
};
use rustls::{ClientConfig, client::Resumption};
use tower::{BoxError, util::BoxCloneSyncService};

use crate::dial::{Dialer, Socket};
use crate::error::Error;
use crate::login::{Identity, basic};
use crate::proxy::{Protocol, Proxy};

/// Each connection keeps the buffer of its largest response, by default up to 400 kB. The response's headers must fit.
const READ_BUFFER: usize = 64 << 10;

type Pool = Client<TimeoutConnector<BoxCloneSyncService<Uri, TokioIo<Socket>, BoxError>>, Body>;

pub(crate) struct Transport {
    /// Without the user.
    config: Config,
    dialer: Dialer,
    /// The pool, and the client certificate of its connections.
    pool: Mutex<Option<(Option<Identity>, Pool)>>,
}

impl Transport {
    pub(crate) fn new(config: &Config, proxy: Option<Proxy>) -> Result<Self, Error> {
        let mut config = config.clone();
        config.auth_info = Default::default();
        let protocol = proxy.as_ref().map(|proxy| proxy.protocol);
        let secure = config.cluster_url.scheme_str() == Some("https");
        let tls = (secure || protocol == Some(Protocol::Https)).then(|| trusting(&config));
        let dialer = Dialer {
            forwards: !secure && matches!(protocol, Some(Protocol::Http | Protocol::Https)),
            proxy,
            tls: tls
                .transpose()
                .map_err(Error::of(format!("the CA for {}", config.cluster_url)))?
                .map(Arc::new),
            server_name: config.tls_server_name.clone(),
        };
        Ok(Self { config, dialer, pool: Mutex::default() })
    }

    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
        identity: Option<&Identity>,
    ) -> Result<Response<Incoming>, BoxError> {
        let forwards = self.dialer.forwards;
        // A proxy does not forward a WebSocket, so a port-forward always gets a tunnel.
        let pool = if forwards && request.headers().contains_key(header::UPGRADE) {
            self.new_pool(Dialer { forwards: false, ..self.dialer.clone() })
        } else {
            if let Some((name, password)) =
                self.dialer.proxy.as_ref().and_then(|p| p.user.as_ref()).filter(|_| forwards)
            {
                request.headers_mut().insert(header::PROXY_AUTHORIZATION, basic(name, password)?);
            }
            self.pool(identity)?
        };
        Ok(pool.request(request).await?)
    }

    /// A new certificate gets a new pool: the API server checks a connection's certificate at each request.
    fn pool(&self, identity: Option<&Identity>) -> Result<Pool, Error> {
        let mut cached = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, pool)) = cached.as_ref().filter(|(used, _)| used.as_ref() == identity) {
            return Ok(pool.clone());
        }
        let mut dialer = self.dialer.clone();
        if let (Some(tls), Some(identity)) = (&mut dialer.tls, identity) {
            present(Arc::make_mut(tls), identity).map_err(Error::of("the client certificate"))?;
        }
        let pool = self.new_pool(dialer);
        *cached = Some((identity.cloned(), pool.clone()));
        Ok(pool)
    }

    fn new_pool(&self, dialer: Dialer) -> Pool {
        let dial = tower::service_fn(move |url: Uri| dialer.clone().connect(url));
        let mut connector = TimeoutConnector::new(BoxCloneSyncService::new(dial));
        connector.set_connect_timeout(self.config.connect_timeout);
        connector.set_read_timeout(self.config.read_timeout);
        connector.set_write_timeout(self.config.write_timeout);
        connector.set_reset_reader_on_write(self.config.reset_reader_on_write);
        Client::builder(TokioExecutor::new()).http1_max_buf_size(READ_BUFFER).build(connector)
    }
}

/// Verifies a kubeconfig's CA by Go's rules, which take a self-signed server certificate and P-521. kube is left with the
/// system's CAs, and with a Pod's CA, which it reloads.
fn trusting(config: &Config) -> Result<ClientConfig, BoxError> {
    if config.accept_invalid_certs {
        // Otherwise kube loads the system's CAs, and fails in an image that has none.
        let mut config = config.clone();
        config.root_cert = Some(Vec::new());
        return Ok(config.rustls_client_config()?);
    }
    let Some(roots) = config.root_cert.as_ref().filter(|_| config.root_cert_file.is_none()) else {
        return Ok(config.rustls_client_config()?);
    };
    let pem = |der| {
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(der))
    };
    Ok(pki::client_config(roots.iter().map(pem).collect::<String>().as_bytes(), None)?)
}

/// rustls alone refuses X.509 v1, P-521 and RSA above 4096 bits. The API server takes them.
fn present(tls: &mut ClientConfig, Identity { certificate, key }: &Identity) -> Result<(), String> {
    // Only its signer is kept, so any certificate does for the CA.
    let signing = pki::client_config(certificate, Some((certificate, key)))?;
    tls.client_auth_cert_resolver = signing.client_auth_cert_resolver;
    // A resumed session would keep the previous certificate.
    tls.resumption = Resumption::default();
    Ok(())
}
