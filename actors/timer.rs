//! The one timer of an actor.

use std::time::Duration;

use ractor::{ActorRef, Message};
use tokio::task::AbortHandle;

/// Dropping it stops the timer.
#[derive(Debug, Default)]
pub(crate) struct Timer {
    generation: u64,
    running: Option<AbortHandle>,
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Timer {
    /// Sends `tick` to the actor after `delay`, and replaces the previous timer.
    pub(crate) fn set<M: Message>(&mut self, actor: &ActorRef<M>, delay: Duration, tick: fn(u64) -> M) {
        self.cancel();
        let generation = self.generation;
        self.running = Some(actor.send_after(delay, move || tick(generation)).abort_handle());
    }

    /// Stops the timer. The actor then reconciles only when it gets a message.
    pub(crate) fn cancel(&mut self) {
        if let Some(timer) = self.running.take() {
            timer.abort();
        }
        self.generation += 1;
    }

    /// Whether a tick comes from the current timer.
    pub(crate) fn is_current(&self, generation: u64) -> bool {
        self.generation == generation
    }
}
