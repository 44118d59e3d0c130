//! Leader election and sharding: which operator process may write to which clusters.

pub(crate) mod assignment;
pub mod lease;
pub mod other_operators;
pub(crate) mod ownership;
pub mod settings;
pub mod shards;
pub(crate) mod slow_writes;
