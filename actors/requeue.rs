//! When an actor reconciles next: its one timer, the slowdown while nothing changes, and the backoff after a failed write.

use std::time::Duration;

use etcd_operator_core::{backoff::Backoff, time::Time};
use etcd_operator_kubernetes::client::{error::ApiFailure, refusal::Refusal};
use ractor::{ActorRef, Message};

/// Longest interval between reconciles of an object that is not settled.
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// An actor still reconciles this often during a backoff, so that a lasting refusal is reported in time.
pub(crate) const REQUEUE_WHILE_FAILING: Duration = Duration::from_secs(5);

/// Shortest time before a successful action is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// The last successful action. The cache shows most writes at once, but not an eviction, whose response has no Pod, and not
/// a write that changed nothing. Those must not be repeated in a loop.
#[derive(Debug)]
pub(crate) struct LastSuccess<A>(Option<(A, Time)>);

impl<A> Default for LastSuccess<A> {
    fn default() -> Self {
        Self(None)
    }
}

impl<A: PartialEq> LastSuccess<A> {
    pub(crate) fn record(&mut self, action: Option<A>, now: Time) {
        self.0 = action.map(|action| (action, now));
    }

    /// The delay before `action` may run. None unless the same action has just succeeded.
    pub(crate) fn delay(&self, action: &A, now: Time) -> Option<Duration> {
        let (done, at) = self.0.as_ref()?;
        (done == action && now.since(*at) < REPEAT_AFTER).then_some(REPEAT_AFTER)
    }
}

const AFTER_FAILURE: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(60));
/// The first delay is short, because the cache soon shows the other write. The delay grows, so that the operator does not
/// fight a writer that keeps writing.
const AFTER_CONFLICT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(10));

/// How the last write failed.
#[derive(Debug)]
enum LastError {
    /// The API server refused the write. Its message names what the user must change, and is the same each time.
    Refused(String),
    /// The cause is unknown.
    Failing(String),
}

/// The requeue timer and the write backoff of one actor.
#[derive(Debug)]
pub(crate) struct RequeueTimer {
    generation: u64,
    unchanged_reconciles: u32,
    failures: Backoff,
    conflicts: Backoff,
    not_before: Time,
    last_failure: Option<LastError>,
    refusal: Refusal,
    timer: Option<tokio::task::AbortHandle>,
}

impl Default for RequeueTimer {
    fn default() -> Self {
        Self {
            generation: 0,
            unchanged_reconciles: 0,
            failures: AFTER_FAILURE,
            conflicts: AFTER_CONFLICT,
            not_before: Time(0),
            last_failure: None,
            refusal: Refusal::default(),
            timer: None,
        }
    }
}

impl Drop for RequeueTimer {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl RequeueTimer {
    /// Something changed, so go back to short intervals.
    pub(crate) fn changed(&mut self) {
        self.unchanged_reconciles = 0;
    }

    /// `again`, doubled after every four reconciles without a change, up to ten seconds. A Pod that stays down for an hour
    /// must not be checked three times a second.
    pub(crate) fn stretched(&mut self, again: Duration) -> Duration {
        let stretched = again.saturating_mul(1 << (self.unchanged_reconciles / 4).min(6));
        self.unchanged_reconciles = self.unchanged_reconciles.saturating_add(1);
        stretched.min(MAX_INTERVAL.max(again))
    }

    /// The current probe interval for a member that is not serving.
    pub(crate) fn probe_interval(&self) -> Duration {
        Duration::from_millis(250)
            .saturating_mul(1 << (self.unchanged_reconciles / 4).min(6))
            .min(MAX_INTERVAL)
    }

    /// Records a failed call and starts the backoff.
    pub(crate) fn failed(&mut self, now: Time, failure: &ApiFailure) {
        self.refusal.failed(failure);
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
            self.failures.failed(now).min(if is_refusal { MAX_INTERVAL } else { Duration::MAX })
        };
        self.not_before = now + delay.max(failure.retry_after());
    }

    /// Records a write that succeeded and was reverted at once.
    pub(crate) fn undone(&mut self, now: Time, message: String) {
        self.last_failure = Some(LastError::Refused(message));
        self.not_before = now + self.failures.failed(now);
    }

    /// Records an action that was skipped because the cache was stale.
    pub(crate) fn outdated(&mut self, now: Time) {
        self.not_before = now + self.conflicts.failed(now);
    }

    pub(crate) fn succeeded(&mut self) {
        self.idle();
        self.failures = AFTER_FAILURE;
        self.conflicts = AFTER_CONFLICT;
    }

    /// What is to be written has changed, so the failures and their backoff no longer apply.
    pub(crate) fn start_over(&mut self) {
        self.succeeded();
        self.not_before = Time(0);
    }

