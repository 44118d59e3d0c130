//! Classifies failed calls to the API server by what may have happened.

use std::{error::Error, time::Duration};

use kube::core::Status;

/// In seconds. The API server asks for 32 at most, but a webhook can ask for anything.
const MAX_RETRY_AFTER: u32 = 60;

/// The Eviction API refuses such a Pod with HTTP 500 and no reason, so only the message tells it from a failure.
const SEVERAL_PDBS: &str = "more than one PodDisruptionBudget";

/// Whether a call can change something. Only a write can be ambiguous.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// GET or LIST.
    Read,
    /// POST, PUT, PATCH or DELETE.
    Write,
}

/// How a call to the API server failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiFailure {
    /// The object does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// A create found an object of that name.
    #[error("an object of that name exists already")]
    AlreadyExists,
    /// A resourceVersion or UID precondition did not hold: read again and decide again.
    #[error("the object changed since it was read: {0}")]
    Conflict(String),
    /// The API server will never accept this request as it is.
    #[error("the API server refuses the request as invalid: {0}")]
    Invalid(String),
    /// A quota, a policy, a webhook or RBAC denies the request, or the credentials were refused.
    #[error("the API server forbids the request: {0}{advice}", advice = advice(.0))]
    Forbidden(String),
    /// The resourceVersion or continue token has expired: list again.
    #[error("the resourceVersion has expired. Listing again")]
    Expired,
    /// HTTP 429. The request had no effect.
    #[error("the API server asks for a later retry: {message}")]
    Throttled {
        message: String,
        /// The delay that the API server asked for.
        retry_after: Option<Duration>,
    },
    /// A write that may have landed, or may still land: read the object before doing anything else.
    #[error("the write may or may not have been carried out: {0}")]
    Ambiguous(String),
    /// There was no connection, so nothing was sent. Or a read got no answer.
    #[error("the API server did not answer: {0}")]
    Unreachable(String),
    /// The Lease may expire before the call times out. Nothing was sent.
    #[error("not sent: the operator's Lease may expire before the call ends")]
    NotOwner,
    /// Too many other calls were in flight. Nothing was sent.
    #[error("too many calls to the API server at once (--max-api-calls)")]
    TooManyCalls,
    /// A failure in the operator, or a response that fits nothing above. The request had no effect.
    #[error("{0}")]
    Other(String),
}

