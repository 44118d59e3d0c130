//! Reads certificates as Secrets have them, and finds what etcd would refuse before etcd does. Makes those that the operator
//! signs itself. Pure: no I/O, no clock.
//!
//! Texts name the key of the Secret and what is wrong with it. They never contain a part of it.

mod issue;

use std::{collections::BTreeSet, ops::Range, time::Duration};

use pem::{EncodeConfig, LineEnding, Pem};
use rustls::{
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, TrustAnchor, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, Error, KeyUsage, anchor_from_trusted_cert};

pub use issue::{Issued, Request, Signer, authority, issue};

/// The key of a Secret that has the certificate, followed by those that link it to its authority.
pub const CERTIFICATE: &str = "tls.crt";
/// The key of a Secret that has the private key.
pub const KEY: &str = "tls.key";
/// The key of a Secret that has the trusted authorities.
pub const AUTHORITIES: &str = "ca.crt";

/// Seconds since 1970 from which and until which a certificate is valid.
pub type Validity = Range<u64>;

/// A certificate authority.
#[derive(Clone, PartialEq, Eq)]
pub struct Authority {
    /// Its fingerprint.
    pub id: String,
    /// When it is valid.
    pub valid: Validity,
    der: CertificateDer<'static>,
}

/// A certificate whose private key is at hand.
#[derive(Clone, PartialEq, Eq)]
pub struct Leaf {
    /// Its fingerprint.
    pub id: String,
    /// When it is valid, with all that link it to its authority.
    pub valid: Validity,
    /// The DNS names that it is valid for, in lower case.
    pub names: Vec<String>,
    chain: Vec<CertificateDer<'static>>,
}

/// What a certificate must be good for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purpose {
    /// To serve.
    pub server: bool,
    /// To be presented to a server.
    pub client: bool,
}

/// The authorities in `ca.crt`, each once.
///
/// # Errors
/// What is wrong with it, in words.
pub fn authorities(pem: Option<&[u8]>) -> Result<Vec<Authority>, String> {
    let mut all: Vec<Authority> = Vec::new();
    for der in certificates(AUTHORITIES, pem)? {
        let (id, valid) = identity(AUTHORITIES, &der)?;
        if all.iter().all(|known| known.id != id) {
            all.push(Authority { id, valid, der });
        }
    }
    Ok(all)
}

/// The certificate in `tls.crt` with its key in `tls.key`, if it is good for `purpose` and for every name in `names`. A name
/// may be a wildcard.
///
/// # Errors
/// Everything that is wrong, in words.
pub fn leaf(
    certificate: Option<&[u8]>,
    key: Option<&[u8]>,
    purpose: Purpose,
    names: &[String],
) -> Result<Leaf, Vec<String>> {
    let chain = certificates(CERTIFICATE, certificate);
    let key = private_key(key);
    let (chain, key) = match (chain, key) {
        (Ok(chain), Ok(key)) => (chain, key),
        (chain, key) => return Err([chain.err(), key.err()].into_iter().flatten().collect()),
    };
    let mut valid = 0..u64::MAX;
    let mut ids = Vec::new();
    for der in &chain {
        let (id, one) = identity(CERTIFICATE, der).map_err(|wrong| vec![wrong])?;
        valid = valid.start.max(one.start)..valid.end.min(one.end);
        ids.push(id);
    }
    let (Some(first), Some(id)) = (chain.first(), ids.into_iter().next()) else { return Err(vec![]) };
    let mut wrong = Vec::new();
    let own = ParsedCertificate::try_from(first).map(|parsed| parsed.subject_public_key_info().to_vec());
    if key.is_some_and(|public| own.is_ok_and(|own| own != public)) {
        wrong.push(format!("{KEY} is not the key of the certificate in {CERTIFICATE}"));
    }
    wrong.extend(usages(first, &valid, purpose));
    let known = dns_names(first);
    let missing: Vec<&str> =
        names.iter().filter(|name| !known.iter().any(|san| covers(san, name))).map(String::as_str).collect();
    if !missing.is_empty() {
        wrong.push(format!("{CERTIFICATE} is not valid for {}", missing.join(" and ")));
    }
    if wrong.is_empty() { Ok(Leaf { id, valid, names: known, chain }) } else { Err(wrong) }
}

impl Authority {
    /// As it stands in a bundle.
    pub fn pem(&self) -> String {
        pem::encode_config(&Pem::new("CERTIFICATE", self.der.as_ref()), lines())
    }
}

