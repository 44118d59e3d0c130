//! The only ways to write to a [`ClusterMemory`]: one for each kind of actor. Each reads everything, and writes one part.

use std::{ops::Deref, sync::Arc};

use super::{ClusterMemory, guard::Defragmented, member::MemberPart};
use crate::{
    backoff::BackoffKey,
    etcd::{KvHash, Probe},
    ids::Uid,
    kinds::defrag::DefragQueue,
    links::PeerMetrics,
    login::Login,
    nodes::NodesView,
    observed::{ObservedCluster, ObservedMember},
    situation::{ClusterSituation, DryRun, MemberSituation, ObservedList},
    time::Time,
    topics::resources::metadata_drift::DriftRepairs,
    window::MaintenanceWindow,
};

/// The guard's access.
pub struct GuardWriter<'a>(&'a mut ClusterMemory);

/// The access of one member's actor.
pub struct MemberWriter<'a>(&'a mut ClusterMemory, &'a Uid);

/// The supervisor's access.
pub struct SupervisorWriter<'a>(&'a mut ClusterMemory);

impl ClusterMemory {
    /// The guard's access.
    pub fn as_guard(&mut self) -> GuardWriter<'_> {
        GuardWriter(self)
    }

    /// The access of the actor of the EtcdMember with this UID.
    pub fn as_member<'a>(&'a mut self, uid: &'a Uid) -> MemberWriter<'a> {
        MemberWriter(self, uid)
    }

    /// The supervisor's access.
    pub fn as_supervisor(&mut self) -> SupervisorWriter<'_> {
        SupervisorWriter(self)
    }

    /// Sets a field, and returns whether it changed.
    fn set<T: PartialEq>(&mut self, field: impl FnOnce(&mut Self) -> &mut T, value: T) -> bool {
        let field = field(self);
        let changed = *field != value;
        if changed {
            *field = value;
            self.invalidate();
        }
        changed
    }
}

impl Deref for GuardWriter<'_> {
    type Target = ClusterMemory;
    fn deref(&self) -> &ClusterMemory {
        self.0
    }
}

impl Deref for MemberWriter<'_> {
    type Target = ClusterMemory;
    fn deref(&self) -> &ClusterMemory {
        self.0
    }
}

impl Deref for SupervisorWriter<'_> {
    type Target = ClusterMemory;
    fn deref(&self) -> &ClusterMemory {
        self.0
    }
}

impl GuardWriter<'_> {
    /// Records the result of a MemberList call, and returns whether it changed. An unchanged list keeps the time of its first
    /// read, so that earlier comparisons with it stay valid.
    pub fn listed(&mut self, list: ObservedList) -> bool {
        let changed = self.0.guard.list.list() != list.list();
        if changed {
            self.0.guard.list = list;
            self.0.list_changed();
        }
        changed
    }

    /// Records why the member list cannot be read until a user intervenes, or None once it was read. Returns whether that
    /// changed.
    pub fn set_list_failure(&mut self, why: Option<String>) -> bool {
        self.0.set(|all| &mut all.guard.list_failure, why)
    }

    /// Records which member is being defragmented, if any.
    pub fn defragments(&mut self, member: Option<Uid>) {
        self.0.set(|all| &mut all.guard.defragmenting, member);
    }

    /// Ends that defragmentation, with a probe of this Pod that was taken afterwards.
    pub fn defragmented(&mut self, pod: Uid, probe: Probe) {
        self.0.guard.signals += 1;
        let (member, signal) = (self.0.guard.defragmenting.take(), self.0.signals());
        self.0.guard.last_defragmented =
            member.map(|member| Box::new(Defragmented { member, pod, probe, signal }));
        self.0.invalidate();
    }
}

impl MemberWriter<'_> {
    /// See [`ClusterMemory::member`].
    pub fn situation(&mut self, observed: &Arc<ObservedCluster>, now: Time) -> Option<MemberSituation> {
        self.0.member(observed, self.1, now)
    }

    fn own(&mut self) -> &mut MemberPart {
        self.0.members.entry(self.1.clone()).or_default()
    }

    /// The member's part, for a change that the next situation must show.
    fn change(&mut self) -> &mut MemberPart {
        self.0.invalidate();
        self.own()
    }

    /// Drops what no longer applies to the member. Returns whether it has been edited or admitted.
    pub fn observe(&mut self, observed: &ObservedMember) -> bool {
        self.own().observe(observed)
    }

    /// Records a probe of the member in this Pod. Returns whether it differs in a way that matters for decisions.
    pub fn probed(&mut self, pod: Uid, probe: Probe) -> bool {
        !self.own().knows(&pod, &probe) && self.change().probed(pod, probe)
    }

    /// Records that the last probe began after so many [signals](ClusterMemory::signals). Returns whether a decision may have
    /// waited for that.
    pub fn probed_after(&mut self, signals: u64) -> bool {
        let before = std::mem::replace(&mut self.own().signals, signals);
        let was_awaited = before < signals && self.0.awaits_probe(self.1, before);
        if was_awaited {
            self.0.invalidate();
        }
        was_awaited
    }

    /// Records the metrics of the member in this Pod. Returns whether a link or a transfer has changed.
    pub fn read_peers(&mut self, pod: Uid, metrics: &PeerMetrics, now: Time) -> bool {
        self.change().read_peers(pod, metrics, now)
    }

    /// Records that a Pod was created.
    pub fn pod_created(&mut self, now: Time) {
        self.change().attempts.pod_created(now);
    }

    /// Records the result of a dry run that was made beside this Pod, with this generation of the member's spec.
    pub fn dry_run_ended(&mut self, pod: Uid, generation: u64, result: DryRun) {
        let last = &mut self.change().attempts.dry_run;
        let same = last.take().filter(|(_, _, last)| last.refusal.is_some() == result.refusal.is_some());
        let since = same.map_or(result.since, |(_, _, last)| last.since);
        *last = Some((pod, generation, DryRun { since, ..result }));
    }

    /// Records the API server's error while it keeps refusing an object of the member, and any other lasting failure of a write,
    /// which is only reported. Returns whether either changed.
    pub fn set_refusals(&mut self, refused: Option<&str>, failing_write: Option<String>) -> bool {
        let own = self.own();
        let changed = own.attempts.refused.as_deref() != refused || own.failing_write != failing_write;
        if changed {
            let own = self.change();
            (own.attempts.refused, own.failing_write) = (refused.map(str::to_owned), failing_write);
        }
        changed
    }

    /// Records the API server's error for the expansion of the PVC, or None if that is over.
    pub fn growth_refused(&mut self, message: Option<String>, now: Time) {
        self.change().cannot_grow = message.map(|message| (message, now));
    }

    /// Whether the expansion of the PVC was refused, and is therefore retried.
    pub fn retries_growth(&self) -> bool {
        self.0.members.get(self.1).is_some_and(|own| own.cannot_grow.is_some())
    }
}

