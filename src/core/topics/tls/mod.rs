//! Certificates: issuing, certificate and CA rotation, repair, and turning TLS on or off.

pub(crate) mod cert_manager;
pub(crate) mod client_ca_grace;
mod client_trust;
pub(crate) mod mtls_removal;
pub(crate) mod repair;
pub(crate) mod resume;
pub(crate) mod revocation;
pub mod rotation;
pub mod self_signed;
pub(crate) mod transition;
