//! When the certificates expire that the members use.

use std::collections::BTreeSet;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde::{Deserialize, Serialize};

use crate::connect::{Observation, request, secret_with};
use crate::failure::Failure;

/// A certificate or a CA.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Which one it is.
    pub name: String,
    /// Unix time in seconds.
    pub expiry: i64,
}

/// The certificates in the Secrets that Pods mount, and an error if some cannot be read. The status stands in for those.
pub(super) async fn read(api: Api<Secret>, observed: &Observation) -> (Vec<Certificate>, Option<Failure>) {
    let mounted =
        |(port, flag)| observed.pods.iter().filter_map(move |pod| Some((port, secret_with(pod, flag)?)));
    let secrets: BTreeSet<(&str, String)> =
        [("client", "--cert-file"), ("peer", "--peer-cert-file")].into_iter().flat_map(mounted).collect();
    let read =
        async |(_, name): &(&str, String)| request(format!("reading Secret {name}"), api.get(name)).await;
    let mut found = Vec::new();
    for ((port, _), answer) in secrets.iter().zip(join_all(secrets.iter().map(read)).await) {
        let data = match answer {
            Ok(secret) => secret.data.unwrap_or_default(),
            Err(failure) => return (recorded(observed), Some(failure)),
        };
        for (key, what) in [("tls.crt", "certificate"), ("ca.crt", "CA")] {
            let expiry = data.get(key).and_then(|pem| expiry(key, &pem.0));
            found.extend(
                expiry.map(|expiry| Certificate { name: format!("the {what} of the {port} port"), expiry }),
            );
        }
    }
    (found, None)
}

fn recorded(observed: &Observation) -> Vec<Certificate> {
    let expiry = observed.cluster.status_or_default().certificates.unwrap_or_default();
    let certificate = |(port, at): (&str, Option<_>)| {
        let k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(at) = at?;
        Some(Certificate { name: format!("the certificate of the {port} port"), expiry: at.as_second() })
    };
    [("client", expiry.client_expires), ("peer", expiry.peer_expires)]
        .into_iter()
        .filter_map(certificate)
        .collect()
}

/// When a PEM file expires: with its first (leaf) certificate, or, for a CA bundle, with the CA that lasts longest.
fn expiry(key: &str, pem: &[u8]) -> Option<i64> {
    // The file may have text and keys beside its certificates.
    let text = String::from_utf8_lossy(pem);
    let blocks = x509_parser::pem::Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
    let mut all = blocks.filter_map(|pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp()));
    if key == "ca.crt" { all.max() } else { all.next() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn without_access_to_secrets_expiry_dates_come_from_the_status() {
        let mut observed = crate::fixtures::healthy();
        let status = observed.cluster.status.as_mut().unwrap();
        status.certificates = serde_json::from_value(json!({"peerExpires": "2026-01-01T00:00:00Z"})).unwrap();
        let name = "the certificate of the peer port".to_owned();
        assert_eq!(recorded(&observed), [Certificate { name, expiry: 1_767_225_600 }]);
    }
}
