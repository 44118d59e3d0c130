//! What the operator remembers about one member, from its probes and actions.

use std::time::Duration;

use crate::{
    backoff::Backoff,
    etcd::{MemberStatus, Probe},
    facts::crash_loop::CrashLoop,
    guard::{Change, GRANT_TTL},
    history::History,
    ids::{MemberId, Uid},
    links::{PeerMetrics, Peers},
    lost_node::{is_on_lost_node, is_stranded},
    nodes::NodeView,
    observed::ObservedMember,
    situation::{DryRun, FailedPods, LastUp, MemberFacts, MemberSituation},
    time::Time,
    topics::resources::metadata_drift::DriftRepairs,
    view::{JoinInstruction, PodFailure, PodView},
};

/// The delay before a refused PVC expansion is retried. A user may have edited the StorageClass meanwhile.
const GROW_AGAIN: Duration = Duration::from_secs(60);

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

/// A member's progress in one Pod: how far Kubernetes has set it up, and etcd's applied index.
type Progress = (usize, u64);

#[derive(Debug, Clone, Default)]
pub(super) struct MemberMemory {
    /// The last probe, and the Pod that was probed.
    probed: Option<(Uid, Probe)>,
    first_reads: FirstReads,
    /// The last reading of the peer connections, and its Pod.
    peers: Option<(Uid, Peers)>,
    pub(super) history: Option<History>,
    serving_since: Option<Time>,
    /// Since when the member's node has seemed to be gone without a break.
    stranded: Option<Time>,
    /// A timer of its own, so that time on a Ready node does not count once the watch of Nodes fails.
    node_lost: Option<Time>,
    last_up: Option<LastUp>,
    restarts: Option<u32>,
    crash_loop: Option<CrashLoop>,
    /// The member's furthest progress in its Pod without serving, and when it got there.
    progress: Option<(Uid, Progress, Time)>,
    /// Whether the member was receiving a raft snapshot when its facts were last built.
    received: bool,
    /// The backoff of the Pods that were created since the member last answered.
    pods: Option<Backoff>,
    failed_pods: FailedPods,
    pub(super) refused: Option<String>,
    /// Since when that has kept the member without a Pod.
    refused_since: Option<Time>,
    /// The generation of the spec that `pods`, `failed_pods` and `refused` are about.
    pod_generation: Option<u64>,
    /// Whether they are about a waiting member. Its Pod may have an init container that the next Pod lacks.
    waiting: bool,
    /// The error of a write that keeps failing. Only reported: no decision may depend on it.
    pub(super) failing_write: Option<String>,
    /// The API server's error for the PVC expansion, and its time.
    pub(super) cannot_grow: Option<(String, Time)>,
    /// Whether the guard has confirmed that etcd does not list the member, and that no call in flight could add it again.
    removed: bool,
    /// The Pod whose restart the guard granted, and when.
    granted: Option<(Uid, Time)>,
    /// The last dry run, with the Pod that ran and the generation of the spec.
    pub(super) dry_run: Option<(Uid, u64, DryRun)>,
    pub(super) drift_repairs: DriftRepairs,
}

