//! Labels and annotations reach a running Pod in place, where admission does not see them. So only a Pod that was created with
//! them shows whether they work.

use crate::{
    health,
    record::LastGood,
    running::{STUCK, is_up, predates_metadata},
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    state::MemberState::BackOff,
};

/// Whether these are different revisions, which labels and annotations are part of.
pub(super) fn differ(one: &Blueprint, other: &Blueprint) -> bool {
    one.differs_reversibly(other) || one.metadata != other.metadata
}

/// Whether the target has other labels or annotations than the last good revision, and the same settings.
pub(super) fn is_all_that_differs(s: &ClusterSituation) -> bool {
    s.cluster.recorded.last_good.is_some() && !health::is_on_trial(s)
}

/// Whether the rollout is paused for a failure that labels and annotations may have caused.
pub(super) fn is_blamed(s: &ClusterSituation) -> bool {
    s.rollback().is_some_and(|(_, pause)| pause.revision == Some(s.cluster.revision(true)))
}

/// Whether a voter is healthy in a Pod that was created with the target's labels and annotations, and these settings.
pub(super) fn works_with(s: &ClusterSituation, settings: &Blueprint) -> bool {
    let wanted = s.target().map(|target| &target.metadata);
    let is_tried = |m: &&MemberFacts| {
        let has = &m.member.blueprint;
        Some(&has.metadata) == wanted && !predates_metadata(m) && !settings.differs_reversibly(has)
    };
    s.voters().filter(is_tried).any(|m| health::unhealthy(s, m).is_none())
}

/// Whether a retry is to restart this member for its labels and annotations.
pub(super) fn is_retried(s: &ClusterSituation, good: &LastGood, m: &MemberFacts) -> bool {
    let Some(target) = s.target().filter(|target| target.metadata != good.blueprint.metadata) else {
        return false;
    };
    let lacks_it = m.member.blueprint.metadata != target.metadata || predates_metadata(m);
    good.retry.is_some() && good.rollback.is_none() && lacks_it && !works_with(s, target)
}

/// Whether a member that has gone back is refused its Pod. Admission may demand the new labels by now.
pub(super) fn is_demanded(s: &ClusterSituation) -> bool {
    let Some((good, _)) = s.rollback().filter(|(_, pause)| !pause.keeps_metadata) else { return false };
    let has_gone_back = |m: &&MemberFacts| !differ(good, &m.member.blueprint);
    s.target().is_some_and(|target| target.metadata != good.metadata)
        && s.members.iter().filter(has_gone_back).any(|m| m.has_failed() && m.is_refused())
}

/// Whether a member keeps the last good labels and annotations after a failure: until etcd has started, or for the whole pause if
/// they are blamed.
pub(super) fn is_withheld(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let Some(good) = s.cluster.recorded.last_good.as_deref() else { return false };
    let goes_back = good.rollback.as_ref().map_or(good.retry.is_some(), |pause| !pause.keeps_metadata);
    goes_back
        && good.blueprint.metadata == m.member.blueprint.metadata
        && (is_blamed(s) || !is_up(m) || m.awaits_restart())
}

/// Whether the member's trouble may be what admission made of labels and annotations that have been edited since. The edit is
/// untried, so one member gets it at a time until etcd has started.
pub(super) fn may_hold_up(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_held_up =
        m.pod.present().is_some_and(|pod| pod.ip.is_some() && !pod.has_run()) && m.state >= BackOff;
    let has_no_other_cause = m.has_failed() && !m.crashes() && !health::is_on_trial(s);
    let mut restarting =
        s.members.iter().filter(|other| s.is_restarting(other) && other.member.name != m.member.name);
    let is_next = restarting.all(|other| is_up(other) && !other.awaits_restart());
    let is_suspect = has_no_other_cause || health::injected_unready_for(s, m) >= STUCK;
    predates_metadata(m) && (is_held_up || (is_next && is_suspect && s.cluster.recorded.pause().is_none()))
}
