//! Layer 7: what one operator process remembers about a cluster, as plain values. The actors and the simulation share this
//! code. Each member's actor owns a [`MemberMemory`]. The supervisor owns the [`ClusterMemory`], which has the last reports of
//! the members and the guard, and builds every situation.
//!
//! The memory is empty after a restart and is refilled by probing, so no safety property may depend on it. A guard's state
//! is in [`crate::guard::Guard`].

mod cluster;
mod guard;
pub mod idle;
mod member;
mod member_timers;
mod observer;
mod record;
mod sizes;
mod starts;
mod supervisor;

pub use cluster::ClusterMemory;
pub use member::MemberMemory;
pub use observer::observe_once;
