//! How long a member gets with one revision, before it counts as failed.
//!
//! While writes are taken, a wait costs little and a wrong rollback costs a restart, so a Pod gets minutes. In an outage each second
//! costs writes, so it gets seconds. A Pod keeps its minutes there if the other revision could not end its wait.

use std::time::Duration;

use super::trial_pod;
use crate::{
    certificates::Port,
    etcd::{Alarm, quorum},
    health::{has_new_settings, is_unreachable},
    record::{Awaits, LastGood},
    running::{STUCK, lacks_quorum, runs_elsewhere},
    situation::{ClusterSituation, MemberFacts},
    spec::Permit,
    view::PodView,
};

/// How long the API server or a registry may say no. A ResourceQuota counts a deleted Pod until kube-controller-manager has seen
/// it go, and a failover of that takes 15 s. The kubelet pulls a second time after 10 s.
const REFUSED: Duration = Duration::from_secs(20);

/// The time in which a quorum of voters try the target, one after the other. If it works for a quorum, it works for one of these.
const ROUND: Duration = Duration::from_secs(45);

/// Whether this member's time is short, because writes wait for it. Under NOSPACE they wait for the member that was restarted last.
/// And outside the maintenance window, an edit must not keep a member down that it was only to cure.
fn is_hurried(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let holds_up_cure = m.member.worked_before_restart() && s.has_alarm(Alarm::NoSpace);
    let was_down = m.member.permit.as_ref().is_some_and(Permit::was_down);
    s.is_voter(m) && (lacks_quorum(s) || holds_up_cure || (was_down && s.is_outside_window()))
}

/// The time of a Pod that has no node or shows a failure.
pub(super) fn for_blocked_pod(s: &ClusterSituation, m: &MemberFacts) -> Duration {
    let turns = u32::try_from(quorum(s.voters().count())).unwrap_or(u32::MAX);
    let timeout = s.cluster.pending_timeout;
    let turn = if waits_for_what_another_has_got(s, m) { STUCK } else { ROUND / turns };
    if is_hurried(s, m) { timeout.min(turn) } else { timeout }
}

/// Whether the Pod has a node, and etcd runs with the same new settings elsewhere. Then its image or Secret exists, and is only late.
fn waits_for_what_another_has_got(s: &ClusterSituation, m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| pod.node.is_some() && !pod.has_run())
        && has_new_settings(s, m)
        && runs_elsewhere(s, m)
}

/// The time of a member whose Pod or image is refused.
pub(super) fn for_refusal(s: &ClusterSituation, m: &MemberFacts) -> Duration {
    if is_hurried(s, m) { REFUSED.min(for_blocked_pod(s, m)) } else { REFUSED }
}

/// The time of a Pod in which etcd has not started.
pub(super) fn for_pending_pod(s: &ClusterSituation, m: &MemberFacts, pod: &PodView) -> Duration {
    // An injected container may come from a new label, and then stops every member until one tries the old labels.
    let node_wait =
        if pod.awaits_injected.is_some() { Duration::ZERO } else { trial_pod::next_node_wait(s, m) };
    let time = match is_hurried(s, m) && !pod.is_blocked() {
        true if is_slow_with_any_revision(s, m, pod) => s.cluster.pending_timeout,
        true if pod.ip.is_some() => for_slow_pod(s, m, node_wait).max(m.starts.pull * 5 / 4),
        true => for_slow_pod(s, m, node_wait),
        false if pod.node.is_none() => for_blocked_pod(s, m).max(trial_pod::time_for_node(s, m)),
        // Its failure may pass, and the next Pod would need a slow setup again. It gets a quarter of that, half in later retries,
        // and all of it if the failure has passed elsewhere.
        false if pod.ip.is_some() => {
            let setup = m.starts.setup + m.starts.pull + node_wait;
            let part = if retry_factor(s) > 2 { 2 } else { 4 };
            for_blocked_pod(s, m).max(if waits_for_what_another_has_got(s, m) { setup } else { setup / part })
        }
        false => for_blocked_pod(s, m),
    };
    time.min(s.cluster.pending_timeout)
}

