//! Issues self-signed CAs, leaf certificates and CRLs, with ECDSA keys on P-256.

use std::{fmt, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose as Usage, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    date_time_ymd,
};

use crate::{
    certificate::{Purpose, Validity},
    pem_blocks::encode,
    verify::parse_ca_bundle,
};

/// A certificate with its private key, PEM. `Debug` shows nothing of it.
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issued")
    }
}

/// A CA from [`issue_ca`], with its private key.
#[derive(Clone, Copy)]
pub struct Signer<'a> {
    /// The name that the CA was issued with.
    pub name: &'a str,
    /// Its certificate.
    pub certificate: &'a [u8],
    /// Its private key.
    pub key: &'a [u8],
}

/// A certificate that is to be signed.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The common name (CN). Empty for none.
    pub name: &'a str,
    /// The SANs: DNS names and IP addresses.
    pub hosts: &'a [String],
    /// The extended key usages.
    pub purpose: Purpose,
    /// The validity period.
    pub valid: Validity,
}

/// A new self-signed CA. It can sign leaf certificates, but no intermediate CAs.
pub fn issue_ca(name: &str, valid: Validity) -> Result<Issued, String> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(issue_error)?;
    let certificate = ca_params(name, &valid).self_signed(&key).map_err(issue_error)?;
    Ok(Issued { certificate: encode(certificate.der()), key: key.serialize_pem() })
}

/// A certificate signed by this CA, with a new key.
///
/// # Errors
/// A message that says what is wrong with the CA. It never quotes the key.
pub fn issue(signer: Signer<'_>, request: &Request<'_>) -> Result<Issued, String> {
    let (issuer, _) = issuer(signer)?;
    let mut params = CertificateParams::new(request.hosts.to_vec()).map_err(issue_error)?;
    set(&mut params, request.name.to_owned(), &request.valid);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let usages = [(request.purpose.server, Usage::ServerAuth), (request.purpose.client, Usage::ClientAuth)];
    params.extended_key_usages =
        usages.into_iter().filter(|(wanted, _)| *wanted).map(|(_, usage)| usage).collect();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(issue_error)?;
    let certificate = params.signed_by(&key, &issuer).map_err(issue_error)?;
    Ok(Issued { certificate: encode(certificate.der()), key: key.serialize_pem() })
}

/// A CRL in DER, the only form that etcd 3.6 reads. `revoked` has serial numbers as [`crate::Leaf::serial`] spells them, each
/// with the time of its revocation. The CRL is valid for as long as the CA.
///
/// # Errors
/// See [`issue`].
pub fn issue_crl(signer: Signer<'_>, revoked: &[(&str, u64)], now: u64) -> Result<Vec<u8>, String> {
    let (issuer, valid) = issuer(signer)?;
    let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let entry = |(serial, revoked): &(&str, u64)| {
        let byte = |n| u8::from_str_radix(serial.get(n..n + 2)?, 16).ok();
        let serial: Option<Vec<u8>> = (0..serial.len()).step_by(2).map(byte).collect();
        Some(RevokedCertParams {
            serial_number: serial?.into(),
            revocation_time: at(*revoked),
            reason_code: None,
            invalidity_date: None,
        })
    };
    let params = CertificateRevocationListParams {
        this_update: at(now),
        next_update: at(valid.end.max(now + 1)),
        crl_number: now.into(),
        issuing_distribution_point: None,
        // No certificate has a serial number that is not hex.
        revoked_certs: revoked.iter().filter_map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    Ok(params.signed_by(&issuer).map_err(issue_error)?.der().to_vec())
}

/// The CA as rcgen needs it, and its validity.
fn issuer(signer: Signer<'_>) -> Result<(Issuer<'static, KeyPair>, Validity), String> {
    let own = parse_ca_bundle(Some(signer.certificate))?;
    let [own] = own.as_slice() else { return Err("the CA must be exactly one certificate".to_owned()) };
    let signs = std::str::from_utf8(signer.key).ok().and_then(|key| KeyPair::from_pem(key).ok());
    let signs = signs.ok_or("the CA has no usable private key")?;
    Ok((Issuer::new(ca_params(signer.name, &own.valid), signs), own.valid.clone()))
}

/// Everything in a CA's certificate except the key, so that a leaf can name its issuer without parsing the CA.
fn ca_params(name: &str, valid: &Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    // A verifier that knows two CAs with the same name may try the wrong one.
    set(&mut params, format!("{name} {}", valid.start), valid);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn set(params: &mut CertificateParams, name: String, valid: &Validity) {
    let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    (params.not_before, params.not_after) = (at(valid.start), at(valid.end));
    params.distinguished_name = DistinguishedName::new();
    if !name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, name);
    }
}

fn issue_error(error: rcgen::Error) -> String {
    format!("cannot issue the certificate: {error}")
}
