//! Tracks whether this process owns a shard, and for how much longer.

use std::{
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Reads the wall clock. Tests replace it.
pub(crate) type WallClock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// This process's state in the leader election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseState {
    /// Another process holds the Lease, or no holder has been observed yet.
    Waiting { holder: Option<String> },
    /// This process holds the Lease.
    Owner {
        /// Increases with each new tenure.
        term: u64,
    },
    /// This process held the Lease and has lost or released it.
    Lost { why: &'static str },
}

/// The permission to write to a shard's clusters during one tenure. Clones share it. Once lost it never becomes valid again,
/// even if the process acquires the Lease anew, because its holder decided on outdated facts.
#[derive(Clone)]
pub struct Ownership {
    tenure: Option<(Arc<Shared>, u64)>,
    /// Whether the shard was released. `None` for the tenure as a whole.
    released: Option<Arc<AtomicBool>>,
}

impl Ownership {
    /// Always valid: for `--leader-elect=false` and for tests. The caller must ensure that there is no second process.
    pub const fn without_lease() -> Self {
        Self { tenure: None, released: None }
    }

    /// Ownership of one shard, which can end while the tenure continues.
    pub(crate) fn for_shard(&self) -> Self {
        Self { tenure: self.tenure.clone(), released: Some(Arc::default()) }
    }

    /// Ends an ownership from [`Ownership::for_shard`].
    pub(crate) fn release_shard(&self) {
        if let Some(released) = &self.released {
            released.store(true, Ordering::SeqCst);
        }
    }

    /// Whether the shard stays ours for longer than `needed`. Check this right before a call that may take `needed`.
    ///
    /// Two clocks must agree. The monotonic clock cannot be set, but stops while a machine is suspended. The wall clock
    /// keeps running, or jumps when the machine resumes. A jump forward therefore blocks writes until the next renewal, and
    /// a jump back changes nothing.
    pub fn valid_for(&self, needed: Duration) -> bool {
        if self.released.as_ref().is_some_and(|released| released.load(Ordering::SeqCst)) {
            return false;
        }
        let Some((shared, term)) = &self.tenure else { return true };
        let tenure = shared.tenure();
        let wall = (shared.wall)();
        tenure.term == *term
            && tenure.until.is_some_and(|(monotonic, wall_until)| {
                Instant::now() + needed < monotonic && wall + needed < wall_until
            })
    }

    /// Ends this tenure without writing the Lease.
    pub(crate) fn end(&self, why: &'static str) {
        if let Some((shared, term)) = &self.tenure
            && shared.tenure().is(*term)
        {
            shared.end(why);
        }
    }

    /// Returns when this tenure has ended. Without a Lease, never.
    pub async fn lost(&self) {
        let Some((shared, term)) = &self.tenure else { return std::future::pending().await };
        let mut state = shared.state.subscribe();
        while shared.tenure().is(*term) {
            if state.changed().await.is_err() {
                return;
            }
        }
    }
}

impl fmt::Debug for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tenure {
            Some((shared, term)) => write!(f, "Ownership({}, term {term})", shared.name),
            None => f.write_str("Ownership(without Lease)"),
        }
    }
}

/// The process's tenure, written by its Lease loop and read by every [`Ownership`].
pub(crate) struct Shared {
    name: String,
    wall: WallClock,
    tenure: Mutex<Tenure>,
    state: watch::Sender<LeaseState>,
}

#[derive(Debug, Clone, Copy)]
struct Tenure {
    term: u64,
    /// `None` if the Lease is not held. The tenure is valid while both times lie ahead.
    until: Option<(Instant, SystemTime)>,
}

impl Tenure {
    fn is(&self, term: u64) -> bool {
        self.term == term && self.until.is_some()
    }
}

impl Shared {
    pub(crate) fn new(name: String, wall: WallClock) -> Self {
        let (state, _) = watch::channel(LeaseState::Waiting { holder: None });
        Self { name, wall, tenure: Mutex::new(Tenure { term: 0, until: None }), state }
    }

    pub(crate) fn wall(&self) -> SystemTime {
        (self.wall)()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<LeaseState> {
        self.state.subscribe()
    }

    pub(crate) fn current(self: &Arc<Self>) -> Option<Ownership> {
        let tenure = self.tenure();
        tenure.until.map(|_| Ownership { tenure: Some((self.clone(), tenure.term)), released: None })
    }

    /// Extends the tenure, or begins a new one if there is none.
    pub(crate) fn extend(&self, monotonic: Instant, wall: SystemTime) {
        let mut tenure = self.tenure();
        let new = tenure.until.is_none();
        tenure.term += u64::from(new);
        tenure.until = Some((monotonic, wall));
        let term = tenure.term;
        drop(tenure);
        if new {
            tracing::info!(lease = self.name, term, "this process holds the Lease");
            self.state.send_replace(LeaseState::Owner { term });
        }
    }

    /// Ends the tenure, and returns whether there was one.
    pub(crate) fn end(&self, why: &'static str) -> bool {
        let held = self.tenure().until.take().is_some();
        if held {
            tracing::warn!(lease = self.name, why, "this process no longer holds the Lease");
            self.state.send_replace(LeaseState::Lost { why });
        }
        held
    }

    pub(crate) fn wait_for(&self, holder: Option<String>) {
        self.state.send_if_modified(|state| {
            let next = LeaseState::Waiting { holder };
            let changed = *state != next;
            if changed {
                tracing::info!(lease = self.name, standing = ?next, "another process holds the Lease");
                *state = next;
            }
            changed
        });
    }

    /// Returns when the tenure has run out by the monotonic clock; never while there is none.
    pub(crate) async fn expired(&self) {
        loop {
            let until = self.tenure().until;
            match until {
                None => std::future::pending().await,
                Some((monotonic, _)) if Instant::now() >= monotonic => return,
                Some((monotonic, _)) => sleep_until(monotonic).await,
            }
        }
    }

    fn tenure(&self) -> MutexGuard<'_, Tenure> {
        self.tenure.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("name", &self.name).finish_non_exhaustive()
    }
}
