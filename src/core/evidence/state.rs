//! Derives the state of each member, once for all decisions of a reconcile.

use std::time::Duration;

use super::patience;
use crate::{
    disk::COPY_RATE,
    etcd::Alarm,
    health::{
        Direction, directions, has_left_good, has_new_settings, has_target, injected_unready_for, is_excused,
        is_on_trial, unready_injected, unready_sidecar,
    },
    lost::lost_volume,
    running::{Running, STUCK, is_up, largest_database, predates_metadata, stalled_for, time_to_load},
    situation::{ClusterSituation, MemberFacts},
    state::MemberState::{self, BackOff, Failed, Lost, Progressing, Ready, Stalled},
    termination_message::Cause,
    view::{PodFailure, PodView},
};

/// Sets [`MemberFacts::state`] of the members.
pub fn set_member_states(s: &mut ClusterSituation) {
    for n in 0..s.members.len() {
        s.members[n].state = state(s, &s.members[n]);
    }
}

fn state(s: &ClusterSituation, m: &MemberFacts) -> MemberState {
    let exit = match m.trouble() {
        Some(PodFailure::CrashLooping(exit)) => Some(exit.cause),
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
        Some(_) if m.awaits_restart() && m.probe.serves() => {
            return refusal(s, m).filter(|_| may_other_revision_end_nospace(s)).map_or(Ready, Failed);
        }
        Some(_) if m.awaits_restart() => refusal(s, m),
        Some(_) if m.probe.serves() => {
            return broken_link(s, m).or_else(|| broken_sidecar(s, m)).map_or(Ready, Failed);
        }
        Some(pod) if pod.crashes() => {
            // A container that runs again may be loading its database.
            let limit = if pod.running { s.cluster.pending_timeout } else { patience::for_blocked_pod(s, m) };
            let loops = exit == Some(Cause::Configuration)
                || m.crash_loop_at.is_some_and(|at| at <= s.now)
                || stalled >= limit;
            m.trouble().filter(|_| loops).map(|trouble| trouble.message().to_owned())
        }
        Some(pod) if pod.has_run() && pod.trouble.is_none() => {
            hangs(s, m, pod).then(|| "etcd runs, but does not serve".to_owned())
        }
        Some(pod) => pending(s, m, pod),
        None if m.refused.is_some() && stalled >= patience::for_refusal(s, m) => m.refused.clone(),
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

/// Why the dry runs of the member's next Pod keep failing.
fn refusal(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    m.dry_run.as_ref().filter(|last| s.now.since(last.since) >= patience::for_refusal(s, m))?.refusal.clone()
}

fn may_other_revision_end_nospace(s: &ClusterSituation) -> bool {
    s.has_alarm(Alarm::NoSpace) && (is_on_trial(s) || s.cluster.recorded.pause().is_some())
}

fn pending(s: &ClusterSituation, m: &MemberFacts, pod: &PodView) -> Option<String> {
    let stalled = stalled_for(s, m);
    let injected = unready_injected(m).map(|container| container.to_string());
    let why = injected
        .as_deref()
        .or(pod.trouble.as_ref().map(PodFailure::message))
        .unwrap_or("see the Pod's Events");
    if matches!(pod.trouble, Some(PodFailure::ImageNotFound(_))) {
        return (stalled >= patience::for_refusal(s, m)).then(|| why.to_owned());
    }
    let limit = patience::for_pending_pod(s, m, pod);
    let when = match limit == s.cluster.pending_timeout {
        true => "for updateStrategy.pendingTimeoutSeconds",
        false => "while the cluster needed it",
    };
    (stalled >= limit).then(|| format!("its Pod was Pending {when}: {why}"))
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
    let limit = patience::for_running_etcd(s, m);
    !pod.ready && m.running() != Running::Unknown && could_serve && stalled_for(s, m) >= limit + loading
}

/// A link that has been down since the member got other settings than the last good ones.
fn broken_link(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let good = s.cluster.recorded.last_good.as_deref().filter(|_| has_new_settings(s, m))?;
    let counts = |link: &Direction<'_>| {
        // The other end may be stuck with a spec that has been corrected since.
        let is_fair =
            |end: &&MemberFacts| !has_new_settings(s, end) || has_target(s, end) || !has_target(s, m);
        link.touches(m)
            && [link.from, link.to].iter().all(is_fair)
            && link.is_down_for(patience::for_link(s))
            && !link.has_worked()
            && !is_excused(s, link, good)
    };
    directions(s).find(counts).map(|link| link.message())
}

/// If labels or annotations have been edited since, the member's next Pod is tried first.
fn broken_sidecar(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let counts = || {
        injected_unready_for(s, m) >= patience::for_link(s) && has_left_good(s, m) && !predates_metadata(m)
    };
    unready_sidecar(m).filter(|_| counts()).map(|container| container.to_string())
}
