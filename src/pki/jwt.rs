//! Whether etcd can sign JSON Web Tokens with a key.

use crate::{pem_blocks::blocks, private_key::PrivateKey, public_key::Curve};

/// Checks a key for a `sign-method` of etcd.
///
/// # Errors
/// What that method needs instead.
pub fn check_jwt_key(file: &[u8], method: &str) -> Result<(), &'static str> {
    // etcd reads only the first block.
    let key = blocks(file)
        .first()
        .filter(|block| !block.encrypted)
        .and_then(|block| PrivateKey::parse(&block.der).ok());
    let (fits, needs) = match method {
        "ES256" => (matches!(key, Some(PrivateKey::Ecdsa(Curve::P256, _))), "an ECDSA key on P-256"),
        "ES384" => (matches!(key, Some(PrivateKey::Ecdsa(Curve::P384, _))), "an ECDSA key on P-384"),
        "ES512" => (matches!(key, Some(PrivateKey::Ecdsa(Curve::P521, _))), "an ECDSA key on P-521"),
        "EdDSA" => (matches!(key, Some(PrivateKey::Ed25519(_))), "an Ed25519 key"),
        _ => (method.starts_with("HS") || matches!(key, Some(PrivateKey::Rsa(_))), "an RSA key"),
    };
    if fits { Ok(()) } else { Err(needs) }
}

#[cfg(test)]
mod tests {
    use super::check_jwt_key;

    #[test]
    fn a_key_must_come_first_and_fit_the_method() {
        let issued = crate::issue_ca("ca", 0..1).unwrap();
        let fits = |file: &str, method| check_jwt_key(file.as_bytes(), method).is_ok();
        assert!(fits(&issued.key, "ES256") && fits("any text", "HS512"));
        assert!(["ES384", "EdDSA", "RS256", "PS512"].iter().all(|method| !fits(&issued.key, method)));
        assert!(!fits(&(issued.certificate + &issued.key), "ES256"));
    }
}
