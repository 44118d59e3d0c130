//! Derives the state of each member, once for all decisions of a reconcile.

use std::time::Duration;

use crate::{
    disk::COPY_RATE,
    etcd::Alarm,
    health::{
        Direction, directions, has_left_good, has_new_metadata, has_target, injected_unready_for,
        unready_injected, unready_sidecar,
    },
    lost::lost_volume,
    running::{
        Running, STUCK, is_up, largest_database, predates_metadata, runs_elsewhere, stalled_for, time_to_load,
    },
    situation::{ClusterSituation, MemberFacts, ObservedList},
    state::MemberState::{self, BackOff, Failed, Lost, Progressing, Ready, Stalled},
    termination_message::{Cause, cause},
    view::{PodFailure, PodView},
};

/// How long the API server or a registry may say no. A ResourceQuota counts a deleted Pod until kube-controller-manager has seen
/// it go, and a failover of that takes 15 s. The kubelet pulls a second time after 10 s.
const REFUSED: Duration = Duration::from_secs(20);

/// Sets [`MemberFacts::state`] of the members.
pub fn set_member_states(s: &mut ClusterSituation) {
    for n in 0..s.members.len() {
        s.members[n].state = state(s, &s.members[n]);
    }
}

fn state(s: &ClusterSituation, m: &MemberFacts) -> MemberState {
    let exit = match m.trouble() {
        Some(PodFailure::CrashLooping(message)) => Some(cause(message)),
        _ => None,
    };
    // A new member also exits on its empty directory if it reaches no peer.
    let is_lost = lost_volume(m).is_some()
        || matches!(exit, Some(Cause::Damaged | Cause::Inconsistent))
        || (exit == Some(Cause::EmptyDataDirectory) && m.member.had_data());
    let stalled = stalled_for(s, m);
    let failure = match m.pod.present() {
        _ if is_lost => return Lost,
        Some(pod) if pod.deleting && stalled >= STUCK => return Lost,
        Some(pod) if pod.deleting => None,
        // The previous Pod says nothing about the member's spec. It stays if the next one would be refused.
        Some(_) if m.awaits_restart() && m.probe.serves() => return Ready,
        Some(_) if m.awaits_restart() => m
            .dry_run
            .as_ref()
            .filter(|last| s.now.since(last.since) >= REFUSED)
            .and_then(|last| last.refusal.clone()),
        Some(_) if m.probe.serves() => {
            return broken_link(s, m).or_else(|| broken_sidecar(s, m)).map_or(Ready, Failed);
        }
        Some(pod) if pod.crashes() => {
            let loops = exit == Some(Cause::Configuration)
                || m.crash_loop_at.is_some_and(|at| at <= s.now)
                || stalled >= s.cluster.pending_timeout;
            m.trouble().filter(|_| loops).map(|trouble| trouble.message().to_owned())
        }
        Some(pod) if pod.has_run() && pod.trouble.is_none() => {
            hangs(s, m, pod).then(|| "etcd runs, but does not serve".to_owned())
        }
        Some(pod) => pending(s, m, pod),
        None if m.refused.is_some() && stalled >= REFUSED => m.refused.clone(),
        None => {
            (m.failed_pods.pods > 3).then(|| "its node rejects the Pod, as the Pod's Events explain".into())
        }
    };
    let gets_no_pod = m.pod.present().is_none() && (m.refused.is_some() || m.failed_pods.pods > 1);
    match failure {
        Some(why) => Failed(why),
        None if stalled >= STUCK => Stalled,
        None if gets_no_pod || m.trouble().is_some() => BackOff,
        None => Progressing,
    }
}

/// How long etcd may run without serving, or with a link down. It doubles with each retry, because DNS may just be slow.
fn patience(s: &ClusterSituation) -> Duration {
    let retry = s.cluster.recorded.last_good.as_ref().and_then(|good| good.retry);
    STUCK
        .saturating_mul(retry.map_or(1, |retry| retry.factor(s.now)))
        .min(s.cluster.pending_timeout.max(STUCK))
}

