//! Records the policy's decision to pause or to resume, with the backoff until the next attempt.

use std::time::Duration;

use super::{input::Input, metadata, policy::Step};
use crate::{
    health,
    record::{LastGood, Retry, Rollback},
    running::stalled_for,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    state::MemberState,
    time::Time,
};

/// The first and the longest interval between a failure and the next attempt.
const FIRST_RETRY: Duration = Duration::from_secs(60);
const LONGEST_RETRY: Duration = Duration::from_secs(24 * 3_600);

/// The last good spec with a pause that begins or ends now. None if neither happens. `next` gives the next target.
pub(crate) fn turn(s: &ClusterSituation, next: impl Fn() -> Option<Blueprint>) -> Option<Box<LastGood>> {
    let good = s.cluster.recorded.last_good.as_deref().filter(|_| s.cluster.is_rolling_update)?;
    let input = Input::of(s)?;
    let (rollback, retry) = match input.decide(|entry| entry.hold.is_some()) {
        Some(Step::Pause(failed)) => {
            let m = input.entries.get(failed)?.update.member;
            (Some(begin(s, m, &next()?)?), Some(backoff(s, m, good.retry)))
        }
        _ if metadata::is_demanded(s) => {
            (Some(Rollback { keeps_metadata: true, ..good.rollback.clone()? }), good.retry)
        }
        // A restore in place is prepared with the last good settings. An earlier release recorded no retry.
        step if step == Some(Step::Resume) || was_slow(s) => {
            (None, Some(good.retry.filter(|_| s.rollback().is_some() && s.staged.is_none())?))
        }
        _ => return None,
    };
    Some(Box::new(LastGood { rollback, retry, ..good.clone() }))
}

/// None if the spec has been corrected since the member failed. The target may lack the correction until the sizes are read.
fn begin(s: &ClusterSituation, m: &MemberFacts, next: &Blueprint) -> Option<Rollback> {
    let MemberState::Failed(why) = &m.state else { return None };
    let is_of_admission = m.is_refused() || health::unready_injected(m).is_some();
    (!s.sizes_outdated && !metadata::differ(s.target()?, next)).then(|| Rollback {
        generation: s.cluster.generation,
        revision: Some(s.cluster.revision(is_of_admission || !health::is_on_trial(s))),
        keeps_metadata: false,
        restart: s.cluster.restart.clone(),
        member: m.member.name.clone(),
        why: why.clone(),
    })
}

/// Whether the member that paused the rollout has become healthy before it went back.
fn was_slow(s: &ClusterSituation) -> bool {
    let member = s.rollback().and_then(|(good, rollback)| Some((good, s.member(&rollback.member)?)));
    member.is_some_and(|(good, m)| {
        let is_healthy = health::unhealthy(s, m).is_none() && s.cluster.recorded.broken_links.is_empty();
        is_healthy
            && m.member.stays()
            && m.member.permit.is_none()
            && good.differs_reversibly(&m.member.blueprint)
    })
}

/// The backoff after this member's failure. One that an outage has cut short continues, or each attempt in the outage would
/// double it.
fn backoff(s: &ClusterSituation, m: &MemberFacts, before: Option<Retry>) -> Retry {
    // A working cluster has its voter for as long as it has missed it.
    let first = if s.takes_writes() { FIRST_RETRY.max(stalled_for(s, m)) } else { FIRST_RETRY };
    let end = s.now + first.saturating_mul(before.map_or(1, |retry| retry.factor(s.now))).min(LONGEST_RETRY);
    before.filter(|retry| s.now < retry.after).unwrap_or(Retry {
        generation: s.cluster.generation,
        attempts: before.map_or(0, |retry| retry.attempts.saturating_add(1)),
        after: Time(end.0 / 1_000 * 1_000),
    })
}
