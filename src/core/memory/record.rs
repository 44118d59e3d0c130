//! Records the guard's reports, and what the supervisor has learned itself.

use super::{ClusterMemory, guard::Defragmented};
use crate::{
    backoff::BackoffKey, etcd::KvHash, guard::GuardReport, ids::Uid, kinds::defrag::DefragQueue,
    login::Login, nodes::NodesView, time::Time, topics::resources::metadata_drift::DriftRepairs,
    window::MaintenanceWindow,
};

impl ClusterMemory {
    /// Records a report of the guard. Returns whether it changes anything.
    pub fn on_guard_report(&mut self, report: GuardReport) -> bool {
        match report {
            // An unchanged list keeps the time of its first read, so that earlier comparisons with it stay valid.
            GuardReport::List(list) if self.guard.list.list() == list.list() => false,
            GuardReport::List(list) => self.set(|all| &mut all.guard.list, list),
            GuardReport::ListError(why) => self.set(|all| &mut all.guard.list_failure, why),
            GuardReport::Defragmenting(member) => self.set(|all| &mut all.guard.defragmenting, member),
            GuardReport::Defragmented(pod, probe) => {
                self.guard.signals += 1;
                let (member, signal) = (self.guard.defragmenting.take(), self.signals());
                self.guard.last_defragmented =
                    member.map(|member| Box::new(Defragmented { member, pod, probe: *probe, signal }));
                self.invalidate();
                true
            }
        }
    }

    /// Records a sign that etcd has changed.
    pub fn signal(&mut self) {
        self.supervisor.signals += 1;
    }

    /// Records [`crate::situation::ClusterSituation::slow_writes`].
    pub fn set_slow_writes(&mut self, slow_writes: bool) {
        self.set(|all| &mut all.supervisor.slow_writes, slow_writes);
    }

    /// Records whether the cluster is idle and monitored, so that its members are not polled.
    pub fn set_idle(&mut self, is_idle: bool) {
        self.supervisor.is_idle = is_idle;
    }

    /// The metadata repairs of the cluster's own objects.
    pub fn drift_repairs(&mut self) -> &mut DriftRepairs {
        &mut self.supervisor.drift_repairs
    }

    /// Records that the EtcdMembers were read live at `at`.
    pub fn members_read(&mut self, at: Time) {
        self.set(|all| &mut all.supervisor.members_confirmed, Some(at));
    }

    /// Records that a live read found the EtcdCluster gone. Its UID never comes back.
    pub fn cluster_gone(&mut self) {
        self.supervisor.is_gone = true;
    }

    /// Records whether `--max-concurrent-replacements` delays the replacement that is due.
    pub fn hold_replacement(&mut self, held: bool) {
        self.set(|all| &mut all.supervisor.replacement_held, held);
    }

    /// Records whether the cluster's creation, and whether its rollout, waits for those of other clusters.
    pub fn hold_in_queues(&mut self, creation: bool, rollout: bool) {
        self.set(|all| &mut all.supervisor.creation_held, creation);
        self.set(|all| &mut all.supervisor.rollout_held, rollout);
    }

    /// Puts the non-blocking action with this key into backoff, for as long as the spec has this generation.
    pub fn hold(&mut self, key: BackoffKey, generation: u64, until: Time) {
        let own = &mut self.supervisor;
        if own.generation.replace(generation) != Some(generation) {
            own.in_backoff.clear();
        }
        own.in_backoff.insert(key, until);
        self.invalidate();
    }

    /// Records the result of the last login to etcd.
    pub fn logged_in(&mut self, login: Login) {
        self.set(|all| &mut all.supervisor.login, login);
    }

    /// Records the EtcdSnapshot that is being taken, and the EtcdDefrag that goes first.
    pub fn set_queue(&mut self, queue: &DefragQueue) {
        self.set(|all| &mut all.supervisor.snapshot, queue.snapshot.clone());
        // The last probes of an idle cluster may be an hour old.
        if self.supervisor.defrag.is_none() && !queue.defrags.is_empty() {
            self.signal();
        }
        self.set(|all| &mut all.supervisor.defrag, queue.defrags.first().cloned().map(Box::new));
    }

    /// Records the state of the nodes.
    pub fn set_nodes(&mut self, nodes: NodesView, now: Time) {
        let own = &mut self.supervisor;
        if nodes == own.nodes {
            return;
        }
        let unschedulable = nodes.of_members.iter().filter(|(_, node)| node.unschedulable);
        let since = |uid: &Uid| own.unschedulable_since.get(uid).copied().unwrap_or(now);
        own.unschedulable_since = unschedulable.map(|(uid, _)| (uid.clone(), since(uid))).collect();
        own.crowded_since = (!nodes.free.is_empty()).then(|| own.crowded_since.unwrap_or(now));
        own.nodes = nodes;
        self.invalidate();
    }

    /// Records the state of the maintenance window.
    pub fn set_window(&mut self, window: MaintenanceWindow) {
        self.set(|all| &mut all.supervisor.window, window);
    }

    /// Records that a batch of padding was written to etcd's log.
    pub fn padded(&mut self) {
        self.supervisor.padded += 1;
        self.invalidate();
    }

    /// Records the state of the operator's compaction. Returns whether it has changed.
    pub fn set_compaction(&mut self, state: crate::history::Compaction) -> bool {
        self.set(|all| &mut all.supervisor.compaction, state)
    }

    /// Records whether a defragmentation is about to begin. Returns whether that has changed.
    pub fn set_defrag_due(&mut self, is_due: bool) -> bool {
        self.set(|all| &mut all.supervisor.defrag_is_due, is_due)
    }

    /// Records the members' hashes. Empty once they are outdated.
    pub fn compared(&mut self, hashes: Vec<KvHash>) {
        self.set(|all| &mut all.supervisor.hashes, hashes);
    }

    /// Records a fault of the operator, and the API server's error while it keeps refusing an object of the cluster itself.
    pub fn set_faults(&mut self, fault: Option<String>, refused: Option<String>) {
        self.set(|all| &mut all.supervisor.fault, fault);
        self.set(|all| &mut all.supervisor.refused, refused);
    }
}
