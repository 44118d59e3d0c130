//! When a cluster needs no polling, and which member the operator monitors instead.

use std::time::Duration;

use crate::{
    action::ClusterDecision,
    cluster::decide,
    condition::ConditionStatus,
    etcd::Alarm,
    evidence::canary,
    health,
    links::Peers,
    login::Login,
    situation::{ClusterSituation, MemberFacts},
    status::{Report, report},
    topics::{
        rollout::{downgrade, drift, rollback},
        target, window,
    },
    view::ClusterView,
};

/// How often an idle cluster is reconciled, and its members are probed, without an event or a signal. Only a new connection
/// shows a changed NetworkPolicy or certificate, but with RSA 4096 it costs as much CPU time as a hundred heartbeats.
const RESYNC_INTERVAL: Duration = Duration::from_secs(3_600);

/// The resync interval and the probe interval of this cluster while it is idle.
///
/// With authentication they are short. Each member forgets the operator's token after five minutes without use, and a new
/// login needs a quorum. So the operator could not probe the survivors just when the quorum is lost.
pub fn intervals(cluster: &ClusterView) -> (Duration, Duration) {
    match cluster.root {
        Some(_) => (Duration::from_secs(180), Duration::from_secs(60)),
        None => (RESYNC_INTERVAL, RESYNC_INTERVAL),
    }
}

/// Whether the cluster is healthy, has nothing to do, and would stay so past its next resync if only time passed. So no
/// certificate expires and no renewal becomes due unnoticed. `status` is the [`report`] of `s`.
pub fn is_idle(s: &ClusterSituation, status: &Report) -> bool {
    // No Pod event would report the end of a member whose Pod is not Ready already.
    let is_up = |m: &MemberFacts| m.probe.serves() && m.pod.present().is_some_and(|p| p.ready && !p.deleting);
    let serves =
        s.is_formed() && s.list.list().is_some() && s.members.iter().all(|m| is_up(m) && !is_awaited(s, m));
    if !serves || decide(s) != ClusterDecision::Settled {
        return false;
    }
    // Heartbeats show only one member's size, and each member is defragmented on its own.
    if target::resolve(s).is_some_and(|next| next.awaits_less_data()) {
        return false;
    }
    // Longer than the interval with its jitter.
    let later = ClusterSituation { now: s.now + RESYNC_INTERVAL * 3 / 2, ..s.clone() };
    status.available.status == ConditionStatus::True
        && status.degraded.status == ConditionStatus::False
        && decide(&later) == ClusterDecision::Settled
        && report(&later) == *status
}

/// Whether a decision waits for this member's next probe or metrics. No event reports those.
pub(super) fn is_awaited(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let rolls = || match window::holds_all_restarts(s) {
        true => rollback::unproved(s).is_some(),
        false => health::is_on_trial(s) || s.staying().any(|m| drift::due(s, m).is_some()),
    };
    let gates = || s.voters().all(|m| m.probe.serves()) && (s.restarting().is_some() || rolls());
    // A user may turn authentication off. A member that does not serve is probed often anyway.
    let may_open = s.login == Login::Refused && m.probe.serves();
    s.has_alarm(Alarm::NoSpace)
        || may_open
        || downgrade::awaits_status(&s.cluster, m)
        || health::is_in_doubt(s, m)
        || canary::needs_peers(s, m)
        || gates()
}

/// The members whose metrics are read while the cluster is idle. Dropped packets end both directions of a link, and a
/// follower that loses the leader turns unready. So all followers but one cover every link. The leader's disk matters only under
/// writes.
pub fn to_read_links(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    let serving = || s.voters().filter(|m| s.is_formed() && m.probe.serves());
    let followers = || serving().filter(|m| !s.is_leader(m)).skip(1);
    let has_writes =
        s.cluster.auto_leader_transfer && followers().flat_map(|m| &m.peers).any(Peers::has_writes);
    followers().chain(serving().filter(move |m| has_writes && s.is_leader(m)))
}

/// The member for the standing connection: a serving voter that is not about to stop. The leader if possible, because the
/// status shows its name and size, and its end starts an election.
pub fn to_monitor(s: &ClusterSituation) -> Option<&MemberFacts> {
    let stays = |m: &MemberFacts| !m.defragmenting && m.pod.present().is_some_and(|pod| !pod.deleting);
    // Another member at a voter's address would fail every call.
    let is_itself = |m: &MemberFacts| {
        m.probe.status().is_some_and(|status| {
            Some(status.cluster_id) == s.cluster.recorded.cluster_id
                && m.member.recorded.member_id.is_none_or(|id| id == status.member_id)
        })
    };
    s.voters().filter(|m| m.probe.serves() && is_itself(m) && stays(m)).min_by_key(|m| !s.is_leader(m))
}
