//! When a member is added: one at a time, and only while every voter serves.

use crate::{
    action::{ClusterDecision, Wait},
    situation::ClusterSituation,
    topics::{membership::waiting, rollout::plan},
};

/// An existing member must become a voter before another is added.
pub(crate) fn member_joins(s: &ClusterSituation) -> Option<ClusterDecision> {
    s.staying().find(|m| !s.is_voter(m)).map(|joiner| plan::beside(s, joiner))
}

pub(crate) fn add_member(s: &ClusterSituation) -> Option<ClusterDecision> {
    let wanted = s.wanted()?;
    if s.staying().count() >= wanted {
        return None;
    }
    let voters = s.voters().count();
    // A healthy member is replaced before it leaves, so there may be one voter more than wanted, but not two. A dead member
    // leaves first, because etcd requires that.
    if voters > wanted {
        return Some(ClusterDecision::Wait(Wait::MemberLeaving));
    }
    // The spec has another count by now, which the next status write records. Add no member for the outdated count.
    if wanted != s.cluster.replicas {
        return Some(ClusterDecision::Wait(Wait::InProgress));
    }
    if s.list.list().is_none() {
        return Some(ClusterDecision::Wait(Wait::NotKnownYet));
    }
    if s.serving() < voters {
        return Some(ClusterDecision::Wait(not_serving(s)));
    }
    Some(waiting::admit_or_create(s))
}

pub(crate) fn voter_not_serving(s: &ClusterSituation) -> Option<ClusterDecision> {
    (s.serving() < s.wanted()?).then(|| ClusterDecision::Wait(not_serving(s)))
}

/// Why a voter does not serve: the operator is restarting it, or it is unhealthy.
fn not_serving(s: &ClusterSituation) -> Wait {
    if s.restarting().is_some() { Wait::RollingUpdate } else { Wait::MembersUnhealthy }
}
