//! Public keys, and the signatures that Go's `crypto/x509` verifies with them. ring does the work where it can.

use std::{fmt, ops::RangeInclusive};

use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::{digest, signature as fast};
use rsa::{BoxedUint, Pkcs1v15Sign, Pss};
use sha2::{Sha256, Sha384, Sha512};
use x509_parser::{
    asn1_rs::{Any, Oid, Tag},
    public_key::PublicKey as Parsed,
    signature_algorithm::RsaSsaPssParams,
    x509::{AlgorithmIdentifier, SubjectPublicKeyInfo},
};

/// Go refuses smaller RSA keys. It has no upper limit for a root CA; ours bounds the work that a Secret can cause.
const RSA_BITS: RangeInclusive<usize> = 1024..=16384;
/// The largest RSA key that Go accepts among the certificates that a peer presents.
const PRESENTED_RSA_BITS: usize = 8192;

pub(crate) const RSA: &str = "1.2.840.113549.1.1.1";
pub(crate) const ECDSA: &str = "1.2.840.10045.2.1";
pub(crate) const ED25519: &str = "1.3.101.112";
const RSA_PSS: &str = "1.2.840.113549.1.1.10";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Curve {
    P224,
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// How a signature is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Pkcs1(Hash),
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

#[derive(PartialEq, Eq)]
pub(crate) enum PublicKey {
    /// Both numbers are big-endian, without leading zeros.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    Ecdsa(Curve, Vec<u8>),
    Ed25519(Vec<u8>),
    /// The name of a type that Go parses and verifies nothing with.
    Other(&'static str),
}

impl Curve {
    /// The curve that the parameters of a key name.
    pub(crate) fn of(parameters: Option<&Any<'_>>) -> Result<Self, String> {
        let oid = parameters.filter(|any| any.tag() == Tag::Oid).and_then(|any| Oid::try_from(any).ok());
        let oid = oid.ok_or("the key has explicit curve parameters, and etcd needs a named curve")?;
        let name = match oid.to_id_string().as_str() {
            "1.3.132.0.33" => return Ok(Self::P224),
            "1.2.840.10045.3.1.7" => return Ok(Self::P256),
            "1.3.132.0.34" => return Ok(Self::P384),
            "1.3.132.0.35" => return Ok(Self::P521),
            "1.3.132.0.10" => "secp256k1".to_owned(),
            other if other.starts_with("1.3.36.3.3.2.8.") => "Brainpool".to_owned(),
            _ => "a curve".to_owned(),
        };
        Err(format!("the key is on {name}, which etcd does not support. Use P-256, P-384 or P-521"))
    }

    /// The length of a scalar or a coordinate.
    pub(crate) fn bytes(self) -> usize {
        match self {
            Self::P224 => 28,
            Self::P256 => 32,
            Self::P384 => 48,
            Self::P521 => 66,
        }
    }
}

impl Hash {
    pub(crate) fn of(self, message: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message)
    }
}

impl Algorithm {
    /// The algorithm of a certificate's signature, or the name of one that Go refuses.
    pub(crate) fn of(identifier: &AlgorithmIdentifier<'_>) -> Result<Self, &'static str> {
        Ok(match identifier.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.11" => Self::Pkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => Self::Pkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => Self::Pkcs1(Hash::Sha512),
            "1.2.840.10045.4.3.2" => Self::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Self::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Self::Ecdsa(Hash::Sha512),
            ED25519 if identifier.parameters.is_none() => Self::Ed25519,
            RSA_PSS => Self::Pss(
                pss_hash(identifier)
                    .ok_or("RSA-PSS with other parameters than SHA-2, MGF1 and a salt as long as the hash")?,
            ),
            "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" | "1.2.840.10045.4.1" => return Err("SHA-1"),
            "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => return Err("SHA-224"),
            "1.2.840.113549.1.1.4" => return Err("MD5"),
            "1.3.101.113" => return Err("Ed448"),
            _ => return Err("an algorithm other than RSA or ECDSA with SHA-2, or Ed25519"),
        })
    }
}

fn pss_hash(identifier: &AlgorithmIdentifier<'_>) -> Option<Hash> {
    let parameters = RsaSsaPssParams::try_from(identifier.parameters.as_ref()?).ok()?;
    let (mask, oid) = (parameters.mask_gen_algorithm().ok()?, parameters.hash_algorithm_oid().to_id_string());
    let hash = match (oid.as_str(), parameters.salt_length()) {
        ("2.16.840.1.101.3.4.2.1", 32) => Hash::Sha256,
        ("2.16.840.1.101.3.4.2.2", 48) => Hash::Sha384,
        ("2.16.840.1.101.3.4.2.3", 64) => Hash::Sha512,
        _ => return None,
    };
    let is_mgf1 = mask.mgf.to_id_string() == "1.2.840.113549.1.1.8" && mask.hash.to_id_string() == oid;
    (is_mgf1 && parameters.trailer_field() == 1).then_some(hash)
}

/// The name of a key type that etcd cannot use.
pub(crate) fn other_type(oid: &str) -> &'static str {
    match oid {
        RSA_PSS => "RSA-PSS",
        "1.2.840.10040.4.1" => "DSA",
        "1.3.101.110" => "X25519",
        "1.3.101.113" => "Ed448",
        _ => "unknown",
    }
}

