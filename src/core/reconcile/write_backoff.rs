//! The delay after a failed write, and what is reported about it.

use std::time::Duration;

use super::Refusal;
use crate::{api::ApiFailure, backoff::Backoff, time::Time};

const AFTER_FAILURE: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(60));
/// The first delay is short, because the cache soon shows the other write. The delay grows, so that the operator does not
/// fight a writer that keeps writing.
const AFTER_CONFLICT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(10));
const LONGEST_AFTER_REFUSAL: Duration = Duration::from_secs(10);

/// How the last write failed.
#[derive(Debug, Clone)]
enum LastError {
    /// The API server refused the write. Its message names what the user must change, and is the same each time.
    Refused(String),
    /// The cause is unknown.
    Failing(String),
}

/// The failures of one writer since its last success.
#[derive(Debug, Clone)]
pub struct WriteBackoff {
    failures: Backoff,
    conflicts: Backoff,
    not_before: Time,
    last_failure: Option<LastError>,
    refusal: Refusal,
}

impl Default for WriteBackoff {
    fn default() -> Self {
        let (failures, conflicts) = (AFTER_FAILURE, AFTER_CONFLICT);
        Self { failures, conflicts, not_before: Time(0), last_failure: None, refusal: Refusal::default() }
    }
}

impl WriteBackoff {
    /// Records a failed call and starts the backoff.
    pub fn failed(&mut self, now: Time, failure: &ApiFailure) {
        self.refusal.failed(failure, now);
        let delay = if matches!(failure, ApiFailure::Conflict(_)) {
            self.conflicts.failed(now)
        } else {
            self.last_failure = match failure {
                // The operator's own call limit is reached. The cluster is fine, and a report would be one more call.
                ApiFailure::TooManyCalls => self.last_failure.take(),
                ApiFailure::Forbidden(_) | ApiFailure::Invalid(_) => {
                    Some(LastError::Refused(failure.to_string()))
                }
                other => Some(LastError::Failing(format!("writes to the API server fail: {}", other.kind()))),
            };
            let is_refusal = matches!(self.last_failure, Some(LastError::Refused(_)));
            // No event tells that a quota or a policy has changed, and the alarm lasts until the next attempt.
            self.failures.failed(now).min(if is_refusal { LONGEST_AFTER_REFUSAL } else { Duration::MAX })
        };
        self.not_before = now + delay.max(failure.retry_after());
    }

    /// Records a write that succeeded and was reverted at once.
    pub fn undone(&mut self, now: Time, message: String) {
        self.last_failure = Some(LastError::Refused(message));
        self.not_before = now + self.failures.failed(now);
    }

    /// Records an action that was skipped because the cache was stale.
    pub fn outdated(&mut self, now: Time) {
        self.not_before = now + self.conflicts.failed(now);
    }

    /// Records a write that succeeded.
    pub fn succeeded(&mut self) {
        self.idle();
        self.failures = AFTER_FAILURE;
        self.conflicts = AFTER_CONFLICT;
    }

    /// What is to be written has changed, so the failures and their backoff no longer apply.
    pub fn start_over(&mut self) {
        self.succeeded();
        self.not_before = Time(0);
    }

    /// No write is needed any more, so the errors no longer apply.
    pub fn idle(&mut self) {
        self.last_failure = None;
        self.refusal.clear();
    }

    /// The message of a lasting refusal. Each message is returned only once.
    pub fn unpublished_refusal(&mut self, now: Time) -> Option<String> {
        self.refusal.take_unpublished(now)
    }

    /// The remaining backoff. None if writes may go ahead.
    pub fn delay(&self, now: Time) -> Option<Duration> {
        (now < self.not_before).then(|| self.not_before.since(now))
    }

    /// The error, once writes have failed three times in a row.
    pub fn fault(&self, now: Time) -> Option<&str> {
        match &self.last_failure {
            Some(LastError::Failing(message))
                if self.failures.failures() >= 3 && self.message(now).is_none() =>
            {
                Some(message)
            }
            _ => None,
        }
    }

    /// The API server's message, once it has refused three writes in a row.
    pub fn refused(&self) -> Option<&str> {
        match &self.last_failure {
            Some(LastError::Refused(message)) if self.failures.failures() >= 3 => Some(message),
            _ => None,
        }
    }

    /// The API server's message for a write that keeps failing, with any status code. A transient error such as 409, 429 or
    /// 5xx must have lasted for a while.
    pub fn message(&self, now: Time) -> Option<&str> {
        self.refused().or(self.refusal.message(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_back_off_and_are_reported_from_the_third_on() {
        let mut backoff = WriteBackoff::default();
        let failure = ApiFailure::Forbidden("pods is forbidden".into());
        for n in 0..3u64 {
            assert!(backoff.refused().is_none());
            backoff.failed(Time(n * 10), &failure);
        }
        assert!(backoff.refused().is_some_and(|message| message.contains("forbidden")));
        assert_eq!(backoff.fault(Time(100)), None, "what is refused is no fault of the operator's");
        assert!(backoff.delay(Time(30)) > Some(Duration::from_millis(900)));
        backoff.failed(Time(60), &ApiFailure::Throttled { retry_after: None, message: "busy".into() });
        assert!(backoff.fault(Time(100)).is_some_and(|message| message.contains("throttled")));
        backoff.succeeded();
        assert_eq!((backoff.refused(), backoff.fault(Time(100))), (None, None));
    }

    #[test]
    fn the_operators_own_call_limit_is_not_reported_as_a_fault() {
        let mut backoff = WriteBackoff::default();
        for n in 0..10u64 {
            backoff.failed(Time(n * 10), &ApiFailure::TooManyCalls);
        }
        assert_eq!((backoff.refused(), backoff.fault(Time(100))), (None, None));
        assert!(backoff.delay(Time(100)) > Some(Duration::from_secs(10)));
    }

    #[test]
    fn repeated_conflicts_back_off_until_a_write_succeeds() {
        let mut backoff = WriteBackoff::default();
        let conflict = ApiFailure::Conflict("the resourceVersion is another one".into());
        let delay = |backoff: &mut WriteBackoff| {
            backoff.failed(Time(0), &conflict);
            backoff.delay(Time(0)).unwrap()
        };
        let delays: Vec<_> = (0..10).map(|_| delay(&mut backoff).as_millis()).collect();
        assert_eq!(delays, [50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
        backoff.succeeded();
        assert_eq!(delay(&mut backoff).as_millis(), 50);
    }
}
