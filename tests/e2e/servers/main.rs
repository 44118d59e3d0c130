//! Tests against real programs: etcd, kube-apiserver, object stores, kubectl, helm and promtool. `make test` installs them.
//! A test fails if its program is missing.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]
#![allow(clippy::print_stdout, reason = "seeds, counts and times are part of a test's output")]

mod agent;
mod apiserver;
mod chart;
mod etcd;
mod gitops;
mod like_kubectl;
mod testbed;
