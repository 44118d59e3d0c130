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

/// Whether the rollout is paused for a failure that labels and annotations may have caused.
pub(super) fn is_blamed(s: &ClusterSituation) -> bool {
    s.rollback().is_some_and(|(_, pause)| pause.revision == s.cluster.revision(true))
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

/// Whether the target's labels and annotations are new, and work with the last good settings.
pub(super) fn is_cleared(s: &ClusterSituation, good: &LastGood) -> bool {
    s.target().is_some_and(|target| target.metadata != good.blueprint.metadata)
        && works_with(s, &good.blueprint)
}

/// Whether a retry is under way, and no Pod has worked with the target's labels and annotations yet.
pub(super) fn is_retried(s: &ClusterSituation, good: &LastGood) -> bool {
    let is_unproved =
        |target: &Blueprint| target.metadata != good.blueprint.metadata && !works_with(s, target);
    good.retry.is_some() && good.rollback.is_none() && s.target().is_some_and(is_unproved)
}

/// Whether the member needs a new Pod for the labels and annotations of `wanted`. That is so only once a rollout has failed: in a
/// retry, and for a member that may have failed because of its own.
pub(super) fn needs_new_pod(s: &ClusterSituation, wanted: &Blueprint, m: &MemberFacts) -> bool {
    let Some(good) = s.cluster.recorded.last_good.as_deref().filter(|good| good.retry.is_some()) else {
        return false;
    };
    let differs = m.member.blueprint.metadata != wanted.metadata;
    let is_suspect = may_be_cause(m) || (is_blamed(s) && !predates_metadata(m));
    let is_untried = differs || (predates_metadata(m) && !m.awaits_restart());
    (is_retried(s, good) && is_untried) || (differs && m.has_failed() && is_suspect)
}

/// Whether the member's Pod is refused, or waits for an injected container. Labels and annotations are blamed for nothing else.
pub(super) fn may_be_cause(m: &MemberFacts) -> bool {
    m.is_refused() || (health::unready_injected(m).is_some() && !predates_metadata(m))
}

/// Whether the pause before this retry has blamed the labels and annotations: nothing else is on trial, or a voter has the old ones.
pub(super) fn was_blamed(s: &ClusterSituation) -> bool {
    let Some(good) = s.cluster.recorded.last_good.as_deref().filter(|good| is_retried(s, good)) else {
        return false;
    };
    !health::is_on_trial(s) || s.voters().any(|m| m.member.blueprint.metadata == good.blueprint.metadata)
}

/// Whether members that go back can still try other labels and annotations. They get the old ones if the new ones are blamed, and
/// the new ones again if admission demands them by now.
pub(super) fn can_swap(s: &ClusterSituation) -> bool {
    let Some((good, pause)) = s.rollback() else { return false };
    s.target().is_some_and(|target| target.metadata != good.metadata)
        && !(pause.keeps_metadata && is_blamed(s))
}

/// Whether a member keeps the last good labels and annotations after a failure: until it serves, or for the whole pause if
/// they are blamed.
pub(super) fn is_withheld(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let Some(good) = s.cluster.recorded.last_good.as_deref() else { return false };
    let goes_back = good.rollback.as_ref().map_or(good.retry.is_some(), |pause| !pause.keeps_metadata);
    goes_back
        && good.blueprint.metadata == m.member.blueprint.metadata
        && (is_blamed(s) || !m.probe.serves() || m.awaits_restart())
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