/// A big-endian number without its leading zeros.
pub(crate) fn trimmed(number: &[u8]) -> &[u8] {
    number.split_at(number.iter().take_while(|byte| **byte == 0).count()).1
}

fn bits(number: &[u8]) -> usize {
    number.first().map_or(0, |first| number.len() * 8 - first.leading_zeros() as usize)
}

impl PublicKey {
    /// The key of a certificate. With an error, Go cannot parse the certificate.
    pub(crate) fn of(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, String> {
        let data = info.subject_public_key.data.as_ref();
        match info.algorithm.algorithm.to_id_string().as_str() {
            RSA => match info.parsed() {
                Ok(Parsed::RSA(key)) => {
                    Ok(Self::Rsa { n: trimmed(key.modulus).to_vec(), e: trimmed(key.exponent).to_vec() })
                }
                _ => Err("the RSA key is malformed".to_owned()),
            },
            ECDSA => {
                let curve = Curve::of(info.algorithm.parameters.as_ref())?;
                if data.first() != Some(&4) || data.len() != 1 + 2 * curve.bytes() {
                    return Err("the key is compressed, and etcd needs the uncompressed point".to_owned());
                }
                Ok(Self::Ecdsa(curve, data.to_vec()))
            }
            ED25519 => Ok(Self::Ed25519(data.to_vec())),
            other => Ok(Self::Other(other_type(other))),
        }
    }

    /// Why Go verifies nothing with this key.
    pub(crate) fn problem(&self) -> Option<KeyProblem<'_>> {
        match self {
            Self::Rsa { n, .. } if !RSA_BITS.contains(&bits(n)) => Some(KeyProblem::RsaSize(bits(n))),
            Self::Rsa { e, .. } if bits(e) > 31 => Some(KeyProblem::RsaExponent),
            Self::Other(kind) => Some(KeyProblem::Unsupported(kind)),
            _ => None,
        }
    }

