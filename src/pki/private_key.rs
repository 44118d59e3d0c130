//! Reads private keys as Go's `tls.X509KeyPair` does, and signs handshakes with them.

use p521::ecdsa::signature::Signer as _;
use ring::{
    rand::{SecureRandom as _, SystemRandom},
    signature::{self as fast, EcdsaKeyPair, Ed25519KeyPair, RsaKeyPair},
};
use rsa::{
    BoxedUint, Pss,
    rand_core::{TryCryptoRng, TryRng},
    traits::SignatureScheme as _,
};
use rustls::SignatureScheme;
use sha2::Sha256;
use x509_parser::asn1_rs::{Any, Class, FromDer as _, Oid, Tag};

use crate::{
    der::{elements, sequence},
    pem_blocks::{KEY_LABEL, blocks, hint},
    public_key::{self, Curve, Hash, PublicKey, trimmed},
    secret::{TLS_CRT, TLS_KEY},
};

/// A private key as its file has it.
pub(crate) enum PrivateKey {
    /// PKCS #1.
    Rsa(Vec<u8>),
    Ecdsa(Curve, Vec<u8>),
    Ed25519(Vec<u8>),
}

/// A private key that belongs to a certificate.
pub(crate) enum KeyPair {
    Rsa(RsaKeyPair),
    /// ring signs only with 2048 to 4096 bits, two primes and an exponent from 65537.
    AnyRsa(rsa::PrivateKey),
    P256(EcdsaKeyPair),
    P384(EcdsaKeyPair),
    P521(p521::ecdsa::SigningKey),
    Ed25519(Ed25519KeyPair),
}

impl PrivateKey {
    /// The first private key in `tls.key`. The content determines the format, not the PEM label.
    pub(crate) fn read(file: Option<&[u8]>) -> Result<Self, String> {
        let file = file.ok_or_else(|| format!("{TLS_KEY} is missing"))?;
        let is_key =
            |label: &str| label.strip_suffix(KEY_LABEL).is_some_and(|s| s.is_empty() || s.ends_with(' '));
        let Some(block) = blocks(file).into_iter().find(|block| is_key(&block.label)) else {
            return Err(format!(
                "{TLS_KEY} has no usable private key in PEM format{}",
                hint(file, KEY_LABEL)
            ));
        };
        if block.encrypted || block.label.starts_with("ENCRYPTED") {
            return Err(format!(
                "{TLS_KEY} is encrypted, and etcd takes no password. Decrypt it with openssl pkey"
            ));
        }
        Self::parse(&block.der).map_err(|why| format!("{TLS_KEY}: {why}"))
    }

    pub(crate) fn parse(der: &[u8]) -> Result<Self, String> {
        let malformed = || "the key is not in PKCS #1, PKCS #8 or SEC 1 format".to_owned();
        let fields = sequence(der).unwrap_or_default();
        match fields.as_slice() {
            [_, n, ..] if n.tag() == Tag::Integer && fields.len() >= 6 => Ok(Self::Rsa(der.to_vec())),
            [_, scalar, ..] if scalar.tag() == Tag::OctetString => sec1(der, None),
            [_, algorithm, key, ..] if algorithm.tag() == Tag::Sequence => {
                let algorithm = elements(algorithm.data).ok_or_else(malformed)?;
                let oid = algorithm.first().and_then(|oid| Oid::try_from(oid).ok()).ok_or_else(malformed)?;
                match oid.to_id_string().as_str() {
                    public_key::RSA => Ok(Self::Rsa(key.data.to_vec())),
                    public_key::ECDSA => sec1(key.data, algorithm.get(1)),
                    public_key::ED25519 => {
                        let (_, seed) = Any::from_der(key.data).map_err(|_| malformed())?;
                        Ok(Self::Ed25519(seed.data.to_vec()))
                    }
                    other => {
                        Err(public_key::KeyProblem::Unsupported(public_key::other_type(other)).to_string())
                    }
                }
            }
            _ => Err(malformed()),
        }
    }

    /// Pairs this key with `public`, if they match and TLS 1.3 can use them.
    pub(crate) fn pair(&self, public: &PublicKey) -> Result<KeyPair, String> {
        if let Some(why) = public.problem() {
            return Err(format!("{TLS_CRT}: {why}"));
        }
        let ring = |with, scalar: &[u8], point: &[u8]| {
            EcdsaKeyPair::from_private_key_and_public_key(with, scalar, point, &SystemRandom::new()).ok()
        };
        let pair = match (self, public) {
            (Self::Rsa(der), PublicKey::Rsa { n, e }) => rsa_pair(der, n, e),
            (Self::Ed25519(seed), PublicKey::Ed25519(key)) => {
                Ed25519KeyPair::from_seed_and_public_key(seed, key).ok().map(KeyPair::Ed25519)
            }
            (Self::Ecdsa(curve, scalar), PublicKey::Ecdsa(same, point)) if curve == same => match curve {
                Curve::P224 => {
                    return Err(format!("{TLS_KEY}: the key is on P-224, which etcd supports only for a CA"));
                }
                Curve::P256 => ring(&fast::ECDSA_P256_SHA256_ASN1_SIGNING, scalar, point).map(KeyPair::P256),
                Curve::P384 => ring(&fast::ECDSA_P384_SHA384_ASN1_SIGNING, scalar, point).map(KeyPair::P384),
                Curve::P521 => {
                    let wanted = p521::ecdsa::VerifyingKey::from_sec1_bytes(point).ok();
                    let key = p521::ecdsa::SigningKey::from_slice(scalar).ok();
                    key.filter(|key| Some(key.verifying_key()) == wanted.as_ref()).map(KeyPair::P521)
                }
            },
            _ => None,
        };
        pair.ok_or_else(|| format!("{TLS_KEY} is not the key of the certificate in {TLS_CRT}"))
    }
}

