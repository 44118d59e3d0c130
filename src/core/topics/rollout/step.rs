//! The next step that brings one member to the target, and how urgent it is.

use crate::{
    evidence::volume_drift::{is_to_be_replaced, needs_larger_tmpfs},
    reason::Reason,
    running::{fails, is_out, is_stuck},
    situation::{ClusterSituation, MemberFacts},
    topics::rollout::{drift, liveness, volume_expansion},
    view::Presence,
};

/// What a step costs the cluster, least first. Steps are taken in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// No Pod is replaced: the member is dormant, or the user deletes its Pod.
    NoRestart,
    /// The member's restart is permitted and has not begun. It must not bring a spec that is no longer wanted.
    Permitted,
    /// The member is down, has no leader or has not come back, and its old spec may be why.
    Down,
    /// etcd refuses writes, and the member gets a larger quota or a Pod in which it can be defragmented.
    NoSpace,
    /// The member works.
    Routine,
}

/// An update of one member's Pod settings, or a restart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step<'a> {
    pub member: &'a MemberFacts,
    pub reason: Reason,
    pub urgency: Urgency,
}

impl<'a> Step<'a> {
    /// The member's step. None if nothing is due.
    pub(super) fn of(s: &ClusterSituation, m: &'a MemberFacts) -> Option<Self> {
        let step = |reason: Reason, urgency: Urgency| Step { member: m, reason, urgency };
        // A dormant member that is to leave resumes for that, beside members that were created from the target.
        if !must_run(s, m) && !m.member.dormant {
            return None;
        }
        let differs = drift::followed(s).and_then(|target| drift::pod_drift(s, target, m));
        if let Some(reason) =
            differs.filter(|_| !s.cluster.rolls || (m.member.dormant && m.pod == Presence::Absent))
        {
            return Some(step(reason, Urgency::NoRestart));
        }
        // A requested restart would lose data in memory, so it waits until the member can be replaced.
        let restarts = m.member.stays() && !m.member.memory;
        let Some(pod) = m.pod.present() else {
            // The next Pod counts as the requested restart.
            let asked = (restarts && drift::is_restart_requested(s, m))
                .then(|| step(Reason::RestartRequested, Urgency::NoRestart));
            return differs
                .filter(|_| !keeps_its_spec(s, m))
                .map(|reason| step(reason, Urgency::Down))
                .or(asked)
                .filter(|_| m.pod == Presence::Absent);
        };
        let grows =
            || volume_expansion::wants_restart(s, m) && s.cluster.rolls && drift::followed(s).is_some();
        let pending = m.member.permit.as_ref().is_some_and(|permit| !pod.fulfils(permit));
        let due = drift::due(s, m).or_else(|| (!pending && grows()).then_some(Reason::VolumeGrows));
        if !pod.ours || pod.deleting || !must_run(s, m) {
            return None;
        }
        if is_out(s, m) || has_not_come_back(s, m) {
            let due =
                due.filter(|why| (*why != Reason::RestartRequested || restarts) && !keeps_its_spec(s, m));
            return due.or_else(|| has_outgrown_tmpfs(s, m)).map(|reason| step(reason, Urgency::Down));
        }
        if pending {
            return differs.map(|reason| step(reason, Urgency::Permitted));
        }
        let is_full = s.has_alarm("NOSPACE") && s.target().is_some_and(|target| m.quota() < target.quota);
        match due.or_else(|| liveness::wants_restart(s, m).then_some(Reason::Defragmenting))? {
            reason if is_full && drift::changes_spec(reason) && !m.member.memory => {
                Some(step(reason, Urgency::NoSpace))
            }
            _ if s.has_alarm("NOSPACE") && liveness::wants_restart(s, m) => {
                Some(step(Reason::Defragmenting, Urgency::NoSpace))
            }
            reason if s.is_outside_window() && drift::changes_spec(reason) => {
                let defragments = liveness::wants_restart(s, m) && m.member.stays();
                defragments.then(|| step(Reason::Defragmenting, Urgency::Routine))
            }
            reason => m.member.stays().then(|| step(reason, Urgency::Routine)),
        }
    }

    /// Whether the member keeps its spec, even one that differs from the target.
    pub(super) fn only_restarts(&self) -> bool {
        matches!(self.reason, Reason::RestartRequested | Reason::Defragmenting)
    }

    /// Whether the step gives the member's Pod other settings.
    pub(super) fn changes_spec(&self) -> bool {
        drift::changes_spec(self.reason)
    }
}

/// Outside the maintenance window, a member that is down first gets the chance to come back with the spec that it has.
fn keeps_its_spec(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let keeps_failing = match m.pod.present() {
        Some(_) if m.crashes() => is_stuck(s, m) || m.backoff_until.is_some(),
        Some(_) if s.has_quorum() => is_stuck(s, m),
        _ => fails(s, m),
    };
    s.is_outside_window() && m.member.permit.is_none() && !keeps_failing
}

/// A leaving member must run until etcd has removed it, which may need its own vote.
pub(super) fn must_run(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let listed = || s.list.list().is_none() || s.is_listed(m);
    m.member.stays() || (listed() && !s.is_left_behind(&m.member.name) && !m.member.memory)
}

/// Whether the member runs, but a restart or a rejected certificate has left it unable to serve. It may know the leader or be
/// Ready, so the guard judges its next restart.
fn has_not_come_back(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_rejected = s.cluster.recorded.rejected.iter().any(|rejected| rejected.member == m.member.name);
    (m.member.permit.is_some() || is_rejected) && !m.member.memory && is_stuck(s, m)
}

/// A full tmpfs may be why the member is down, and a replacement with a successor would need all members to serve.
fn has_outgrown_tmpfs(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let grows = s.cluster.rolls && is_to_be_replaced(s, m) && needs_larger_tmpfs(m, s.target()?);
    grows.then_some(Reason::StorageChanged)
}