fn pending(s: &ClusterSituation, m: &MemberFacts, pod: &PodView) -> Option<String> {
    let stalled = stalled_for(s, m);
    let injected = unready_injected(m).map(|container| container.to_string());
    let why = injected
        .as_deref()
        .or(pod.trouble.as_ref().map(PodFailure::message))
        .unwrap_or("see the Pod's Events");
    if matches!(pod.trouble, Some(PodFailure::ImageNotFound(_))) {
        return (stalled >= REFUSED).then(|| why.to_owned());
    }
    if is_needed(s, m) && stalled >= patience(s).max(outage(s).saturating_sub(stalled)) {
        return Some(format!("its Pod was Pending while the quorum needed it: {why}"));
    }
    (stalled >= s.cluster.pending_timeout)
        .then(|| format!("its Pod was Pending for updateStrategy.pendingTimeoutSeconds: {why}"))
}

/// Whether the last good settings, or an attempt on another member, may bring back a quorum that another member's fault has cost.
fn is_needed(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_tried = m.member.worked_before_restart() || !runs_elsewhere(s, m) || has_new_metadata(s, m);
    let has_other_fault = s.voters().any(|other| other.member.name != m.member.name && other.is_down());
    is_tried
        && has_left_good(s, m)
        && has_other_fault
        && !s.is_quorum(|other| !other.is_down())
        && !s.has_alarm(Alarm::NoSpace)
}

/// How long no quorum has answered. A Pod gets as long as the outage had lasted before it, so that a slow cure arrives.
fn outage(s: &ClusterSituation) -> Duration {
    match s.list {
        ObservedList::Unknown { since } => s.now.since(since),
        ObservedList::Known { .. } => Duration::ZERO,
    }
}

fn hangs(s: &ClusterSituation, m: &MemberFacts, pod: &PodView) -> bool {
    let status = m.probe.status();
    let has_settled = |other: &MemberFacts| {
        let since = other.serving_since.or(other.no_progress_since);
        is_up(other) && since.is_some_and(|since| s.now.since(since) >= STUCK)
    };
    // It cannot serve while the quorum lacks other members too, or before its promotion.
    let could_serve = match s.is_voter(m) {
        true => s.is_quorum(|other| other.member.name == m.member.name || has_settled(other)),
        false => s.has_quorum() && status.is_none_or(|status| status.leader.is_none()),
    };
    // If no member tells its size, the database that etcd is loading may fill the quota.
    let may_be_full = largest_database(s).is_none() && !pod.started;
    let loading = if may_be_full { Duration::from_secs(m.quota() / COPY_RATE) } else { time_to_load(s) };
    // Without a restart, a silent Pod may be one on a node that reboots.
    let limit =
        if m.member.permit.is_some() || status.is_some() { patience(s) } else { s.cluster.pending_timeout };
    !pod.ready && m.running() != Running::Unknown && could_serve && stalled_for(s, m) >= limit + loading
}

/// A link that has been down since the member got other settings than the last good ones.
fn broken_link(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let good = s.cluster.recorded.last_good.as_deref().filter(|_| has_left_good(s, m))?;
    let counts = |link: &Direction<'_>| {
        // The other end may be stuck with a spec that has been corrected since.
        let is_fair = |end: &&MemberFacts| !has_left_good(s, end) || has_target(s, end) || !has_target(s, m);
        link.touches(m)
            && [link.from, link.to].iter().all(is_fair)
            && link.is_down_for(patience(s))
            && !link.has_worked()
            && !link.is_in(&good.broken_links)
    };
    directions(s).find(counts).map(|link| link.message())
}

/// If labels or annotations have been edited since, the member's next Pod is tried first.
fn broken_sidecar(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let counts = || injected_unready_for(s, m) >= patience(s) && has_left_good(s, m) && !predates_metadata(m);
    unready_sidecar(m).filter(|_| counts()).map(|container| container.to_string())
}
