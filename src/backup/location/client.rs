//! The HTTP client for an object store, and the words for its failures.

use std::time::Duration;

use etcd_operator_pki::{PROVIDER, object_store_config};
use etcd_operator_task::{Trust, variables};
use http::StatusCode;
use object_store::{
    ClientOptions, Error, RetryConfig,
    client::{HttpClient, HttpConnector},
};
use reqwest::{Certificate, Proxy};
use rustls::crypto::CryptoProvider;
use url::Url;

use super::{
    answers::{Answers, LastStatus},
    proxy::Proxies,
};
use crate::{
    environment::{Environment, trim},
    failure::Failure,
};

/// Includes the time to send one part.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// object_store's default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const RETIRED_KEY: &[&str] = &["KMS.Disabled", "KMS.KMSInvalidState", "KMS.NotFound"];

/// rustls's errors for a certificate of another CA.
const UNKNOWN_CA: [&str; 2] = ["UnknownIssuer", "CaUsedAsEndEntity"];

/// What stores answer about the clock or the state of an object, and what that means. The status code alone would blame the credentials.
const STATES: [(&[&str], &str); 4] = [
    (
        &["RequestTimeTooSkewed"],
        "the clocks of the store and of this machine differ too much. Correct the one that is wrong",
    ),
    (RETIRED_KEY, "its KMS key is disabled or deleted"),
    (
        &["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"],
        "it is in an archive tier. Restore it in the store first",
    ),
    (
        &["object lock", "WORM protected", "BlobImmutable", "RetentionPolicyNotMet", "ObjectUnderActiveHold"],
        "the store has locked it. Keep backups for longer than the store locks them",
    ),
];

/// What differs between S3, Azure and GCS.
pub(super) struct Service {
    /// The metadata key for the UID of the EtcdSnapshot.
    pub(super) uid: &'static str,
    /// The advice if a request is forbidden.
    pub(super) forbidden: &'static str,
    /// The advice for the status 400, which a HEAD request gets without an error code.
    pub(super) bad_request: &'static str,
    /// The advice for errors that contain a text.
    pub(super) hints: &'static [(&'static str, &'static str)],
}

/// A service, and how it is reached.
#[derive(Clone)]
pub(super) struct Provider {
    pub(super) service: &'static Service,
    /// For messages.
    route: String,
    status: LastStatus,
}

impl Provider {
    pub(super) fn failure(&self, what: &str, uri: &str, error: &Error) -> Failure {
        let why = with_cause(error);
        if let Some((_, cause)) = STATES.iter().find(|(codes, _)| codes.iter().any(|code| why.contains(code)))
        {
            return Failure::Transient(format!("cannot {what} {uri}: {cause}"));
        }
        if UNKNOWN_CA.iter().any(|text| why.contains(text)) {
            return Failure::Transient(format!(
                "cannot {what} {uri}{}: no trusted CA has signed the store's certificate. Put its CA into ca.crt of the credentials Secret or into the Secret of s3.caSecretRef, or use --store-ca for kubectl etcd",
                self.route
            ));
        }
        let hint = match error {
            Error::PermissionDenied { .. } => self.service.forbidden,
            _ if self.status.get() == Some(StatusCode::BAD_REQUEST) => self.service.bad_request,
            _ => self.service.hints.iter().find(|(text, _)| why.contains(text)).map_or("", |(_, hint)| hint),
        };
        let why = answer(&why).unwrap_or(why);
        Failure::Transient(format!("cannot {what} {uri}{}: {why}{hint}", self.route))
    }
}

/// The store's own words, if the error ends with them as XML.
fn answer(error: &str) -> Option<String> {
    // rustls says this about a reply in plain HTTP.
    if error.contains("InvalidContentType") {
        return Some("the store answers without TLS".to_owned());
    }
    let element = |name: &str| error.split_once(&format!("<{name}>"))?.1.split(['<', '\n']).next();
    let status = error.split_once("status code: ")?.1.split(':').next()?;
    let message = element("Message")?.trim_end_matches('.');
    Some(format!("the store answers {status}, {}: {message}", element("Code")?))
}

