//! What a member's actor has learned from its probes and actions.

use std::time::Duration;

use crate::{
    backoff::Backoff,
    etcd::{MemberStatus, Probe},
    ids::{MemberId, Uid},
    links::{PeerMetrics, Peers},
    observed::ObservedMember,
    situation::{DryRun, FailedPods, RecoveryRole},
    time::Time,
    view::{MemberView, PodView},
};

/// How long the first linearizable reads of this process may fail before that counts against a member that seems well. If
/// its reads really hang, its Pod turns unready sooner.
const FIRST_READS: Duration = Duration::from_secs(30);

/// The first linearizable reads through a member. An operator that has just started is busy, so Status may just meet a
/// probe's deadline while the read misses it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum FirstReads {
    #[default]
    NoAnswer,
    FailingSince(Time),
    Over,
}

/// What one member's actor knows. Only that actor changes it, and it reports a copy to the supervisor.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MemberMemory {
    /// The last probe, and the Pod that was probed.
    probed: Option<(Uid, Probe)>,
    /// The number of signals when that probe began.
    pub(super) signals_at_probe: u64,
    first_reads: FirstReads,
    pub(super) serving_since: Option<Time>,
    /// The last reading of the peer connections, and its Pod.
    peers: Option<(Uid, Peers)>,
    /// The revision of the member's last compaction, or 0.
    pub(super) compacted: u64,
    /// Bytes of its database file when it last answered.
    pub(super) file: Option<u64>,
    pub(super) attempts: Attempts,
    /// See [`crate::situation::MemberFacts::role`].
    pub(super) role: Option<RecoveryRole>,
    /// The last time at which a create of its Pod with an unknown outcome may have been sent.
    pub(super) pod_in_doubt_since: Option<Time>,
    /// The error of a write that keeps failing. Only reported: no decision may depend on it.
    pub(super) failing_write: Option<String>,
    /// The API server's error for the PVC expansion, and its time.
    pub(super) cannot_grow: Option<(String, Time)>,
}

/// The attempts to give the member a Pod with one spec.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Attempts {
    /// The generation of that spec, and whether the member was waiting. A waiting Pod may have an init container that the next
    /// Pod lacks.
    spec: Option<(u64, bool)>,
    /// The backoff of the Pods that were created since the member last answered.
    pods: Option<Backoff>,
    pub failed_pods: FailedPods,
    pub refused: Option<String>,
    /// The last dry run, with the Pod that ran and the generation of the spec.
    pub dry_run: Option<(Uid, u64, DryRun)>,
}

fn spec(member: &MemberView) -> (u64, bool) {
    (member.pod_generation.max(member.metadata_generation), member.waiting)
}

impl Attempts {
    /// Whether the member has been edited or admitted since.
    pub(super) fn are_outdated(&self, member: &MemberView) -> bool {
        let (generation, is_waiting) = spec(member);
        self.spec.is_some_and(|(before, was_waiting)| before < generation || (was_waiting && !is_waiting))
    }

    fn end_pod_backoff(&mut self) {
        (self.pods, self.failed_pods) = (None, FailedPods::default());
    }

    /// The last dry run, if it is about the present Pod and spec.
    pub(super) fn dry_run(&self, member: &MemberView, pod: Option<&PodView>) -> Option<&DryRun> {
        let (beside, generation, result) = self.dry_run.as_ref()?;
        (*beside == pod?.uid && *generation == member.pod_generation).then_some(result)
    }
}

impl MemberMemory {
    /// Drops what no longer applies. Returns whether the member has been edited or admitted.
    pub fn observe(&mut self, member: &MemberView, pod: Option<&PodView>) -> bool {
        let (is_new, (generation, is_waiting)) = (self.attempts.are_outdated(member), spec(member));
        let generation = self.attempts.spec.map_or(generation, |(before, _)| before.max(generation));
        if is_new {
            self.attempts = Attempts::default();
        }
        self.attempts.spec = Some((generation, is_waiting));
        if self.attempts.dry_run(member, pod).is_none() {
            self.attempts.dry_run = None;
        }
        // A recovery Pod answers no probe.
        if pod.is_some_and(|pod| pod.has_rewritten) {
            self.attempts.end_pod_backoff();
        }
        is_new
    }

