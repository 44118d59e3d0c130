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
    /// The members without a probe that began after that signal.
    outdated: Vec<Uid>,
}

impl Sizes {
    /// Returns whether the sizes have just become outdated. The caller must then give `next_signal`.
    pub(super) fn expire(&mut self, s: &ClusterSituation, next_signal: u64) -> bool {
        let quota = budget::falls_to(s).filter(|_| !s.is_outside_window());
        let expired = s.cluster.generation > self.generation || (quota.is_some() && quota != self.quota);
        (self.generation, self.quota) = (self.generation.max(s.cluster.generation), quota);
        if expired {
            self.signal = next_signal;
            self.outdated = s.members.iter().map(|m| m.member.uid.clone()).collect();
        }
        expired
    }

    /// Returns whether this probe, which began after so many signals, was awaited.
    pub(super) fn measured(&mut self, member: &Uid, signals: u64) -> bool {
        let at = self.outdated.iter().position(|uid| uid == member).filter(|_| signals >= self.signal);
        at.map(|at| self.outdated.swap_remove(at)).is_some()
    }

    /// See [`ClusterSituation::sizes_outdated`]. Nothing waits for a member that is silent or cannot be probed.
    pub(super) fn are_outdated(&self, s: &ClusterSituation, observed: &ObservedCluster) -> bool {
        let is_probed = |m: &MemberFacts| {
            observed.members.iter().any(|o| o.member.uid == m.member.uid && endpoint(o, None).is_some())
        };
        s.members
            .iter()
            .any(|m| self.outdated.contains(&m.member.uid) && m.probe.status().is_some() && is_probed(m))
    }
}
