//! The CRDs and admission policies, without an API server.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]

mod apiserver;
mod policies;
mod rules;
