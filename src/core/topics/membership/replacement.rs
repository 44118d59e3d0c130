//! Which lost member is replaced, and when.

use crate::{
    action::{ClusterDecision, delete_lost},
    etcd::{Alarm, quorum},
    lost::lost,
    situation::{ClusterSituation, RemovalCheck},
    topics::membership::removal_check::departure,
};

/// Deletes a member that can never become or stay a voter. One at a time, and only while a quorum of the others serves. The
/// seed is treated like any other member.
pub(crate) fn replace_lost(s: &ClusterSituation) -> Option<ClusterDecision> {
    // Under the CORRUPT alarm, the replaced member may be the one with the right data.
    let list = s.list.list().filter(|_| !s.has_alarm(Alarm::Corrupt))?;
    // A healthy member that waits for its replacement does not block a dead one. The dead member may be that replacement.
    let leaving = || s.members.iter().filter(|m| !m.member.stays());
    // A member that etcd has already removed blocks nothing, even if its Pod is stuck on a lost node.
    let going = leaving().any(|m| s.is_listed(m) && departure(s, &m.member.name) == RemovalCheck::Go);
    if going || s.serving() < quorum(list.voters().count()) {
        return None;
    }
    let held = leaving().any(|m| s.is_listed(m));
    s.staying().filter(|m| !held || !m.probe.serves()).find_map(|m| Some(delete_lost(m, lost(s, m)?)))
}
