//! Records the policy's decision to pause or to resume, and what the next attempt waits for.

use std::time::Duration;

use super::{
    input::Input,
    metadata,
    policy::{Decision, Step},
    rollback,
};
use crate::{
    health::unready_injected,
    record::{Awaits, LastGood, Retry, Rollback},
    running::{runs_elsewhere, stalled_for},
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Permit},
    state::MemberState,
    time::Time,
    view::{PodFailure, PodView},
};

/// The first and the longest backoff. It paces a member that is down with both revisions, and delays the retry of a spare voter.
const FIRST_BACKOFF: Duration = Duration::from_secs(60);
const LONGEST_BACKOFF: Duration = Duration::from_secs(24 * 3_600);

/// The last good spec with a pause that begins, changes or ends now. None if none does. `next` gives the next target.
pub(crate) fn turn(s: &ClusterSituation, next: impl Fn() -> Option<Blueprint>) -> Option<Box<LastGood>> {
    let good = s.cluster.recorded.last_good.as_deref().filter(|_| s.cluster.is_rolling_update)?;
    let input = Input::of(s)?;
    let Decision::Step(step) = input.decide(|entry| entry.hold.is_some()) else { return None };
    let (rollback, retry) = match step {
        // The policy has judged a target that this status replaces. The next one may lack a correction until the sizes are read.
        Step::Pause(_) if s.sizes_outdated || metadata::differ(s.target()?, &next()?) => return None,
        Step::Pause(failed) => {
            let m = input.entries.get(failed)?.update.member;
            let MemberState::Failed(why) = &m.state else { return None };
            (Some(begin(s, m, why)), Some(after_failure(s, m, good.retry)))
        }
        Step::PauseAgain if metadata::differ(s.target()?, &next()?) => return None,
        Step::PauseAgain => {
            let last_tried = s.voters().max_by_key(|m| m.starts.revised)?;
            let mut pause = begin(s, last_tried, "it served again only with the last good spec");
            if let Some(Rollback { member, why, .. }) = good.resumed.clone() {
                (pause.member, pause.why) = (member, why);
            }
            (Some(pause), good.retry)
        }
        Step::SwapMetadata => (Some(swap_metadata(s, good.rollback.clone()?)), good.retry),
        // Without `awaits`, the retry would count as requested.
        Step::Resume => (None, good.retry.map(|retry| Retry { awaits: Some(retry.awaits(s.now)), ..retry })),
        Step::StartOver => (None, requested(s, good)),
        Step::Update(_) | Step::Restart(_) => return None,
    };
    let resumed = good.rollback.clone().filter(|_| step == Step::Resume);
    Some(Box::new(LastGood { rollback, retry, resumed, ..good.clone() }))
}

fn begin(s: &ClusterSituation, m: &MemberFacts, why: &str) -> Rollback {
    let blames_metadata = metadata::may_be_cause(m) || metadata::was_blamed(s);
    Rollback {
        generation: s.cluster.generation,
        revision: s.cluster.revision(blames_metadata),
        keeps_metadata: !blames_metadata,
        restart: s.cluster.restart.clone(),
        member: m.member.name.clone(),
        why: why.to_owned(),
    }
}

fn swap_metadata(s: &ClusterSituation, pause: Rollback) -> Rollback {
    match pause.keeps_metadata {
        true => Rollback { keeps_metadata: false, revision: s.cluster.revision(true), ..pause },
        false => Rollback { keeps_metadata: true, ..pause },
    }
}

fn whole_seconds(time: Time) -> Time {
    Time(time.0 / 1_000 * 1_000)
}

/// The record of an attempt that a user has requested for the same spec. It gets the time of a retry, and may itself be retried.
fn requested(s: &ClusterSituation, good: &LastGood) -> Option<Retry> {
    let is_same = s.is_of_spec(good.rollback.as_ref()?) && !rollback::is_the_spec(s, good);
    is_same.then_some(Retry {
        generation: s.cluster.generation,
        attempts: 0,
        after: whole_seconds(s.now),
        crashed: false,
        awaits: None,
        node_wait: good.retry.and_then(|retry| retry.node_wait),
    })
}

/// The record after this member's failure. A backoff that an outage has cut short continues, or each attempt in the outage would
/// double it.
fn after_failure(s: &ClusterSituation, m: &MemberFacts, before: Option<Retry>) -> Retry {
    // A working cluster has its voter for as long as it has missed it.
    let first = if s.takes_writes() { FIRST_BACKOFF.max(stalled_for(s, m)) } else { FIRST_BACKOFF };
    let backoff = first.saturating_mul(before.map_or(1, |retry| retry.factor(s.now))).min(LONGEST_BACKOFF);
    let (generation, attempts, after) = match before {
        Some(retry) if s.now < retry.after => (retry.generation, retry.attempts, retry.after),
        _ => {
            let attempts = before.map_or(0, |retry| retry.attempts.saturating_add(1));
            (s.cluster.generation, attempts, whole_seconds(s.now + backoff))
        }
    };
    let crashed =
        rollback::crashed_with_target(s).next().is_some() || before.is_some_and(|retry| retry.crashed);
    let awaits = awaits(m, before.and_then(|retry| retry.awaits));
    let node_wait = before.and_then(|retry| retry.node_wait).filter(|_| may_be_own_fault(s, m));
    Retry { generation, attempts, after, crashed, awaits: Some(awaits), node_wait }
}

/// Whether the failure may be this member's own, so that the next Pod with the target still gets the time for a node.
fn may_be_own_fault(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_slow =
        |pod: &PodView| !pod.is_blocked() && !pod.has_run() && stalled_for(s, m) < s.cluster.pending_timeout;
    m.pod.present().is_some_and(is_slow)
        || (!m.crashes() && runs_elsewhere(s, m))
        || matches!(m.trouble(), Some(PodFailure::Unschedulable(why)) if why.volume_node_conflict)
}

/// An edit is retried once at the cost of a working member, because a trial Pod may start where that member's Pod cannot.
fn awaits(m: &MemberFacts, before: Option<Awaits>) -> Awaits {
    let was_down = m.member.permit.as_ref().is_some_and(Permit::was_down);
    let has_run = m.pod.present().is_some_and(|pod| pod.has_run() || pod.restarts > 0);
    // The trial Pod has no volume, and would get one of the nodes that cannot mount the member's.
    let is_tied = matches!(
        m.trouble(),
        Some(PodFailure::Unschedulable(why)) if why.volume_node_conflict && !why.no_node_has_volume
    );
    match before {
        Some(Awaits::Request) => Awaits::Request,
        Some(Awaits::Nothing) if !was_down => Awaits::Request,
        // An outage has begun this attempt, and the member has come back before its restart.
        Some(_) if !was_down && m.crashes() => Awaits::Request,
        // Its previous Pod says nothing about the spec.
        _ if m.is_refused() => Awaits::TrialPod,
        // An injected container may come after the one in which a trial Pod waits.
        _ if has_run || is_tied || unready_injected(m).is_some() => Awaits::SpareVoter,
        _ => Awaits::TrialPod,
    }
}
