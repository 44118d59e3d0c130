//! What a trial Pod shows: a Pod with a spec that has failed, in which etcd never starts.
//!
//! It tells whether the node, the image or the Secret has come, and costs no voter. It also makes an autoscaler add that node.

use std::time::Duration;

use crate::{
    backoff::BackoffKey,
    health::{has_new_settings, serving_since},
    record::{Awaits, Recovery, Retry, names_priority_class},
    running::{STUCK, lacks_quorum, stalled_for},
    situation::{ClusterSituation, MemberFacts},
    view::{PodFailure, PodView},
};

/// Every Pod is without a node for a moment. This is less than the shortest turn.
const SCHEDULING: Duration = Duration::from_secs(5);

fn retry(s: &ClusterSituation) -> Option<Retry> {
    s.cluster.recorded.last_good.as_ref()?.retry
}

/// The member whose Pod tries the present spec.
pub(crate) fn member(s: &ClusterSituation) -> Option<&MemberFacts> {
    s.trials.iter().find(|m| m.member.stays() && m.member.trial == Some(s.cluster.revision(true)))
}

fn pod(s: &ClusterSituation) -> Option<&PodView> {
    member(s)?.pod.present().filter(|pod| !pod.deleting && !pod.ended)
}

/// Whether a trial Pod is needed now.
pub(crate) fn is_wanted(s: &ClusterSituation) -> bool {
    is_possible(s) && (earns_retry(s) || watches_for_node(s))
}

fn is_possible(s: &ClusterSituation) -> bool {
    let recovers = s.cluster.recorded.recovery.as_ref().is_some_and(Recovery::is_under_way);
    !recovers && s.staged.is_none() && s.cluster.replicas > 0 && s.cluster.is_rolling_update
}

/// Whether its start would be followed by a retry. It must not hold the node or the quota that a member needs.
fn earns_retry(s: &ClusterSituation) -> bool {
    let lacks_room =
        |m: &MemberFacts| m.is_refused() || matches!(m.trouble(), Some(PodFailure::Unschedulable(_)));
    s.rollback().is_some()
        && awaits(s) == Some(Awaits::TrialPod)
        && !s.is_outside_window()
        && !s.voters().any(|m| m.is_down())
        && !s.members.iter().chain(&s.waiting).any(lacks_room)
}

/// What the retry waits for, in a cluster of the present size.
pub(crate) fn awaits(s: &ClusterSituation) -> Option<Awaits> {
    let retry = retry(s)?;
    Some(match retry.awaits(s.now) {
        Awaits::TrialPod if retry.crashed && !s.has_spare_voter() => Awaits::Request,
        Awaits::SpareVoter if !s.has_spare_voter() => Awaits::Request,
        awaits => awaits,
    })
}

/// Whether other Pods rule the trial Pod out. A member's next Pod may still fit, in place of its present one.
pub(crate) fn is_kept_out(s: &ClusterSituation) -> bool {
    let trouble = member(s).and_then(MemberFacts::trouble);
    matches!(trouble, Some(PodFailure::Unschedulable(why)) if why.no_room && !why.node_full)
}

/// Whether the trial Pod has got as far as it can. With a new PriorityClass it may preempt a voter, so no second trial may follow a
/// nomination.
pub(crate) fn has_started(s: &ClusterSituation) -> bool {
    let has_new_priority = s.rollback().is_some_and(|(_, pause)| names_priority_class(&pause.why));
    pod(s).is_some_and(|pod| pod.waits_to_join || (pod.nominated && has_new_priority))
}

/// How long the trial Pod has waited for its node. None until it has one.
pub(crate) fn node_wait(s: &ClusterSituation) -> Option<Duration> {
    let created = member(s)?.member.created;
    pod(s)?.node.as_ref().map(|_| Duration::from_secs(s.now.since(created).as_secs()))
}

/// How long the member's next Pod would wait for a node, if both its last Pod and the trial Pod have had to.
pub(super) fn next_node_wait(s: &ClusterSituation, m: &MemberFacts) -> Duration {
    retry(s).and_then(|retry| retry.node_wait).unwrap_or_default().min(m.starts.node_wait)
}

/// Whether the member waits for a node, and not for the one with its volume.
fn awaits_any_node(s: &ClusterSituation, m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| pod.node.is_none() && !pod.deleting)
        && stalled_for(s, m) >= SCHEDULING
        && !matches!(m.trouble(), Some(PodFailure::Unschedulable(why)) if why.volume_node_conflict)
}

/// Whether a quorum has served for a minute. etcd with too little memory serves for a moment.
fn has_lasting_quorum(s: &ClusterSituation) -> bool {
    s.is_quorum(|m| serving_since(m).is_some_and(|since| s.now.since(since) >= STUCK))
}

/// Whether the trial Pod waits for a node in an outage, so that the voters need not give up their Pods to try the target. It goes on
/// waiting until a quorum lasts, because the last good revision may still fail.
fn watches_for_node(s: &ClusterSituation) -> bool {
    retry(s).is_some_and(|retry| retry.node_wait.is_none())
        && match member(s) {
            Some(_) => !has_lasting_quorum(s),
            None => lacks_quorum(s) && s.voters().any(|m| !has_new_settings(s, m) && awaits_any_node(s, m)),
        }
}

/// The time of a voter's Pod without a node in an outage, if that is more than a turn. A platform may take minutes to provide a node for
/// each Pod, and begin anew with the next Pod.
///
/// A Pod with the last good revision stays while the trial Pod has no node either, and then for as long as nodes are known to
/// take. A Pod with the target gets twice the time that the trial Pod took.
pub(super) fn time_for_node(s: &ClusterSituation, m: &MemberFacts) -> Duration {
    let timeout = s.cluster.pending_timeout;
    if has_lasting_quorum(s) || !awaits_any_node(s, m) {
        return Duration::ZERO;
    }
    if has_new_settings(s, m) {
        let took = retry(s).and_then(|retry| retry.node_wait);
        return took.filter(|took| *took < timeout && !s.nodes.none_for_target).unwrap_or_default() * 2;
    }
    let can_tell = member(s).map_or_else(
        || !s.in_backoff.contains(&BackoffKey::WaitingMember),
        |trial| !trial.is_refused() && !is_kept_out(s),
    );
    if is_possible(s) && watches_for_node(s) && can_tell { timeout } else { next_node_wait(s, m) * 2 }
}