/// Whether the Pod waits for its volume, sandbox or image, and an edit is not the cause. Its successor would wait again. Of three or
/// more voters it still ends its turn, because the quorum may do without it.
fn is_slow_with_any_revision(s: &ClusterSituation, m: &MemberFacts, pod: &PodView) -> bool {
    let has = &m.member.blueprint;
    let is_harmless = |good: &LastGood| {
        let has_passed_trial = good.retry.is_some_and(|retry| retry.awaits == Some(Awaits::Nothing));
        let cannot_block = !s.cluster.edit_may_block_setup
            && good.blueprint.tls.stage(Port::Peer) == has.tls.stage(Port::Peer)
            && (pod.ip.is_none() || good.blueprint.version == has.version);
        s.target().is_some_and(|target| target.pod == has.pod) && (has_passed_trial || cannot_block)
    };
    let is_not_the_edit = !has_new_settings(s, m)
        || runs_elsewhere(s, m)
        || s.cluster.recorded.last_good.as_deref().is_some_and(is_harmless);
    let is_being_set_up = pod.node.is_some() && pod.awaits_injected.is_none() && m.stranded.is_none();
    !s.has_spare_voter() && is_being_set_up && is_not_the_edit
}

/// The time of a member that runs without serving.
pub(super) fn for_running_etcd(s: &ClusterSituation, m: &MemberFacts) -> Duration {
    if is_hurried(s, m) {
        for_slow_pod(s, m, Duration::ZERO).min(s.cluster.pending_timeout.max(STUCK))
    } else if m.member.permit.is_some() || m.probe.status().is_some() {
        for_link(s)
    } else {
        // Without a restart, a silent Pod may be one on a node that reboots.
        s.cluster.pending_timeout
    }
}

fn retry_factor(s: &ClusterSituation) -> u32 {
    s.cluster.recorded.last_good.as_ref().and_then(|good| good.retry).map_or(1, |retry| retry.factor(s.now))
}

/// The time of a link or a sidecar. DNS may just be slow, so a retry gets minutes. In an outage, the time doubles with each retry.
pub(super) fn for_link(s: &ClusterSituation) -> Duration {
    let longest = s.cluster.pending_timeout.max(STUCK);
    let good = s.cluster.recorded.last_good.as_deref();
    let is_retried = good.is_some_and(|good| good.retry.is_some() && good.rollback.is_none());
    match is_retried && s.takes_writes() && !is_unreachable(s) {
        true => longest,
        false => STUCK.saturating_mul(retry_factor(s)).min(longest),
    }
}

/// In an outage, the time of a Pod that shows no failure: it may be slow, or hang. It gets a minute, and four times as long for each
/// such Pod that this outage has given up before. So a slow Pod starts in the end.
fn for_slow_pod(s: &ClusterSituation, m: &MemberFacts, at_least: Duration) -> Duration {
    // Of one or two voters, each attempt stops writes. So its first Pod gets more, unless the old labels and annotations may need a
    // turn too. That doubles with each retry after a Pod that was given up.
    let good = s.cluster.recorded.last_good.as_deref();
    let has_new_metadata = good.is_some_and(|good| good.blueprint.metadata != m.member.blueprint.metadata);
    let first = if m.member.worked_before_restart() && !s.has_spare_voter() {
        let time = if has_new_metadata { STUCK } else { STUCK * 3 / 2 };
        time.saturating_mul(retry_factor(s).min(2_u32.saturating_pow(m.starts.ever_given_up)))
    } else {
        STUCK
    };
    let given_up = s.voters().flat_map(|voter| &voter.starts.given_up);
    given_up
        .filter(|at| Some(**at) <= m.no_progress_since)
        .fold(first.max(at_least), |time, _| time.saturating_mul(4))
}
