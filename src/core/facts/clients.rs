//! The applications in `spec.clients`, and their Secrets.

use std::collections::BTreeSet;

use crate::{
    certificates::{Ca, Certificates, Signed, Source},
    time::Time,
};

/// A client that is in the spec, or that the status still records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientView {
    /// Its name.
    pub name: String,
    /// Name of its Secret.
    pub secret_name: String,
    /// Whether it is in the spec.
    pub is_listed: bool,
    /// Whether the spec gives its user a password.
    pub has_password: bool,
    /// Whether the spec says if its certificate has a CN, with `commonName` or `httpGateway`.
    pub chooses_login: bool,
    /// Whether its Secret has a certificate with a CN.
    pub has_common_name: bool,
    /// Its Secret.
    pub secret: Signed<ClientSecret>,
    /// Its cert-manager Certificate. None if cert-manager issues no client certificates.
    pub issuance: Option<Issuance>,
}

impl ClientView {
    /// Its Secret, if that exists and is the cluster's.
    pub(crate) fn written(&self) -> Option<&ClientSecret> {
        if let Signed::Present(secret) = &self.secret { Some(secret) } else { None }
    }
}

/// The content of a client's Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientSecret {
    /// Whether its endpoints have TLS.
    pub https: bool,
    /// Whether it has the right endpoints for that scheme, and the user and password of the spec.
    pub is_current: bool,
    /// The CAs in `ca.crt`.
    pub trusts: BTreeSet<Ca>,
    /// When `ca.crt` last got another CA.
    pub ca_added: Time,
    /// The client's certificate. None if it is missing or damaged.
    pub certificate: Option<Certificates>,
}

/// The state of a client's Certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Issuance {
    /// It is missing, or differs from the spec.
    Due,
    /// This object has a name that it needs, and belongs to something else.
    Foreign(String),
    /// What cert-manager has issued for it.
    Requested(Source),
}

/// What a client's Secret is to have, besides the user and password of the spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientContent {
    /// The client.
    pub name: String,
    /// The CAs for `ca.crt`. None without TLS.
    pub trusts: Option<BTreeSet<Ca>>,
    /// None keeps the certificate that is there.
    pub certificate: Option<NewCertificate>,
}

/// Where a client's next certificate comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewCertificate {
    /// The operator signs it with its CA of this fingerprint.
    SignedBy(String),
    /// cert-manager has issued it, with this fingerprint.
    Issued(String),
}