fn lines() -> EncodeConfig {
    EncodeConfig::new().set_line_ending(LineEnding::LF)
}

impl Leaf {
    /// Which of these authorities vouch for the certificate, by themselves or through those that come with it. When they are
    /// valid does not count here.
    pub fn signed_by<'a>(&self, all: impl IntoIterator<Item = &'a Authority>) -> BTreeSet<String> {
        let vouches = |authority: &&Authority| {
            let Ok(anchor) = anchor_from_trusted_cert(&authority.der) else { return false };
            let [first, rest @ ..] = self.chain.as_slice() else { return false };
            let verified =
                |usage| verify(first, std::slice::from_ref(&anchor), rest, self.valid.start, usage);
            verified(KeyUsage::server_auth()).is_ok() || verified(KeyUsage::client_auth()).is_ok()
        };
        all.into_iter().filter(vouches).map(|authority| authority.id.clone()).collect()
    }
}

fn verify(
    certificate: &CertificateDer<'_>,
    anchors: &[TrustAnchor<'_>],
    rest: &[CertificateDer<'_>],
    at: u64,
    usage: KeyUsage,
) -> Result<(), Error> {
    let (parsed, at) =
        (EndEntityCert::try_from(certificate)?, UnixTime::since_unix_epoch(Duration::from_secs(at)));
    parsed.verify_for_usage(ALL_VERIFICATION_ALGS, anchors, rest, at, usage, None, None).map(drop)
}

fn certificates(key: &str, pem: Option<&[u8]>) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = pem.ok_or_else(|| format!("{key} is missing"))?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| format!("{key} has no certificate in PEM format"))
}

/// The public half of the private key. None if it cannot be derived.
fn private_key(pem: Option<&[u8]>) -> Result<Option<Vec<u8>>, String> {
    let pem = pem.ok_or_else(|| format!("{KEY} is missing"))?;
    let unusable = || {
        format!("{KEY} has no usable private key in PEM format. It must be RSA or ECDSA, without a password")
    };
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| unusable())?;
    let key = any_supported_type(&key).map_err(|_| unusable())?;
    Ok(key.public_key().map(|public| public.as_ref().to_vec()))
}

/// Fingerprint and validity.
fn identity(key: &str, der: &CertificateDer<'_>) -> Result<(String, Validity), String> {
    // The verifier returns the limits when asked about a time outside them.
    let asked = |at| verify(der, &[], &[], at, KeyUsage::server_auth());
    let valid = match (asked(0), asked(u64::MAX)) {
        (Err(Error::CertNotValidYet { not_before, .. }), Err(Error::CertExpired { not_after, .. })) => {
            not_before.as_secs()..not_after.as_secs()
        }
        _ => return Err(format!("{key} has a certificate that cannot be read")),
    };
    let digest = ring::digest::digest(&ring::digest::SHA256, der.as_ref());
    // Half of it tells certificates apart as well.
    let id = digest.as_ref().iter().take(16).map(|byte| format!("{byte:02x}")).collect();
    Ok((id, valid))
}

/// The usages that a certificate lacks.
fn usages(certificate: &CertificateDer<'_>, valid: &Validity, purpose: Purpose) -> Option<String> {
    let lacks = |usage| {
        let answer = verify(certificate, &[], &[], valid.start, usage);
        matches!(answer, Err(Error::RequiredEkuNotFoundContext(_) | Error::EmptyEkuExtension))
    };
    let server = (purpose.server && lacks(KeyUsage::server_auth())).then_some("serverAuth");
    let client = (purpose.client && lacks(KeyUsage::client_auth())).then_some("clientAuth");
    let missing: Vec<&str> = server.into_iter().chain(client).collect();
    (!missing.is_empty())
        .then(|| format!("{CERTIFICATE} lacks the extended key usage {}", missing.join(" and ")))
}

fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = EndEntityCert::try_from(certificate);
    parsed.map(|parsed| parsed.valid_dns_names().map(str::to_ascii_lowercase).collect()).unwrap_or_default()
}

/// Whether a name in a certificate stands for `name`. A wildcard stands for one label.
fn covers(san: &str, name: &str) -> bool {
    let name = &name.to_ascii_lowercase();
    let rest = |name: &str| name.split_once('.').map(|(_, rest)| rest.to_owned());
    san == name || san.strip_prefix("*.").is_some_and(|domain| rest(name).as_deref() == Some(domain))
}
