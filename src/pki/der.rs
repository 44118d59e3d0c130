//! Splits DER into its values.

use x509_parser::asn1_rs::{Any, FromDer as _};

/// The fields of the sequence that `der` begins with.
pub(crate) fn sequence(der: &[u8]) -> Option<Vec<Any<'_>>> {
    let (_, any) = Any::from_der(der).ok().filter(|_| der.first() == Some(&0x30))?;
    elements(any.data)
}

/// The values that follow each other in `der`.
pub(crate) fn elements(mut der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut all = Vec::new();
    while !der.is_empty() {
        let (rest, any) = Any::from_der(der).ok()?;
        all.push(any);
        der = rest;
    }
    Some(all)
}
