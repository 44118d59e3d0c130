//! Chooses the proxy for a URL, from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
//!
//! reqwest is not left to read the variables, because it ignores a proxy that it cannot parse.

use etcd_operator_core::no_proxy;
use hyper_util::client::proxy::matcher::Matcher;
use url::Url;

use crate::{environment::Environment, failure::Failure};

/// The variable with the URL of EKS Pod Identity. It is on the node, and gets the Pod's token unencrypted.
pub(super) const CREDENTIALS_URL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

#[derive(Clone)]
pub(super) struct Proxies {
    http: Option<Url>,
    https: Option<Url>,
    excluded: String,
    credentials: Option<Url>,
}

impl Proxies {
    pub(super) fn read(environment: &Environment) -> Result<Self, Failure> {
        let trimmed = |name: &str| environment.trimmed(name);
        let either = |name: &str| trimmed(name).or_else(|| trimmed(&name.to_ascii_lowercase()));
        let proxy = |name: &str| {
            let Some(text) = either(name).or_else(|| either("ALL_PROXY")) else { return Ok(None) };
            let text = if text.contains("://") { text } else { format!("http://{text}") };
            match Url::parse(&text) {
                Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
                // The value may hold a password.
                _ => Err(Failure::Transient(format!(
                    "{name} is not the URL of an HTTP proxy, such as http://proxy.example.com:3128"
                ))),
            }
        };
        Ok(Self {
            http: proxy("HTTP_PROXY")?,
            https: proxy("HTTPS_PROXY")?,
            excluded: either("NO_PROXY").unwrap_or_default(),
            credentials: trimmed(CREDENTIALS_URL).and_then(|url| url.parse().ok()),
        })
    }

    /// None if `url` is reached directly.
    pub(super) fn choose(&self, url: &Url) -> Option<Url> {
        let proxy = if url.scheme() == "https" { &self.https } else { &self.http }.as_ref()?;
        if self.credentials.as_ref().is_some_and(|own| own.origin() == url.origin()) {
            return None;
        }
        let excluded = no_proxy::for_port(&self.excluded, url.port_or_known_default()?);
        let matcher = Matcher::builder().all(proxy.origin().ascii_serialization()).no(excluded).build_lossy();
        matcher.intercept(&url.origin().ascii_serialization().parse().ok()?).map(|_| proxy.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(no_proxy: &str) -> Proxies {
        let proxy = "http://proxy.test".parse().ok();
        let credentials = "http://node.test/v1/credentials".parse().ok();
        Proxies { http: proxy.clone(), https: proxy, excluded: no_proxy.to_owned(), credentials }
    }

    #[test]
    fn the_credentials_endpoint_of_the_node_is_never_reached_through_a_proxy() {
        let choose = |url: &str| proxies("").choose(&url.parse().unwrap());
        assert!(choose("http://node.test/v1/credentials").is_none());
        assert!(choose("http://store.test/v1/credentials").is_some());
    }

    #[test]
    fn no_proxy_takes_names_domains_addresses_networks_and_ports() {
        for (url, covering, other) in [
            (
                "https://b.s3.example.com",
                &["*", "example.com", ".example.com", "x, *.Example.com", "b.s3.example.com:443"][..],
                &["", ".", "ample.com", "example.com:80", "10.0.0.0/8"][..],
            ),
            (
                "http://10.1.2.3:9000",
                &["*", "10.1.2.3", "10.1.2.3:9000", "10.0.0.0/8"],
                &["2.3", "10.1.2.3:80"],
            ),
            ("http://[fd00::1]:9000", &["fd00::1", "[fd00::1]", "[fd00::1]:9000", "fd00::/8"], &["fd00::2"]),
        ] {
            let url = url.parse().unwrap();
            let covers = |entry| proxies(entry).choose(&url).is_none();
            covering.iter().for_each(|entry| assert!(covers(entry), "{entry} {url}"));
            other.iter().for_each(|entry| assert!(!covers(entry), "{entry} {url}"));
        }
    }
}
