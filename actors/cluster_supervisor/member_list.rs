//! When the guard is asked to read etcd's member list.

use std::time::Duration;

use etcd_operator_core::{
    cluster::RESYNC_INTERVAL,
    reconcile::earliest,
    situation::ClusterSituation,
    time::Time,
    topics::{halt::awaits_member_removal, membership::pause::is_paused},
};

use crate::{children::Children, messages::GuardMsg};

const SOON: Duration = Duration::from_secs(1);
/// A user who has removed the member that halts the cluster waits for the operator to notice.
const WHILE_HALTED: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ListRefresh {
    requested_at: Option<Time>,
}

fn has_members(s: &ClusterSituation) -> bool {
    s.cluster.recorded.cluster_id.is_some() && !is_paused(s)
}

/// The requeue delay while the cluster has members and no list, or a list that it waits to see change.
pub(super) fn awaited(s: &ClusterSituation) -> Option<Duration> {
    // If no voter serves, the list may be from before an outage, which a recovery or a restore ends without the guard.
    let delay = if s.list.list().is_none() || s.serving() == 0 {
        Some(SOON)
    } else {
        awaits_member_removal(s).then_some(WHILE_HALTED)
    };
    delay.filter(|_| has_members(s))
}

impl ListRefresh {
    /// Asks as often as the list is [`awaited`], or else at each resync. While the cluster is idle, the heartbeats read the list.
    pub(super) fn step(&mut self, children: &Children, s: &ClusterSituation, is_idle: bool) {
        let every = awaited(s).unwrap_or(RESYNC_INTERVAL);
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
