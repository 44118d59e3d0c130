//! etcd's authentication: the root password, users and roles.

pub(crate) mod client_service;
pub(crate) mod enabling;
pub mod grants;
pub(crate) mod jwt_key;
pub mod open_watches;
pub(crate) mod root_password;
pub mod users;
pub(crate) mod warnings;
