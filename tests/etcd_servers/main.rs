//! The adapter against real etcd servers on loopback, in each version that the operator runs.
//! Needs the etcd binaries and nothing else: no Kubernetes, no root.

// `cfg(test)` tells clippy that helpers of tests may unwrap as tests may.
#[cfg(test)]
#[path = "../support/access.rs"]
mod access;
#[cfg(test)]
mod api_server;
#[cfg(test)]
mod certificate_table;
#[cfg(test)]
#[path = "../support/certificates.rs"]
mod certificates;
#[cfg(test)]
#[path = "../chaos/checker.rs"]
mod checker;
#[cfg(test)]
mod credentials;
#[cfg(test)]
mod downgrade;
#[cfg(test)]
mod histories;
#[cfg(test)]
mod initial_cluster;
#[cfg(test)]
mod metrics;
#[cfg(test)]
mod monitor;
#[cfg(test)]
mod nospace;
#[cfg(test)]
mod padding;
#[cfg(test)]
mod plugin;
#[cfg(test)]
#[path = "../support/queries.rs"]
mod queries;
#[cfg(test)]
mod refusals;
#[cfg(test)]
#[path = "../../src/pki/tests/rows/mod.rs"]
mod rows;
#[cfg(test)]
mod server;
#[cfg(test)]
mod tls;
#[cfg(test)]
mod tls_transition;
#[cfg(test)]
#[path = "../support/tools.rs"]
mod tools;
#[cfg(test)]
mod users;
