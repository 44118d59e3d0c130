//! Layer 2: what the facts prove. Only unambiguous evidence counts against a member.

pub(crate) mod access;
pub(crate) mod canary;
pub(crate) mod crowding;
pub mod endpoint;
pub mod health;
pub mod lost;
pub(crate) mod lost_copy;
pub mod lost_node;
mod patience;
pub(crate) mod placement;
pub(crate) mod revoked;
pub mod running;
pub(crate) mod state;
pub(crate) mod trial_pod;
pub mod volume;
pub(crate) mod volume_drift;
