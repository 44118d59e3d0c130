//! Preserves the Retry-After header of an overloaded API server.
//!
//! API Priority and Fairness rejects a request with plain text and that header. kube reads only the body.

use http::{
    Response, StatusCode,
    header::{CONTENT_TYPE, RETRY_AFTER},
};
use serde_json::json;
use tower::BoxError;

/// Turns such a response into the error that kube makes of a Status with `retryAfterSeconds`.
pub(crate) fn into_status_error<B>(answer: Result<Response<B>, BoxError>) -> Result<Response<B>, BoxError> {
    let answer = answer?;
    let header = |name| answer.headers().get(name).and_then(|value| value.to_str().ok());
    if answer.status() == StatusCode::TOO_MANY_REQUESTS
        && !header(CONTENT_TYPE).is_some_and(|kind| kind.contains("json"))
        && let Some(seconds) = header(RETRY_AFTER).and_then(|seconds| seconds.parse::<u32>().ok())
    {
        let status = json!({"code": 429, "reason": "TooManyRequests", "message": "the API server is overloaded",
            "details": {"retryAfterSeconds": seconds}});
        return Err(kube::Error::Api(serde_json::from_value(status)?).into());
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use k8s_openapi::api::core::v1::Pod;
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    use crate::{
        access::reader::Reader,
        client::{self, error::ApiFailure, limit::CallLimiter},
    };

    /// What the operator's own client makes of this 429.
    async fn refused(seconds: &str, kind: &str, body: &str) -> ApiFailure {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = kube::Config::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
        let client = client::client(&client::limited(config), Arc::new(|_| {})).await.unwrap();
        let server = async {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            let answer =
                format!("HTTP/1.1 429 \r\nretry-after: {seconds}\r\ncontent-type: {kind}\r\n\r\n{body}");
            lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
        };
        let reader = Reader::new(client, CallLimiter::new(1, || {}));
        tokio::join!(reader.get::<Pod>("ns", "p"), server).0.unwrap_err()
    }

    #[tokio::test]
    async fn the_time_that_an_overloaded_api_server_asks_for_is_kept_up_to_a_minute() {
        for (header, seconds) in [("8", Some(8)), ("86400", Some(60)), ("soon", None)] {
            let failure = refused(header, "text/plain", "Too many requests").await;
            assert!(
                matches!(failure, ApiFailure::Throttled { retry_after, .. } if retry_after == seconds.map(Duration::from_secs))
            );
        }
    }

    #[tokio::test]
    async fn a_disruption_budget_that_refuses_is_no_overload() {
        let body = r#"{"code": 429, "details": {"retryAfterSeconds": 10, "causes": [{"reason": "DisruptionBudget"}]}}"#;
        assert_eq!(
            refused("10", "application/json", body).await,
            ApiFailure::Throttled { retry_after: None, message: String::new() }
        );
    }
}
