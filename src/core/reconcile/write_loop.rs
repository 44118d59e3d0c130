//! One write at a time: decide, confirm with a live read, write, and back off after a failure.

use std::time::Duration;

use super::WriteBackoff;
use crate::{
    action::Basis,
    api::{ActionResult, ApiFailure, Outcome},
    cluster::RESYNC_INTERVAL,
    time::Time,
};

/// An object is still reconciled this often during a backoff, so that a lasting refusal is reported in time.
pub const REQUEUE_WHILE_FAILING: Duration = Duration::from_secs(5);

/// Shortest time before a successful write is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// A call to the API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command<A> {
    /// Read these objects live.
    Read(Basis),
    /// Make this write.
    Write(A),
}

/// The result of one reconcile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step<C> {
    /// What is to be started now.
    pub command: Option<C>,
    /// The longest time until the next reconcile. None if nothing is awaited.
    pub requeue: Option<Duration>,
}

impl<C> Step<C> {
    pub(super) fn start(command: C) -> Self {
        Self { command: Some(command), requeue: Some(RESYNC_INTERVAL) }
    }

    pub(super) fn wait(requeue: Duration) -> Self {
        Self { command: None, requeue: Some(requeue) }
    }
}

#[derive(Debug, Clone)]
enum InFlight<A> {
    /// A live read, and the write that depends on it.
    Reading(Option<A>),
    Writing(A),
}

/// The writes of one writer. `A` identifies a write.
#[derive(Debug, Clone)]
pub struct WriteLoop<A> {
    in_flight: Option<InFlight<A>>,
    /// The cache shows most writes at once, but not an eviction, whose response has no Pod, and not a write that changed
    /// nothing. Those must not be repeated in a loop.
    last_success: Option<(A, Time)>,
    /// The failures since then.
    pub backoff: WriteBackoff,
}

impl<A> Default for WriteLoop<A> {
    fn default() -> Self {
        Self { in_flight: None, last_success: None, backoff: WriteBackoff::default() }
    }
}

impl<A: Clone + PartialEq> WriteLoop<A> {
    /// Whether the result of a call is awaited.
    pub fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// The requeue delay while a call is in flight or a backoff runs. None if the next write may be decided.
    pub fn delay(&self, now: Time) -> Option<Duration> {
        let backoff = self.backoff.delay(now).map(|delay| delay.min(REQUEUE_WHILE_FAILING));
        self.is_in_flight().then_some(RESYNC_INTERVAL).or(backoff)
    }

    /// The requeue delay if this very write has just succeeded.
    pub fn repeat_delay(&self, write: &A, now: Time) -> Option<Duration> {
        let (done, at) = self.last_success.as_ref()?;
        (done == write && now.since(*at) < REPEAT_AFTER).then_some(REPEAT_AFTER)
    }

    /// Lets the last write be repeated at once.
    pub fn forget_success(&mut self) {
        self.last_success = None;
    }

    /// Begins a write that depends on no other object.
    pub fn write(&mut self, write: A) {
        self.in_flight = Some(InFlight::Writing(write));
    }

    /// Begins a live read on which no write depends.
    pub(super) fn read(&mut self) {
        self.in_flight = Some(InFlight::Reading(None));
    }

    /// Begins a write, or first the live read of its basis.
    pub(super) fn begin(&mut self, write: A, basis: Basis) -> Command<A> {
        if basis == Basis::Cached {
            self.write(write.clone());
            return Command::Write(write);
        }
        self.in_flight = Some(InFlight::Reading(Some(write)));
        Command::Read(basis)
    }

    /// Ends a live read. Begins and returns the write that depends on it, if the same decision `stands` on the live objects.
    pub(super) fn confirm(
        &mut self,
        failure: Option<&ApiFailure>,
        stands: impl FnOnce(&A) -> bool,
        now: Time,
    ) -> Option<A> {
        let Some(InFlight::Reading(write)) = self.in_flight.take() else { return None };
        if let Some(failure) = failure {
            self.backoff.failed(now, failure);
            return None;
        }
        let write = write?;
        if !stands(&write) {
            self.backoff.outdated(now);
            return None;
        }
        self.write(write.clone());
        Some(write)
    }

    /// Ends the write in flight, and records its result.
    pub fn ended(&mut self, result: &ActionResult, now: Time) {
        if let Some(write) = self.take() {
            self.record(write, result, now);
        }
    }

    /// Ends the write in flight. Its result counts only if it is passed to [`Self::record`].
    pub(super) fn take(&mut self) -> Option<A> {
        let InFlight::Writing(write) = self.in_flight.take()? else { return None };
        Some(write)
    }

    pub(super) fn record(&mut self, write: A, result: &ActionResult, now: Time) {
        match result {
            Ok(Outcome::Done) => {
                self.last_success = Some((write, now));
                self.backoff.succeeded();
            }
            Ok(Outcome::Outdated) => self.backoff.outdated(now),
            Err(failure) => self.backoff.failed(now, failure),
        }
    }
}
