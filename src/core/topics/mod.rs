//! Layer 5: the decisions about a cluster and its members, one file for each topic. [`crate::cluster`] and
//! [`crate::member`] list them in order of priority.

pub mod auth;
pub(crate) mod clients;
pub mod creation_limit;
pub mod halt;
pub mod leadership;
pub mod maintenance;
pub mod membership;
pub mod recovery;
pub mod resources;
pub mod rollout;
pub mod rollout_limit;
pub(crate) mod spread;
pub mod target;
pub mod tls;
pub mod window;