    /// Records the role by which the actor decides from now on. Returns whether it is another.
    pub(crate) fn set_role(&mut self, role: Option<RecoveryRole>) -> bool {
        std::mem::replace(&mut self.role, role) != role
    }

    /// Records that the create of a Pod may have been sent by now, and its outcome is not known.
    pub(crate) fn doubt_pod(&mut self, now: Time) {
        self.pod_in_doubt_since = Some(now);
    }

    /// Records that the member's actor has ended. Unless it was fenced, it may have had a create in flight. That of a waiting member
    /// does no harm, because the member has no data.
    pub fn actor_ended(&mut self, now: Time) {
        let is_waiting = self.attempts.spec.is_some_and(|(_, is_waiting)| is_waiting);
        if !is_waiting && !self.role.is_some_and(RecoveryRole::is_fenced) {
            self.doubt_pod(now);
        }
    }

    /// Records that a Pod was created.
    pub(crate) fn pod_created(&mut self, now: Time) {
        let backoff = self.attempts.pods.get_or_insert_with(Backoff::for_pods);
        let until = now + backoff.failed(now);
        self.attempts.failed_pods = FailedPods { pods: backoff.failures(), until };
    }

    /// Records the result of a dry run that was made beside this Pod, with this generation of the member's spec.
    pub(crate) fn dry_run_ended(&mut self, pod: Uid, generation: u64, result: DryRun) {
        let last = &mut self.attempts.dry_run;
        let same = last.take().filter(|(_, _, last)| last.refusal.is_some() == result.refusal.is_some());
        let since = same.map_or(result.since, |(_, _, last)| last.since);
        *last = Some((pod, generation, DryRun { since, ..result }));
    }

    /// Drops the refusal of a dry run that the member no longer repeats. Returns whether it had one.
    pub(crate) fn expire_dry_run(&mut self, now: Time) -> bool {
        self.attempts
            .dry_run
            .take_if(|(_, _, last)| last.refusal.is_some() && !last.is_repeated(now))
            .is_some()
    }

    /// Records the API server's error while it keeps refusing an object of the member, and any other lasting failure of a write,
    /// which is only reported. Returns whether either changed.
    pub fn set_refusals(&mut self, refused: Option<&str>, failing_write: Option<String>) -> bool {
        let changed = self.attempts.refused.as_deref() != refused || self.failing_write != failing_write;
        (self.attempts.refused, self.failing_write) = (refused.map(str::to_owned), failing_write);
        changed
    }

    /// Records the API server's error for the expansion of the PVC, or None if that is over.
    pub fn growth_refused(&mut self, message: Option<String>, now: Time) {
        self.cannot_grow = message.map(|message| (message, now));
    }

    /// Whether the expansion of the PVC was refused, and is therefore retried.
    pub(crate) fn retries_growth(&self) -> bool {
        self.cannot_grow.is_some()
    }

    /// Records that the last probe began after so many [signals](super::ClusterMemory::signals).
    pub fn probed_after(&mut self, signals: u64) {
        self.signals_at_probe = signals;
    }

    /// The last probe of this Pod.
    pub(super) fn probe(&self, pod: &Uid, observed: &ObservedMember) -> Option<Probe> {
        let (_, probe) = self.probed.as_ref().filter(|(probed, _)| probed == pod)?;
        Some(self.unless_first_read_failed(probe.clone(), observed))
    }

    /// The last reading of the peer connections in the present Pod.
    pub(super) fn peers(&self, observed: &ObservedMember) -> Option<&Peers> {
        let (pod, peers) = self.peers.as_ref()?;
        (*pod == observed.pod.present()?.uid).then_some(peers)
    }

