//! The limit on supervisor starts per second, across all clusters of a process.

use std::{
    num::NonZeroU32,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Spreads out the first reconciles of clusters. Each opens a connection to every member. If a whole fleet did that at once,
/// probes of healthy members would time out. Clones share the limit.
#[derive(Debug, Clone)]
pub struct StartRateLimit {
    interval: Duration,
    /// When all reserved starts would be over, if they ran one after the other.
    reserved_until: Arc<Mutex<Instant>>,
    starting: Arc<Semaphore>,
}

/// A cluster's turn to start.
#[derive(Debug)]
pub(crate) struct Admission {
    /// The cluster counts as starting until it drops this.
    pub permit: Option<OwnedSemaphorePermit>,
    /// Whether it had to wait for other clusters.
    pub has_queued: bool,
}

impl StartRateLimit {
    /// How many clusters may wait for their first probes. TLS handshakes can take more CPU time than the rate leaves them.
    const AT_ONCE: usize = 24;

    /// Waits until few enough clusters are starting.
    pub(crate) async fn admit(&self) -> Admission {
        let has_queued = self.starting.available_permits() == 0;
        Admission { permit: self.starting.clone().acquire_owned().await.ok(), has_queued }
    }

    /// The same, behind the clusters that the rate still delays.
    pub(crate) async fn admit_again(&self) -> Admission {
        let last = *self.reserved_until.lock().unwrap_or_else(PoisonError::into_inner);
        tokio::time::sleep_until(last).await;
        self.admit().await
    }

    /// Allows a burst of `per_second` starts, then `per_second` each second.
    pub fn new(per_second: NonZeroU32) -> Self {
        Self {
            interval: Duration::from_secs(1) / per_second.get(),
            reserved_until: Arc::new(Mutex::new(Instant::now())),
            starting: Arc::new(Semaphore::new(Self::AT_ONCE)),
        }
    }

    /// Reserves one start and returns its delay.
    pub(crate) fn reserve(&self) -> Duration {
        let (mut reserved_until, now) =
            (self.reserved_until.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        *reserved_until = now.max(*reserved_until) + self.interval;
        (*reserved_until - now).saturating_sub(Duration::from_secs(1))
    }
}
