//! Fewer reconciles and probes while nothing changes.

use std::time::Duration;

/// Longest interval between reconciles of an object that is not settled.
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// From when work that repeats at this interval counts as due. Jitter makes a timer up to 20% early, and the rest is a margin.
pub fn earliest(interval: Duration) -> Duration {
    interval.mul_f64(0.75)
}

/// How long an object has waited without a change.
#[derive(Debug, Clone, Default)]
pub struct Pace {
    unchanged_reconciles: u32,
}

impl Pace {
    /// Something changed, so go back to short intervals.
    pub fn changed(&mut self) {
        self.unchanged_reconciles = 0;
    }

    /// `again`, doubled after every four reconciles without a change, up to ten seconds. A Pod that stays down for an hour
    /// must not be checked three times a second.
    pub fn stretched(&mut self, again: Duration) -> Duration {
        let stretched = again.saturating_mul(1 << (self.unchanged_reconciles / 4).min(6));
        self.unchanged_reconciles = self.unchanged_reconciles.saturating_add(1);
        stretched.min(MAX_INTERVAL.max(again))
    }

    /// The current probe interval for a member that is not serving.
    pub fn probe_interval(&self) -> Duration {
        Duration::from_millis(250)
            .saturating_mul(1 << (self.unchanged_reconciles / 4).min(6))
            .min(MAX_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconciles_without_a_change_come_less_and_less_often() {
        let mut pace = Pace::default();
        let short = Duration::from_millis(300);
        let waits: Vec<Duration> = (0..40).map(|_| pace.stretched(short)).collect();
        assert_eq!(waits[0], short);
        assert!(waits.windows(2).all(|w| w[0] <= w[1]));
        assert_eq!(waits[39], MAX_INTERVAL);
        pace.changed();
        assert_eq!(pace.stretched(short), short);
    }

    #[test]
    fn a_long_delay_is_not_shortened() {
        assert_eq!(Pace::default().stretched(Duration::from_secs(15)), Duration::from_secs(15));
    }
}
