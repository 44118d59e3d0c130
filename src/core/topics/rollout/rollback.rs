//! The last good spec, and when it is the target for a while.
//!
//! The settings before a rollout stay recorded until every member is healthy with the new ones. If a member fails with the new
//! ones, the recorded settings become the target: members that have failed and new members get them, and the others keep what
//! they have. The failure may have had any cause, so the spec is tried again at doubling intervals.
//!
//! Sizes, labels and the quota are not taken back: no member fails because of them, and the data may need them by now.

use std::time::Duration;

use super::{drift, step::must_run, upgrade};
use crate::{
    action::{ClusterDecision, Wait},
    condition::ReasonMessage,
    etcd::quorum,
    health::{self, Direction, fallback, has_good, is_on_trial},
    lost::lost_volume,
    reason::Reason,
    record::{LastGood, Retry, Rollback},
    running::{is_up, is_up_to_date, stalled_for},
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Drift},
    state::MemberState,
    time::Time,
    version::EtcdVersion,
};

/// The first and the longest interval between a failure and the next attempt.
const FIRST_RETRY: Duration = Duration::from_secs(60);
const LONGEST_RETRY: Duration = Duration::from_secs(24 * 3_600);

/// What the next status records beside the target `next` and the mode `drift`.
pub(crate) fn record(s: &ClusterSituation, next: &Blueprint, drift: Option<Drift>) -> Option<Box<LastGood>> {
    let target = s.target().filter(|_| s.is_formed() && s.cluster.rolls)?;
    let recorded = s.cluster.recorded.last_good.clone();
    let is_new = recorded.is_none();
    let begin = |had: &Blueprint| {
        let broken_links = health::broken_before(s);
        Box::new(LastGood { broken_links, ..LastGood::of(had.clone(), s.wanted().unwrap_or(0)) })
    };
    let mut good = recorded.or_else(|| before_edit(s, next, drift).map(begin))?;
    good.broken_links = health::broken_anyway(s, &good);
    // An edit or a requested restart starts over.
    let (generation, stands) = (s.cluster.generation, s.rollback().is_some());
    if good.rollback.is_some() != stands || good.retry.is_some_and(|retry| retry.generation != generation) {
        (good.rollback, good.retry) = (None, None);
    }
    // A failure says nothing about a spec that has been corrected since. `next` may lack the correction until the sizes are read.
    if let Some((m, why)) =
        failure(s).filter(|_| !stands && !s.sizes_outdated && !target.differs_reversibly(next))
    {
        let (restart, member) = (s.cluster.restart.clone(), m.member.name.clone());
        good.rollback = Some(Rollback { generation, restart, member, why: why.clone() });
        good.retry = Some(backoff(s, m, good.retry));
    } else if stands && good.retry.is_some_and(|retry| is_tried_again(s, &good, retry)) {
        good.rollback = None;
    }
    let version =
        upgrade::way_back(s, &good.blueprint, good.rollback.as_ref().map(|rollback| &rollback.member));
    let has_moved = std::mem::replace(&mut good.blueprint.version, version) != version;
    // If only the minor has changed and must stay, there is nothing to take back.
    if has_moved && (&good.blueprint.pod, version) == (&s.cluster.blueprint.pod, s.cluster.blueprint.version)
    {
        (good.rollback, good.retry) = (None, None);
    }
    // The recorded pause hides the members that are ahead, so it must have ended in an earlier write.
    let is_paused = good.rollback.is_some() || drift::is_paused(s);
    let is_over = !is_new && !is_paused && next == target && drift::is_over(s) && unproved(s).is_none();
    (!is_over).then_some(good)
}

/// The settings that members leave for `next`. After a takeover they may never have had the recorded target, so it is
/// what a quorum works with.
fn before_edit<'a>(s: &'a ClusterSituation, next: &Blueprint, drift: Option<Drift>) -> Option<&'a Blueprint> {
    if (s.cluster.recorded.drift, drift) == (Some(Drift::Accepted), Some(Drift::Rolled)) {
        let works = |m: &&MemberFacts| m.probe.serves() || m.pod.present().is_some_and(|pod| pod.ready);
        let had = || s.voters().filter(works).map(|m| &m.member.blueprint);
        let is_common = |one: &&Blueprint| {
            had().filter(|other| !one.differs_reversibly(other)).count() >= quorum(s.voters().count())
        };
        let minor = |blueprint: &Blueprint| blueprint.version.map(|version| version.minor);
        // A rollback must not upgrade.
        return had().find(is_common).filter(|has| has.differs_reversibly(next) && minor(has) <= minor(next));
    }
    let is_settled =
        |target: &Blueprint| s.staying().all(|m| !target.differs_reversibly(&m.member.blueprint));
    s.target().filter(|target| target.differs_reversibly(next) && is_settled(target))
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

