//! What a condition of a status says. Decides nothing.

use crate::reason::Reason;

/// A reason, and the facts for a person.
pub type Told = (Reason, String);

/// A condition's verdict: true, false, or not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It holds.
    True,
    /// It does not hold.
    False,
    /// Not known yet; what was reported before stays.
    Unknown,
}

/// One condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// Whether it holds.
    pub verdict: Verdict,
    /// Why.
    pub reason: Reason,
    /// A sentence for a person.
    pub message: String,
}

impl Condition {
    /// Whether a status that says something about this already goes on saying it: the answer is not known yet.
    pub fn leaves_the_former(&self) -> bool {
        self.verdict == Verdict::Unknown && self.reason != Reason::OperatorCutOff
    }
}
