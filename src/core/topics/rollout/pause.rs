//! Records the policy's decision to pause or to resume, with the backoff until the next attempt.

use std::time::Duration;

use super::{
    input::Input,
    metadata,
    policy::{Decision, Step},
    rollback,
};
use crate::{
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
/// The first interval if an attempt stops writes, and only an attempt shows whether the target works by now. A dry run shows the
/// end of a refusal.
const FIRST_COSTLY_RETRY: Duration = Duration::from_secs(600);
/// The same if the attempt waits for a node that matches. An autoscaler may soon remove a node that stays empty.
const FIRST_RETRY_FOR_NODE: Duration = Duration::from_secs(10);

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
            (Some(begin(s, m)?), Some(backoff(s, m, good.retry)))
        }
        Step::SwapMetadata => (Some(swap_metadata(s, good.rollback.clone()?)), good.retry),
        Step::Resume => (None, good.retry),
        Step::StartOver => (None, None),
        Step::Update(_) | Step::Restart(_) => return None,
    };
    Some(Box::new(LastGood { rollback, retry, ..good.clone() }))
}

fn begin(s: &ClusterSituation, m: &MemberFacts) -> Option<Rollback> {
    let MemberState::Failed(why) = &m.state else { return None };
    let blames_metadata = metadata::may_be_cause(m) || metadata::was_blamed(s);
    Some(Rollback {
        generation: s.cluster.generation,
        revision: Some(s.cluster.revision(blames_metadata)),
        keeps_metadata: !blames_metadata,
        restart: s.cluster.restart.clone(),
        member: m.member.name.clone(),
        why: why.clone(),
    })
}

fn swap_metadata(s: &ClusterSituation, pause: Rollback) -> Rollback {
    match pause.keeps_metadata {
        true => Rollback { keeps_metadata: false, revision: Some(s.cluster.revision(true)), ..pause },
        false => Rollback { keeps_metadata: true, ..pause },
    }
}

/// The backoff after this member's failure. One that an outage has cut short continues, or each attempt in the outage would
/// double it.
fn backoff(s: &ClusterSituation, m: &MemberFacts, before: Option<Retry>) -> Retry {
    let stops_writes = s.is_voter(m) && !s.has_spare_voter();
    let first = if stops_writes && s.nodes.none_for_target {
        FIRST_RETRY_FOR_NODE
    } else if stops_writes && !m.is_refused() {
        FIRST_COSTLY_RETRY
    } else if s.takes_writes() {
        // A working cluster has its voter for as long as it has missed it.
        FIRST_RETRY.max(stalled_for(s, m))
    } else {
        FIRST_RETRY
    };
    let end = s.now + first.saturating_mul(before.map_or(1, |retry| retry.factor(s.now))).min(LONGEST_RETRY);
    let retry = before.filter(|retry| s.now < retry.after).unwrap_or(Retry {
        generation: s.cluster.generation,
        attempts: before.map_or(0, |retry| retry.attempts.saturating_add(1)),
        after: Time(end.0 / 1_000 * 1_000),
        crashed: None,
    });
    let crashed = rollback::crashes_with_target(s) || before.is_some_and(|retry| retry.crashed == Some(true));
    Retry { crashed: Some(crashed), ..retry }
}
