//! Which members a cluster has, and how they join and leave.

pub(crate) mod adoption;
pub(crate) mod bootstrap;
pub mod join;
pub mod pause;
pub mod removal_check;
pub(crate) mod replacement;
pub mod replacement_limit;
pub(crate) mod scale_down;
pub(crate) mod scale_up;
pub(crate) mod teardown;
pub(crate) mod waiting;