impl ApiFailure {
    /// Whether the call had no effect, for a cause that has nothing to do with its content.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Conflict(_)
                | Self::TooManyCalls
                | Self::Throttled { .. }
                | Self::NotOwner
                | Self::Unreachable(_)
        )
    }

    /// Classifies kube's error. A write may have landed if the response was a 5xx, unreadable or missing.
    pub fn classify(error: &kube::Error, call: Call) -> Self {
        match error {
            kube::Error::Api(status) => Self::from_status(status, call),
            // The request was never sent.
            kube::Error::BuildRequest(_) | kube::Error::Auth(_) => Self::Other(chain(error)),
            kube::Error::Service(cause) if cause.is::<etcd_operator_access::Error>() => {
                Self::Other(cause.to_string())
            }
            _ if never_connected(error) => Self::Unreachable(chain(error)),
            _ => Self::unanswered(call, chain(error)),
        }
    }

    fn from_status(status: &Status, call: Call) -> Self {
        let message = || status.message.clone();
        match (status.code, status.reason.as_str()) {
            // A webhook chooses its code and reason freely. They say nothing about the object.
            (code, _) if is_denial(&status.message) && !matches!(code, 400 | 422 | 429) => {
                Self::Forbidden(message())
            }
            (_, "AlreadyExists") => Self::AlreadyExists,
            (_, "Expired" | "Gone") | (410, _) => Self::Expired,
            (404, _) | (_, "NotFound") => Self::NotFound,
            (409, _) | (_, "Conflict") => Self::Conflict(message()),
            (400 | 413 | 415 | 422, _) => Self::Invalid(message()),
            (401 | 403, _) => Self::Forbidden(message()),
            (429, _) => {
                // A PDB that has just changed asks for 10 s, but is ready in a moment. That is not overload.
                let details = status.details.as_ref();
                let details = details.filter(|d| d.causes.iter().all(|c| c.reason != "DisruptionBudget"));
                let seconds = details.map_or(0, |d| d.retry_after_seconds.min(MAX_RETRY_AFTER));
                Self::Throttled {
                    message: message(),
                    retry_after: (seconds > 0).then(|| Duration::from_secs(u64::from(seconds))),
                }
            }
            (500, _) if status.message.contains(SEVERAL_PDBS) => {
                Self::Forbidden(status.message.trim_end_matches('.').to_owned())
            }
            (500.., _) => Self::unanswered(call, format!("HTTP {}: {}", status.code, status.message)),
            // kube makes up a Status without a code only for bodies that it cannot read.
            (0, _) => Self::unanswered(call, message()),
            _ => Self::Other(message()),
        }
    }

    /// The failure of a call that got no readable response.
    pub fn unanswered(call: Call, why: String) -> Self {
        match call {
            Call::Read => Self::Unreachable(why),
            Call::Write => Self::Ambiguous(why),
        }
    }

    /// The failure of a create whose name is taken by an object that the cache does not show as ours.
    pub fn name_taken(kind: &str, name: &str) -> Self {
        Self::Other(format!(
            "{kind} {name} cannot be created, because another object has that name. Delete that object if you no longer need it"
        ))
    }

    /// The failure of an eviction in this namespace, with advice if several PDBs select the Pod.
    pub(crate) fn of_eviction(self, namespace: &str) -> Self {
        match self {
            Self::Forbidden(message) if message.contains(SEVERAL_PDBS) => Self::Forbidden(format!(
                "{message}. Delete the PDB that the EtcdCluster does not own, or exclude the members from its selector: `kubectl describe -n {namespace} pdb`"
            )),
            other => other,
        }
    }

    /// The delay that the API server asked for before the next attempt, or zero.
    pub fn retry_after(&self) -> Duration {
        match self {
            Self::Throttled { retry_after: Some(time), .. } => *time,
            _ => Duration::ZERO,
        }
    }

    /// A stable text for conditions and metrics. Addresses, ports and request IDs stay in the log.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NotFound => "not found",
            Self::AlreadyExists => "already exists",
            Self::Conflict(_) => "conflict",
            Self::Invalid(_) => "invalid",
            Self::Forbidden(_) => "forbidden",
            Self::Expired => "expired",
            Self::Throttled { .. } => "throttled",
            Self::Ambiguous(_) => "no clear answer",
            Self::Unreachable(_) => "unreachable",
            Self::NotOwner => "not owner",
            Self::TooManyCalls => "not sent: too many calls to the API server at once (--max-api-calls)",
            Self::Other(_) => "other",
        }
    }
}

/// Whether an admission webhook denied the request. The API server puts this text before the webhook's message.
fn is_denial(message: &str) -> bool {
    message.starts_with("admission webhook \"") && message.contains("\" denied the request")
}

/// Advice for a forbidden request. Quotas and policies use the same code as RBAC, so the message decides.
fn advice(message: &str) -> &'static str {
    let by_rbac = message.contains("forbidden: User \"") || message.contains("you can't set finalizers on");
    match message {
        "Unauthorized" => ". Check the token of the operator's service account",
        _ if by_rbac => ". The operator's RBAC role lacks this permission. Apply the roles of this release",
        _ => "",
    }
}

/// Whether the HTTP client failed while connecting, so that no byte of the request was sent.
fn never_connected(error: &kube::Error) -> bool {
    let client = causes(error).find_map(|cause| cause.downcast_ref::<hyper_util::client::legacy::Error>());
    client.is_some_and(|client| client.is_connect())
}

