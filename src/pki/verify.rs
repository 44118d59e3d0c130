//! Parses the CA bundle and the leaf certificate of a TLS Secret, and verifies the leaf against CAs.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    certificate::{Certificate, Purpose, Validity, fingerprint},
    chain::{Chain, chains, usable_chains},
    handshake_size::{check_subjects, check_ticket_size},
    pem_blocks::{KEY_LABEL, LABEL, blocks, check_encoding, encode, hint},
    private_key::PrivateKey,
    san::Name,
    secret::{CA_CRT, TLS_CRT, TLS_KEY},
    verdicts::Check,
};

/// A CA certificate.
#[derive(Clone, PartialEq, Eq)]
pub struct Ca {
    /// The fingerprint.
    pub id: String,
    /// The validity period.
    pub valid: Validity,
    certificate: Arc<Certificate>,
}

/// Checks that a server with mTLS can list the subjects of these CAs in a handshake.
///
/// # Errors
/// A message with the size of the list.
pub fn check_ca_list_size<'a>(trusted: impl IntoIterator<Item = &'a Ca>) -> Result<(), String> {
    check_subjects(trusted.into_iter().map(Ca::subject_bytes))
}

/// A leaf certificate whose private key has been checked.
#[derive(Clone, PartialEq, Eq)]
pub struct Leaf {
    /// The fingerprint of all certificates in `tls.crt`.
    pub id: String,
    /// The period in which the certificate and its intermediate CAs are all valid.
    pub valid: Validity,
    /// The DNS SANs, as the certificate spells them.
    pub names: Vec<String>,
    purpose: Purpose,
    certificate: Arc<Certificate>,
    intermediates: Arc<[Certificate]>,
}

/// The CAs in `ca.crt`, without duplicates. Other PEM blocks, such as keys, are skipped: etcd would exit on them, but it
/// reads a cleaned copy.
///
/// # Errors
/// A message that says what is wrong with `ca.crt`.
pub fn parse_ca_bundle(pem: Option<&[u8]>) -> Result<Vec<Ca>, String> {
    check_encoding(CA_CRT, pem.unwrap_or_default(), LABEL)?;
    parse_mounted_ca_bundle(pem)
}

/// [`parse_ca_bundle`] for a file that members may run with. Like etcd, it skips a block that the file's encoding hides.
///
/// # Errors
/// A message that says what is wrong with `ca.crt`.
pub fn parse_mounted_ca_bundle(pem: Option<&[u8]>) -> Result<Vec<Ca>, String> {
    let pem = pem.ok_or_else(|| format!("{CA_CRT} is missing"))?;
    let mut all: Vec<Ca> = Vec::new();
    for (index, block) in blocks(pem).iter().enumerate() {
        let certificate = match Certificate::parse(&block.der) {
            Ok(certificate) => Arc::new(certificate),
            Err(why) if block.label == LABEL => return Err(refused_block(CA_CRT, index, &why)),
            Err(_) => continue,
        };
        let id = certificate.id();
        if all.iter().all(|known| known.id != id) {
            all.push(Ca { id, valid: certificate.valid.clone(), certificate });
        }
    }
    if all.is_empty() { Err(no_certificate(CA_CRT, pem)) } else { Ok(all) }
}

/// Parses `tls.crt` and `tls.key`, and checks that they match, allow `purpose` and have a SAN for each of `names`. A name
/// may be a wildcard.
///
/// # Errors
/// One message for each problem.
pub fn parse_leaf(
    certificate: Option<&[u8]>,
    key: Option<&[u8]>,
    purpose: Purpose,
    names: &[String],
) -> Result<Leaf, Vec<String>> {
    check_pair_encoding(certificate.unwrap_or_default(), key.unwrap_or_default())?;
    parse_mounted_leaf(certificate, key, purpose, names)
}

