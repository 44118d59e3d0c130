//! The conditions of a status.

use crate::reason::Reason;

/// A reason with its message, as in a condition or an Event.
pub type ReasonMessage = (Reason, String);

/// Drops each full stop that follows the end of a sentence. Messages are joined with ". ", and a part may end with its own mark,
/// as a question or an error of etcd or Kubernetes does. An ellipsis stays.
#[must_use]
pub fn punctuate(message: &str) -> String {
    let mut text = String::with_capacity(message.len());
    for part in message.split_inclusive(". ") {
        let has_mark = |rest: &&str| {
            let before_stop = rest.strip_suffix('.');
            rest.ends_with(['?', '!']) || before_stop.is_some_and(|word| !word.ends_with(['.', '/', ' ']))
        };
        match part.strip_suffix(". ").filter(has_mark) {
            Some(sentence) => text.extend([sentence, " "]),
            None => text.push_str(part),
        }
    }
    text
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentence_ends_with_one_mark() {
        assert_eq!(
            punctuate("Did you mean 400Mi?. spec.x: no!. 0/3 nodes.. See"),
            "Did you mean 400Mi? spec.x: no! 0/3 nodes. See"
        );
        for text in ["etcd 3.6. Wait... Then", "the path a/.. is refused. Why? Because", ""] {
            assert_eq!(punctuate(text), text);
        }
    }
}
