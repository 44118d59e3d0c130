//! The operator process: flags, logging, HTTP routes, and the wiring of the other crates.

pub(crate) mod args;
pub(crate) mod cluster_domain;
pub(crate) mod command_line;
pub(crate) mod etcd;
pub(crate) mod http;
pub(crate) mod listen;
pub(crate) mod manager;
pub(crate) mod memory_limit;
pub(crate) mod metrics_readers;
pub(crate) mod rbac;
pub(crate) mod run;
pub(crate) mod telemetry;
pub(crate) mod tls_listener;
