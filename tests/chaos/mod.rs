//! The parts of `make chaos` that need no cluster.

#![allow(dead_code, reason = "only a part of each included file is used")]

mod diagnosis;
#[path = "../e2e/chaos/fault_kinds.rs"]
mod fault_kinds;
#[path = "../../src/kubectl/fixtures.rs"]
mod fixtures;
mod invariants;
#[path = "../e2e/chaos/plan.rs"]
mod plan;
#[path = "../e2e/chaos/progress.rs"]
mod progress;
#[path = "../e2e/chaos/spec.rs"]
mod spec;

use etcd_operator_kubectl::{connect, doctor};
