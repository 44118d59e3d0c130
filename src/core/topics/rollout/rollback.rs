//! The last good spec: when it is recorded, and when the target has proved itself.
//!
//! The settings before a rollout stay recorded until every member is healthy with the new ones. New labels and annotations
//! restart nothing, so the old ones stay recorded until a Pod that was created with the new ones is healthy.
//!
//! Sizes and the quota are not taken back: no member fails because of them, and the data may need them by now.

use super::{
    drift,
    metadata::{self, differ},
    trial, upgrade,
};
use crate::{
    action::{ClusterDecision, Wait},
    condition::ReasonMessage,
    etcd::quorum,
    health::{self, Direction, Unhealthy, is_on_trial},
    lost::lost_volume,
    reason::Reason,
    record::{Awaits, LastGood, Rollback},
    running::is_up_to_date,
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Drift},
    version::EtcdVersion,
    view::PodFailure,
};

/// What the next status records beside the target `next` and the mode `drift`.
pub(crate) fn record(s: &ClusterSituation, next: &Blueprint, drift: Option<Drift>) -> Option<Box<LastGood>> {
    let target = s.target().filter(|_| s.is_formed() && s.cluster.is_rolling_update)?;
    let recorded = s.cluster.recorded.last_good.clone();
    let is_new = recorded.is_none();
    let begin = |had: &Blueprint| {
        let broken_links = health::broken_before(s);
        // Growth beyond three voters is no repair, also if it began before the edit.
        let voters = s.voters().count().max(3).min(s.wanted().unwrap_or(0));
        Box::new(LastGood { broken_links, ..LastGood::of(had.clone(), voters) })
    };
    let mut good = recorded.or_else(|| before_edit(s, next, drift).map(begin))?;
    good.broken_links = health::broken_anyway(s, &good);
    good.retry = good.retry.map(|retry| trial::record(s, retry));
    // Members keep the target during a pause, and may crash with it later.
    if let Some(retry) = &mut good.retry {
        for MemberFacts { member, .. } in crashed_with_target(s) {
            retry.crashed = true;
            // The retry has cost this member, even if another one has ended it.
            if retry.attempts > 0 && good.rollback.as_ref().is_some_and(|pause| pause.member != member.name) {
                retry.awaits = Some(Awaits::Request);
            }
        }
    }
    // The backoff belongs to one revision.
    let is_edited = good.retry.is_some_and(|retry| retry.generation != s.cluster.generation);
    // New labels and annotations are no cure for a crash.
    let has_crashed = good.retry.is_some_and(|retry| retry.crashed);
    let is_other = if has_crashed { target.differs_reversibly(next) } else { differ(target, next) };
    if good.rollback.is_none() && is_edited && is_other {
        (good.retry, good.resumed) = (None, None);
    }
    if let Some((rollback, retry)) =
        good.rollback.as_mut().zip(good.retry.as_mut()).filter(|_| s.rollback().is_some())
    {
        (rollback.generation, retry.generation) = (s.cluster.generation, s.cluster.generation);
    }
    let failed = good.rollback.as_ref().map(|rollback| &rollback.member);
    good.blueprint.version = upgrade::way_back(s, &good.blueprint, failed);
    if metadata::is_cleared(s, &good) && !metadata::is_blamed(s) {
        good.blueprint.metadata.clone_from(&target.metadata);
    }
    // A version or a TLS stage that is held back for now keeps its backoff.
    let is_held = good.retry.is_some() && !differ(target, &good.blueprint) && !is_spec(s, target);
    let is_paused = s.cluster.recorded.pause().is_some() || is_held;
    if is_new || is_paused || next != target || !drift::is_over(s) || unproved(s).is_some() {
        return Some(good);
    }
    let metadata = Some(good.blueprint.metadata)
        .filter(|had| *had != target.metadata && !metadata::works_with(s, target))?;
    Some(Box::new(LastGood::of(Blueprint { metadata, ..target.clone() }, s.wanted().unwrap_or(0))))
}

