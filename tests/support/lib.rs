//! Helpers that the tests of several crates share. They use no crate of the product, so an edit there does not rebuild them.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]

pub mod access;
pub mod agent;
pub mod certificates;
pub mod manifest;
pub mod queries;

use std::path::PathBuf;

/// The top of the checkout.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The folder with the programs of the build that this test belongs to.
pub fn build_dir() -> PathBuf {
    let mut path = std::env::current_exe().unwrap();
    path.pop();
    if path.ends_with("deps") {
        path.pop();
    }
    path
}

/// A program of this workspace. Cargo tells a test only the programs of its own package.
pub fn program(name: &str) -> PathBuf {
    let path = build_dir().join(name);
    assert!(path.is_file(), "{} is missing: run cargo build --workspace", path.display());
    path
}
