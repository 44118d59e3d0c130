//! The HTTP endpoints: /healthz, /readyz and /metrics.

use std::{
    convert::Infallible,
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use axum::{
    Router,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse as _, Response},
    routing::get,
};
use prometheus_client::{encoding::text::encode, registry::Registry};
use tokio::net::TcpListener;

use super::{
    metrics_readers::{MetricsReaders, Refusal},
    tls_listener::TlsListener,
};

/// The state behind /readyz. It starts as ready, because a standby replica is ready too.
#[derive(Clone)]
pub(crate) struct Ready(Arc<RwLock<ReadinessCheck>>);

/// Returns why the operator is not ready. None if it is ready.
type ReadinessCheck = Box<dyn Fn() -> Option<String> + Send + Sync>;

impl Default for Ready {
    fn default() -> Self {
        Self(Arc::new(RwLock::new(Box::new(|| None))))
    }
}

impl Ready {
    /// From now on the operator is ready unless `problem` returns a message.
    pub(crate) fn unless(&self, problem: impl Fn() -> Option<String> + Send + Sync + 'static) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Box::new(problem);
    }

    fn answer(&self) -> (StatusCode, String) {
        match self.0.read().unwrap_or_else(PoisonError::into_inner)() {
            None => (StatusCode::OK, "ok".to_owned()),
            Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, problem),
        }
    }
}

/// Serves /healthz and /readyz until the process exits.
///
/// # Errors
/// The server has failed.
pub(crate) async fn serve_health(listener: TcpListener, ready: Ready) -> std::io::Result<()> {
    let app = Router::new()
        // A response proves that the runtime is alive. Liveness ignores etcd and the API server, because restarting the
        // operator would make their outage worse.
        .route("/healthz", get(|| async { "ok" }))
        .route("/readyz", get(|State(ready): State<Ready>| async move { ready.answer() }))
        .with_state(ready);
    axum::serve(listener, app).await
}

/// Serves /metrics until the process exits. With `readers`, only to them and over TLS.
///
/// # Errors
/// The server has failed.
pub(crate) async fn serve_metrics(
    listener: TcpListener,
    registry: Arc<Registry>,
    readers: Option<MetricsReaders>,
) -> std::io::Result<()> {
    let Some(readers) = readers.map(Arc::new) else {
        return axum::serve(listener, Router::new().route("/metrics", get(metrics)).with_state(registry))
            .await;
    };
    let guarded = move |registry: State<Arc<Registry>>, headers: HeaderMap| async move {
        readers.admit(&headers).await?;
        Ok::<_, Refusal>(metrics(registry).await)
    };
    axum::serve(
        TlsListener::new(listener)?,
        Router::new().route("/metrics", get(guarded)).with_state(registry),
    )
    .await
}

async fn metrics(State(registry): State<Arc<Registry>>) -> Response {
    let mut page = Page::default();
    if let Err(error) = encode(&mut page, &registry) {
        return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
    }
    let headers = [
        ("content-type", "application/openmetrics-text; version=1.0.0; charset=utf-8".to_owned()),
        ("content-length", page.0.iter().map(String::len).sum::<usize>().to_string()),
    ];
    let pieces = futures::stream::iter(page.0.into_iter().map(Ok::<_, Infallible>));
    (headers, Body::from_stream(pieces)).into_response()
}

/// Text in the pieces of 4 kB that the encoder writes. A cluster has 2 kB of series, and one growing string would take up to
/// three times the page's size. The page is not encoded while it is sent, because a slow client would then hold the locks of
/// the metrics.
#[derive(Default)]
struct Page(Vec<String>);

impl fmt::Write for Page {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        self.0.push(piece.to_owned());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::gauge::Gauge;

    use super::*;

    #[tokio::test]
    async fn a_page_of_many_pieces_arrives_whole() {
        let mut registry = Registry::default();
        (0..500).for_each(|n| registry.register(format!("metric_{n}"), "help", Gauge::<i64>::default()));
        let mut whole = String::new();
        encode(&mut whole, &registry).unwrap();
        let (head, body) = metrics(State(Arc::new(registry))).await.into_parts();
        assert_eq!(head.headers["content-length"], whole.len().to_string());
        assert!(head.headers["content-type"].as_bytes().starts_with(b"application/openmetrics-text"));
        assert_eq!(axum::body::to_bytes(body, usize::MAX).await.unwrap(), whole);
    }

    #[test]
    fn readiness_says_what_is_in_the_way_at_the_moment_of_asking() {
        let ready = Ready::default();
        assert_eq!(ready.answer().0, StatusCode::OK);
        let missing = Arc::new(RwLock::new(Some("a CRD is missing".to_owned())));
        ready.unless({
            let missing = missing.clone();
            move || missing.read().unwrap().clone()
        });
        assert_eq!(ready.answer(), (StatusCode::SERVICE_UNAVAILABLE, "a CRD is missing".to_owned()));
        missing.write().unwrap().take();
        assert_eq!(ready.answer().0, StatusCode::OK);
    }
}
