//! What the supervisor knows beyond the cached objects.

use std::collections::BTreeMap;

use crate::{
    backoff::BackoffKey, etcd::KvHash, ids::Uid, kinds::defrag::DefragView, login::Login, nodes::NodesView,
    time::Time, topics::resources::metadata_drift::DriftRepairs, window::MaintenanceWindow,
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
    pub slow_writes: bool,
    pub compaction: crate::history::Compaction,
    /// See [`crate::situation::ClusterSituation::defrag_is_due`].
    pub defrag_is_due: bool,
    pub hashes: Vec<KvHash>,
    /// The EtcdSnapshot that is being taken.
    pub snapshot: Option<String>,
    /// The oldest unfinished EtcdDefrag.
    pub defrag: Option<Box<DefragView>>,
    pub nodes: NodesView,
    pub unschedulable_since: BTreeMap<Uid, Time>,
    pub crowded_since: Option<Time>,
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
