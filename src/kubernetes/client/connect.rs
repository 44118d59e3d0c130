//! Builds the client for the API server, for the operator, the plugin and `etcd-migrate`.
//!
//! kube merges the kubeconfigs, selects the context and reloads a Pod's CA, and hyper-util talks to proxies. Each submodule says
//! where kube would fail a user of kubectl. kube's default stack has no setting for the certificate rules or the read buffer.

mod kubeconfig;
mod login;
mod oidc;
mod transport;

use std::{env, fs, path::Path, sync::Arc};

use http::{Request, Response};
use hyper::body::Incoming;
use kube::{
    Config,
    client::{Body, ClientBuilder, ConfigExt as _},
};
use tower::{BoxError, ServiceBuilder, util::BoxService};

use self::{kubeconfig::Kubeconfigs, login::Session};
use super::error::ConfigError;

/// The namespace of the Pod that this process runs in.
const POD_NAMESPACE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

/// The tower service under a [`kube::Client`].
pub type Service = BoxService<Request<Body>, Response<Incoming>, BoxError>;

/// An API server, and the way to log in to it.
#[derive(Clone)]
pub struct ApiServer {
    /// The URL, CA, user and timeouts. `proxy_url` is the cluster's `proxy-url`. `default_retry` has no effect.
    pub config: Config,
    /// Name of the kubeconfig's context. None for a Pod's service account.
    pub context: Option<String>,
    /// Whether `HTTPS_PROXY` and `HTTP_PROXY` apply to the API server.
    pub proxy_variables: bool,
    /// The namespace that the context names.
    namespace: Option<String>,
    /// Where refreshed OIDC tokens are saved.
    user_entry: Option<kubeconfig::UserEntry>,
}

impl From<Config> for ApiServer {
    fn from(config: Config) -> Self {
        Self { config, context: None, proxy_variables: true, namespace: None, user_entry: None }
    }
}

impl ApiServer {
    /// Reads `file`, else the files in KUBECONFIG, else `~/.kube/config`. If none of them selects a context, takes the
    /// Pod's service account. An empty `file` prefers the service account, as in the Go operator's plugin.
    ///
    /// # Errors
    /// If there is no usable configuration.
    pub fn load(file: Option<&Path>, context: Option<&str>) -> Result<Self, ConfigError> {
        let named = file.filter(|path| !path.as_os_str().is_empty());
        if file.is_some() && named.is_none() && in_pod() {
            return Self::of_pod();
        }
        let kubeconfigs = Kubeconfigs::load(named)?;
        match context.filter(|name| !name.is_empty()).or(kubeconfigs.current_context()) {
            Some(context) => kubeconfigs.select(context),
            None if named.is_none() && in_pod() => Self::of_pod(),
            None => Err(kubeconfigs.no_context_error()),
        }
    }

    fn of_pod() -> Result<Self, ConfigError> {
        Ok(Config::incluster().map_err(ConfigError::of("the Pod's service account"))?.into())
    }

    /// The namespace of a kubectl command without `-n`: the context's, else the Pod's, else `default`.
    pub fn namespace(&self) -> String {
        let of_pod = || variable("POD_NAMESPACE").or_else(|| fs::read_to_string(POD_NAMESPACE).ok());
        let namespace = self.namespace.clone().or_else(|| in_pod().then(of_pod).flatten());
        namespace.map_or_else(|| "default".to_owned(), |name| name.trim().to_owned())
    }

    /// A client with its own connection pool. It retries no request.
    ///
    /// Gets the credentials now: a login in a browser must not count against the timeout of a request.
    ///
    /// # Errors
    /// If the credentials cannot be had, or the CA, the proxy or the impersonation is not usable.
    pub async fn log_in(&self) -> Result<ClientBuilder<Service>, ConfigError> {
        let session = Arc::new(Session::start(self.clone()).await?);
        let service = ServiceBuilder::new()
            .layer(self.config.base_uri_layer())
            .layer(self.config.extra_headers_layer().map_err(ConfigError::of("impersonation"))?)
            .service_fn(move |request| session.clone().send(request));
        Ok(ClientBuilder::new(BoxService::new(service), &self.config.default_namespace))
    }
}

fn in_pod() -> bool {
    variable("KUBERNETES_SERVICE_HOST").is_some() && variable("KUBERNETES_SERVICE_PORT").is_some()
}

/// An environment variable. None if it is blank.
fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.trim().is_empty())
}
