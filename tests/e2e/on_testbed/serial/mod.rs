//! Tests that stop whole nodes, or install an operator that watches every namespace. They run one at a time in a second
//! testbed.

mod chart;
mod cloud;
mod demo;
pub(crate) mod drain;
mod manifests;
mod node_failure;
mod retain;
mod shortest;
mod testbed;
