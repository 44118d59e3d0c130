//! Classifies failed calls to the API server by what may have happened.

use std::{error::Error, fmt::Display, time::Duration};

pub use etcd_operator_core::api::{ApiFailure, Call};
use kube::core::Status;

/// In seconds. The API server asks for 32 at most, but a webhook can ask for anything.
const MAX_RETRY_AFTER: u32 = 60;

/// The Eviction API refuses such a Pod with HTTP 500 and no reason, so only the message tells it from a failure.
const SEVERAL_PDBS: &str = "more than one PodDisruptionBudget";

/// The configuration or the credentials are not usable. No request was sent. The message contains no secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(super) String);

impl ConfigError {
    /// For `map_err`: puts what failed before the cause.
    pub(super) fn of<E: Display>(what: impl Display) -> impl FnOnce(E) -> Self {
        move |cause| Self(format!("{what}: {cause}"))
    }
}

/// Classifies kube's error. A write may have landed if the response was a 5xx, unreadable or missing.
pub fn classify(error: &kube::Error, call: Call) -> ApiFailure {
    match error {
        kube::Error::Api(status) => from_status(status, call),
        // The request was never sent.
        kube::Error::BuildRequest(_) | kube::Error::Auth(_) => ApiFailure::Other(chain(error)),
        kube::Error::Service(cause) if cause.is::<ConfigError>() => ApiFailure::Other(cause.to_string()),
        _ if never_connected(error) => ApiFailure::Unreachable(chain(error)),
        _ => ApiFailure::unanswered(call, chain(error)),
    }
}

fn from_status(status: &Status, call: Call) -> ApiFailure {
    let message = || status.message.clone();
    match (status.code, status.reason.as_str()) {
        // A webhook chooses its code and reason freely. They say nothing about the object.
        (code, _) if is_denial(&status.message) && !matches!(code, 400 | 422 | 429) => {
            ApiFailure::Forbidden(message())
        }
        (_, "AlreadyExists") => ApiFailure::AlreadyExists,
        (_, "Expired" | "Gone") | (410, _) => ApiFailure::Expired,
        (404, _) | (_, "NotFound") => ApiFailure::NotFound,
        (409, _) | (_, "Conflict") => ApiFailure::Conflict(message()),
        (400 | 413 | 415 | 422, _) => ApiFailure::Invalid(message()),
        (401 | 403, _) => ApiFailure::Forbidden(message()),
        (429, _) => {
            // A PDB that has just changed asks for 10 s, but is ready in a moment. That is not overload.
            let details = status.details.as_ref();
            let details = details.filter(|d| d.causes.iter().all(|c| c.reason != "DisruptionBudget"));
            let seconds = details.map_or(0, |d| d.retry_after_seconds.min(MAX_RETRY_AFTER));
            ApiFailure::Throttled {
                message: message(),
                retry_after: (seconds > 0).then(|| Duration::from_secs(u64::from(seconds))),
            }
        }
        (500, _) if status.message.contains(SEVERAL_PDBS) => {
            ApiFailure::Forbidden(status.message.trim_end_matches('.').to_owned())
        }
        (500.., _) => ApiFailure::unanswered(call, format!("HTTP {}: {}", status.code, status.message)),
        // kube makes up a Status without a code only for bodies that it cannot read.
        (0, _) => ApiFailure::unanswered(call, message()),
        _ => ApiFailure::Other(message()),
    }
}

/// The failure of an eviction in this namespace, with advice if several PDBs select the Pod.
pub(crate) fn of_eviction(failure: ApiFailure, namespace: &str) -> ApiFailure {
    match failure {
        ApiFailure::Forbidden(message) if message.contains(SEVERAL_PDBS) => ApiFailure::Forbidden(format!(
            "{message}. Delete the PDB that the EtcdCluster does not own, or exclude the members from its selector: `kubectl describe -n {namespace} pdb`"
        )),
        other => other,
    }
}

/// Whether an admission webhook denied the request. The API server puts this text before the webhook's message.
pub fn is_denial(message: &str) -> bool {
    message.starts_with("admission webhook \"") && message.contains("\" denied the request")
}

/// Whether the HTTP client failed while connecting, so that no byte of the request was sent.
fn never_connected(error: &kube::Error) -> bool {
    let client = causes(error).find_map(|cause| cause.downcast_ref::<hyper_util::client::legacy::Error>());
    client.is_some_and(|client| client.is_connect())
}

fn causes(error: &dyn Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

/// The error with its causes: kube's own message often omits the reason.
pub fn chain(error: &dyn Error) -> String {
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
        classify(&api(code, reason), Call::Write)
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
            let read = classify(&api(code, reason), Call::Read);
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
        classify(&kube::Error::Api(status), Call::Write)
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
        let told = of_eviction(failure(500, "", message), "ns").to_string();
        assert!(
            told.contains("support. Delete the PDB") && told.ends_with("`kubectl describe -n ns pdb`"),
            "{told}"
        );
        assert_eq!(of_eviction(write(403, "Forbidden"), "ns"), write(403, "Forbidden"));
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
        assert!(matches!(classify(&error, Call::Write), ApiFailure::Unreachable(_)), "{error:?}");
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
        assert!(matches!(classify(&error, Call::Write), ApiFailure::Ambiguous(_)), "{error:?}");
    }
}
