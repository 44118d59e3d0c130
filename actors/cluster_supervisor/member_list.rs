//! When the guard is asked to read etcd's member list.

use std::time::Duration;

use etcd_operator_core::{
    cluster::RESYNC_INTERVAL,
    reconcile::earliest,
    situation::ClusterSituation,
    time::Time,
    topics::{membership::pause::is_paused, recovery::restore_in_place::is_fencing},
};

use crate::{children::Children, messages::GuardMsg};

const SOON: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct ListRefresh {
    requested_at: Option<Time>,
}

fn has_members(s: &ClusterSituation) -> bool {
    s.cluster.recorded.cluster_id.is_some() && !is_paused(s)
}

/// The requeue delay while the cluster has members and no list.
pub(super) fn awaited(s: &ClusterSituation) -> Option<Duration> {
    (has_members(s) && s.list.list().is_none()).then_some(SOON)
}

impl ListRefresh {
    /// Asks every second while there is no list or a restore is fencing the members, else at each resync. While the cluster is
    /// idle, the heartbeats read the list.
    pub(super) fn step(&mut self, children: &Children, s: &ClusterSituation, is_idle: bool) {
        let every = if s.list.list().is_none() || is_fencing(s) { SOON } else { RESYNC_INTERVAL };
        let is_due = self.requested_at.is_none_or(|at| !is_idle && s.now.since(at) >= earliest(every));
        if is_due && has_members(s) {
            self.requested_at = Some(s.now);
            children.send_to_guard(GuardMsg::RefreshList);
        }
    }

    /// Makes the next request due.
    pub(super) fn expire(&mut self) {
        self.requested_at = None;
    }
}
