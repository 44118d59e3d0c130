//! Creates and deletes the member of a [trial Pod](crate::evidence::trial_pod), and records what that Pod shows.

use crate::{
    action::{ClusterAction, ClusterDecision, delete, unless_held},
    evidence::trial_pod,
    reason::Reason,
    record::{Awaits, Retry},
    situation::{ClusterSituation, MemberFacts},
};

/// Creates the member, unless an earlier one is still there.
pub(crate) fn create(s: &ClusterSituation, next: &ClusterDecision) -> Option<ClusterDecision> {
    let (target, spec) = (s.target()?, &s.cluster.blueprint);
    let is_current = (&target.pod, &target.metadata) == (&spec.pod, &spec.metadata);
    let is_due = is_current && s.trials.is_empty() && !matches!(next, ClusterDecision::Halt { .. });
    (is_due && trial_pod::is_wanted(s))
        .then(|| unless_held(s, ClusterAction::CreateTrial { revision: s.cluster.revision(true) }))?
}

/// Deletes the member once it has another spec or is no longer needed. A voter's next Pod may need its node.
pub(crate) fn discard(s: &ClusterSituation) -> Option<ClusterDecision> {
    let is_kept = |m: &MemberFacts| {
        trial_pod::member(s).is_some_and(|kept| kept.member.uid == m.member.uid) && trial_pod::is_wanted(s)
    };
    s.trials.iter().find(|m| m.member.stays() && !is_kept(m)).map(|m| delete(m, Reason::RolledBack))
}

/// The record with what is known by now.
pub(super) fn record(s: &ClusterSituation, retry: Retry) -> Retry {
    // The third voter of a smaller cluster is only a successor.
    let can_spare = s.has_spare_voter() && s.cluster.replicas > 2 && retry.after <= s.now;
    // The voters' Pods may be what keeps a new member out, and no trial Pod is created beside that member.
    let is_kept_out = |m: &MemberFacts| !s.is_voter(m) && m.is_kept_out();
    let is_due = match trial_pod::awaits(s) {
        Some(Awaits::TrialPod) if can_spare && s.staying().any(is_kept_out) => true,
        _ if s.rollback().is_none() => false,
        Some(Awaits::TrialPod) => trial_pod::has_started(s) || (can_spare && trial_pod::is_kept_out(s)),
        Some(Awaits::SpareVoter) => can_spare,
        Some(Awaits::Request | Awaits::Nothing) | None => false,
    };
    Retry {
        awaits: if is_due { Some(Awaits::Nothing) } else { retry.awaits },
        node_wait: retry.node_wait.or_else(|| trial_pod::node_wait(s)),
        ..retry
    }
}

/// A sentence for the status that says when the operator tries the spec again. Empty if it does not.
pub(super) fn outlook(s: &ClusterSituation) -> &'static str {
    match trial_pod::awaits(s) {
        Some(_) if !s.has_quorum() => " While no quorum serves, members try both specs in turn.",
        Some(Awaits::TrialPod) => " The operator tries once more when a trial Pod has started with the spec.",
        Some(Awaits::SpareVoter | Awaits::Nothing) => " The operator tries once more.",
        Some(Awaits::Request) | None => "",
    }
}
