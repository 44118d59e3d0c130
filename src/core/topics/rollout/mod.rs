//! How a changed spec reaches running members.
//!
//! [`super::target`] decides what members are to have, with the help of [`upgrade`], [`budget`] and [`volume_replacement`].
//! [`input`] classifies the members for the [`policy`], and [`holds`] may say "not yet". [`plan`] carries out the policy's updates,
//! and [`pause`] records its pauses. A [`trial`] Pod shows when a pause may end.

pub(crate) mod budget;
pub mod downgrade;
pub(crate) mod drift;
mod holds;
mod input;
pub mod log_padding;
mod metadata;
pub(crate) mod needed;
pub(crate) mod pause;
pub(crate) mod plan;
pub mod pod_budget;
mod policy;
pub(crate) mod rollback;
pub(crate) mod trial;
pub mod upgrade;
pub(crate) mod volume_expansion;
pub(crate) mod volume_replacement;