impl SupervisorWriter<'_> {
    /// See [`ClusterMemory::situation`].
    pub fn situation(&mut self, observed: &Arc<ObservedCluster>, now: Time) -> Option<Arc<ClusterSituation>> {
        self.0.situation(observed, now)
    }

    /// Drops the cached situation, and gives up the observed state that it was built from.
    pub fn drop_view(&mut self) -> Option<Arc<ObservedCluster>> {
        self.0.supervisor.held = Default::default();
        self.0.drop_view()
    }

    /// Records a sign that etcd has changed.
    pub fn signal(&mut self) {
        self.0.supervisor.signals += 1;
    }

    /// See [`ClusterMemory::is_idle`].
    pub fn set_idle(&mut self, is_idle: bool) {
        self.0.supervisor.is_idle = is_idle;
    }

    /// The metadata repairs of the cluster's own objects.
    pub fn drift_repairs(&mut self) -> &mut DriftRepairs {
        &mut self.0.supervisor.drift_repairs
    }

    /// Records that the EtcdMembers were read live at `at`.
    pub fn members_read(&mut self, at: Time) {
        self.0.set(|all| &mut all.supervisor.members_confirmed, Some(at));
    }

    /// Records that a live read found the EtcdCluster gone. Its UID never comes back.
    pub fn cluster_gone(&mut self) {
        self.0.supervisor.is_gone = true;
    }

    /// Records whether `--max-concurrent-replacements` delays the replacement that is due.
    pub fn hold_replacement(&mut self, held: bool) {
        self.0.set(|all| &mut all.supervisor.replacement_held, held);
    }

    /// Records whether the cluster's creation, and whether its rollout, waits for those of other clusters.
    pub fn hold_in_queues(&mut self, creation: bool, rollout: bool) {
        self.0.set(|all| &mut all.supervisor.creation_held, creation);
        self.0.set(|all| &mut all.supervisor.rollout_held, rollout);
    }

    /// Puts the non-blocking action with this key into backoff, for as long as the spec has this generation.
    pub fn hold(&mut self, key: BackoffKey, generation: u64, until: Time) {
        let own = &mut self.0.supervisor;
        if own.generation.replace(generation) != Some(generation) {
            own.held.clear();
        }
        own.held.insert(key, until);
        self.0.invalidate();
    }

    /// Records the result of the last login to etcd.
    pub fn logged_in(&mut self, login: Login) {
        self.0.set(|all| &mut all.supervisor.login, login);
    }

    /// Records the EtcdSnapshot that is being taken, and the EtcdDefrag that goes first.
    pub fn set_queue(&mut self, queue: &DefragQueue) {
        self.0.set(|all| &mut all.supervisor.snapshot, queue.snapshot.clone());
        // The last probes of an idle cluster may be an hour old.
        if self.0.supervisor.defrag.is_none() && !queue.defrags.is_empty() {
            self.signal();
        }
        self.0.set(|all| &mut all.supervisor.defrag, queue.defrags.first().cloned().map(Box::new));
    }

    /// Records the state of the nodes.
    pub fn set_nodes(&mut self, nodes: NodesView, now: Time) {
        let own = &mut self.0.supervisor;
        if nodes == own.nodes {
            return;
        }
        let unschedulable = nodes.of_members.iter().filter(|(_, node)| node.unschedulable);
        let since = |uid: &Uid| own.unschedulable_since.get(uid).copied().unwrap_or(now);
        own.unschedulable_since = unschedulable.map(|(uid, _)| (uid.clone(), since(uid))).collect();
        own.nodes = nodes;
        self.0.invalidate();
    }

    /// Records the state of the maintenance window.
    pub fn set_window(&mut self, window: MaintenanceWindow) {
        self.0.set(|all| &mut all.supervisor.window, window);
    }

    /// Records that a batch of padding was written to etcd's log.
    pub fn padded(&mut self) {
        self.0.supervisor.padded += 1;
        self.0.invalidate();
    }

    /// Records the members' hashes. Empty once they are outdated.
    pub fn compared(&mut self, hashes: Vec<KvHash>) {
        self.0.set(|all| &mut all.supervisor.hashes, hashes);
    }

    /// Records a fault of the operator, and the API server's error while it keeps refusing an object of the cluster itself.
    pub fn set_faults(&mut self, fault: Option<String>, refused: Option<String>) {
        self.0.set(|all| &mut all.supervisor.fault, fault);
        self.0.set(|all| &mut all.supervisor.refused, refused);
    }
}
