//! What the supervisor knows beyond the cached objects.

use std::collections::BTreeMap;

use super::ClusterMemory;
use crate::{
    backoff::BackoffKey,
    etcd::KvHash,
    ids::Uid,
    kinds::defrag::{DefragQueue, DefragView},
    login::Login,
    nodes::NodesView,
    time::Time,
    topics::resources::metadata_drift::DriftRepairs,
    window::MaintenanceWindow,
};

#[derive(Debug, Clone, Default)]
pub(super) struct SupervisorPart {
    pub is_idle: bool,
    /// Whether a live read has found the EtcdCluster gone.
    pub is_gone: bool,
    /// When a live read of the EtcdMembers left a member of etcd unexplained.
    pub members_confirmed: Option<Time>,
    pub signals: u64,
    pub fault: Option<String>,
    pub refused: Option<String>,
    /// Non-blocking actions in backoff, with the time of their next attempt.
    pub in_backoff: BTreeMap<BackoffKey, Time>,
    /// The generation of the spec that `in_backoff` is about.
    pub generation: Option<u64>,
    /// The backoff of metadata repairs on the cluster's own objects.
    pub drift_repairs: DriftRepairs,
    pub replacement_held: bool,
    pub creation_held: bool,
    pub rollout_held: bool,
    pub login: Login,
    pub hashes: Vec<KvHash>,
    /// The EtcdSnapshot that is being taken.
    pub snapshot: Option<String>,
    /// The oldest unfinished EtcdDefrag.
    pub defrag: Option<Box<DefragView>>,
    pub nodes: NodesView,
    pub unschedulable_since: BTreeMap<Uid, Time>,
    pub window: MaintenanceWindow,
    /// How many batches of padding were written to etcd's log.
    pub padded: u64,
}

impl SupervisorPart {
    /// The keys of the actions in backoff. An edit may correct what was refused.
    pub(super) fn in_backoff(&self, generation: u64, now: Time) -> impl Iterator<Item = BackoffKey> {
        let is_held = move |until: Time| self.generation == Some(generation) && now < until;
        self.in_backoff.iter().filter(move |(_, until)| is_held(**until)).map(|(key, _)| key.clone())
    }
}

impl ClusterMemory {
    /// Records a sign that etcd has changed.
    pub fn signal(&mut self) {
        self.supervisor.signals += 1;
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