/// The members whose etcd has run out of memory with the new settings, or keeps exiting. A single exit may be that of a node's reboot.
pub(super) fn crashed_with_target(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    s.members.iter().filter(|m| {
        let was_killed = m.trouble() == Some(&PodFailure::OutOfMemory) || m.starts.ran_out_of_memory;
        // During a pause the target has the last good version.
        let has_settings = s.target().is_some_and(|target| target.pod == m.member.blueprint.pod);
        let has_edit = has_settings && is_up_to_date(m) && health::has_new_settings(s, m);
        has_edit && (was_killed || (m.crashes() && m.has_failed()))
    })
}

/// Whether the last good revision has become the spec, as when only the minor has changed and must stay.
pub(super) fn is_the_spec(s: &ClusterSituation, good: &LastGood) -> bool {
    let (good, spec) = (&good.blueprint, &s.cluster.blueprint);
    // The recorded target may be behind the spec.
    (&good.pod, &good.metadata) == (&spec.pod, &spec.metadata)
        && s.target().is_some_and(|target| !differ(target, good) && is_spec(s, target))
}

fn is_spec(s: &ClusterSituation, target: &Blueprint) -> bool {
    target.version == s.cluster.blueprint.version && s.cluster.recorded.tls_pass.is_none()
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
    s.target().filter(|target| differ(target, next) && is_settled(target))
}

/// Why the rollout is not finished although every member has the target.
pub(crate) fn unproved(s: &ClusterSituation) -> Option<Unhealthy<'_>> {
    let crashed =
        || s.staying().find(|m| health::has_crashed(s, m)).map(|m| Unhealthy::Crashed(&m.member.name));
    is_on_trial(s).then(|| s.voters().find_map(|m| health::unhealthy(s, m)).or_else(crashed))?
}

/// The voters that have new settings, and have yet to be healthy with them. No further member becomes a voter meanwhile, unless it
/// replaces a lost one. That includes the settings of an edit that was taken back, while their voter is down, has crashed or has
/// just started, because the learner may have them too.
pub(crate) fn proving(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    let repairs = |good: &LastGood| {
        s.voters().count() < good.replicas.min(s.cluster.replicas)
            || s.members.iter().any(|m| lost_volume(m).is_some())
    };
    let good =
        s.cluster.recorded.last_good.as_deref().filter(|good| good.rollback.is_none() && !repairs(good));
    let is_abandoned = move |m: &MemberFacts| {
        let mut kept = good.map(|good| &good.blueprint).into_iter().chain(s.target());
        kept.all(|revision| revision.differs_reversibly(&m.member.blueprint))
    };
    let is_unproved = move |m: &&MemberFacts| {
        let leaves = |link: &Direction<'_>| {
            [link.from, link.to].iter().any(|end| !end.member.stays() || end.has_failed())
        };
        let tries =
            (is_on_trial(s) && health::has_target(s, m)) || health::is_young(s, m, s.cluster.min_ready);
        let may_fail = is_abandoned(m) && (!m.probe.serves() || health::has_crashed(s, m));
        m.member.stays() && (may_fail || (tries && health::unhealthy_without(s, m, leaves).is_some()))
    };
    good.into_iter().flat_map(|_| s.voters()).filter(is_unproved)
}

/// The rollout lasts until its last member is healthy too.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    unproved(s).map(|_| ClusterDecision::Wait(Wait::RollingUpdate))
}

/// The message of a rollback.
pub(crate) fn message(s: &ClusterSituation, version: Option<EtcdVersion>) -> Option<ReasonMessage> {
    let (_, Rollback { member, why, .. }) = s.rollback()?;
    let version = version.map(|version| format!(", with etcd {version}"));
    let again = trial::outlook(s);
    let message = format!(
        "member {member} failed with this spec: {why}. It goes back to the last good spec{}, and the rollout pauses.{again} Correct the spec, or run `kubectl etcd restart {}` to try again now",
        version.unwrap_or_default(),
        s.cluster.name
    );
    Some((Reason::RolledBack, message))
}