fn causes(error: &kube::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

/// The error with its causes: kube's own message often omits the reason.
fn chain(error: &kube::Error) -> String {
    let mut text = error.to_string();
    for cause in causes(error).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn api(code: u16, reason: &str) -> kube::Error {
        kube::Error::Api(Status::failure("why", reason).with_code(code).boxed())
    }

    fn write(code: u16, reason: &str) -> ApiFailure {
        ApiFailure::classify(&api(code, reason), Call::Write)
    }

    #[test]
    fn a_write_answered_by_5xx_may_have_landed_and_a_read_has_not() {
        for (code, reason) in [
            (500, "InternalError"),
            (500, "ServerTimeout"),
            (503, "ServiceUnavailable"),
            (504, "Timeout"),
            (0, ""),
        ] {
            assert!(matches!(write(code, reason), ApiFailure::Ambiguous(_)), "{code} {reason}");
            let read = ApiFailure::classify(&api(code, reason), Call::Read);
            assert!(matches!(read, ApiFailure::Unreachable(_)), "{code} {reason}");
        }
    }

    #[test]
    fn refusals_are_told_apart() {
        assert_eq!(write(404, "NotFound"), ApiFailure::NotFound);
        assert_eq!(write(409, "AlreadyExists"), ApiFailure::AlreadyExists);
        assert_eq!(write(409, "Conflict"), ApiFailure::Conflict("why".into()));
        assert_eq!(write(422, "Invalid"), ApiFailure::Invalid("why".into()));
        assert_eq!(write(400, "BadRequest"), ApiFailure::Invalid("why".into()));
        assert_eq!(write(403, "Forbidden"), ApiFailure::Forbidden("why".into()));
        assert_eq!(write(401, "Unauthorized"), ApiFailure::Forbidden("why".into()));
        assert_eq!(write(410, "Expired"), ApiFailure::Expired);
        assert_eq!(
            write(429, "TooManyRequests"),
            ApiFailure::Throttled { retry_after: None, message: "why".into() }
        );
    }

    fn failure(code: u16, reason: &str, message: &str) -> ApiFailure {
        let status = Status::failure(message, reason).with_code(code).boxed();
        ApiFailure::classify(&kube::Error::Api(status), Call::Write)
    }

    // Taken for the API server's own, these would mean "deleted already" or "created already".
    #[test]
    fn the_code_of_a_webhook_says_nothing_about_the_object() {
        let message = "admission webhook \"a.example.com\" denied the request: not on Fridays";
        for (code, reason) in
            [(404, "NotFound"), (409, "AlreadyExists"), (409, "Conflict"), (410, ""), (503, "")]
        {
            assert_eq!(failure(code, reason, message), ApiFailure::Forbidden(message.into()), "{code}");
        }
    }

    #[test]
    fn the_advice_about_a_second_pdb_names_the_namespace() {
        let message = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        let told = failure(500, "", message).of_eviction("ns").to_string();
        assert!(
            told.contains("support. Delete the PDB") && told.ends_with("`kubectl describe -n ns pdb`"),
            "{told}"
        );
        assert_eq!(write(403, "Forbidden").of_eviction("ns"), write(403, "Forbidden"));
    }

    #[test]
    fn only_rbac_leads_to_advice_about_the_role() {
        let advises = |message| failure(403, "Forbidden", message).to_string().contains("role");
        assert!(advises(
            r#"secrets is forbidden: User "o" cannot create resource "secrets" in API group """#
        ));
        assert!(!advises(r#"pods "p" is forbidden: failed quota: q: must specify limits.cpu for: restore"#));
        assert!(!advises(r#"pods "p" is forbidden: violates PodSecurity "restricted:latest""#));
    }

    #[test]
    fn a_refused_connection_means_that_nothing_was_sent() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let error = runtime.block_on(async {
            // A port that was just freed, so nothing listens there.
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            drop(listener);
            let config = kube::Config::new(format!("http://{address}").parse().unwrap());
            let client = kube::Client::try_from(config).unwrap();
            client.apiserver_version().await.unwrap_err()
        });
        assert!(matches!(ApiFailure::classify(&error, Call::Write), ApiFailure::Unreachable(_)), "{error:?}");
    }

    #[test]
    fn a_connection_that_breaks_after_the_request_is_ambiguous() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let error = runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            tokio::spawn(async move {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut bytes = [0; 16];
                let _ = tokio::io::AsyncReadExt::read(&mut stream, &mut bytes).await;
            });
            let config = kube::Config::new(format!("http://{address}").parse().unwrap());
            let client = kube::Client::try_from(config).unwrap();
            client.apiserver_version().await.unwrap_err()
        });
        assert!(matches!(ApiFailure::classify(&error, Call::Write), ApiFailure::Ambiguous(_)), "{error:?}");
    }
}
