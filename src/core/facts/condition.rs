//! The conditions of a status.

use crate::reason::Reason;

/// A reason with its message, as in a condition or an Event.
pub type ReasonMessage = (Reason, String);

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConditionStatus {
    /// The condition holds.
    True,
    /// The condition does not hold.
    False,
    /// Not known. See [`Condition::keeps_previous`].
    Unknown,
}

impl ConditionStatus {
    /// The value of `status` in a Kubernetes condition.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConditionStatus {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

/// One condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// Whether the condition holds.
    pub status: ConditionStatus,
    /// The reason.
    pub reason: Reason,
    /// The message.
    pub message: String,
}

impl Condition {
    /// Whether an existing condition of this type is kept, because the new status is not known yet.
    pub fn keeps_previous(&self) -> bool {
        self.status == ConditionStatus::Unknown
            && !matches!(self.reason, Reason::OperatorCutOff | Reason::ReconcilePaused)
    }
}
