//! Checks that what etcd sends in a TLS handshake fits one handshake message.
//!
//! rustls receives no message above 64 KiB. Neither does Go, except for a certificate chain from Go 1.23 on.

use crate::{
    certificate::Certificate,
    chain::Chain,
    pem_blocks::{LABEL, blocks},
    secret::{CA_CRT, TLS_CRT},
};

/// The room for a list in a message. The 65,535 bytes of rustls's buffer also hold the framing of four records, 88 bytes, and
/// the message's other fields, up to 140 bytes.
const MAX_LIST_BYTES: usize = 65_300;
/// A certificate in a chain has a length of three bytes, and an empty list of extensions.
const CHAIN_ENTRY: usize = 5;

/// Checks the size of the Certificate message with the chain in `tls.crt`.
///
/// # Errors
/// A message with the chain's size.
pub fn check_chain_size(pem: &[u8]) -> Result<(), String> {
    // PEM is larger than its DER.
    if pem.len() <= MAX_LIST_BYTES {
        return Ok(());
    }
    let chain = Vec::from_iter(blocks(pem).into_iter().filter(|block| block.label == LABEL));
    check_chain(chain.len(), chain.iter().map(|block| block.der.len() + CHAIN_ENTRY).sum())
}

/// Checks the size of the session ticket that etcd sends to a client with mTLS, because rustls always asks for one. It holds the
/// client's chain, and the issuers of each verified chain. etcd closes the connection if the ticket is too large.
pub(crate) fn check_ticket_size(presented: &[&Certificate], verified: &[Chain<'_>]) -> Result<(), String> {
    // Each verified chain and each of its entries has a length of three bytes.
    let issuers = |chain: &Chain<'_>| 3 + chain.issuers().map(|one| one.der.len() + 3).sum::<usize>();
    let sizes = presented.iter().map(|one| one.der.len() + CHAIN_ENTRY).chain(verified.iter().map(issuers));
    check_chain(presented.len(), sizes.sum())
}

fn check_chain(count: usize, bytes: usize) -> Result<(), String> {
    if bytes <= MAX_LIST_BYTES {
        return Ok(());
    }
    Err(format!(
        "the chain in {TLS_CRT} takes {bytes} bytes in a TLS handshake, and only {MAX_LIST_BYTES} fit. It has {count} certificates. Keep only the leaf and its intermediate CAs"
    ))
}

/// Checks the size of the CertificateRequest, in which a server with mTLS lists the subject of each CA that it trusts.
pub(crate) fn check_subjects(subjects: impl Iterator<Item = usize>) -> Result<(), String> {
    // Each entry has a length of two bytes.
    let sizes = Vec::from_iter(subjects.map(|bytes| bytes + 2));
    let (count, bytes) = (sizes.len(), sizes.iter().sum::<usize>());
    if bytes <= MAX_LIST_BYTES {
        return Ok(());
    }
    Err(format!(
        "etcd lists the subject of each CA of {CA_CRT} in a TLS handshake. These {count} CAs take {bytes} bytes, and only {MAX_LIST_BYTES} fit"
    ))
}
