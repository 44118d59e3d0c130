//! The actors together with the real Kubernetes adapter, on paused time, between a fake API server and a fake etcd: the
//! guarantees that hold whatever fails, and the lifecycle of a cluster.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a helper of a test fails the test")]

mod rules;
mod world;
