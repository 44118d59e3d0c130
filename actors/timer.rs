//! The one timer of an actor.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, ready},
    time::Duration,
};

use ractor::{ActorRef, Message};
use tokio::{
    task::AbortHandle,
    time::{Instant, Sleep, sleep},
};

/// Dropping it stops the timer.
#[derive(Debug, Default)]
pub(crate) struct Timer {
    generation: u64,
    running: Option<(Arc<PendingTick>, AbortHandle)>,
}

/// The deadline and the generation of a tick, until its task sends it.
#[derive(Debug)]
struct PendingTick(Mutex<Option<(Pin<Box<Sleep>>, u64)>>);

impl PendingTick {
    fn lock(&self) -> MutexGuard<'_, Option<(Pin<Box<Sleep>>, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the deadline, and returns the generation.
    async fn take_when_due(&self) -> Option<u64> {
        poll_fn(|context| {
            let mut pending = self.lock();
            if let Some((deadline, _)) = &mut *pending {
                ready!(deadline.as_mut().poll(context));
            }
            Poll::Ready(pending.take().map(|(_, generation)| generation))
        })
        .await
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Timer {
    /// Sends `tick` to the actor after `delay`, and replaces the previous timer. An actor always passes the same `tick`.
    pub(crate) fn set<M: Message>(&mut self, actor: &ActorRef<M>, delay: Duration, tick: fn(u64) -> M) {
        self.generation += 1;
        // Nearly every reconcile moves the deadline. A new task each time would also wake the other worker thread.
        if let Some((pending, _)) = &self.running
            && let Some((deadline, generation)) = &mut *pending.lock()
        {
            deadline.as_mut().reset(Instant::now() + delay);
            *generation = self.generation;
            return;
        }
        let pending = Arc::new(PendingTick(Mutex::new(Some((Box::pin(sleep(delay)), self.generation)))));
        let (actor, due) = (actor.clone(), pending.clone());
        let task = tokio::spawn(async move {
            if let Some(generation) = due.take_when_due().await {
                let _ = actor.cast(tick(generation));
            }
        });
        self.running = Some((pending, task.abort_handle()));
    }

    /// Stops the timer. The actor then reconciles only when it gets a message.
    pub(crate) fn cancel(&mut self) {
        if let Some((_, task)) = self.running.take() {
            task.abort();
        }
        self.generation += 1;
    }

    /// Whether a tick comes from the current timer.
    pub(crate) fn is_current(&self, generation: u64) -> bool {
        self.generation == generation
    }
}
