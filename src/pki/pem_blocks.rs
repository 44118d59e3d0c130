//! Splits a file into PEM blocks by the rules of Go's `encoding/pem`, which etcd reads it with.

use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, GeneralPurposeConfig},
};
use pem::{EncodeConfig, LineEnding, Pem};

/// The label of a PEM block with a certificate.
pub(crate) const LABEL: &str = "CERTIFICATE";
/// The end of the label of a PEM block with a private key.
pub(crate) const KEY_LABEL: &str = "PRIVATE KEY";

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// One PEM block.
pub(crate) struct Block {
    pub(crate) label: String,
    /// Whether a header says that the content is encrypted.
    pub(crate) encrypted: bool,
    pub(crate) der: Vec<u8>,
}

/// The well-formed blocks of a file. All else is skipped.
pub(crate) fn blocks(file: &[u8]) -> Vec<Block> {
    let text = String::from_utf8_lossy(file);
    let mut all = Vec::new();
    let mut open: Option<(&str, Vec<&str>)> = None;
    for line in text.lines().map(|line| line.trim_end_matches([' ', '\t'])) {
        if let Some(rest) = line.strip_prefix("-----BEGIN ") {
            open = rest.strip_suffix("-----").map(|label| (label, Vec::new()));
        } else if let Some(rest) = line.strip_prefix("-----END ") {
            let closed = open.take().filter(|(label, _)| rest.strip_suffix("-----") == Some(label));
            all.extend(closed.and_then(|(label, lines)| block(label, &lines)));
        } else if let Some((_, lines)) = &mut open {
            lines.push(line);
        }
    }
    all
}

fn block(label: &str, lines: &[&str]) -> Option<Block> {
    let (headers, body) = lines.split_at(lines.iter().take_while(|line| line.contains(':')).count());
    let body = body.concat();
    let der = BASE64.decode(&body).or_else(|_| BASE64.decode(body.replace([' ', '\t', '\r'], ""))).ok()?;
    let encrypted = headers.iter().any(|header| header.starts_with("DEK-Info"));
    Some(Block { label: label.to_owned(), encrypted, der })
}

/// Checks that the file's encoding hides no block whose label ends in `label`. Go skips such a block without an error. `name`
/// is the subject of the message.
pub(crate) fn check_encoding(name: &str, file: &[u8], label: &str) -> Result<(), String> {
    const MARK: char = '\u{feff}';
    let text = String::from_utf8_lossy(file);
    let count =
        |text: &str| blocks(text.as_bytes()).iter().filter(|block| block.label.ends_with(label)).count();
    let hides = |noise: &[char]| text.contains(noise[0]) && count(&text.replace(noise, "")) > count(&text);
    if hides(&[MARK]) {
        Err(format!(
            "{name} has a byte order mark before a PEM block, so etcd skips that block. Remove the mark"
        ))
    // In UTF-16, each ASCII character has a NUL byte, and the byte order mark is not valid UTF-8.
    } else if hides(&['\0', char::REPLACEMENT_CHARACTER, MARK]) {
        Err(format!("{name} has PEM in UTF-16, which etcd cannot read. Save the file as ASCII"))
    } else {
        Ok(())
    }
}

/// The likely reason that a file has no block with a label that ends in `label`, as the end of a message.
pub(crate) fn hint(file: &[u8], label: &str) -> &'static str {
    let text = String::from_utf8_lossy(file);
    let marker = format!("{label}-----");
    if blocks(file).iter().any(|block| block.label.ends_with(KEY_LABEL)) {
        ". It has a private key"
    } else if text.contains(&marker) {
        ". etcd needs valid base64 between a BEGIN and an END line, each alone on its line and not indented"
    } else if text.contains("-----BEGIN CERTIFICATE-----") {
        ". It has a certificate"
    } else if file.starts_with(b"LS0t") {
        ". It is base64-encoded twice"
    } else if matches!(file, [0x30, 0x80..=0x84, ..]) {
        ". It looks like DER or PKCS #12. Convert it with openssl"
    } else {
        ""
    }
}

/// A certificate as PEM, with LF line endings.
pub(crate) fn encode(der: &[u8]) -> String {
    encode_block(LABEL, der)
}

/// A block as Go and OpenSSL write it.
pub(crate) fn encode_block(label: &str, der: &[u8]) -> String {
    pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}