    /// Whether this member serves, and is sending a raft snapshot to that one.
    pub(super) fn sends_snapshot_to(&self, id: MemberId, observed: &ObservedMember) -> bool {
        self.serving_since.is_some()
            && self.peers(observed).is_some_and(|peers| peers.receiving.contains(&id))
    }

    /// The probe, or unknown if only a first read speaks against the member: see [`FirstReads`].
    fn unless_first_read_failed(&self, probe: Probe, observed: &ObservedMember) -> Probe {
        let FirstReads::FailingSince(since) = self.first_reads else { return probe };
        let recorded = &observed.member.recorded;
        let was_well = recorded.ready && observed.pod.present().is_some_and(|pod| pod.ready);
        let seems_well = probe.status().is_some_and(|status| {
            status.leader.is_some()
                && status.errors.is_empty()
                && recorded.member_id == Some(status.member_id)
        });
        if was_well && seems_well { Probe::Unknown { since } } else { probe }
    }

    /// The Status from the last probe.
    pub(super) fn status(&self) -> Option<&MemberStatus> {
        self.probed.as_ref()?.1.status()
    }

    /// Whether the last probe of this Pod had exactly the same result.
    fn knows(&self, pod: &Uid, probe: &Probe) -> bool {
        let same = |before: &Probe| match (before, probe) {
            (
                Probe::Answered { status: a, linearizable: la, .. },
                Probe::Answered { status: b, linearizable: lb, .. },
            ) => a == b && la == lb,
            (Probe::Silent { .. }, Probe::Silent { .. }) => true,
            _ => false,
        };
        // The time of each such probe matters.
        let failing = matches!(self.first_reads, FirstReads::FailingSince(_));
        !failing && self.probed.as_ref().is_some_and(|(uid, before)| uid == pod && same(before))
    }

    /// Records a probe of the member in this Pod. Returns whether it differs in a way that matters for decisions.
    pub fn probed(&mut self, pod: Uid, probe: Probe) -> bool {
        if self.knows(&pod, &probe) {
            return false;
        }
        if let Some(status) = probe.status() {
            self.file = Some(status.db_size);
            self.attempts.end_pod_backoff();
        }
        let was_failing = matches!(self.first_reads, FirstReads::FailingSince(_));
        self.first_reads = match (self.first_reads, &probe) {
            _ if probe.serves() => FirstReads::Over,
            (FirstReads::NoAnswer, Probe::Answered { at, .. }) => FirstReads::FailingSince(*at),
            (FirstReads::FailingSince(since), Probe::Answered { at, .. })
                if at.since(since) >= FIRST_READS =>
            {
                FirstReads::Over
            }
            (unchanged, _) => unchanged,
        };
        let before = self.probed.take().filter(|(uid, _)| *uid == pod).map(|(_, probe)| probe);
        let changed =
            before.as_ref().map_or(!matches!(probe, Probe::Unknown { .. }), |before| before.differs(&probe));
        let served = self.serving_since.filter(|_| before.as_ref().is_some_and(Probe::serves));
        self.serving_since = match &probe {
            Probe::Answered { at, linearizable: true, .. } => served.or(Some(*at)),
            _ => None,
        };
        let probe = before.map_or(probe.clone(), |before| probe.after(&before));
        self.probed = Some((pod, probe));
        changed || (was_failing && self.first_reads == FirstReads::Over)
    }

    /// Records the metrics of the member in this Pod. Returns whether a link or a transfer has changed.
    pub fn read_peers(&mut self, pod: Uid, metrics: &PeerMetrics, now: Time) -> bool {
        let before = self.peers.take().filter(|(uid, _)| *uid == pod).map(|(_, peers)| peers);
        let peers = Peers::read(before.as_ref(), metrics, now);
        let changed =
            before.is_none_or(|before| before.differs(&peers) || before.receiving != peers.receiving);
        self.compacted = metrics.compacted;
        self.peers = Some((pod, peers));
        changed
    }
}
