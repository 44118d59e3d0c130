//! The next step that brings one member to the target, and how urgent it is.

use std::time::Duration;

use crate::{
    disk,
    evidence::volume_drift::{is_to_be_replaced, needs_larger_tmpfs},
    health::fallback,
    reason::Reason,
    running::is_out,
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
    /// The member works, but etcd refuses writes. The step may be the cure.
    NoSpace,
    /// The member works.
    Routine,
}

/// An update of one member's Pod settings, or a restart.
#[derive(Debug, Clone)]
pub(super) struct Step<'a> {
    pub member: &'a MemberFacts,
    pub reason: Reason,
    pub urgency: Urgency,
}

impl<'a> Step<'a> {
    /// The member's step. None if nothing is due.
    pub(super) fn of(s: &ClusterSituation, m: &'a MemberFacts) -> Option<Self> {
        // A dormant member that is to leave resumes for that, beside members that were created from the target.
        if !must_run(s, m) && !m.member.dormant {
            return None;
        }
        let step = |reason: Reason, urgency: Urgency| Step { member: m, reason, urgency };
        let keeps = |reason: Reason| drift::changes_spec(reason) && !m.has_failed() && keeps_its_spec(s, m);
        let differs = s.followed().and_then(|target| drift::to_update(s, target, m));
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
                .filter(|reason| !keeps(*reason))
                .map(|reason| step(reason, Urgency::Down))
                .or(asked)
                .filter(|_| m.pod == Presence::Absent);
        };
        let grows = || volume_expansion::wants_restart(s, m) && s.cluster.rolls && s.followed().is_some();
        let pending = m.member.permit.as_ref().is_some_and(|permit| !pod.fulfils(permit));
        let due = drift::due(s, m).or_else(|| (!pending && grows()).then_some(Reason::VolumeGrows));
        if !pod.ours || pod.deleting || !must_run(s, m) {
            return None;
        }
        if is_out(m) || has_not_come_back(s, m) {
            let due = due.filter(|why| (*why != Reason::RestartRequested || restarts) && !keeps(*why));
            return due.or_else(|| has_outgrown_tmpfs(s, m)).map(|reason| step(reason, Urgency::Down));
        }
        if pending {
            return differs.map(|reason| step(reason, Urgency::Permitted));
        }
        match due.or_else(|| liveness::wants_restart(s, m).then_some(Reason::Defragmenting))? {
            reason if may_end_nospace(s, m) => Some(step(reason, Urgency::NoSpace)),
            reason if s.is_outside_window() && drift::changes_spec(reason) && !m.has_failed() => {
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

/// Whether a member that is down and has not failed gets the chance to come back with the spec that it has: the target has failed
/// before, or waits for the window.
fn keeps_its_spec(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let has_certificates =
        s.target().is_some_and(|target| !drift::certificates_differ(s, &m.member.blueprint.tls, &target.tls));
    let is_retry = has_certificates && fallback(s).is_some_and(|good| good.retry.is_some());
    // An edit during an outage may be its cure. Each edit sets the deadline.
    let edited_since = |since| {
        Some(since + Duration::from_secs(s.cluster.progress_deadline_seconds))
            <= s.cluster.recorded.progress_deadline
    };
    let may_cure = !s.takes_writes() && m.no_progress_since.is_some_and(edited_since);
    is_retry || (s.is_outside_window() && m.member.permit.is_none() && !may_cure)
}

/// Whether the alarm may last unless this member restarts. It need not while a defragmentation of the others can end it.
fn may_end_nospace(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let needs_it = m.probe.status().is_some_and(|status| status.db_size_in_use > disk::room(m.quota()))
        || s.to_defragment.first() == Some(&m.member.name)
        || s.target().is_some_and(|target| m.quota() < target.quota);
    s.has_alarm("NOSPACE") && !m.member.memory && needs_it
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
    (m.member.permit.is_some() || is_rejected) && !m.member.memory && m.is_stalled()
}

/// A full tmpfs may be why the member is down, and a replacement with a successor would need all members to serve.
fn has_outgrown_tmpfs(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let grows = s.cluster.rolls && is_to_be_replaced(s, m) && needs_larger_tmpfs(m, s.target()?);
    grows.then_some(Reason::StorageChanged)
}
