//! When the kubelet starts a crashed container again.

use std::time::Duration;

use crate::{ids::Uid, time::Time, view::PodView};

/// The kubelet's defaults: its first and longest delays, and the time without a crash after which it starts over.
const FIRST_DELAY: Duration = Duration::from_secs(10);
const MAX_DELAY: Duration = Duration::from_secs(300);
const RESET_AFTER: Duration = Duration::from_secs(600);

/// The recent restarts in one Pod. The Pod's own count never falls, so it does not give the backoff.
#[derive(Debug, Clone)]
pub(crate) struct CrashLoop {
    pod: Uid,
    /// The restart count, and whether the container waited for a restart, when last observed.
    observed: (u32, bool),
    /// When that last changed.
    changed: Option<Time>,
    recent: u32,
    /// The last backoff that was observed. It makes up for restarts from before this process.
    waited: Duration,
}

impl CrashLoop {
    /// The state after observing `pod`.
    pub(crate) fn after(before: Option<Self>, pod: &PodView, now: Time) -> Self {
        let observed = (pod.restarts, pod.trouble.is_some() && !pod.running);
        match before.filter(|before| before.pod == pod.uid) {
            Some(before) if before.observed == observed => before,
            Some(before) => {
                let lasted = before.changed.map_or(Duration::ZERO, |at| now.since(at));
                let (recent, waited) = match before.observed {
                    _ if lasted >= RESET_AFTER => (0, Duration::ZERO),
                    (1.., true) => (before.recent, lasted),
                    _ => (before.recent, before.waited),
                };
                let recent = recent.saturating_add(pod.restarts.saturating_sub(before.observed.0));
                Self { observed, changed: Some(now), recent, waited, ..before }
            }
            None => {
                let recent = if pod.trouble.is_some() { pod.restarts } else { 0 };
                Self { pod: pod.uid.clone(), observed, changed: None, recent, waited: Duration::ZERO }
            }
        }
    }

    /// The end of the backoff. None if there is none, or if the crash was not observed.
    pub(crate) fn until(&self) -> Option<Time> {
        let delay = FIRST_DELAY.saturating_mul(2_u32.saturating_pow(self.recent.checked_sub(1)?));
        self.changed.filter(|_| self.observed.1).map(|at| at + delay.max(self.waited).min(MAX_DELAY))
    }
}
