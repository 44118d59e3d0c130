//! The rustls configuration of a client of etcd. It verifies and signs as etcd's own client does.

use std::{
    fmt,
    sync::{Arc, LazyLock},
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, InvalidMessage, OtherError, RootCertStore,
    SignatureAlgorithm, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    client::{ResolvesClientCert, WebPkiServerVerifier},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    sign::{CertifiedKey, Signer, SigningKey},
};

use crate::{
    certificate::{Certificate, Purpose},
    chain::{chains, usable_chains},
    packed::PackedFile,
    pem_blocks::{LABEL, blocks, check_encoding},
    private_key::{KeyPair, PrivateKey},
    public_key::{Algorithm, Curve, Hash, PublicKey},
    secret::CA_CRT,
    shared::SharedBytes,
    verdicts::Check,
    verify::{check_pair_encoding, parse_ca_bundle, parse_presented},
};

/// The only crypto provider in the build. rustls finds it by itself where a library names none.
#[expect(deprecated, reason = "ring has no post-quantum key exchange. ADR 8 says why it stays")]
pub static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

/// The signatures that a server may make in a handshake, and the curve that TLS 1.3 ties to each.
const SCHEMES: [(SignatureScheme, Algorithm, Option<Curve>); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256), Some(Curve::P256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384), Some(Curve::P384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512), Some(Curve::P521)),
    (SignatureScheme::ED25519, Algorithm::Ed25519, None),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::Pss(Hash::Sha256), None),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::Pss(Hash::Sha384), None),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::Pss(Hash::Sha512), None),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::Pkcs1(Hash::Sha256), None),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::Pkcs1(Hash::Sha384), None),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::Pkcs1(Hash::Sha512), None),
];

/// A client that trusts the CAs in `ca`. For mTLS it presents `identity`: the contents of `tls.crt` and `tls.key`.
///
/// # Errors
/// A message that says what is wrong with one of the files.
pub fn client_config(ca: &[u8], identity: Option<(&[u8], &[u8])>) -> Result<ClientConfig, String> {
    config(Verifier::of(ca, None)?, identity)
}

/// The same for a client that accepts any server, as etcdctl does with `--insecure-skip-tls-verify`.
///
/// # Errors
/// A message that says what is wrong with one of the files.
pub fn unverified_client_config(identity: Option<(&[u8], &[u8])>) -> Result<ClientConfig, String> {
    config(Verifier { roots: Box::default(), hidden: None, webpki: None, accepts_any: true }, identity)
}

/// A client of an object store. It accepts a server that webpki verifies against `roots`, or that Go's rules verify against
/// `ca`.
///
/// # Errors
/// A message that says what is wrong with `ca`.
pub fn object_store_config(roots: &[CertificateDer<'static>], ca: &[u8]) -> Result<ClientConfig, String> {
    let mut all = RootCertStore::empty();
    all.add_parsable_certificates(
        roots.iter().cloned().chain(blocks(ca).into_iter().map(|block| block.der.into())),
    );
    let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(all), PROVIDER.clone()).build();
    config(Verifier::of(ca, Some(webpki.map_err(|error| error.to_string())?))?, None)
}

fn config(verifier: Verifier, identity: Option<(&[u8], &[u8])>) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some((certificate, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    let identity = Identity::new(certificate, key)
        .map_err(|why| check_pair_encoding(certificate, key).err().map_or(why, |causes| causes.join("; ")))?;
    Ok(builder.with_client_cert_resolver(Arc::new(identity)))
}

fn pair(leaf: &Certificate, key: &[u8]) -> Result<KeyPair, String> {
    PrivateKey::read(Some(key))?.pair(&leaf.key)
}

/// Why a client has refused the server's certificate.
#[derive(Clone, Debug)]
pub struct Untrusted(String);

impl Untrusted {
    /// The refusal inside an error of rustls, whose own message prints it as a data structure.
    pub fn of(error: &Error) -> Option<&Self> {
        static TOO_LARGE: LazyLock<Untrusted> = LazyLock::new(|| {
            Untrusted("its certificate chain or its list of trusted CAs is larger than 64 KiB".to_owned())
        });
        match error {
            Error::InvalidMessage(InvalidMessage::HandshakePayloadTooLarge) => Some(&TOO_LARGE),
            Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
            _ => None,
        }
    }
}

impl fmt::Display for Untrusted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot verify the server: {}", self.0)
    }
}

impl std::error::Error for Untrusted {}

fn untrusted(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Untrusted(why)))).into()
}

struct Verifier {
    /// DER. A parsed certificate takes three times the memory, and parsing is a small part of a handshake.
    roots: Box<[SharedBytes]>,
    /// Why a CA of the file is missing from `roots`.
    hidden: Option<Box<str>>,
    /// A certificate that webpki accepts needs no further check.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    accepts_any: bool,
}