    /// No write is needed any more, so the errors no longer apply.
    pub(crate) fn idle(&mut self) {
        self.last_failure = None;
        self.refusal.clear();
    }

    /// The message of a lasting refusal. Each message is returned only once.
    pub(crate) fn unpublished_refusal(&mut self) -> Option<String> {
        self.refusal.take_unpublished()
    }

    /// The remaining backoff. None if writes may go ahead.
    pub(crate) fn delay(&self, now: Time) -> Option<Duration> {
        (now < self.not_before).then(|| self.not_before.since(now))
    }

    /// The error, once writes have failed three times in a row.
    pub(crate) fn fault(&self) -> Option<&str> {
        match &self.last_failure {
            Some(LastError::Failing(message))
                if self.failures.failures() >= 3 && self.message().is_none() =>
            {
                Some(message)
            }
            _ => None,
        }
    }

    /// The API server's message, once it has refused three writes in a row.
    pub(crate) fn refused(&self) -> Option<&str> {
        match &self.last_failure {
            Some(LastError::Refused(message)) if self.failures.failures() >= 3 => Some(message),
            _ => None,
        }
    }

    /// The API server's message for a write that keeps failing, with any status code. A transient error such as 409, 429 or
    /// 5xx must have lasted for a while.
    pub(crate) fn message(&self) -> Option<&str> {
        self.refused().or(self.refusal.message())
    }

    /// Requeues the actor after `delay`, replacing the previous timer.
    pub(crate) fn after<M: Message>(&mut self, actor: &ActorRef<M>, delay: Duration, tick: fn(u64) -> M) {
        self.cancel();
        let generation = self.generation;
        self.timer = Some(actor.send_after(delay, move || tick(generation)).abort_handle());
    }

    /// Stops the timer. The actor then reconciles only when it gets a message.
    pub(crate) fn cancel(&mut self) {
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
        self.generation += 1;
    }

    /// Whether a tick comes from the current timer.
    pub(crate) fn is_current(&self, generation: u64) -> bool {
        self.generation == generation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconciles_without_a_change_come_less_and_less_often() {
        let mut requeue = RequeueTimer::default();
        let short = Duration::from_millis(300);
        let waits: Vec<Duration> = (0..40).map(|_| requeue.stretched(short)).collect();
        assert_eq!(waits[0], short);
        assert!(waits.windows(2).all(|w| w[0] <= w[1]));
        assert_eq!(waits[39], MAX_INTERVAL);
        requeue.changed();
        assert_eq!(requeue.stretched(short), short);
    }

    #[test]
    fn a_long_delay_is_not_shortened() {
        assert_eq!(RequeueTimer::default().stretched(Duration::from_secs(15)), Duration::from_secs(15));
    }

    #[test]
    fn failures_back_off_and_are_reported_from_the_third_on() {
        let mut requeue = RequeueTimer::default();
        let failure = ApiFailure::Forbidden("pods is forbidden".into());
        for n in 0..3u64 {
            assert!(requeue.refused().is_none());
            requeue.failed(Time(n * 10), &failure);
        }
        assert!(requeue.refused().is_some_and(|message| message.contains("forbidden")));
        assert_eq!(requeue.fault(), None, "what is refused is no fault of the operator's");
        assert!(requeue.delay(Time(30)) > Some(Duration::from_millis(900)));
        requeue.failed(Time(60), &ApiFailure::Throttled { retry_after: None, message: "busy".into() });
        assert!(requeue.fault().is_some_and(|message| message.contains("throttled")));
        requeue.succeeded();
        assert_eq!((requeue.refused(), requeue.fault()), (None, None));
    }

    #[test]
    fn the_operators_own_call_limit_is_not_reported_as_a_fault() {
        let mut requeue = RequeueTimer::default();
        for n in 0..10u64 {
            requeue.failed(Time(n * 10), &ApiFailure::TooManyCalls);
        }
        assert_eq!((requeue.refused(), requeue.fault()), (None, None));
        assert!(requeue.delay(Time(100)) > Some(Duration::from_secs(10)));
    }

    #[test]
    fn repeated_conflicts_back_off_until_a_write_succeeds() {
        let mut requeue = RequeueTimer::default();
        let conflict = ApiFailure::Conflict("the resourceVersion is another one".into());
        let delay = |requeue: &mut RequeueTimer| {
            requeue.failed(Time(0), &conflict);
            requeue.delay(Time(0)).unwrap()
        };
        let delays: Vec<_> = (0..10).map(|_| delay(&mut requeue).as_millis()).collect();
        assert_eq!(delays, [50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
        requeue.succeeded();
        assert_eq!(delay(&mut requeue).as_millis(), 50);
    }
}
