//! The HTTP client for the API server: configuration, timeouts and errors. It never retries.

pub mod connect;
pub(crate) mod decode;
pub mod error;
pub mod events;
pub(crate) mod keys;
pub mod limit;
pub mod metrics;
pub mod owner_refs;
pub(crate) mod page_size;
pub mod patch;
pub mod rbac;
pub(crate) mod request_times;
pub(crate) mod retry_after;
pub mod supervisor;
pub mod yaml;

use std::{future::Future, path::Path, time::Duration};

use etcd_operator_core::time::timeouts;
use http::{Method, Request};
use kube::{Client, client::Body};

use crate::client::{
    connect::ApiServer,
    error::{ApiFailure, Call, ConfigError, classify},
    metrics::{Metered, OnRequest},
};

/// Includes the TLS handshake. Half of [`timeouts::API_CALL`], so that a call to a dead address fails with a known cause.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the API server keeps a watch open. A quiet watch proves its connection only when it ends, so this is how soon a
/// dead connection is noticed. kube-runtime allows 5 s more.
pub(crate) const WATCH_SECONDS: u32 = 50;

/// How long a response may take to begin. Five seconds later kube-runtime would repeat the watch without an error, and the
/// cache would pass for current.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64);

/// Longer than a live API server is ever silent: it closes a watch after [`WATCH_SECONDS`], and any other request after 60 s
/// (its `--request-timeout`).
const READ_TIMEOUT: Duration = Duration::from_secs(65);

/// The client cannot be created.
#[derive(Debug, thiserror::Error)]
#[error("the configuration for the API server is not usable: {0}")]
pub struct ConnectError(#[from] ConfigError);

/// Loads the given kubeconfig, else KUBECONFIG or `~/.kube/config`, else the service account.
///
/// kube's retries are off. They repeat writes that may have landed, for minutes, after the writer has checked the Lease only
/// once. Lists and watches of the cache are limited only by [`HEADERS_TIMEOUT`] and [`READ_TIMEOUT`]. Every other call goes through [`deadline`].
///
/// # Errors
/// If there is no usable configuration. The message lists the places that were searched.
pub fn config(kubeconfig: Option<&Path>) -> Result<ApiServer, ConnectError> {
    // The Go operator treats an empty --kubeconfig as unset.
    let mut server = ApiServer::load(kubeconfig.filter(|path| !path.as_os_str().is_empty()), None)?;
    // Platforms inject proxy variables into Pods, often without the Service CIDR in NO_PROXY.
    server.proxy_variables = server.context.is_some();
    Ok(limited(server))
}

/// The configuration with our timeouts.
pub(crate) fn limited(server: impl Into<ApiServer>) -> ApiServer {
    let mut server = server.into();
    let config = &mut server.config;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.write_timeout = Some(timeouts::API_CALL);
    config.read_timeout = Some(READ_TIMEOUT);
    // Otherwise the idle time of a pooled connection would count towards the next read timeout.
    config.reset_reader_on_write = true;
    server
}

/// A client with its own connection pool. The Lease gets a separate client, so that its renewal never waits behind other
/// requests. `on_request` is called for each request.
///
/// # Errors
/// If the credentials cannot be had, or the TLS or proxy settings are not usable.
pub async fn client(server: &ApiServer, on_request: OnRequest) -> Result<Client, ConnectError> {
    let layer = tower::layer::layer_fn(|inner| Metered { inner, on_request: on_request.clone() });
    let retry_layer = tower::util::MapResultLayer::new(retry_after::into_status_error);
    let timeout_layer =
        tower::util::MapRequestLayer::new(|request| with_server_timeout(request, timeouts::API_CALL));
    let headers_layer = tower::timeout::TimeoutLayer::new(HEADERS_TIMEOUT);
    let builder = server.log_in().await?.with_layer(&timeout_layer).with_layer(&headers_layer);
    Ok(page_size::bounded(builder.with_layer(&layer).with_layer(&retry_layer).build()))
}

/// The same client, whose writes the API server ends only after [`timeouts::SLOW_WRITE`].
pub(crate) fn for_slow_writes(client: &Client) -> Client {
    let inner = client.clone();
    let send = move |request| {
        let inner = inner.clone();
        async move { inner.send(with_server_timeout(request, timeouts::SLOW_WRITE)).await }
    };
    Client::new(tower::service_fn(send), client.default_namespace())
}

/// Makes the API server end a write after `limit`, unless the write has a timeout already. The API server would go on for
/// [`timeouts::SLOW_WRITE`] unless it sees the client disconnect, and a Pod could land behind a fence.
fn with_server_timeout(mut request: Request<Body>, limit: Duration) -> Request<Body> {
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    if request.method() != Method::GET
        && !query.split('&').any(|part| part.starts_with("timeout="))
        && let Ok(uri) = format!("{path}?{query}&timeout={}s", limit.as_secs()).parse()
    {
        *request.uri_mut() = uri;
    }
    request
}

/// Makes one call with a timeout on its whole duration.
///
/// # Errors
/// The failure, classified for a call of kind `call`. A write that times out is ambiguous.
pub async fn deadline<T>(
    call: Call,
    limit: Duration,
    request: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, ApiFailure> {
    match tokio::time::timeout(limit, request).await {
        Ok(answer) => answer.map_err(|error| classify(&error, call)),
        Err(_) => Err(ApiFailure::unanswered(call, format!("no answer within {limit:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_carries_its_timeout_and_a_watch_does_not() {
        for (method, uri, sent) in [
            (Method::POST, "/api/v1/pods?", "/api/v1/pods?&timeout=10s"),
            (Method::PATCH, "/api/v1/pods/a?&dryRun=All", "/api/v1/pods/a?&dryRun=All&timeout=10s"),
            (Method::POST, "/api/v1/pods?&timeout=34s", "/api/v1/pods?&timeout=34s"),
            (Method::GET, "/api/v1/pods?&watch=true", "/api/v1/pods?&watch=true"),
        ] {
            let request = Request::builder().method(method).uri(uri).body(Body::empty()).unwrap();
            assert_eq!(with_server_timeout(request, timeouts::API_CALL).uri(), sent);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_without_a_response_times_out_and_a_write_is_then_ambiguous() {
        let silent = || std::future::pending::<Result<(), kube::Error>>();
        let write = deadline(Call::Write, timeouts::API_CALL, silent()).await;
        assert!(matches!(write, Err(ApiFailure::Ambiguous(_))), "{write:?}");
        let read = deadline(Call::Read, timeouts::API_CALL, silent()).await;
        assert!(matches!(read, Err(ApiFailure::Unreachable(_))), "{read:?}");
    }
}
