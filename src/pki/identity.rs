//! Chooses the CAs to trust and the certificate to present when connecting to a member. The operator and its agent choose alike.

use std::{borrow::Cow, cell::Cell};

use crate::{Purpose, Validity, parse_mounted_ca_bundle, parse_mounted_leaf};

/// The files of a TLS Secret.
#[derive(Default)]
pub struct TlsFiles<'a> {
    /// `ca.crt`.
    pub ca: Option<Cow<'a, [u8]>>,
    /// `tls.crt`.
    pub certificate: Option<Cow<'a, [u8]>>,
    /// `tls.key`.
    pub key: Option<Cow<'a, [u8]>>,
}

impl TlsFiles<'_> {
    /// The certificate and its key.
    pub fn pair(&self) -> Option<(String, String)> {
        text(self.certificate.as_deref()).zip(text(self.key.as_deref()))
    }
}

/// Text between PEM blocks need not be UTF-8.
fn text(file: Option<&[u8]>) -> Option<String> {
    Some(String::from_utf8_lossy(file?).into_owned())
}

/// The TLS settings for a member's client port, PEM. `Debug` shows none of it.
pub struct ClientCertificates {
    /// The CA bundle that verifies the member's certificate.
    pub ca: String,
    /// The client certificate and key, for mTLS.
    pub identity: Option<(String, String)>,
    /// The period in which the same files lead to this choice.
    pub holds: Validity,
}

impl std::fmt::Debug for ClientCertificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientCertificates(…)")
    }
}

/// The TLS settings for a member that mounts `server`. The member's process may have started with another copy, or an earlier
/// version of this one. So the CAs of all copies are trusted, and the certificate is one that all copies accept. A member without
/// mTLS ignores it. `now` is in seconds since 1970. None if there is no CA.
pub fn choose_client(
    server: Option<&TlsFiles<'_>>,
    own: Option<&TlsFiles<'_>>,
    copies: &[TlsFiles<'_>],
    now: u64,
) -> Option<ClientCertificates> {
    let bundles = server.into_iter().chain(copies).filter_map(|files| text(files.ca.as_deref()));
    let mut bundles: Vec<String> = bundles.map(|bundle| bundle.trim().to_owned()).collect();
    bundles.sort_unstable();
    bundles.dedup();
    bundles.first()?;
    let (from, until) = (Cell::new(0), Cell::new(u64::MAX));
    let is_valid = |valid: &Validity| {
        for edge in [valid.start, valid.end] {
            if edge <= now { from.set(from.get().max(edge)) } else { until.set(until.get().min(edge)) }
        }
        valid.contains(&now)
    };
    let candidates = || own.into_iter().chain(copies).chain(server);
    let by_all = |client: &&TlsFiles<'_>| {
        !copies.is_empty() && copies.iter().all(|server| is_accepted(client, server, is_valid))
    };
    // If no certificate suits all copies, take one that suits the Secret that the member mounts.
    let by_one = |client: &&TlsFiles<'_>| server.is_some_and(|server| is_accepted(client, server, is_valid));
    let identity = candidates().find(by_all).or_else(|| candidates().find(by_one)).and_then(TlsFiles::pair);
    Some(ClientCertificates { ca: bundles.join("\n"), identity, holds: from.get()..until.get() })
}

/// Whether a member that has started with `server` accepts this client certificate.
fn is_accepted(client: &TlsFiles<'_>, server: &TlsFiles<'_>, is_valid: impl Fn(&Validity) -> bool) -> bool {
    let mut trusted = parse_mounted_ca_bundle(server.ca.as_deref()).unwrap_or_default();
    // Go checks the dates of a root too.
    trusted.retain(|ca| is_valid(&ca.valid));
    let purpose = Purpose { server: false, client: true };
    let leaf = parse_mounted_leaf(client.certificate.as_deref(), client.key.as_deref(), purpose, &[]);
    leaf.is_ok_and(|leaf| {
        leaf.verify(&trusted).is_ok_and(|valid| is_valid(&valid))
            && leaf.check_size_as_client(&trusted).is_ok()
    })
}
