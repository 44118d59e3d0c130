//! Tracks whether this process owns a shard, and for how much longer.

use std::{
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use etcd_operator_core::time::timeouts;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::slow_writes::{SLACK, SlowWrites};
use crate::util::lock;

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
    slow_writes: Arc<Mutex<SlowWrites>>,
}

/// The timeout of one write, which the Lease outlasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteTimeout {
    Usual,
    /// [`timeouts::SLOW_WRITE`]. The write may land until this time.
    Long(Instant),
}

impl Ownership {
    /// Always valid: for `--leader-elect=false` and for tests. The caller must ensure that there is no second process.
    pub fn without_lease() -> Self {
        Self { tenure: None, released: None, slow_writes: Arc::default() }
    }

    /// Assumes that a previous process has just sent a slow write. Only a Lease would tell.
    #[must_use]
    pub fn after_unknown_process(self) -> Self {
        lock(&self.slow_writes).begin();
        self
    }

    /// The timeout for a write that is sent now. None if the Lease may expire before even the usual one.
    pub(crate) fn begin_write(&self) -> Option<WriteTimeout> {
        // Under this lock, so that no renewal shortens the Lease meanwhile, and no release overlooks the write.
        let mut slow_writes = lock(&self.slow_writes);
        if slow_writes.are_expected() && self.valid_for(timeouts::SLOW_WRITE + SLACK) {
            return Some(WriteTimeout::Long(slow_writes.begin()));
        }
        self.valid_for(timeouts::API_CALL + SLACK).then_some(WriteTimeout::Usual)
    }

    /// Records that the outcome of a write is known.
    pub(crate) fn end_write(&self, timeout: WriteTimeout) {
        if let WriteTimeout::Long(until) = timeout {
            lock(&self.slow_writes).end(until);
        }
    }

    /// Records that a write is slow. The next renewal extends the Lease, and writes then get the long timeout.
    pub(crate) fn expect_slow_writes(&self) {
        lock(&self.slow_writes).expect();
    }

    /// Whether a write with the long timeout may be sent, or may still land.
    pub fn has_slow_writes(&self) -> bool {
        lock(&self.slow_writes).are_possible()
    }

    /// The time until which a write with the long timeout may still land. None if there is no such write.
    pub(crate) fn writes_in_doubt_until(&self) -> Option<Instant> {
        lock(&self.slow_writes).in_doubt_until()
    }

    /// Ownership of one shard, which can end while the tenure continues.
    pub(crate) fn for_shard(&self) -> Self {
        Self { released: Some(Arc::default()), ..self.clone() }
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
    /// Locked before `tenure`.
    slow_writes: Arc<Mutex<SlowWrites>>,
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
        Self {
            name,
            wall,
            tenure: Mutex::new(Tenure { term: 0, until: None }),
            state,
            slow_writes: Arc::default(),
        }
    }

    pub(crate) fn wall(&self) -> SystemTime {
        (self.wall)()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<LeaseState> {
        self.state.subscribe()
    }

    pub(crate) fn current(self: &Arc<Self>) -> Option<Ownership> {
        let tenure = self.tenure();
        let slow_writes = self.slow_writes.clone();
        tenure.until.map(|_| Ownership {
            tenure: Some((self.clone(), tenure.term)),
            released: None,
            slow_writes,
        })
    }

    /// The tenure that a renewal is to get, which began at these times. `choose` is told whether writes are slow. The renewal may land
    /// without an answer, so a tenure that would outlast it is shortened now.
    pub(crate) fn next_tenure(
        &self,
        started: Instant,
        wall: SystemTime,
        choose: impl FnOnce(bool) -> Duration,
    ) -> Duration {
        let slow_writes = lock(&self.slow_writes);
        let time = choose(slow_writes.are_possible());
        if let Some(until) = &mut self.tenure().until {
            *until = (until.0.min(started + time), until.1.min(wall + time));
        }
        time
    }

    /// Whether a write with the long timeout may still land.
    pub(crate) fn has_writes_in_doubt(&self) -> bool {
        lock(&self.slow_writes).in_doubt_until().is_some()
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
