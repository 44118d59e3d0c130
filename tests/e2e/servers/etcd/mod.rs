//! The adapter against real etcd servers on loopback, in each version that the operator runs.
//! Needs the etcd binaries and nothing else: no Kubernetes, no root.

mod api_server;
mod certificate_table;
mod credentials;
mod downgrade;
mod flags;
mod histories;
mod initial_cluster;
mod metrics;
mod monitor;
mod nospace;
mod padding;
mod plugin;
mod refusals;
#[path = "../../../../src/pki/tests/rows/mod.rs"]
mod rows;
pub(crate) mod server;
mod terminal;
mod tls;
mod tls_transition;
mod users;

use etcd_operator_e2e::checker;
use etcd_operator_e2e::tools;
use etcd_operator_test_support::access;
use etcd_operator_test_support::certificates;
use etcd_operator_test_support::queries;
