//! How a changed spec reaches running members.
//!
//! [`super::target`] decides what members are to have, with the help of [`upgrade`], [`budget`], [`volume_replacement`] and
//! [`rollback`]. [`drift`] says how a member differs from that target. [`plan`] gives each member its next step, and
//! [`checks`] may hold that step back.

pub(crate) mod budget;
pub(crate) mod checks;
pub mod downgrade;
pub(crate) mod drift;
pub(crate) mod liveness;
pub mod log_padding;
pub(crate) mod plan;
pub mod policy;
pub(crate) mod rollback;
mod step;
pub mod upgrade;
pub(crate) mod volume_expansion;
pub(crate) mod volume_replacement;
