//! Parses one certificate, of any X.509 version, and refuses what Go's `x509.ParseCertificate` refuses.

use std::{collections::BTreeSet, ops::Range};

use x509_parser::{
    asn1_rs::Tag,
    error::X509Error,
    extensions::{ParsedExtension, X509Extension},
    time::ASN1Time,
    x509::{AttributeTypeAndValue, X509Version},
};

use crate::{
    der::{elements, sequence},
    policies::Policies,
    public_key::{Algorithm, Hash, PublicKey},
    san::{Constraints, Name},
};

/// From notBefore to notAfter, in seconds since 1970.
pub type Validity = Range<u64>;

/// The extended key usages that a certificate must have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purpose {
    /// `serverAuth`.
    pub server: bool,
    /// `clientAuth`.
    pub client: bool,
}

/// What verification needs of a certificate.
#[derive(PartialEq, Eq)]
pub(crate) struct Certificate {
    pub(crate) der: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// The start of the subject, for messages.
    pub(crate) name: String,
    pub(crate) issuer: Vec<u8>,
    pub(crate) valid: Validity,
    pub(crate) key: PublicKey,
    /// The part that the issuer has signed.
    pub(crate) signed: Vec<u8>,
    pub(crate) signature: Vec<u8>,
    pub(crate) algorithm: Result<Algorithm, &'static str>,
    /// Whether it is X.509 v1 or v2, which cannot mark a certificate as a CA.
    pub(crate) predates_extensions: bool,
    pub(crate) extensions: Extensions,
}

#[derive(Default, PartialEq, Eq)]
pub(crate) struct Extensions {
    pub(crate) is_ca: bool,
    pub(crate) path_length: Option<u32>,
    /// Whether it has key usages, and `keyCertSign` is not among them.
    pub(crate) signs_no_certificates: bool,
    /// What its extended key usages rule out.
    pub(crate) lacks: Purpose,
    pub(crate) names: Vec<Name>,
    pub(crate) constraints: Option<Constraints>,
    pub(crate) policies: Policies,
    /// The OID of a critical extension that Go does not understand.
    pub(crate) unhandled: Option<String>,
}

impl Certificate {
    pub(crate) fn parse(der: &[u8]) -> Result<Self, String> {
        let (rest, parsed) = x509_parser::parse_x509_certificate(der)
            .map_err(|error| format!("it is not an X.509 certificate ({})", X509Error::from(error)))?;
        let tbs = &parsed.tbs_certificate;
        let attributes = || tbs.subject.iter_attributes().chain(tbs.issuer.iter_attributes());
        let usages = tbs.extended_key_usage().ok().flatten();
        let usages = usages.iter().flat_map(|usages| &usages.value.other);
        let kinds = attributes().map(|one| one.attr_type().as_bytes());
        let extended = tbs.extensions().iter().map(|one| one.oid.as_bytes());
        let mut oids = kinds.chain(extended).chain(usages.map(|oid| oid.as_bytes()));
        let problems = [
            (!rest.is_empty(), "other data follows it in its PEM block"),
            (!has_envelope(der), "its DER encoding is damaged"),
            (tbs.version.0 > X509Version::V3.0, "its X.509 version is unknown"),
            (tbs.raw_serial().first().is_none_or(|first| *first >= 0x80), "its serial number is negative"),
            (!oids.all(fits_go), "it has an OID with a number above 2^31, which etcd cannot parse"),
            (!attributes().all(is_text), "its subject or issuer has a string that is not valid for its type"),
        ];
        if let Some((_, why)) = problems.into_iter().find(|(found, _)| *found) {
            return Err(why.to_owned());
        }
        let predates_extensions = tbs.version != X509Version::V3;
        let (mut extensions, mut seen) = (Extensions::default(), BTreeSet::new());
        for extension in tbs.extensions().iter().filter(|_| !predates_extensions) {
            let oid = extension.oid.to_id_string();
            let understood =
                extensions.take(&oid, extension).map_err(|why| format!("extension {oid}: {why}"))?;
            if !seen.insert(oid.clone()) {
                return Err(format!("it has the extension {oid} twice"));
            }
            if extension.critical && !understood {
                extensions.unhandled = Some(oid);
            }
        }
        let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        Ok(Self {
            der: der.to_vec(),
            subject: tbs.subject.as_raw().to_vec(),
            name: tbs.subject.to_string().chars().filter(|c| !c.is_control()).take(128).collect(),
            issuer: tbs.issuer.as_raw().to_vec(),
            valid: seconds(tbs.validity.not_before)..seconds(tbs.validity.not_after),
            key: PublicKey::of(&tbs.subject_pki)?,
            signed: tbs.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            algorithm: Algorithm::of(&parsed.signature_algorithm),
            predates_extensions,
            extensions,
        })
    }

    /// Parses a certificate that a peer presents in a handshake.
    pub(crate) fn parse_presented(der: &[u8]) -> Result<Self, String> {
        let certificate = Self::parse(der)?;
        match certificate.key.problem_if_presented() {
            Some(problem) => Err(problem.to_string()),
            None => Ok(certificate),
        }
    }

