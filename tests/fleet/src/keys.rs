//! Thousands of different RSA 4096 keys. Finding a prime takes a second, so each key is another pair of a few primes. That
//! makes the keys worthless, but an operator pays for them as for any others.

use std::path::Path;
use std::process::Command;

use etcd_operator_testbed::{Context as _, Error, Result};
use num_bigint::BigUint;
use rcgen::KeyPair;
use yasna::models::ObjectIdentifier;

use crate::output::output_of;

const EXPONENT: u32 = 65_537;
const RSA_ENCRYPTION: [u64; 7] = [1, 2, 840, 113_549, 1, 1, 1];

pub(crate) struct Key {
    pub(crate) pair: KeyPair,
    /// In PKCS #1, cert-manager's default.
    pub(crate) pem: String,
}

pub(crate) struct Primes(Vec<BigUint>);

impl Primes {
    /// Enough for so many keys. Reads the primes in this directory, and generates those that are missing.
    pub(crate) fn open(directory: &Path, keys: usize) -> Result<Self> {
        std::fs::create_dir_all(directory).context(format_args!("creating {}", directory.display()))?;
        let prime = |n: usize| {
            let path = directory.join(format!("{n}.prime"));
            loop {
                let known =
                    std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<BigUint>().ok());
                if let Some(prime) = known.filter(|prime| prime % EXPONENT != 1_u8.into()) {
                    return Ok(prime);
                }
                let new = output_of(Command::new("openssl").args(["prime", "-generate", "-bits", "2048"]))?;
                std::fs::write(&path, new).context(format_args!("writing {}", path.display()))?;
            }
        };
        (0..(2 * keys).isqrt() + 2).map(prime).collect::<Result<_>>().map(Self)
    }

    /// The key with this number.
    pub(crate) fn key(&self, number: usize) -> Result<Key> {
        let mut pairs =
            self.0.iter().enumerate().flat_map(|(at, p)| self.0[..at].iter().map(move |q| (p, q)));
        let pkcs1 =
            pairs.nth(number).and_then(|(p, q)| pkcs1(p, q)).ok_or_else(|| Error::new("too few primes"))?;
        let pkcs8 = yasna::construct_der(|key| {
            key.write_sequence(|key| {
                key.next().write_u8(0);
                key.next().write_sequence(|algorithm| {
                    algorithm.next().write_oid(&ObjectIdentifier::from_slice(&RSA_ENCRYPTION));
                    algorithm.next().write_null();
                });
                key.next().write_bytes(&pkcs1);
            })
        });
        let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        let pem = pem::encode_config(&pem::Pem::new("RSA PRIVATE KEY", pkcs1), lines);
        Ok(Key { pair: KeyPair::try_from(pkcs8).context("reading a key")?, pem })
    }
}

fn pkcs1(p: &BigUint, q: &BigUint) -> Option<Vec<u8>> {
    let (e, p1, q1) = (BigUint::from(EXPONENT), p - 1_u8, q - 1_u8);
    let d = e.modinv(&(&p1 * &q1))?;
    let fields = [&BigUint::ZERO, &(p * q), &e, &d, p, q, &(&d % p1), &(&d % q1), &q.modinv(p)?];
    Some(yasna::construct_der(|key| {
        key.write_sequence(|key| {
            fields.iter().for_each(|n| key.next().write_bigint_bytes(&n.to_bytes_be(), true))
        });
    }))
}
