//! Wakes: hints to an actor that something may have changed. At most one wake is pending for each actor, so no mailbox can
//! fill up.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use ractor::{ActorRef, Message};
use tokio::time::Instant;

/// Wakes one actor.
pub struct Waker<M: Message> {
    actor: ActorRef<M>,
    wake: fn() -> M,
    /// Since when the pending wake has been waiting.
    pending: Arc<Mutex<Option<Instant>>>,
}

impl<M: Message> Clone for Waker<M> {
    fn clone(&self) -> Self {
        Self { actor: self.actor.clone(), wake: self.wake, pending: self.pending.clone() }
    }
}

impl<M: Message> fmt::Debug for Waker<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Waker({:?})", self.actor.get_id())
    }
}

impl<M: Message> Waker<M> {
    /// `wake` builds the message to send.
    pub fn new(actor: ActorRef<M>, wake: fn() -> M) -> Self {
        Self { actor, wake, pending: Arc::default() }
    }

    /// Wakes the actor, unless a wake is already pending.
    pub fn wake(&self) {
        self.wake_for(Instant::now());
    }

    /// The same for an event that has been waiting since then.
    pub(crate) fn wake_for(&self, since: Instant) {
        let mut pending = self.pending();
        // If the actor has exited, its supervisor handles that.
        if pending.is_none() && self.actor.cast((self.wake)()).is_ok() {
            *pending = Some(since);
        }
    }

    /// The actor calls this first when a wake arrives, so that any later change sends a new wake. Returns how long the wake
    /// was queued.
    pub fn acknowledge(&self) -> Duration {
        self.pending().take().map(|sent| sent.elapsed()).unwrap_or_default()
    }

    fn pending(&self) -> MutexGuard<'_, Option<Instant>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn actor(&self) -> &ActorRef<M> {
        &self.actor
    }
}

/// Passes a new actor's waker to its parent. The actor creates the waker in `pre_start`, before its first message.
pub struct WakerSlot<M: Message>(Arc<OnceLock<Waker<M>>>);

impl<M: Message> Default for WakerSlot<M> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<M: Message> Clone for WakerSlot<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M: Message> WakerSlot<M> {
    /// Called once, by the actor.
    pub fn set(&self, waker: Waker<M>) {
        let _ = self.0.set(waker);
    }

    /// The waker. None until the actor has started.
    pub fn get(&self) -> Option<Waker<M>> {
        self.0.get().cloned()
    }
}
