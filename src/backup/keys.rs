//! The keys of age: public ones to encrypt, private ones to decrypt.

use std::io::{self, BufRead, ErrorKind, Read};

use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient};

use crate::{
    failure::Failure,
    settings::{PrivateKeys, Settings},
};

/// The first bytes of an encrypted file.
pub(crate) const MAGIC: &[u8] = b"age-encryption.org/";

/// The private keys in a key file. Keys are ASCII, so this also reads the UTF-16 that PowerShell writes.
fn private_keys(content: &[u8]) -> Vec<String> {
    let text: String =
        content.iter().filter(|byte| (1..128).contains(*byte)).map(|byte| char::from(*byte)).collect();
    text.split_whitespace().filter(|word| word.starts_with("AGE-SECRET-KEY-")).map(str::to_owned).collect()
}

/// Checks public keys as a backup would use them.
///
/// # Errors
/// If one is not a key, or they cannot be used together.
pub fn check_recipients(keys: &[String]) -> Result<(), Failure> {
    encryptor(keys).map(drop)
}

#[expect(deprecated, reason = "X25519 keys are what age-keygen makes by default")]
pub(crate) fn encryptor(keys: &[String]) -> Result<Encryptor, Failure> {
    let parse = |(n, key): (usize, &String)| -> Result<Box<dyn Recipient>, Failure> {
        let classic = key.parse::<age::x25519::Recipient>().map(|key| Box::new(key) as Box<dyn Recipient>);
        // The text is not shown: it may be a private key.
        classic.or_else(|_| key.parse::<age::pq::Recipient>().map(|key| Box::new(key) as _)).map_err(|_| {
            Failure::Permanent(format!(
                "recipient {} is not a public key of age. Copy it again from `age-keygen -y`",
                n + 1
            ))
        })
    };
    let keys = keys.iter().enumerate().map(parse).collect::<Result<Vec<_>, _>>()?;
    Encryptor::with_recipients(keys.iter().map(AsRef::as_ref)).map_err(|_| {
        let why =
            if keys.is_empty() { "needs recipients" } else { "cannot mix post-quantum and other recipients" };
        Failure::Permanent(format!("encryption {why}"))
    })
}

/// Why none of the private keys decrypts a file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoKey(String);

/// The private keys that a reader was given.
pub(crate) struct Identities {
    keys: Vec<Box<dyn Identity + Send + Sync>>,
    /// Why a file cannot be decrypted if none of them fits.
    refusal: String,
}

impl Identities {
    /// Never fails, because the backup may not be encrypted.
    pub(crate) fn read(settings: &Settings) -> Self {
        let Some(PrivateKeys { place, text }) = &settings.private_keys else {
            let refusal = "it is encrypted, and no private key is given. Set encryption.secretRef, or --identity for kubectl etcd";
            return Self { keys: Vec::new(), refusal: refusal.to_owned() };
        };
        let (mut keys, mut public) = (Vec::<Box<dyn Identity + Send + Sync>>::new(), Vec::new());
        for word in private_keys(text) {
            if let Ok(key) = word.parse::<age::x25519::Identity>() {
                public.push(key.to_public().to_string());
                keys.push(Box::new(key));
            } else if let Ok(key) = word.parse::<age::pq::Identity>() {
                public.push("a post-quantum key".to_owned());
                keys.push(Box::new(key));
            } else {
                public.push("a damaged key".to_owned());
            }
        }
        let refusal = if public.is_empty() {
            format!("it is encrypted, and {place} is missing or has no private key of age")
        } else {
            format!(
                "it is encrypted for another key than those in {place} ({}). `kubectl etcd backup list -o wide` shows the \
                 recipients",
                public.join(", ")
            )
        };
        Self { keys, refusal }
    }

    /// A missing key is an error of the kind `Unsupported`, whose text is the whole reason.
    pub(crate) fn decrypt<R: BufRead>(&self, input: R) -> io::Result<impl Read + use<R>> {
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn Identity);
        Decryptor::new_buffered(input).and_then(|file| file.decrypt(keys)).map_err(|error| match error {
            DecryptError::Io(error) => error,
            DecryptError::NoMatchingKeys => {
                io::Error::new(ErrorKind::Unsupported, NoKey(self.refusal.clone()))
            }
            _ => io::Error::new(ErrorKind::InvalidData, "its header is not valid"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_is_read_as_editors_and_powershell_save_it() {
        let text = "# public key: age1abc\r\n  AGE-SECRET-KEY-1ABC \r\n";
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [text.as_bytes(), "\u{feff}AGE-SECRET-KEY-1ABC".as_bytes(), &utf16] {
            assert_eq!(private_keys(content), ["AGE-SECRET-KEY-1ABC"]);
        }
    }
}