impl Verifier {
    fn of(ca: &[u8], webpki: Option<Arc<WebPkiServerVerifier>>) -> Result<Self, String> {
        // `ca` may join several Secrets. A bad certificate in one must not lock the client out.
        let roots = blocks(ca).into_iter().filter(|block| Certificate::parse(&block.der).is_ok());
        let roots: Box<[_]> = roots.map(|block| SharedBytes::new(&block.der)).collect();
        if roots.is_empty() {
            parse_ca_bundle(Some(ca))?;
        }
        let hidden = check_encoding(CA_CRT, ca, LABEL).err().map(String::into_boxed_str);
        Ok(Self { roots, hidden, webpki, accepts_any: false })
    }

    fn verify(&self, leaf: &[u8], rest: &[CertificateDer<'_>], host: &str, now: u64) -> Result<(), Error> {
        let leaf = Certificate::parse_presented(leaf).map_err(untrusted)?;
        let rest = rest.iter().map(|der| Certificate::parse_presented(der));
        let rest: Vec<_> = rest.collect::<Result<_, _>>().map_err(untrusted)?;
        let roots: Vec<_> = self.roots.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let roots: Vec<_> = roots.iter().collect();
        let serving = Purpose { server: true, client: false };
        let found = match chains(&leaf, &rest, &roots) {
            // A store's CAs are not only in ca.crt, so its client has its own advice for this error.
            Err(none) if none.is_ca_unknown && self.webpki.is_some() => {
                return Err(CertificateError::UnknownIssuer.into());
            }
            found => found.map_err(|none| none.why),
        };
        found
            .and_then(|found| {
                usable_chains(found, |chain| chain.problem(serving).or_else(|| chain.problem_at(now)))
            })
            .map_err(|why| {
                untrusted(self.hidden.iter().fold(why, |why, hidden| format!("{why}. {hidden}")))
            })?;
        if leaf.covers(host) {
            Ok(())
        } else {
            Err(untrusted(format!("the certificate is not valid for {host}")))
        }
    }
}

/// Checks that the server has the key of its certificate.
fn verify_handshake(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
    tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Certificate::parse_presented(certificate).map_err(untrusted)?.key;
    let holds = |(scheme, algorithm, tied): (SignatureScheme, Algorithm, Option<Curve>)| {
        let suits_tls13 = match &key {
            PublicKey::Ecdsa(curve, _) => tied == Some(*curve),
            _ => !matches!(algorithm, Algorithm::Pkcs1(_)),
        };
        scheme == signed.scheme
            && (suits_tls13 || !tls13)
            && key.verifies(algorithm, message, signed.signature())
    };
    if SCHEMES.into_iter().any(holds) {
        return Ok(HandshakeSignatureValid::assertion());
    }
    let mismatch = || "the handshake is not signed with the key of the certificate".to_owned();
    Err(untrusted(key.problem().map_or_else(mismatch, |problem| problem.to_string())))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(Ok(verified)) =
            self.webpki.as_ref().map(|webpki| webpki.verify_server_cert(leaf, rest, name, ocsp, now))
        {
            return Ok(verified);
        }
        if !self.accepts_any {
            self.verify(leaf, rest, &name.to_str(), now.as_secs())?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(message, certificate, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(message, certificate, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.iter().map(|(scheme, ..)| *scheme).collect()
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier")
    }
}

/// What the client presents. Unlike rustls's `SingleCertAndKey`, it has no copy of its own of the certificates or the key.
struct Identity {
    chain: Box<[SharedBytes]>,
    key: PackedFile,
}

impl Identity {
    fn new(certificate: &[u8], key: &[u8]) -> Result<Self, String> {
        let (leaf, rest) = parse_presented(Some(certificate))?;
        if !(Check::Paired { certificate: &leaf.der, key }).holds(|| pair(&leaf, key).is_ok()) {
            pair(&leaf, key)?;
        }
        let chain = [leaf].into_iter().chain(rest).map(|one| SharedBytes::new(&one.der)).collect();
        Ok(Self { chain, key: PackedFile::new(key) })
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let chain = self.chain.iter().map(|der| CertificateDer::from(der.to_vec())).collect();
        let key = pair(&Certificate::parse_presented(self.chain.first()?).ok()?, &self.key.bytes()).ok()?;
        Some(Arc::new(CertifiedKey::new(chain, Arc::new(Key(Arc::new(key))))))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identity")
    }
}

/// The client's private key. `Debug` shows nothing of it.
#[derive(Clone)]
struct Key(Arc<KeyPair>);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.0.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match *self.0 {
            KeyPair::Rsa(_) | KeyPair::AnyRsa(_) => SignatureAlgorithm::RSA,
            KeyPair::P256(_) | KeyPair::P384(_) | KeyPair::P521(_) => SignatureAlgorithm::ECDSA,
            KeyPair::Ed25519(_) => SignatureAlgorithm::ED25519,
        }
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.0.sign(message).ok_or_else(|| Error::General("the client's key cannot sign".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.0.scheme()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}
