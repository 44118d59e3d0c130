//! Which databases must be measured again before a quota falls. Clients can multiply the data between two heartbeats.

use crate::{
    endpoint::endpoint,
    ids::Uid,
    observed::ObservedCluster,
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::budget,
};

#[derive(Debug, Clone, Default)]
pub(super) struct Sizes {
    /// The highest generation of the spec so far. A live read may be ahead of the cache.
    generation: u64,
    /// The lower quota that is due.
    quota: Option<u64>,
    /// The signal that asked for the sizes.
    signal: u64,
    /// The members that it asked.
    asked: Vec<Uid>,
    /// How often the sizes have become outdated. Each time is a signal.
    pub signals: u64,
}

impl Sizes {
    /// Gives a signal if the sizes have just become outdated. `signals` is the number of all signals so far.
    pub(super) fn expire(&mut self, s: &ClusterSituation, signals: u64) {
        let quota = budget::falls_to(s).filter(|_| !s.is_outside_window());
        let expired = s.cluster.generation > self.generation || (quota.is_some() && quota != self.quota);
        (self.generation, self.quota) = (self.generation.max(s.cluster.generation), quota);
        if expired {
            (self.signal, self.signals) = (signals + 1, self.signals + 1);
            self.asked = s.members.iter().map(|m| m.member.uid.clone()).collect();
        }
    }

    /// Whether a newer probe of this member is awaited than one that began after so many signals.
    pub(super) fn awaits(&self, member: &Uid, signals: u64) -> bool {
        signals < self.signal && self.asked.contains(member)
    }

    /// See [`ClusterSituation::sizes_outdated`]. Nothing waits for a member that is silent or cannot be probed.
    pub(super) fn are_outdated(
        &self,
        s: &ClusterSituation,
        observed: &ObservedCluster,
        probed_after: impl Fn(&Uid) -> u64,
    ) -> bool {
        let is_probed = |m: &MemberFacts| {
            observed.members.iter().any(|o| o.member.uid == m.member.uid && endpoint(o, None).is_some())
        };
        s.members.iter().any(|m| {
            self.awaits(&m.member.uid, probed_after(&m.member.uid))
                && m.probe.status().is_some()
                && is_probed(m)
        })
    }
}
