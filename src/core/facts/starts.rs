//! What this process has seen of a member's Pods, beyond the present one.

use std::time::Duration;

use crate::time::Time;

/// How the member's Pods have started and crashed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Starts {
    /// When Pods were given up: replaced in an outage, after a minute with neither progress nor a failure. Forgotten once the member
    /// has served for a minute.
    pub given_up: Vec<Time>,
    /// How many such Pods there have been.
    pub ever_given_up: u32,
    /// How long a Pod takes from its node to its address, as for a volume or a first pull. The shorter of the last two, because
    /// one may have hung.
    pub setup: Duration,
    /// How long the last of its Pods to start or to show a failure had had its IP by then, as for an image pull. Forgotten
    /// with `given_up`.
    pub pull: Duration,
    /// How long the last of its Pods that got a node has waited for it.
    pub node_wait: Duration,
    /// When the member got its present revision. None if it had it before.
    pub revised: Option<Time>,
    /// When etcd last exited with the member's present revision.
    pub crashed: Option<Time>,
    /// Whether it has run out of memory with that revision.
    pub ran_out_of_memory: bool,
}
