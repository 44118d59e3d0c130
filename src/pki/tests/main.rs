//! Certificates as users and other programs make them.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]

mod certificates;
mod like_etcd;
mod rows;
