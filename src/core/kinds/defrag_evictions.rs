//! Has the PDB allow no eviction before a defragmentation begins.
//!
//! The guard judges by probes that are a moment old. A drain that evicts a voter in that moment would stop writes, because the
//! member that is defragmented does not vote.

use std::time::Duration;

use super::defrag::{DefragAction, DefragDecision};
use crate::{situation::ClusterSituation, time::Time, topics::resources::pdb};

/// How long the PDB stays closed without a defragmentation to ask for. None is asked for while the PDB is being written.
const HOLD: Duration = Duration::from_secs(5);

/// Until when evictions are to wait.
#[derive(Debug, Clone, Default)]
pub struct Evictions {
    since: Time,
    until: Time,
}

impl Evictions {
    /// Follows the decision. Returns how long its action has to wait for a PDB that is still open.
    pub fn follow(&mut self, s: &ClusterSituation, next: &DefragDecision) -> Duration {
        // With a voter down, the guard refuses anyway. Under NOSPACE there is no write to lose.
        let is_asked = matches!(next.action, Some(DefragAction::Defragment { .. }));
        if !(is_asked && s.takes_writes() && s.voters().all(|m| m.probe.serves())) {
            return Duration::ZERO;
        }
        if self.until <= s.now {
            self.since = s.now;
        }
        self.until = s.now + HOLD;
        // A PDB that cannot be written must not let the database fill up.
        if pdb::is_open(s) { (self.since + pdb::REPORT_AFTER).since(s.now) } else { Duration::ZERO }
    }

    /// How much longer the PDB is to stay closed. None if it may open.
    pub fn closed_for(&self, now: Time) -> Option<Duration> {
        (now < self.until).then(|| self.until.since(now))
    }

    /// The defragmentation has ended.
    pub fn open(&mut self) {
        self.until = Time(0);
    }
}
