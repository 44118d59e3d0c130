//! How long a cluster that replaces a lost member counts against the fleet's limit on replacements.
//!
//! The limit protects disks and networks from too many data copies at once. So a cluster counts while a new member copies
//! data, and for a short time before. A cluster whose new member gets no node or no image copies nothing, and blocks no
//! other cluster.

use std::time::Duration;

use crate::{
    lost::lost,
    running::has_ended,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
};

/// Time allowed from the first step of a replacement to the start of the new Pod. It usually takes about 15 s: etcd makes
/// the operator wait 5 s twice, and the rest is scheduling and the image pull.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A copy that takes longer stops counting. It may never finish, and other clusters can be repaired meanwhile.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The lost member is leaving, or the new member has not started yet.
    Starting,
    /// The new member cannot start without a user's help.
    Stuck,
    /// The new member runs and is not a voter yet.
    Copying,
    /// There are as many voters as wanted, and none of them is lost.
    Done,
}

/// The replacements in one cluster, from the first until the cluster has all its voters again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplacementProgress {
    begun: Time,
    /// When the first copy began. A recreated Pod does not reset it, so no cluster can hold its slot for ever by deleting
    /// Pods.
    copied: Option<Time>,
    phase: Phase,
}

impl ReplacementProgress {
    /// A replacement that begins now.
    pub fn new(now: Time) -> Self {
        Self { begun: now, copied: None, phase: Phase::Starting }
    }

    /// Updates the phase from the cluster's current state.
    pub fn observe(&mut self, s: &ClusterSituation) {
        // Only etcd's list shows which members vote and which are lost.
        if s.list.list().is_none() {
            return;
        }
        self.phase = phase(s);
        if self.phase == Phase::Copying {
            self.copied.get_or_insert(s.now);
        }
    }

    /// How much longer the cluster counts against the limit. None if it does not count.
    pub fn counts_for(&self, now: Time) -> Option<Duration> {
        let until = match self.phase {
            Phase::Starting => self.begun + START_TIMEOUT,
            Phase::Copying => self.copied.unwrap_or(self.begun) + COPY_TIMEOUT,
            Phase::Stuck | Phase::Done => return None,
        };
        (now < until).then(|| until.since(now))
    }

    /// Whether the cluster has all its voters again. The next lost member starts a new replacement.
    pub fn is_over(&self) -> bool {
        self.phase == Phase::Done
    }
}

fn phase(s: &ClusterSituation) -> Phase {
    let joining = || s.staying().filter(|m| !s.is_voter(m));
    if joining().any(runs) {
        return Phase::Copying;
    }
    if joining().any(|m| m.refused.is_some() || m.pod.present().is_some_and(|pod| pod.trouble.is_some())) {
        return Phase::Stuck;
    }
    let voters = s.staying().filter(|m| s.is_voter(m) && lost(s, m).is_none()).count();
    let whole = joining().next().is_none() && s.wanted().is_some_and(|wanted| voters >= wanted);
    if whole { Phase::Done } else { Phase::Starting }
}

fn runs(m: &MemberFacts) -> bool {
    let pod = m.pod.present();
    pod.is_some_and(|pod| !has_ended(pod) && !pod.deleting && pod.trouble.is_none())
}
