//! Whether etcd can sign JSON Web Tokens with a key.

use crate::{
    pem_blocks::{KEY_LABEL, blocks, check_encoding, hint},
    private_key::PrivateKey,
    public_key::Curve,
};

/// Checks a key for a `sign-method` of etcd.
///
/// # Errors
/// What is wrong with the file.
pub fn check_jwt_key(file: &[u8], method: &str) -> Result<(), String> {
    if method.starts_with("HS") {
        return Ok(());
    }
    check_first_block(file, method).or_else(|why| check_encoding("it", file, KEY_LABEL).and(Err(why)))
}

fn check_first_block(file: &[u8], method: &str) -> Result<(), String> {
    let key = match blocks(file).first() {
        None => return Err(format!("it has no key in PEM format{}", hint(file, KEY_LABEL))),
        Some(block) if block.encrypted || block.label.starts_with("ENCRYPTED") => {
            return Err("it is encrypted, and etcd takes no password".to_owned());
        }
        Some(block) => PrivateKey::parse(&block.der).map_err(|why| match block.label.as_str() {
            "EC PARAMETERS" => {
                "etcd reads only its first block, EC PARAMETERS. Give openssl ecparam the flag -noout"
                    .to_owned()
            }
            _ => format!("etcd reads only its first block, where {why}"),
        })?,
    };
    let (fits, needs) = match method {
        "ES256" => (matches!(key, PrivateKey::Ecdsa(Curve::P256, _)), "an ECDSA key on P-256"),
        "ES384" => (matches!(key, PrivateKey::Ecdsa(Curve::P384, _)), "an ECDSA key on P-384"),
        "ES512" => (matches!(key, PrivateKey::Ecdsa(Curve::P521, _)), "an ECDSA key on P-521"),
        "EdDSA" => (matches!(key, PrivateKey::Ed25519(_)), "an Ed25519 key"),
        _ => (matches!(key, PrivateKey::Rsa(_)), "an RSA key"),
    };
    if fits { Ok(()) } else { Err(format!("{method} needs {needs}")) }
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
        let parameters =
            "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n".to_owned();
        assert!(
            check_jwt_key((parameters + &issued.key).as_bytes(), "ES256").unwrap_err().contains("-noout")
        );
        assert!(!fits(&(issued.certificate + &issued.key), "ES256"));
    }
}
