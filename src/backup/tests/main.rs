//! The agent and its formats, without servers. `tests/e2e/servers/agent` has the tests with etcd and object stores.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]

mod deletion;
mod http_proxy;
mod identity;
mod malformed;
