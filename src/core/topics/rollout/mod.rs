//! How a changed spec reaches running members: rolling updates and restarts, version changes and larger or new volumes.

pub mod downgrade;
pub mod log_padding;
pub(crate) mod rolling_restart;
pub mod rolling_update;
pub mod upgrade;
pub(crate) mod volume_expansion;
pub(crate) mod volume_replacement;
