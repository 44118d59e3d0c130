//! Layer 2: what the facts prove. Only unambiguous evidence counts against a member.

pub(crate) mod canary;
pub mod endpoint;
pub mod health;
pub mod lost;
pub(crate) mod lost_copy;
pub mod lost_node;
pub(crate) mod placement;
pub mod running;
pub mod termination_message;
pub(crate) mod trial;
pub mod volume;
pub(crate) mod volume_drift;