    /// Why Go ends a handshake in which any certificate has this key.
    pub(crate) fn problem_if_presented(&self) -> Option<KeyProblem<'_>> {
        match self {
            Self::Rsa { n, .. } if bits(n) > PRESENTED_RSA_BITS => Some(KeyProblem::RsaSize(bits(n))),
            _ => None,
        }
    }

    /// Whether this key has signed the message.
    pub(crate) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        use {Algorithm as A, Curve as C, Hash as H};
        let ring = |with: &'static dyn fast::VerificationAlgorithm, key: &[u8]| {
            fast::UnparsedPublicKey::new(with, key).verify(message, signature).is_ok()
        };
        match (self, algorithm) {
            _ if self.problem().is_some() => false,
            (Self::Ed25519(key), A::Ed25519) => ring(&fast::ED25519, key),
            (Self::Ecdsa(curve, point), A::Ecdsa(hash)) => match (curve, hash) {
                (C::P256, H::Sha256) => ring(&fast::ECDSA_P256_SHA256_ASN1, point),
                (C::P256, H::Sha384) => ring(&fast::ECDSA_P256_SHA384_ASN1, point),
                (C::P384, H::Sha256) => ring(&fast::ECDSA_P384_SHA256_ASN1, point),
                (C::P384, H::Sha384) => ring(&fast::ECDSA_P384_SHA384_ASN1, point),
                _ => any_ecdsa(*curve, point, hash.of(message).as_ref(), signature).is_ok(),
            },
            (Self::Rsa { n, e }, _) if (2048..=8192).contains(&bits(n)) => {
                let with = match algorithm {
                    A::Pkcs1(H::Sha256) => &fast::RSA_PKCS1_2048_8192_SHA256,
                    A::Pkcs1(H::Sha384) => &fast::RSA_PKCS1_2048_8192_SHA384,
                    A::Pkcs1(H::Sha512) => &fast::RSA_PKCS1_2048_8192_SHA512,
                    A::Pss(H::Sha256) => &fast::RSA_PSS_2048_8192_SHA256,
                    A::Pss(H::Sha384) => &fast::RSA_PSS_2048_8192_SHA384,
                    A::Pss(H::Sha512) => &fast::RSA_PSS_2048_8192_SHA512,
                    A::Ecdsa(_) | A::Ed25519 => return false,
                };
                fast::RsaPublicKeyComponents { n, e }.verify(with, message, signature).is_ok()
            }
            (Self::Rsa { n, e }, _) => any_rsa(n, e, algorithm, message, signature).is_ok(),
            _ => false,
        }
    }
}

/// Why etcd cannot use a key.
pub(crate) enum KeyProblem<'a> {
    /// The modulus has this many bits.
    RsaSize(usize),
    RsaExponent,
    /// The key has this type.
    Unsupported(&'a str),
}

impl fmt::Display for KeyProblem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RsaSize(bits) => write!(
                f,
                "the RSA key has {bits} bits. Use {} to {PRESENTED_RSA_BITS} bits",
                RSA_BITS.start()
            ),
            Self::RsaExponent => write!(f, "the RSA exponent has more than the 31 bits that etcd accepts"),
            Self::Unsupported(kind) => {
                write!(f, "the key type is {kind}, which etcd does not support. Use RSA, ECDSA or Ed25519")
            }
        }
    }
}

fn any_ecdsa(curve: Curve, point: &[u8], digest: &[u8], der: &[u8]) -> Result<(), p521::ecdsa::Error> {
    macro_rules! on {
        ($curve:ident) => {
            $curve::ecdsa::VerifyingKey::from_sec1_bytes(point)?
                .verify_prehash(digest, &$curve::ecdsa::Signature::from_der(der)?)
        };
    }
    match curve {
        Curve::P224 => on!(p224),
        Curve::P256 => on!(p256),
        Curve::P384 => on!(p384),
        Curve::P521 => on!(p521),
    }
}

fn any_rsa(n: &[u8], e: &[u8], algorithm: Algorithm, message: &[u8], signature: &[u8]) -> rsa::Result<()> {
    let [n, e] = [n, e].map(BoxedUint::from_be_slice_vartime);
    let key = rsa::PublicKey::new_with_size_limits(n, e, RSA_BITS)?;
    let (Algorithm::Pkcs1(hash) | Algorithm::Pss(hash)) = algorithm else {
        return Err(rsa::Error::Verification);
    };
    let digest = hash.of(message);
    let digest = digest.as_ref();
    match (matches!(algorithm, Algorithm::Pss(_)), hash) {
        (false, Hash::Sha256) => key.verify(Pkcs1v15Sign::new::<Sha256>(), digest, signature),
        (false, Hash::Sha384) => key.verify(Pkcs1v15Sign::new::<Sha384>(), digest, signature),
        (false, Hash::Sha512) => key.verify(Pkcs1v15Sign::new::<Sha512>(), digest, signature),
        (true, Hash::Sha256) => key.verify(Pss::<Sha256>::new(), digest, signature),
        (true, Hash::Sha384) => key.verify(Pss::<Sha384>::new(), digest, signature),
        (true, Hash::Sha512) => key.verify(Pss::<Sha512>::new(), digest, signature),
    }
}
