//! The clock of the actors and controllers, and the random source for jitter. Tests use a seeded clock.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use etcd_operator_core::{cluster::RESYNC_INTERVAL, time::Time};
use rand::{Rng, SeedableRng, rngs::StdRng};

type TimeSource = Arc<dyn Fn() -> Time + Send + Sync>;

fn time(since_epoch: Duration) -> Time {
    Time(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

/// Reads the time in milliseconds since the Unix epoch.
#[derive(Clone)]
pub struct Clock {
    now: TimeSource,
    wall: TimeSource,
    rng: Arc<Mutex<StdRng>>,
}

impl Clock {
    /// The wall clock at process start plus the monotonic time since then, so time does not jump when the system clock is
    /// set.
    pub fn system() -> Self {
        let wall = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { wall: Arc::new(move || time(wall())), ..Self::since(wall(), StdRng::from_os_rng()) }
    }

    /// A clock for tests. It starts at `start` after the epoch and follows tokio's time, which may be paused. `seed` makes
    /// the jitter repeatable.
    pub fn seeded(start: Duration, seed: u64) -> Self {
        Self::since(start, StdRng::seed_from_u64(seed))
    }

    fn since(start: Duration, rng: StdRng) -> Self {
        let since = tokio::time::Instant::now();
        let now: TimeSource = Arc::new(move || time(start + since.elapsed()));
        Self { wall: now.clone(), now, rng: Arc::new(Mutex::new(rng)) }
    }

    /// The same clock as a function, for the crates below this one.
    pub fn as_fn(&self) -> TimeSource {
        self.now.clone()
    }

    /// The wall clock, for cron schedules and retention. They must follow the system clock when it is corrected.
    pub fn wall(&self) -> TimeSource {
        self.wall.clone()
    }

    pub fn now(&self) -> Time {
        (self.now)()
    }

    /// `d` with up to 20% of jitter, so that actors that started together spread out. A long delay ends on a full second,
    /// because waking the process for each actor costs more than the actor's work.
    pub(crate) fn jittered(&self, d: Duration) -> Duration {
        let mut rng = self.rng.lock().unwrap_or_else(PoisonError::into_inner);
        let wait = d.mul_f64(rng.random_range(0.8..1.2));
        if d < RESYNC_INTERVAL {
            return wait;
        }
        let beyond = Duration::from_millis((self.now() + wait).0 % 1_000);
        wait.saturating_sub(beyond).max(d.mul_f64(0.8))
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Clock({:?})", self.now())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_thousand_idle_actors_wake_the_process_once_a_second() {
        let clock = Clock::seeded(Duration::from_secs(100), 1);
        let waits: BTreeSet<_> = (0..1_000).map(|_| clock.jittered(RESYNC_INTERVAL).as_millis()).collect();
        assert_eq!(waits, (24_000..36_000).step_by(1_000).collect());
    }
}