/// The members that have failed. Without a quorum, one that is leaving is needed, and a new one cannot start with any spec.
fn failed(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    let counts = |m: &MemberFacts| if s.has_quorum() { m.member.stays() } else { m.member.had_data() };
    s.members.iter().filter(move |m| m.has_failed() && must_run(s, m) && counts(m))
}

/// Whether the rollback ends. An attempt costs no write: a voter can be spared, is down anyway, or no write is taken.
fn is_tried_again(s: &ClusterSituation, good: &LastGood, retry: Retry) -> bool {
    if failed(s).any(|m| !has_good(m, good)) {
        return false;
    }
    let is_healthy =
        |m: &MemberFacts| health::unhealthy(s, m).is_none() && s.cluster.recorded.broken_links.is_empty();
    let member = good.rollback.as_ref().and_then(|rollback| s.member(&rollback.member));
    let was_slow =
        member.is_some_and(|m| m.member.stays() && !has_good(m, good) && is_up_to_date(m) && is_healthy(m));
    let fails_anyway = failed(s).any(|m| m.pod.present().is_none() || is_up_to_date(m));
    let can_spare = s.voters().count() > quorum(s.voters().count())
        && s.staying().all(is_healthy)
        && !s.is_outside_window();
    was_slow
        || (fails_anyway && !s.has_quorum())
        || (retry.after <= s.now && (can_spare || fails_anyway || s.has_alarm("NOSPACE")))
}

/// The first member that has failed with the target, and how. One that was down anyway does not interrupt a cure: of NOSPACE, or
/// of members that run and find no leader until enough of them have the target.
pub(super) fn failure(s: &ClusterSituation) -> Option<(&MemberFacts, &String)> {
    let target = s.target()?;
    // The Pod of an earlier edit stays if the next would be refused. That counts once for each attempt.
    let is_due = fallback(s)?.retry.is_none_or(|retry| retry.after <= s.now);
    let has_it = |m: &MemberFacts| {
        let has_tried = m.pod.present().is_none() || is_up_to_date(m) || (is_due && m.keeps_its_pod());
        has_tried && !target.differs_reversibly(&m.member.blueprint)
    };
    let is_curing = |m: &MemberFacts| {
        let is_full = s.has_alarm("NOSPACE")
            && s.is_quorum(|other| !other.is_down() || other.member.worked_before_restart());
        let is_behind =
            |other: &MemberFacts| is_up(other) && target.differs_reversibly(&other.member.blueprint);
        let was_down = m.member.permit.is_some() && !m.member.worked_before_restart();
        was_down && (is_full || (!s.has_quorum() && is_up(m) && s.staying().any(is_behind)))
    };
    failed(s).filter(|m| has_it(m) && !is_curing(m)).find_map(|m| match &m.state {
        MemberState::Failed(why) => Some((m, why)),
        _ => None,
    })
}

/// Why the rollout is not finished although every member has the target.
pub(crate) fn unproved(s: &ClusterSituation) -> Option<String> {
    s.voters().filter(|_| is_on_trial(s)).find_map(|m| health::unhealthy(s, m))
}

/// Whether a voter serves with new settings, and has yet to be healthy with them. No further member becomes a voter meanwhile, unless
/// it replaces a lost one.
pub(crate) fn is_proving(s: &ClusterSituation) -> bool {
    let Some(good) = fallback(s) else { return false };
    let repairs = s.voters().count() < good.replicas.min(s.cluster.replicas)
        || s.members.iter().any(|m| lost_volume(m).is_some());
    let is_unproved = |m: &MemberFacts| {
        let leaves = |link: &Direction<'_>| !link.from.member.stays() || !link.to.member.stays();
        let tries = health::has_target(s, m) || health::is_young(s, m, s.cluster.min_ready);
        m.member.stays() && tries && m.probe.serves() && health::unhealthy_without(s, m, leaves).is_some()
    };
    !repairs && s.voters().any(is_unproved)
}

/// The rollout lasts until its last member is healthy too.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    unproved(s).map(|_| ClusterDecision::Wait(Wait::RollingUpdate))
}

/// The message of a rollback.
pub(crate) fn message(s: &ClusterSituation, version: Option<EtcdVersion>) -> Option<ReasonMessage> {
    let (_, Rollback { member, why, .. }) = s.rollback()?;
    let version = version.map(|version| format!(", with etcd {version}"));
    let retries = s.cluster.recorded.last_good.as_ref().is_some_and(|good| good.retry.is_some());
    let again = if retries { " The operator tries again later, while a voter can be spared." } else { "" };
    let message = format!(
        "member {member} failed with this spec: {why}. It goes back to the last good spec{}, and the rollout pauses.{again} Correct the spec, or run `kubectl etcd restart {}` to try again now",
        version.unwrap_or_default(),
        s.cluster.name
    );
    Some((Reason::RolledBack, message))
}
