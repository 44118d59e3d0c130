//! Layer 1: the observed state, as plain values. This layer makes no decisions.

pub mod accounts;
pub mod backoff;
pub mod certificates;
pub mod clients;
pub mod condition;
pub(crate) mod crash_loop;
pub mod disk;
pub mod etcd;
pub mod former;
pub mod history;
pub mod ids;
pub mod links;
pub mod login;
pub mod nodes;
pub mod observed;
pub mod reason;
pub mod record;
pub mod revision;
pub mod situation;
pub mod spec;
pub mod stage;
pub mod time;
pub mod version;
pub mod view;
pub mod wal;
pub mod window;
