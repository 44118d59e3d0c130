//! Which clients may read /metrics, which names every cluster and its namespace. The API server decides, as for its own metrics.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::http::{HeaderMap, StatusCode, header::AUTHORIZATION};
use etcd_operator_core::time::timeouts::API_CALL;
use etcd_operator_kubernetes::client::{
    deadline,
    error::{ApiFailure, Call},
};
use k8s_openapi::api::{
    authentication::v1::{TokenReview, TokenReviewSpec},
    authorization::v1::{NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
};
use kube::{Api, Client, api::PostParams};
use tokio::time::{Instant, timeout};

/// How long a token stays allowed without another review. The kubelet's default for its own metrics.
const FRESH: Duration = Duration::from_secs(300);
/// The same while the API server does not answer, when the metrics are needed most. A Pod's token lasts an hour.
const STALE: Duration = Duration::from_secs(3_600);
/// Half of Prometheus' default for a whole scrape.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer to a client that may not read the metrics.
pub(crate) type Refusal = (StatusCode, &'static str);

const UNKNOWN: Refusal = (StatusCode::UNAUTHORIZED, "send the bearer token of a ServiceAccount\n");
const FORBIDDEN: Refusal =
    (StatusCode::FORBIDDEN, "the account needs the verb get on the nonResourceURL /metrics\n");
const UNREVIEWED: Refusal =
    (StatusCode::SERVICE_UNAVAILABLE, "cannot review the token. See the operator's log\n");

/// The tokens that the API server has allowed.
pub(crate) struct MetricsReaders {
    client: Client,
    /// When each token was last allowed. Refused tokens are not kept, so that strangers cost no memory.
    allowed: Mutex<HashMap<String, Instant>>,
    /// One review at a time, so that strangers cannot flood the API server with the operator's account.
    turn: tokio::sync::Mutex<()>,
}

impl MetricsReaders {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, allowed: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    fn allowed(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.allowed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the request with these headers may read the metrics.
    pub(crate) async fn admit(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        let header = headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok()?.split_once(' '));
        let (_, token) = header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).ok_or(UNKNOWN)?;
        let was_allowed = |within| self.allowed().get(token).is_some_and(|at| at.elapsed() < within);
        if was_allowed(FRESH) {
            return Ok(());
        }
        let review = async {
            let _turn = self.turn.lock().await;
            let warn = |failure: &ApiFailure| tracing::warn!(%failure, "cannot review a token for /metrics");
            self.review(token).await.inspect_err(warn).ok()
        };
        let Ok(Some(verdict)) = timeout(REVIEW_TIMEOUT, review).await else {
            return if was_allowed(STALE) { Ok(()) } else { Err(UNREVIEWED) };
        };
        let mut allowed = self.allowed();
        allowed.retain(|known, at| known != token && at.elapsed() < STALE);
        allowed.extend(verdict.is_ok().then(|| (token.to_owned(), Instant::now())));
        verdict
    }

    async fn review(&self, token: &str) -> Result<Result<(), Refusal>, ApiFailure> {
        let (params, token) = (PostParams::default(), Some(token.to_owned()));
        let review = TokenReview { spec: TokenReviewSpec { token, audiences: None }, ..Default::default() };
        let reviews = Api::<TokenReview>::all(self.client.clone());
        let status = deadline(Call::Read, API_CALL, reviews.create(&params, &review)).await?.status;
        let Some(user) = status.filter(|it| it.authenticated == Some(true)).and_then(|it| it.user) else {
            return Ok(Err(UNKNOWN));
        };
        let request =
            NonResourceAttributes { path: Some("/metrics".to_owned()), verb: Some("get".to_owned()) };
        let spec = SubjectAccessReviewSpec {
            user: user.username,
            uid: user.uid,
            groups: user.groups,
            extra: user.extra,
            non_resource_attributes: Some(request),
            resource_attributes: None,
        };
        let review = SubjectAccessReview { spec, ..Default::default() };
        let reviews = Api::<SubjectAccessReview>::all(self.client.clone());
        let status = deadline(Call::Read, API_CALL, reviews.create(&params, &review)).await?.status;
        Ok(if status.is_some_and(|it| it.allowed) { Ok(()) } else { Err(FORBIDDEN) })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    /// The account that may read the metrics, and the number of requests. Without an account, the API server is down.
    type Server = Arc<Mutex<(Option<&'static str>, usize)>>;

    fn readers(server: &Server) -> MetricsReaders {
        let server = server.clone();
        let answer = move |request: Request<Body>| {
            let server = server.clone();
            async move {
                let body = request.into_body().collect_bytes().await.unwrap();
                let mut review: Value = serde_json::from_slice(&body).unwrap();
                let (spec, mut server) = (review["spec"].clone(), server.lock().unwrap());
                server.1 += 1;
                let reader = server.0.ok_or_else(|| std::io::Error::other("connection refused"))?;
                let asks = spec["nonResourceAttributes"] == json!({"path": "/metrics", "verb": "get"});
                review["status"] = json!({"authenticated": spec["token"] != "forged", "user": {"username": spec["token"]},
                    "allowed": asks && spec["user"] == reader});
                Ok::<_, std::io::Error>(Response::new(Body::from(review.to_string().into_bytes())))
            }
        };
        MetricsReaders::new(Client::new(tower::service_fn(answer), "default"))
    }

    async fn admit(readers: &MetricsReaders, header: &str) -> Result<(), Refusal> {
        readers.admit(&HeaderMap::from_iter([(AUTHORIZATION, header.parse().unwrap())])).await
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_account_that_may_get_the_metrics_reads_them() {
        let readers = readers(&Arc::new(Mutex::new((Some("prometheus"), 0))));
        assert_eq!(readers.admit(&HeaderMap::new()).await, Err(UNKNOWN));
        for (header, wanted) in [
            ("Bearer prometheus", Ok(())),
            ("Bearer tenant", Err(FORBIDDEN)),
            ("Bearer forged", Err(UNKNOWN)),
            ("Basic prometheus", Err(UNKNOWN)),
        ] {
            assert_eq!(admit(&readers, header).await, wanted, "{header}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_review_is_reused_and_outlasts_an_outage_but_not_a_revocation() {
        let server: Server = Arc::new(Mutex::new((Some("prometheus"), 0)));
        let readers = readers(&server);
        for _ in 0..3 {
            assert_eq!(admit(&readers, "Bearer prometheus").await, Ok(()));
        }
        assert_eq!(server.lock().unwrap().1, 2);
        tokio::time::sleep(FRESH).await;
        for (reader, wanted) in [(None, Ok(())), (Some("other"), Err(FORBIDDEN)), (None, Err(UNREVIEWED))] {
            server.lock().unwrap().0 = reader;
            assert_eq!(admit(&readers, "Bearer prometheus").await, wanted, "{reader:?}");
        }
    }
}
