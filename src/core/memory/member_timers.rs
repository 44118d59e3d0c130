//! For how long a member has been in its present state. These follow from the cached objects and the probes, and advance whenever
//! a situation is built.

use super::{guard::Defragmented, member::MemberMemory, starts::StartsWatch};
use crate::{
    etcd::Probe,
    facts::crash_loop::CrashLoop,
    ids::Uid,
    lost_node::{is_deleted_with_volume, is_on_lost_node, is_stranded},
    nodes::{NodeView, Reach},
    observed::ObservedMember,
    situation::{LastUp, MemberFacts},
    time::Time,
    view::{JoinInstruction, PodFailure, PodView},
};

/// A member's progress in one Pod: how far Kubernetes has set it up, and etcd's applied index.
type Progress = (usize, u64);

#[derive(Debug, Clone, Default)]
pub(super) struct MemberTimers {
    /// Since when the member's node has seemed to be gone without a break.
    stranded: Option<Time>,
    /// A timer of its own, so that time on a Ready node does not count once the watch of Nodes fails.
    node_lost: Option<Time>,
    node_deleted: Option<Time>,
    last_up: Option<LastUp>,
    restarts: Option<u32>,
    /// When that count last rose. etcd may have crashed and come back between two probes.
    restarted: Time,
    crash_loop: Option<CrashLoop>,
    /// The member's furthest progress in its Pod without serving, and when it got there.
    progress: Option<(Uid, Progress, Time)>,
    pub(super) starts: StartsWatch,
    /// Whether the member was receiving a raft snapshot when its facts were last built.
    received: bool,
    /// Since when a refusal has kept the member without a Pod.
    refused_since: Option<Time>,
}

/// What the actors have recorded about one member.
pub(super) struct Observations<'a> {
    pub own: &'a MemberMemory,
    pub node: Option<&'a NodeView>,
    pub reach: Option<&'a Reach>,
    pub defragmenting: bool,
    /// The guard's probe, if that is newer than the member's own.
    pub defragmented: Option<&'a Defragmented>,
    /// Whether another member is sending it a raft snapshot.
    pub receiving: bool,
    /// Whether the cluster took no writes in the last situation.
    pub is_outage: bool,
}

impl Observations<'_> {
    /// The member's probe, and since when it has served. A probe counts only for the Pod that was probed, and only until that Pod
    /// terminates. Silence during a defragmentation counts as unknown.
    fn probe(&self, observed: &ObservedMember) -> (Option<Probe>, Option<Time>) {
        let pod = observed.pod.present().filter(|pod| !pod.ended).map(|pod| &pod.uid);
        let (probe, serving_since) =
            match self.defragmented.filter(|it| Some(&it.pod) == pod).map(|it| &it.probe) {
                Some(probe @ Probe::Answered { at, linearizable: true, .. }) => {
                    (Some(probe.clone()), self.own.serving_since.or(Some(*at)))
                }
                Some(probe) => (Some(probe.clone()), None),
                None => (pod.and_then(|pod| self.own.probe(pod, observed)), self.own.serving_since),
            };
        (probe.filter(|probe| !(self.defragmenting && probe.is_silent())), serving_since)
    }
}

impl MemberTimers {
    /// Advances the timers, and returns the member's facts.
    pub(super) fn facts(
        &mut self,
        observed: &ObservedMember,
        observations: &Observations<'_>,
        now: Time,
    ) -> MemberFacts {
        let (pod, own) = (observed.pod.present(), observations.own);
        if let Some(pod) = pod {
            if self.restarts.replace(pod.restarts).is_some_and(|before| before < pod.restarts) {
                self.restarted = now;
            }
            self.last_up = Some(LastUp::after(self.last_up.as_ref(), pod));
        }
        self.crash_loop = pod.map(|pod| CrashLoop::after(self.crash_loop.take(), pod, now));
        let (probe, serving_since) = observations.probe(observed);
        self.track_progress(observed, probe.as_ref(), observations.receiving, now);
        let stalled_since = self.progress.as_ref().map(|(_, _, since)| *since);
        self.starts.observe(
            observed,
            stalled_since,
            probe.as_ref().is_some_and(Probe::serves),
            observations.is_outage,
            now,
        );
        let attempts = Some(&own.attempts).filter(|attempts| !attempts.are_outdated(&observed.member));
        let refused = attempts.and_then(|attempts| attempts.refused.clone());
        self.refused_since = (pod.is_none() && refused.is_some()).then(|| self.refused_since.unwrap_or(now));
        let mut facts = MemberFacts {
            dry_run: attempts.and_then(|attempts| attempts.dry_run(&observed.member, pod)).cloned(),
            peers: own.peers(observed).cloned(),
            serving_since: serving_since.map(|since| since.max(self.restarted)),
            receiving: observations.receiving,
            state: Default::default(),
            member: observed.member.clone(),
            pod: observed.pod.clone(),
            pvc: observed.pvc.clone(),
            probe: probe.unwrap_or(Probe::Unknown { since: now }),
            refused,
            cannot_grow: own.cannot_grow.as_ref().map(|(message, _)| message.clone()),
            failed_pods: attempts.map(|attempts| attempts.failed_pods).unwrap_or_default(),
            stranded: None,
            node_lost: None,
            node_deleted: None,
            last_up: self.last_up.clone(),
            crash_loop_at: self.crash_loop.as_ref().and_then(CrashLoop::at),
            no_progress_since: stalled_since.or(self.refused_since),
            starts: self.starts.seen.clone(),
            role: own.role,
            defragmenting: observations.defragmenting,
            metadata_drift: observed.metadata_drift.clone(),
        };
        self.node_lost = is_on_lost_node(&facts, observations.node).then(|| self.node_lost.unwrap_or(now));
        self.stranded =
            (is_stranded(&facts) || self.node_lost.is_some()).then(|| self.stranded.unwrap_or(now));
        self.node_deleted = is_deleted_with_volume(&facts, observations.node, observations.reach)
            .then(|| self.node_deleted.unwrap_or(now));
        (facts.stranded, facts.node_lost, facts.node_deleted) =
            (self.stranded, self.node_lost, self.node_deleted);
        facts
    }

    fn track_progress(
        &mut self,
        observed: &ObservedMember,
        probe: Option<&Probe>,
        receiving: bool,
        now: Time,
    ) {
        let applied = probe.and_then(Probe::status).map_or(0, |status| status.applied_index);
        let is_awaited = !observed.member.waiting && !probe.is_some_and(Probe::serves);
        // A Pod that is set up and waits for the guard is held up by other members.
        let awaits_guard = |pod: &PodView| {
            let is_set_up = pod.ip.is_some() && pod.trouble.is_none();
            is_set_up
                && pod.instruction == Some(JoinInstruction::Wait)
                && observed.member.initial_cluster.is_empty()
        };
        self.progress = observed.pod.present().filter(|pod| is_awaited && !awaits_guard(pod)).map(|pod| {
            let has_image =
                matches!(pod.trouble, Some(PodFailure::CannotStart(_) | PodFailure::Misconfigured(_)));
            let stages = [
                pod.node.is_some(),
                pod.ip.is_some(),
                has_image,
                pod.has_run(),
                pod.started || applied > 0,
                pod.deleting,
            ];
            let progress =
                (stages.iter().rposition(|reached| *reached).map_or(0, |stage| stage + 1), applied);
            let same =
                self.progress.take().filter(|(uid, furthest, _)| *uid == pod.uid && progress <= *furthest);
            same.filter(|_| !receiving && !self.received).unwrap_or_else(|| (pod.uid.clone(), progress, now))
        });
        self.received = receiving;
    }
}