/// An `ECPrivateKey`. PKCS #8 names the curve outside of it. Old tools wrote scalars that are too short or too long.
fn sec1(der: &[u8], outer: Option<&Any<'_>>) -> Result<PrivateKey, String> {
    let fields = sequence(der).unwrap_or_default();
    let scalar = trimmed(fields.get(1).ok_or("the ECDSA key is malformed")?.data);
    let inner = fields.iter().find(|field| field.class() == Class::ContextSpecific && field.tag() == Tag(0));
    let inner = inner.and_then(|field| Any::from_der(field.data).ok()).map(|(_, parameters)| parameters);
    let curve = Curve::of(outer.filter(|any| any.tag() == Tag::Oid).or(inner.as_ref()))?;
    let mut padded = vec![0; curve.bytes().saturating_sub(scalar.len())];
    padded.extend(scalar);
    Ok(PrivateKey::Ecdsa(curve, padded))
}

fn rsa_pair(der: &[u8], modulus: &[u8], exponent: &[u8]) -> Option<KeyPair> {
    let fields = sequence(der)?;
    let [_, n, e, d, p, q, rest @ ..] = fields.as_slice() else { return None };
    if trimmed(n.data) != modulus || trimmed(e.data) != exponent {
        return None;
    }
    if let Ok(pair) = RsaKeyPair::from_der(der) {
        return Some(KeyPair::Rsa(pair));
    }
    let mut primes = vec![trimmed(p.data), trimmed(q.data)];
    for other in rest.iter().filter(|field| field.tag() == Tag::Sequence) {
        for info in elements(other.data)? {
            primes.push(trimmed(elements(info.data)?.first()?.data));
        }
    }
    // The factors of the modulus cannot be longer than this, and longer ones would take long to multiply.
    if primes.len() > 16 || primes.iter().any(|prime| prime.is_empty() || prime.len() > modulus.len()) {
        return None;
    }
    let number = BoxedUint::from_be_slice_vartime;
    let new = |with: fn(_, _, _, _) -> rsa::Result<rsa::PrivateKey>| {
        let primes: Vec<BoxedUint> = primes.iter().copied().map(number).collect();
        with(number(modulus), number(exponent), number(d.data), primes).ok()
    };
    let key = new(rsa::PrivateKey::from_components);
    key.or_else(|| new(rsa::PrivateKey::from_components_with_wide_primes)).map(KeyPair::AnyRsa)
}

impl KeyPair {
    /// The scheme that it signs with. etcd offers each of them in TLS 1.2 and 1.3.
    pub(crate) fn scheme(&self) -> SignatureScheme {
        match self {
            Self::Rsa(_) | Self::AnyRsa(_) => SignatureScheme::RSA_PSS_SHA256,
            Self::P256(_) => SignatureScheme::ECDSA_NISTP256_SHA256,
            Self::P384(_) => SignatureScheme::ECDSA_NISTP384_SHA384,
            Self::P521(_) => SignatureScheme::ECDSA_NISTP521_SHA512,
            Self::Ed25519(_) => SignatureScheme::ED25519,
        }
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(&fast::RSA_PSS_SHA256, &random, message, &mut signature).ok()?;
                Some(signature)
            }
            Self::AnyRsa(key) => {
                let digest = Hash::Sha256.of(message);
                Pss::<Sha256>::new_blinded().sign(Some(&mut Random(random)), key, digest.as_ref()).ok()
            }
            Self::P256(pair) | Self::P384(pair) => Some(pair.sign(&random, message).ok()?.as_ref().to_vec()),
            Self::P521(key) => {
                let signature: p521::ecdsa::Signature = key.try_sign(message).ok()?;
                Some(signature.to_der().as_bytes().to_vec())
            }
            Self::Ed25519(pair) => Some(pair.sign(message).as_ref().to_vec()),
        }
    }
}

/// The system's randomness, as the rsa crate takes it.
struct Random(SystemRandom);

impl TryRng for Random {
    type Error = rustls::Error;

    fn try_next_u32(&mut self) -> Result<u32, Self::Error> {
        self.try_next_u64().map(|number| number as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Self::Error> {
        let mut bytes = [0; 8];
        self.try_fill_bytes(&mut bytes).map(|()| u64::from_ne_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Self::Error> {
        self.0.fill(bytes).map_err(|_| rustls::Error::FailedToGetRandomBytes)
    }
}

impl TryCryptoRng for Random {}