/// One message for each of `tls.crt` and `tls.key` whose encoding hides a block.
pub(crate) fn check_pair_encoding(certificate: &[u8], key: &[u8]) -> Result<(), Vec<String>> {
    let checks = [check_encoding(TLS_CRT, certificate, LABEL), check_encoding(TLS_KEY, key, KEY_LABEL)];
    let problems = Vec::from_iter(checks.into_iter().filter_map(Result::err));
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

/// [`parse_leaf`] for files that members may run with. Like etcd, it skips a block that a file's encoding hides.
///
/// # Errors
/// One message for each problem.
pub fn parse_mounted_leaf(
    certificate: Option<&[u8]>,
    key: Option<&[u8]>,
    purpose: Purpose,
    names: &[String],
) -> Result<Leaf, Vec<String>> {
    let key_file = key.unwrap_or_default();
    let ((certificate, intermediates), key) = match (parse_presented(certificate), PrivateKey::read(key)) {
        (Ok(chain), Ok(key)) => (chain, key),
        (chain, key) => return Err([chain.err(), key.err()].into_iter().flatten().collect()),
    };
    let mut problems = Vec::new();
    let paired = Check::Paired { certificate: &certificate.der, key: key_file };
    if !paired.holds(|| key.pair(&certificate.key).is_ok())
        && let Err(why) = key.pair(&certificate.key)
    {
        // Each attempt costs a check of the key, and no real chain is longer than 8.
        if intermediates.iter().take(8).any(|other| key.pair(&other.key).is_ok()) {
            return Err(vec![format!(
                "{TLS_CRT} must begin with the certificate of {TLS_KEY}, not with a CA"
            )]);
        }
        problems.push(why);
    }
    problems.extend(certificate.problem(purpose).map(|why| format!("{TLS_CRT} {why}")));
    let missing: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| !certificate.covers(name)).collect();
    if !missing.is_empty() {
        problems.push(format!("{TLS_CRT} is not valid for {}", missing.join(" and ")));
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let dns = |name: &Name| if let Name::Dns(name) = name { Some(name.clone()) } else { None };
    let chain = [&certificate].into_iter().chain(&intermediates);
    Ok(Leaf {
        id: fingerprint(&chain.map(|one| one.der.as_slice()).collect::<Vec<_>>().concat()),
        valid: chain_validity(&certificate, &intermediates),
        names: certificate.extensions.names.iter().filter_map(dns).collect(),
        purpose,
        certificate: Arc::new(certificate),
        intermediates: intermediates.into(),
    })
}

impl Ca {
    /// The start of the subject, for messages.
    pub fn subject(&self) -> &str {
        &self.certificate.name
    }

    /// The length of the subject's DER.
    pub(crate) fn subject_bytes(&self) -> usize {
        self.certificate.subject.len()
    }

    /// The certificate as PEM, for a bundle.
    pub fn pem(&self) -> String {
        encode(&self.certificate.der)
    }
}

impl Leaf {
    /// The serial number, two hex digits for each byte.
    pub fn serial(&self) -> String {
        // Parsed again, because few certificates need it and every cluster keeps several in memory.
        let parsed = x509_parser::parse_x509_certificate(&self.certificate.der).ok();
        parsed.iter().flat_map(|(_, one)| one.raw_serial()).map(|byte| format!("{byte:02x}")).collect()
    }

    /// Whether the extended key usages allow `clientAuth`.
    pub fn allows_client_auth(&self) -> bool {
        let extensions = &self.certificate.extensions;
        extensions.unhandled.is_none() && !extensions.lacks.client
    }

    /// The fingerprints of those CAs that the certificate chains to for its purpose, directly or through its intermediates.
    /// Ignores the current time.
    pub fn signed_by<'a>(&self, all: impl IntoIterator<Item = &'a Ca>) -> BTreeSet<String> {
        let roots: Vec<_> = all.into_iter().map(|ca| &*ca.certificate).collect();
        self.chains(&roots).iter().flatten().filter_map(Chain::root).map(Certificate::id).collect()
    }

    /// The validity period of the best chain to these CAs. It is longer than [`Leaf::valid`] if `tls.crt` continues above a
    /// trusted CA.
    ///
    /// # Errors
    /// A message that says why there is no valid chain.
    pub fn verify(&self, all: &[Ca]) -> Result<Validity, String> {
        let roots: Vec<_> = all.iter().map(|ca| &*ca.certificate).collect();
        let longest = self.chains(&roots)?.iter().map(Chain::valid).max_by_key(|valid| valid.end);
        Ok(longest.unwrap_or_default())
    }

    /// Checks that the chain is short enough for [`client_config`](crate::client_config) to present to an etcd with these CAs.
    ///
    /// # Errors
    /// A message with the chain's size.
    pub fn check_size_as_client(&self, all: &[Ca]) -> Result<(), String> {
        let roots: Vec<_> = all.iter().map(|ca| &*ca.certificate).collect();
        let presented = Vec::from_iter([&*self.certificate].into_iter().chain(self.intermediates.iter()));
        check_ticket_size(&presented, &self.chains(&roots).unwrap_or_default())
    }

    fn chains<'a>(&'a self, roots: &[&'a Certificate]) -> Result<Vec<Chain<'a>>, String> {
        usable_chains(
            chains(&self.certificate, &self.intermediates, roots).map_err(|none| none.why)?,
            |chain| {
                let apart =
                    || "the certificate and its intermediate CAs are never valid at the same time".to_owned();
                chain.problem(self.purpose).or_else(|| chain.valid().is_empty().then(apart))
            },
        )
    }
}

/// The period in which a certificate and its issuers in `tls.crt` are all valid. etcd ignores the other certificates there:
/// a copy of the root, an intermediate CA beside its renewal, or an unrelated certificate.
fn chain_validity(leaf: &Certificate, intermediates: &[Certificate]) -> Validity {
    let (mut valid, mut child) = (leaf.valid.clone(), leaf);
    for _ in intermediates {
        let shared = |one: &Certificate| valid.start.max(one.valid.start)..valid.end.min(one.valid.end);
        let issuers = intermediates.iter().filter(|one| one.subject == child.issuer && !one.is_self_issued());
        let Some(issuer) = issuers.filter(|one| !shared(one).is_empty()).max_by_key(|one| one.valid.end)
        else {
            break;
        };
        (valid, child) = (shared(issuer), issuer);
    }
    valid
}

/// The first certificate in `tls.crt`, and the others.
pub(crate) fn parse_presented(pem: Option<&[u8]>) -> Result<(Certificate, Vec<Certificate>), String> {
    let pem = pem.ok_or_else(|| format!("{TLS_CRT} is missing"))?;
    let all = blocks(pem).into_iter().enumerate().filter(|(_, block)| block.label == LABEL);
    let mut all = all.map(|(index, block)| {
        Certificate::parse_presented(&block.der).map_err(|why| refused_block(TLS_CRT, index, &why))
    });
    let first = all.next().ok_or_else(|| no_certificate(TLS_CRT, pem))??;
    Ok((first, all.collect::<Result<_, _>>()?))
}

fn no_certificate(key: &str, pem: &[u8]) -> String {
    format!("{key} has no certificate in PEM format{}", hint(pem, LABEL))
}

fn refused_block(key: &str, index: usize, why: &str) -> String {
    format!("etcd refuses the certificate in block {} of {key}: {why}", index + 1)
}