    pub(crate) fn id(&self) -> String {
        fingerprint(&self.der)
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    pub(crate) fn covers(&self, host: &str) -> bool {
        self.extensions.names.iter().any(|name| name.covers(host))
    }

    /// Why the certificate is unusable for `purpose` at any position in a chain. The caller prepends the subject of the
    /// sentence.
    pub(crate) fn problem(&self, purpose: Purpose) -> Option<String> {
        if let Some(oid) = &self.extensions.unhandled {
            return Some(format!("has the critical extension {oid}, which etcd does not understand"));
        }
        let server = (purpose.server && self.extensions.lacks.server).then_some("serverAuth");
        let client = (purpose.client && self.extensions.lacks.client).then_some("clientAuth");
        let missing: Vec<&str> = server.into_iter().chain(client).collect();
        (!missing.is_empty()).then(|| format!("lacks the extended key usage {}", missing.join(" and ")))
    }
}

impl Extensions {
    /// Records one extension. False if Go does not understand it.
    fn take(&mut self, oid: &str, extension: &X509Extension<'_>) -> Result<bool, String> {
        use ParsedExtension as P;
        match (oid, extension.parsed_extension()) {
            (_, P::BasicConstraints(basic)) => {
                (self.is_ca, self.path_length) = (basic.ca, basic.path_len_constraint);
            }
            (_, P::KeyUsage(usage)) => {
                self.signs_no_certificates = usage.flags != 0 && !usage.key_cert_sign()
            }
            (_, P::ExtendedKeyUsage(usage)) => {
                // An empty sequence, which has two bytes, rules nothing out.
                let limits = !usage.any && extension.value.len() > 2;
                self.lacks =
                    Purpose { server: limits && !usage.server_auth, client: limits && !usage.client_auth };
            }
            (_, P::SubjectAlternativeName(sans)) => {
                for name in &sans.general_names {
                    self.names.extend(Name::of(name, 1)?);
                }
                return Ok(!self.names.is_empty());
            }
            (_, P::NameConstraints(all)) => {
                let permitted = Name::subtrees(all.permitted_subtrees.as_ref())?;
                let excluded = Name::subtrees(all.excluded_subtrees.as_ref())?;
                if permitted.is_empty() && excluded.is_empty() {
                    return Err("the name constraints are empty".to_owned());
                }
                let understood = permitted.iter().chain(&excluded).all(Option::is_some);
                let [permitted, excluded] =
                    [permitted, excluded].map(|all| all.into_iter().flatten().collect());
                self.constraints = Some(Constraints { permitted, excluded });
                return Ok(understood);
            }
            (_, P::CertificatePolicies(all)) => {
                self.policies.own = all.iter().map(|policy| policy.policy_id.to_id_string()).collect();
            }
            (_, P::PolicyMappings(all)) => {
                for one in &all.mappings {
                    let (from, to) = (&one.issuer_domain_policy, &one.subject_domain_policy);
                    self.policies.mappings.push((from.to_id_string(), to.to_id_string()));
                }
            }
            (_, P::PolicyConstraints(limits)) => {
                self.policies.require_explicit = limits.require_explicit_policy;
                self.policies.inhibit_mapping = limits.inhibit_policy_mapping;
            }
            (_, P::InhibitAnyPolicy(limit)) => self.policies.inhibit_any = Some(limit.skip_certs),
            // Key identifiers and authority information access.
            ("2.5.29.14" | "2.5.29.35" | "1.3.6.1.5.5.7.1.1", _) if extension.critical => {
                return Err("it must not be critical".to_owned());
            }
            // CRL distribution points and the qualifiers of policies restrict nothing.
            ("2.5.29.31" | "2.5.29.32", _) => {}
            // The extensions of the first arms, if they cannot be parsed.
            (
                "2.5.29.15" | "2.5.29.17" | "2.5.29.19" | "2.5.29.30" | "2.5.29.33" | "2.5.29.36"
                | "2.5.29.37" | "2.5.29.54",
                _,
            ) => return Err("it is malformed".to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Whether the bytes that no signature covers are right. The parser overlooks some damage there, and Go does not.
fn has_envelope(der: &[u8]) -> bool {
    let fields = sequence(der).unwrap_or_default();
    let [signed, algorithm, signature, ..] = fields.as_slice() else { return false };
    let inner = elements(signed.data).unwrap_or_default();
    let inner = inner.iter().find(|field| field.tag() == Tag::Sequence);
    matches!(algorithm.header.raw_tag(), Some([0x30]))
        && matches!(signature.header.raw_tag(), Some([0x03]))
        && signature.data.first() == Some(&0)
        && inner.is_some_and(|inner| inner.data == algorithm.data)
}

/// Whether each number of an encoded OID has 31 bits at most. A byte holds seven, and its top bit says that more follow.
fn fits_go(oid: &[u8]) -> bool {
    oid.split_inclusive(|byte| *byte < 0x80).all(|arc| arc.len() < 5 || matches!(arc, [..0x88, _, _, _, _]))
}

/// The first half of the SHA-256, which is enough to distinguish certificates.
pub(crate) fn fingerprint(der: &[u8]) -> String {
    let digest = Hash::Sha256.of(der);
    format!("{:032x}", digest.as_ref().first_chunk().map_or(0, |half| u128::from_be_bytes(*half)))
}

/// Whether Go can read this part of a subject or an issuer.
fn is_text(attribute: &AttributeTypeAndValue<'_>) -> bool {
    let text = attribute.as_slice();
    match attribute.attr_value().tag() {
        Tag::PrintableString => {
            text.iter().all(|c| c.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(c))
        }
        Tag::NumericString => text.iter().all(|c| c.is_ascii_digit() || *c == b' '),
        Tag::Utf8String => str::from_utf8(text).is_ok(),
        Tag::Ia5String => text.is_ascii(),
        Tag::BmpString => text.len().is_multiple_of(2),
        Tag::T61String => true,
        _ => false,
    }
}
