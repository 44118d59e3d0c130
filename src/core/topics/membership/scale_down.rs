//! Which member is removed when there are more members than wanted.

use std::cmp::Reverse;

use crate::{
    action::{ClusterDecision, Wait, delete},
    etcd::{Probe, quorum},
    reason::Reason,
    running::Running,
    situation::{ClusterSituation, MemberFacts},
    view::PodView,
};

/// The member to remove first. In order of weight:
///
/// 1. A member that never became a voter.
/// 2. An unhealthy member: one that is down before one that answers but does not serve.
/// 3. A follower before the leader.
/// 4. The member that shares its node, then its zone, with the most other voters.
/// 5. The youngest.
///
/// Unknown health counts as healthy, and an unknown node or zone is not shared.
fn first_to_go<'a>(s: &ClusterSituation, staying: &[&'a MemberFacts]) -> Option<&'a MemberFacts> {
    let leader = s.leader();
    let voters: Vec<&MemberFacts> = staying.iter().copied().filter(|m| s.is_voter(m)).collect();
    staying.iter().copied().min_by_key(|m| {
        (
            s.is_voter(m),
            health(m),
            leader.is_some() && m.probe.status().map(|status| status.member_id) == leader,
            Reverse(neighbours(m, &voters, |pod| pod.node.as_deref())),
            Reverse(neighbours(m, &voters, |pod| pod.zone.as_deref())),
            Reverse(m.member.created),
            m.member.name.clone(),
        )
    })
}

/// 0: down. 1: answers but does not serve. 2: serves, or unknown.
fn health(m: &MemberFacts) -> u8 {
    match &m.probe {
        _ if m.is_down() => 0,
        // A member that was a learner at the last probe may serve by now.
        Probe::Answered { linearizable: false, status, .. } if !status.is_learner => 1,
        _ => 2,
    }
}

/// How many other voters share this member's failure domain.
fn neighbours(m: &MemberFacts, voters: &[&MemberFacts], domain: impl Fn(&PodView) -> Option<&str>) -> usize {
    let of = |m: &MemberFacts| m.pod.present().and_then(|pod| domain(pod).map(str::to_owned));
    let Some(own) = of(m) else { return 0 };
    let others = voters.iter().filter(|other| other.member.name != m.member.name);
    others.filter(|other| of(other).as_ref() == Some(&own)).count()
}

pub(crate) fn remove_member(s: &ClusterSituation) -> Option<ClusterDecision> {
    let staying: Vec<&MemberFacts> = s.staying().collect();
    if staying.len() <= s.wanted()? {
        return None;
    }
    if s.is_leaving() {
        return Some(ClusterDecision::Wait(Wait::MemberLeaving));
    }
    // No member could be removed yet. And after a pause all are down, so the choice would miss the one that stays down.
    if s.serving() < quorum(s.voters().count().saturating_sub(1)) {
        return Some(ClusterDecision::Wait(Wait::MembersUnhealthy));
    }
    let victim = first_to_go(s, &staying)?;
    let spared = !s.is_voter(victim) || can_be_spared(s, victim);
    let wait = ClusterDecision::Wait(Wait::MembersUnhealthy);
    Some(if spared { delete(victim, Reason::ScalingDown) } else { wait })
}

/// Removing a healthy voter while another is down would lower the fault tolerance. A member of unknown health is never
/// chosen, because a deletion cannot be undone.
fn can_be_spared(s: &ClusterSituation, victim: &MemberFacts) -> bool {
    let mut others = s.members.iter().filter(|m| s.is_voter(m) && m.member.name != victim.member.name);
    match victim.running() {
        Running::No => true,
        Running::Yes => others.all(|m| m.probe.serves()),
        Running::Unknown => false,
    }
}