impl MemberMemory {
    /// The member's facts, given its observed state. Silence during a defragmentation counts as unknown.
    pub(super) fn facts(
        &mut self,
        observed: &ObservedMember,
        node: Option<&NodeView>,
        defragmenting: bool,
        receiving: bool,
        now: Time,
    ) -> MemberFacts {
        let generation = observed.member.pod_generation;
        let is_admitted = self.waiting && !observed.member.waiting;
        let edited = generation.max(observed.member.metadata_generation);
        if is_admitted || self.pod_generation.is_some_and(|before| before < edited) {
            (self.pods, self.failed_pods, self.refused) = (None, FailedPods::default(), None);
            self.dry_run = None;
        }
        self.waiting = observed.member.waiting;
        self.pod_generation = self.pod_generation.max(Some(edited));
        let pod = observed.pod.present();
        if let Some(pod) = pod {
            // etcd may have crashed and come back between two probes.
            if self.restarts.replace(pod.restarts).is_some_and(|before| before < pod.restarts) {
                self.serving_since = self.serving_since.map(|_| now);
            }
            self.last_up = Some(LastUp::after(self.last_up.as_ref(), pod));
        }
        self.crash_loop = pod.map(|pod| CrashLoop::after(self.crash_loop.take(), pod, now));
        // A probe counts only for the Pod that was probed, and only until that Pod terminates.
        let current = |(uid, _): &&(Uid, Probe)| pod.is_some_and(|pod| pod.uid == *uid && !pod.ended);
        let probe = self.probed.as_ref().filter(current).map(|(_, probe)| probe.clone());
        let probe = probe.filter(|probe| !(defragmenting && probe.is_silent()));
        let probe = probe.map(|probe| self.unless_first_read_failed(probe, observed));
        let applied = probe.as_ref().and_then(Probe::status).map_or(0, |status| status.applied_index);
        let is_awaited = !observed.member.waiting && !probe.as_ref().is_some_and(Probe::serves);
        // A Pod that is set up and waits for the guard is held up by other members.
        let awaits_guard = |pod: &PodView| {
            let is_set_up = pod.ip.is_some() && pod.trouble.is_none();
            is_set_up
                && pod.instruction == Some(JoinInstruction::Wait)
                && observed.member.initial_cluster.is_empty()
        };
        self.progress = pod.filter(|pod| is_awaited && !awaits_guard(pod)).map(|pod| {
            let has_image = matches!(pod.trouble, Some(PodFailure::CannotStart(_)));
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
        self.refused_since =
            (pod.is_none() && self.refused.is_some()).then(|| self.refused_since.unwrap_or(now));
        self.peers.take_if(|(uid, _)| pod.is_none_or(|pod| pod.uid != *uid));
        self.dry_run.take_if(|(uid, of, _)| *of != generation || pod.is_none_or(|pod| pod.uid != *uid));
        let mut facts = MemberFacts {
            dry_run: self.dry_run.as_ref().map(|(_, _, result)| result.clone()),
            peers: self.peers.as_ref().map(|(_, peers)| peers.clone()),
            serving_since: self.serving_since,
            receiving,
            state: Default::default(),
            member: observed.member.clone(),
            pod: observed.pod.clone(),
            pvc: observed.pvc.clone(),
            probe: probe.unwrap_or(Probe::Unknown { since: now }),
            refused: self.refused.clone(),
            cannot_grow: self.cannot_grow.as_ref().map(|(message, _)| message.clone()),
            failed_pods: self.failed_pods,
            stranded: None,
            node_lost: None,
            last_up: self.last_up.clone(),
            crash_loop_at: self.crash_loop.as_ref().and_then(CrashLoop::at),
            no_progress_since: self.progress.as_ref().map(|(_, _, since)| *since).or(self.refused_since),
            defragmenting,
            metadata_drift: observed.metadata_drift.clone(),
        };
        self.node_lost = is_on_lost_node(&facts, node).then(|| self.node_lost.unwrap_or(now));
        self.stranded =
            (is_stranded(&facts) || self.node_lost.is_some()).then(|| self.stranded.unwrap_or(now));
        (facts.stranded, facts.node_lost) = (self.stranded, self.node_lost);
        facts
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

    /// Adds the facts that only the member's own actor acts on.
    pub(super) fn complete(&mut self, s: &mut MemberSituation) {
        s.removed = (self.removed || s.facts.member.waiting) && s.facts.member.deleting.is_some();
        s.granted = self.granted.as_ref().is_some_and(|(uid, at)| {
            s.now.since(*at) < GRANT_TTL && s.facts.pod.present().is_some_and(|pod| pod.uid == *uid)
        });
        s.facts.metadata_drift.retain(|entry| self.drift_repairs.is_due(entry, s.now));
        if s.facts.pvc.present().is_some_and(|pvc| pvc.requested >= s.facts.member.blueprint.size) {
            self.cannot_grow = None;
        }
        // This triggers a retry. The status keeps reporting the error until the API server answers differently.
        if self.cannot_grow.as_ref().is_some_and(|(_, at)| s.now.since(*at) >= GROW_AGAIN) {
            s.facts.cannot_grow = None;
        }
    }

    /// The Status from the last probe.
    pub(super) fn status(&self) -> Option<&MemberStatus> {
        self.probed.as_ref()?.1.status()
    }

    /// Whether the last probe of this Pod had exactly the same result.
    pub(super) fn knows(&self, pod: &Uid, probe: &Probe) -> bool {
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

    pub(super) fn probed(&mut self, pod: Uid, probe: Probe) -> bool {
        if probe.status().is_some() {
            (self.pods, self.failed_pods) = (None, FailedPods::default());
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

    pub(super) fn read_peers(&mut self, pod: Uid, metrics: &PeerMetrics, now: Time) -> bool {
        let before = self.peers.take().filter(|(uid, _)| *uid == pod).map(|(_, peers)| peers);
        let peers = Peers::read(before.as_ref(), metrics, now);
        let changed =
            before.is_none_or(|before| before.differs(&peers) || before.receiving != peers.receiving);
        self.history = metrics.store.map(|store| History::read(self.history, store, now));
        self.peers = Some((pod, peers));
        changed
    }

    /// Whether this member serves, and is sending a raft snapshot to that one.
    pub(super) fn sends_snapshot_to(&self, id: MemberId) -> bool {
        self.serving_since.is_some()
            && self.peers.as_ref().is_some_and(|(_, peers)| peers.receiving.contains(&id))
    }

    pub(super) fn answered(&mut self, change: &Change, now: Time) {
        match change {
            Change::Remove { .. } => self.removed = true,
            Change::Restart { pod_uid, .. } => self.granted = Some((pod_uid.clone(), now)),
            Change::Add { .. }
            | Change::Promote { .. }
            | Change::Update { .. }
            | Change::MoveLeader { .. }
            | Change::Defragment { .. } => {}
        }
    }

    pub(super) fn pod_created(&mut self, now: Time) {
        let backoff = self.pods.get_or_insert_with(Backoff::for_pods);
        let until = now + backoff.failed(now);
        self.failed_pods = FailedPods { pods: backoff.failures(), until };
    }
}
