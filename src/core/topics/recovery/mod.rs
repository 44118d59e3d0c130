//! Disaster recovery: from quorum loss, and from a snapshot.

pub mod expiry;
pub mod fencing;
pub(crate) mod from_snapshot;
pub mod quorum_loss;
mod restore_checks;
pub mod restore_in_place;
pub(crate) mod way_out;