/// The error with its innermost cause. Without that, every failed connection is "error sending request".
pub(super) fn with_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let text = error.to_string();
    match std::iter::successors(error.source(), |error| error.source()).last().map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
}

/// Few: the whole run is repeated, and its error is not reported until it ends.
pub(super) fn retries() -> RetryConfig {
    RetryConfig { max_retries: 5, ..Default::default() }
}

/// A URL as a user has typed it into `field`. Without a scheme it is HTTPS.
pub(super) fn endpoint(typed: &str, field: &str) -> Result<Url, Failure> {
    let url = Url::parse(&if typed.contains("://") { typed.to_owned() } else { format!("https://{typed}") });
    let plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.query().or(url.fragment()).or(url.password()).is_none()
            && url.as_str().parse::<http::Uri>().is_ok()
    };
    // The text is not shown: it may hold a token.
    let bad =
        || Failure::Permanent(format!("{field} must be an HTTP or HTTPS URL without a query or a password"));
    url.ok().filter(plain).ok_or_else(bad)
}

pub(super) fn build(
    environment: &Environment,
    endpoint: &Url,
    service: &'static Service,
) -> Result<(HttpClient, Provider), Failure> {
    build_trusting(environment, endpoint, service, &Trust::Usual)
}

pub(super) fn build_trusting(
    environment: &Environment,
    endpoint: &Url,
    service: &'static Service,
    trust: &Trust,
) -> Result<(HttpClient, Provider), Failure> {
    let proxies = Proxies::read(environment)?;
    let proxy = proxies.choose(endpoint).map(|proxy| proxy.origin().ascii_serialization());
    let route = proxy.map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default();
    let unusable = |cause: String| {
        Failure::Transient(format!(
            "the CA of s3.caSecretRef, of --store-ca or of ca.crt in the credentials Secret is not usable: {cause}"
        ))
    };
    let bad = |error: reqwest::Error| unusable(with_cause(&error));
    // The image has no CA certificates.
    let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
    let own = environment.get(variables::STORE_CA).unwrap_or_default();
    let more = if let Trust::Cas(more) = trust { more.as_str() } else { "" };
    let own: String = own.lines().chain(more.lines()).flat_map(|line| [trim(line), "\n"]).collect();
    // reqwest does not look for a provider. It fails if one is installed already.
    let _ = CryptoProvider::clone(&PROVIDER).install_default();
    let builder = reqwest::Client::builder();
    let builder = if *trust == Trust::AnyCertificate {
        builder.tls_danger_accept_invalid_certs(true)
    } else if own.contains("-----BEGIN CERTIFICATE-----") {
        builder.tls_backend_preconfigured(object_store_config(public, own.as_bytes()).map_err(unusable)?)
    } else {
        builder.tls_certs_only(public.iter().filter_map(|root| Certificate::from_der(root).ok()))
    };
    let client = builder
        .user_agent(concat!("etcd-operator-agent/", env!("CARGO_PKG_VERSION")))
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .proxy(Proxy::custom(move |url| proxies.choose(url)))
        .build();
    let status = LastStatus::default();
    let answers = Answers(HttpClient::new(client.map_err(bad)?), status.clone());
    Ok((HttpClient::new(answers), Provider { service, route, status }))
}

/// Hands object_store a client that is built already.
#[derive(Debug)]
pub(super) struct Connector(pub(super) HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_answer_of_a_store_is_shown_without_its_xml() {
        let error = "Object at location a.db not found: Server returned non-2xx status code: 404 Not Found: <?xml version=\"1.0\"?>\n\
            <Error><Code>XAdminUserNotFound</Code><Message>No user exists.</Message><HostId>5brz</HostId></Error>";
        let shown = "the store answers 404 Not Found, XAdminUserNotFound: No user exists";
        assert_eq!(super::answer(error).as_deref(), Some(shown));
        let error = "Generic S3 error: after 5 retries: received corrupt message of type InvalidContentType";
        assert_eq!(super::answer(error).as_deref(), Some("the store answers without TLS"));
    }
}
