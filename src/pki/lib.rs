//! Parses the certificates in TLS Secrets and finds what etcd would refuse before etcd does. Verifies and signs the
//! handshakes of etcd's clients by the same rules. Issues the operator's self-signed CAs and certificates. Uses no I/O and
//! no clock.
//!
//! The rules are those of Go's `crypto/tls` and `crypto/x509`. `tests/table.sh` has a row for each rule, which is checked
//! against a real etcd.
//!
//! Error messages name the Secret's key and what is wrong with it. They never quote its content.

mod certificate;
mod chain;
mod client;
mod der;
mod handshake_size;
mod identity;
mod issue;
mod jwt;
mod packed;
mod pem_blocks;
mod policies;
mod private_key;
mod public_key;
mod san;
mod secret;
mod shared;
mod verdicts;
mod verify;

pub use certificate::{Purpose, Validity};
pub use client::{PROVIDER, Untrusted, client_config, object_store_config, unverified_client_config};
pub use handshake_size::check_chain_size;
pub use identity::{ClientCertificates, TlsFiles, choose_client};
pub use issue::{Issued, Request, Signer, issue, issue_ca, issue_crl};
pub use jwt::check_jwt_key;
pub use packed::PackedFile;
pub use secret::{CA_CRT, TLS_CRT, TLS_KEY};
pub use verify::{
    Ca, Leaf, check_ca_list_size, parse_ca_bundle, parse_leaf, parse_mounted_ca_bundle, parse_mounted_leaf,
};
