//! How a process of etcd has ended.

use crate::termination_message::{Cause, cause};

/// An exit of etcd with an error.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Exit {
    /// What etcd's output shows.
    pub cause: Cause,
    /// etcd's last message, or the operator's if only the stack is left.
    pub message: String,
}

/// Classifies a message that etcd itself has written.
impl From<&str> for Exit {
    fn from(message: &str) -> Self {
        Self { cause: cause(message), message: message.to_owned() }
    }
}
