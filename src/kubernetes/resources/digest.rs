//! The hash by which objects record a text that may be long. Stored objects have it, so it must not change.

use sha1::{Digest as _, Sha1};

/// 16 hexadecimal digits.
pub(crate) fn digest(text: &str) -> String {
    Sha1::digest(text.as_bytes()).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}
