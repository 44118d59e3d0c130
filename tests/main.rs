//! Tests of the operator's binary, the manifests, the manual and the repository. They need only the checkout.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]
#![allow(clippy::print_stdout, reason = "seeds, counts and times are part of a test's output")]

mod binaries;
mod catalogue;
mod chaos;
mod commands;
mod crds;
mod dependencies;
mod deploy;
mod docs;
mod fields;
mod interface;
mod layers;
mod monitoring;
mod pod_logs;
mod remedies;
mod versions;
