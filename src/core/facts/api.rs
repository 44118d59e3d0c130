//! How a call to the API server ends.

use std::time::Duration;

/// The result of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The action was carried out, and the cache shows it. Only an eviction shows later.
    Done,
    /// Nothing was done, because the objects have changed since the decision.
    Outdated,
}

/// How an action ended.
pub type ActionResult = Result<Outcome, ApiFailure>;

/// Whether a call can change something. Only a write can be ambiguous.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// GET or LIST.
    Read,
    /// POST, PUT, PATCH or DELETE.
    Write,
}

/// How a call to the API server failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiFailure {
    /// The object does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// A create found an object of that name.
    #[error("an object of that name exists already")]
    AlreadyExists,
    /// A resourceVersion or UID precondition did not hold: read again and decide again.
    #[error("the object changed since it was read: {0}")]
    Conflict(String),
    /// The API server will never accept this request as it is.
    #[error("the API server refuses the request as invalid: {0}")]
    Invalid(String),
    /// A quota, a policy, a webhook or RBAC denies the request, or the credentials were refused.
    #[error("the API server forbids the request: {0}{advice}", advice = advice(.0))]
    Forbidden(String),
    /// The resourceVersion or continue token has expired: list again.
    #[error("the resourceVersion has expired. Listing again")]
    Expired,
    /// HTTP 429. The request had no effect.
    #[error("the API server asks for a later retry: {message}")]
    Throttled {
        /// The API server's message.
        message: String,
        /// The delay that the API server asked for.
        retry_after: Option<Duration>,
    },
    /// A write that may have landed, or may still land: read the object before doing anything else.
    #[error("the write may or may not have been carried out: {0}")]
    Ambiguous(String),
    /// There was no connection, so nothing was sent. Or a read got no answer.
    #[error("the API server did not answer: {0}")]
    Unreachable(String),
    /// The Lease may expire before the call times out. Nothing was sent.
    #[error("not sent: the operator's Lease may expire before the call ends")]
    NotOwner,
    /// Too many other calls were in flight. Nothing was sent.
    #[error("too many calls to the API server at once (--max-api-calls)")]
    TooManyCalls,
    /// A failure in the operator, or a response that fits nothing above. The request had no effect.
    #[error("{0}")]
    Other(String),
}

impl ApiFailure {
    /// Whether the call had no effect, for a cause that has nothing to do with its content.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Conflict(_)
                | Self::TooManyCalls
                | Self::Throttled { .. }
                | Self::NotOwner
                | Self::Unreachable(_)
        )
    }

    /// The failure of a call that got no readable response.
    pub fn unanswered(call: Call, why: String) -> Self {
        match call {
            Call::Read => Self::Unreachable(why),
            Call::Write => Self::Ambiguous(why),
        }
    }

    /// The failure of a create whose name is taken by an object that the cache does not show as ours.
    pub fn name_taken(kind: &str, name: &str) -> Self {
        Self::Other(format!(
            "{kind} {name} cannot be created, because another object has that name. Delete that object if you no longer need it"
        ))
    }

    /// The delay that the API server asked for before the next attempt, or zero.
    pub fn retry_after(&self) -> Duration {
        match self {
            Self::Throttled { retry_after: Some(time), .. } => *time,
            _ => Duration::ZERO,
        }
    }

    /// A stable text for conditions and metrics. Addresses, ports and request IDs stay in the log.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NotFound => "not found",
            Self::AlreadyExists => "already exists",
            Self::Conflict(_) => "conflict",
            Self::Invalid(_) => "invalid",
            Self::Forbidden(_) => "forbidden",
            Self::Expired => "expired",
            Self::Throttled { .. } => "throttled",
            Self::Ambiguous(_) => "no clear answer",
            Self::Unreachable(_) => "unreachable",
            Self::NotOwner => "not owner",
            Self::TooManyCalls => "not sent: too many calls to the API server at once (--max-api-calls)",
            Self::Other(_) => "other",
        }
    }
}

/// Whether the API server's refusal comes from a quota. Policies and RBAC use the same code, so the message decides.
pub(crate) fn exceeds_quota(refusal: &str) -> bool {
    refusal.contains("exceeded quota")
}

/// Advice for a forbidden request. Quotas and policies use the same code as RBAC, so the message decides.
fn advice(message: &str) -> &'static str {
    let by_rbac = message.contains("forbidden: User \"") || message.contains("you can't set finalizers on");
    match message {
        "Unauthorized" => ". Check the token of the operator's service account",
        _ if by_rbac => ". The operator's RBAC role lacks this permission. Apply the roles of this release",
        _ => "",
    }
}
