//! End-to-end tests on a real Kubernetes, one file per feature. Each test has its own namespace and operator, so tests run in
//! parallel in one testbed. Tests in [`serial`] need whole nodes or all namespaces.
//!
//! `.config/nextest.toml` names the tests that `make test` runs, and gives each module to a shard of `make test-slow`.
//!
//! `make testbed` starts a testbed; `make on-testbed TEST=name` then runs the tests whose name contains `name`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test ends at its first surprise; clippy knows that only of the #[test] functions themselves"
)]
#![allow(clippy::print_stdout, reason = "how long something took is for whoever reads the test's output")]

mod agent_pods;
mod api_requests;
mod auth;
mod backup;
mod bootstrap;
mod clients;
mod conflicts;
mod continuous;
mod crds;
mod defrag;
mod degraded;
mod deletion;
mod disasters;
mod evictions;
mod exit_codes;
mod failpoints;
mod gitops;
mod healing;
mod in_memory;
mod invalid_specs;
mod leader_election;
mod manual;
mod member_loss;
mod migrate;
mod network_partition;
mod oldest;
mod on_call;
mod outages;
mod pause;
mod placement;
mod plugin;
mod rbac;
mod readme;
mod recovery;
mod regressions;
mod remedies;
mod rollouts;
mod scaling;
mod schedules;
mod serial;
mod shards;
mod slow;
mod status;
mod takeover;
mod takeover_in_progress;
mod tasks;
mod testbed;
mod tls;
mod upgrades;
mod volumes;
mod webhooks;

use etcd_operator_e2e as support;
