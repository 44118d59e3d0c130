//! Whether a member whose EtcdMember is being deleted may be removed from etcd now. `teardown.rs` then carries the removal
//! out.
//!
//! Deleting an EtcdMember means "replace it", and a scale-down deletes EtcdMembers too. The same rules apply to both: one
//! member leaves at a time, dead members go first, and a healthy voter leaves only when enough other voters remain.

use crate::{
    etcd::{MemberList, MemberStatus, quorum},
    ids::MemberName,
    lost::lost_volume,
    reason::Reason,
    record::Recovery,
    running::STUCK,
    situation::{ClusterSituation, MemberFacts, RemovalCheck},
    view::Presence,
};

/// Whether the member `name` may leave now.
pub fn departure(s: &ClusterSituation, name: &MemberName) -> RemovalCheck {
    if s.waiting.iter().chain(&s.trials).chain(&s.removed).any(|m| m.member.name == *name) {
        return RemovalCheck::Go;
    }
    let Some(facts) = s.member(name).filter(|m| !m.member.stays()) else {
        return RemovalCheck::Hold(Reason::NotKnownYet);
    };
    if !s.is_formed() {
        // Only a seed is known to have no data yet.
        return if facts.member.adopted { RemovalCheck::Hold(Reason::NotKnownYet) } else { RemovalCheck::Go };
    }
    // Without a member list no member can be removed, so none is stopped. Quorum may depend on the members that are being
    // deleted.
    let Some(list) = s.list.list() else { return RemovalCheck::Hold(Reason::NotKnownYet) };
    if s.is_kept(name) {
        return RemovalCheck::Hold(Reason::Recovering);
    }
    if !s.is_listed(facts) {
        return RemovalCheck::Go;
    }
    // A dormant member would count as dead.
    if s.cluster.replicas == 0 || s.wanted() == Some(0) {
        return RemovalCheck::Hold(Reason::Paused);
    }
    // Beside broken links the leader may have no successor until others have been replaced.
    let is_hub = |m: &MemberFacts| s.is_leader(m) && !s.cluster.recorded.broken_links.is_empty();
    let rank = |m: &MemberFacts| {
        (s.is_voter(m), !m.is_down(), !is_dead(s, m), is_hub(m), m.member.deleting, m.member.name.clone())
    };
    let first = s.members.iter().filter(|m| !m.member.stays() && s.is_listed(m)).min_by_key(|m| rank(m));
    if first.is_some_and(|f| f.member.name != *name) {
        return RemovalCheck::Hold(Reason::AnotherMemberFirst);
    }
    if !s.is_voter(facts) {
        return RemovalCheck::Go;
    }
    if is_dead(s, facts) {
        return dead_voter(s, list, facts);
    }
    let Some(wanted) = s.wanted() else { return RemovalCheck::Hold(Reason::NotKnownYet) };
    // A member that was down restarts without asking the guard, and may serve for a moment before that.
    let keeps_pod = |m: &MemberFacts| m.keeps_its_pod() || lost_volume(m).is_some();
    let restarts = |m: &MemberFacts| m.awaits_restart() && !m.member.worked_before_restart() && !keeps_pod(m);
    let others_serve = s.voters().all(|m| m.probe.serves() && (m.member.name == *name || !restarts(m)));
    match facts.probe.serves() {
        false => RemovalCheck::Hold(Reason::NotKnownYet),
        // A lost member goes before a healthy one. Otherwise the guard would wait for the lost member, which waits for this
        // removal.
        true if !others_serve => RemovalCheck::Hold(Reason::VoterNotServing),
        true if s.serving() > wanted => RemovalCheck::Go,
        true => RemovalCheck::Hold(Reason::ReplacementFirst),
    }
}

/// Whether the member is down, or answers and comes no closer to serving, as when it is cut off or its disk hangs. While it knows
/// the leader it may still vote, so the guard removes it only if all others serve.
fn is_dead(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_spare = |status: &MemberStatus| status.leader.is_none() || s.serving() + 1 == s.voters().count();
    m.is_down() || (m.is_stalled() && m.probe.status().is_some_and(is_spare))
}

/// A dead voter leaves only while the other voters have a quorum. Otherwise its Pod is started again, because it may bring
/// the quorum back.
fn dead_voter(s: &ClusterSituation, list: &MemberList, facts: &MemberFacts) -> RemovalCheck {
    let others = list.voters().filter(|l| !l.is_at(&facts.member.peer_url)).count();
    let serving = s.voters().filter(|m| m.member.name != facts.member.name && m.probe.serves()).count();
    if serving >= quorum(others) { RemovalCheck::Go } else { RemovalCheck::Hold(Reason::AwaitingQuorum) }
}

/// Whether only the objects of a removed member are left, and have been for long. Nothing waits for them, except a recovery or a
/// restore, which must fence every Pod.
pub(crate) fn lingers(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let recorded = &s.cluster.recorded;
    let fences = recorded.recovery.as_ref().is_some_and(Recovery::is_under_way)
        || recorded.in_place.as_ref().is_some_and(|restore| restore.stage.stops_members());
    let has_stopped = match &m.pod {
        Presence::Present(pod) => pod.deleting && !pod.ready,
        Presence::Absent => s.list.list().is_some(),
        Presence::Unknown => false,
    };
    let is_removed = s.is_formed() && !m.member.recorded.is_voter && s.list.at(&m.member.peer_url).is_none();
    m.member.deleting.is_some_and(|since| s.now.since(since) >= STUCK)
        && has_stopped
        && is_removed
        && !fences
        && !s.is_left_behind(&m.member.name)
}
