//! `kubectl etcd`: inspects and diagnoses etcd clusters, and does routine maintenance.
//!
//! `commands` has a file for each command. [`connect`] reads from the API server and, through a port-forward, from etcd.
//! `report` summarises what was read, [`doctor`] hands it to core's diagnosis, and `output` prints it.
//!
//! Membership changes go through the operator: the plugin writes an annotation or deletes an EtcdMember. It removes a
//! member from etcd itself only if no operator manages that member.

mod args;
pub mod backups;
mod commands;
pub mod connect;
pub mod doctor;
mod events;
mod failure;
#[cfg(test)]
mod fixtures;
pub mod interrupt;
mod output;
mod overview;
pub mod progress;
mod report;
pub mod retained;

pub use args::Arguments;
pub use commands::{completion::complete, run, snapshot::save_snapshot};
pub use failure::Failure;
pub use output::Screen;
