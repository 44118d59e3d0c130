//! Stores backups and restores them. docs/backup-formats.md describes the files.
//!
//! The agent is a separate program, so that the operator needs no HTTP client for object stores. The plugin uses the parts
//! that read backups, such as [`Catalog`] and [`history`], and the engine in [`prefix`] that restores keys.

// Elsewhere, only those parts are built.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

#[cfg(target_os = "linux")]
pub mod agent;
mod audit;
mod bolt;
mod catalog;
mod connection;
mod database;
#[cfg(target_os = "linux")]
mod dry_run;
mod environment;
#[cfg(target_os = "linux")]
mod etcdutl;
mod expire;
mod export;
mod failure;
mod fetch;
#[cfg(target_os = "linux")]
mod go_operator;
pub mod history;
mod inspect;
mod integrity;
mod keys;
#[cfg(target_os = "linux")]
mod local_etcd;
mod location;
mod object;
mod pack;
pub mod prefix;
#[cfg(target_os = "linux")]
mod raft_index;
#[cfg(target_os = "linux")]
mod raise_revision;
mod rebuild;
mod recorder;
#[cfg(target_os = "linux")]
mod restore;
mod revision;
mod revision_set;
#[cfg(target_os = "linux")]
mod root_password;
mod save;
mod segment;
mod selection;
mod settings;
mod time;
mod unpack;
mod upload;
mod usage;
mod users;
#[cfg(target_os = "linux")]
mod verify;

pub use audit::{Audit, Progress, audit};
pub use catalog::{Catalog, StoredSnapshot, choice::Choice, plan::STORED_WITHIN, protection::Protection};
pub use database::{Advance, Database};
pub use environment::Environment;
pub use export::{export, parse_target};
pub use failure::Failure;
pub use inspect::{Inspected, inspect};
pub use keys::check_recipients;
pub use object::{Described, Pair, describe};
pub use revision_set::RevisionSet;
pub use selection::{Selection, read_literal, show_bytes, to_pattern};
pub use settings::{PrivateKeys, Settings};
pub use time::show as show_time;
pub use usage::{PrefixUsage, usage};
