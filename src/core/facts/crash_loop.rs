//! When a container counts as crash-looping.

use std::time::Duration;

use crate::{ids::Uid, time::Time, view::PodView};

/// The time without a crash after which the kubelet's backoff starts over.
pub(crate) const RESET_AFTER: Duration = Duration::from_secs(600);
/// The kubelet waits this long only after several crashes. That makes up for restarts from before this process.
const LONG_BACKOFF: Duration = Duration::from_secs(60);

/// The recent restarts in one Pod. The Pod's own count never falls, and includes each reboot of its node.
#[derive(Debug, Clone)]
pub(crate) struct CrashLoop {
    pod: Uid,
    /// The restart count, and whether the container waited for a restart, when last observed.
    observed: (u32, bool),
    /// When that last changed.
    changed: Time,
    recent: u32,
}

impl CrashLoop {
    /// The state after observing `pod`.
    pub(crate) fn after(before: Option<Self>, pod: &PodView, now: Time) -> Self {
        let observed = (pod.restarts, pod.crashes() && !pod.running);
        match before.filter(|before| before.pod == pod.uid) {
            Some(before) if before.observed == observed => before,
            Some(before) => {
                let recent = if now.since(before.changed) < RESET_AFTER { before.recent } else { 0 };
                let recent = recent.saturating_add(pod.restarts.saturating_sub(before.observed.0));
                Self { observed, changed: now, recent, ..before }
            }
            None => Self { pod: pod.uid.clone(), observed, changed: now, recent: 0 },
        }
    }

    /// See [`crate::situation::MemberFacts::crash_loop_at`].
    pub(crate) fn at(&self) -> Option<Time> {
        // The kubelet counts a restart when it starts the container, so the third run may still succeed.
        if self.recent > 2 || (self.recent > 1 && self.observed.1) {
            Some(self.changed)
        } else {
            // After a reboot, a container may wait as long for its volume or network.
            (self.observed.1 && self.observed.0 > 2).then(|| self.changed + LONG_BACKOFF)
        }
    }
}
