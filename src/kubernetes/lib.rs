//! The only crate of the operator that talks to the Kubernetes API server.
//!
//! Each module uses only those above it.
//!
//! | module | job |
//! | --- | --- |
//! | `util` | a lock that survives a panic, and a `Debug` that prints no fields |
//! | [`client`] | the HTTP client: timeouts, errors, concurrency limit, decoding, patches, Events, RBAC check |
//! | [`leader`] | leader election by Lease, shards, and detection of other operators |
//! | [`resources`] | builders of Pods, PVCs, Services, PDBs, Certificates and EtcdMembers; spec comparison |
//! | [`cache`] | watches and their stores |
//! | [`access`] | live reads, the one write path, Secrets |
//! | [`convert`] | Kubernetes objects to core's values, and back |
//! | [`controllers`] | snapshots, schedules, prefix restores, defrags and their policies |
//! | [`ports`] | the traits through which the actors use Kubernetes |
//! | `adapter` | [`Kubernetes`], which implements the ports |

#[macro_use]
mod util;

pub mod access;
mod adapter;
pub mod cache;
pub mod client;
pub mod controllers;
pub mod convert;
pub mod leader;
pub mod ports;
pub mod resources;

pub use adapter::{Kubernetes, PreparedTls};
pub use convert::{client_certificate::ClientCertificates, root_password::check_password};

#[cfg(test)]
mod fake_api;
