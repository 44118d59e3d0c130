//! Disaster recovery: from quorum loss, and from a snapshot.

pub mod fencing;
pub(crate) mod from_snapshot;
pub mod quorum_loss;
pub mod restore_in_place;
