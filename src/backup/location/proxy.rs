//! Chooses the proxy for a URL, from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
//!
//! reqwest's own parser is not used. Unlike Go programs, it supports neither ports nor `*.` in `NO_PROXY`. Its `*` misses IP
//! addresses, and it ignores a proxy that it cannot parse.

use std::net::IpAddr;

use ipnet::IpNet;
use url::Url;

use crate::{failure::Failure, settings::Settings};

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
    pub(super) fn read(settings: &Settings) -> Result<Self, Failure> {
        let trimmed = |name: &str| settings.trimmed(name);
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
            excluded: either("NO_PROXY").unwrap_or_default().to_ascii_lowercase(),
            credentials: trimmed(CREDENTIALS_URL).and_then(|url| url.parse().ok()),
        })
    }

    /// None if `url` is reached directly.
    pub(super) fn choose(&self, url: &Url) -> Option<Url> {
        let direct = self.credentials.as_ref().is_some_and(|own| own.origin() == url.origin())
            || self.excluded.split([',', ' ', '\n']).any(|entry| covers(entry.trim(), url));
        if url.scheme() == "https" { &self.https } else { &self.http }.clone().filter(|_| !direct)
    }
}

/// Whether an entry of `NO_PROXY` covers `url`.
fn covers(entry: &str, url: &Url) -> bool {
    let address = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let host = url.host_str().unwrap_or_default();
    if let Ok(network) = entry.parse::<IpNet>() {
        return address(host).is_some_and(|address| network.contains(&address));
    }
    let name = match entry.rsplit_once(':').filter(|_| address(entry).is_none()) {
        Some((name, port)) if port.parse().ok() == url.port_or_known_default() => name,
        Some(_) => return false,
        None => entry,
    };
    let domain = name.trim_start_matches(['*', '.']);
    match address(host) {
        _ if name == "*" => true,
        Some(host) => address(name) == Some(host),
        None => !domain.is_empty() && format!(".{host}").ends_with(&format!(".{domain}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_takes_names_domains_addresses_networks_and_ports() {
        for (url, covering, other) in [
            (
                "https://b.s3.example.com",
                &["*", "example.com", ".example.com", "*.example.com", "b.s3.example.com:443"][..],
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
            covering.iter().for_each(|entry| assert!(covers(entry, &url), "{entry} {url}"));
            other.iter().for_each(|entry| assert!(!covers(entry, &url), "{entry} {url}"));
        }
    }
}
