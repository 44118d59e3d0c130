//! The last good spec, and when members go back to it.
//!
//! The settings before a rollout stay recorded until every member is healthy with the new ones. If a member fails with the
//! new ones first, the recorded settings are the target again, until the user edits the spec. Sizes, labels and the quota are
//! not taken back: no member fails because of them, and the data may need them by now.

use std::time::Duration;

use super::{drift, plan, upgrade};
use crate::{
    action::{ClusterDecision, Wait},
    condition::ReasonMessage,
    etcd::quorum,
    evidence::trial::{SECOND_ATTEMPT, Trial, cannot_start, has_read_only_volume, is_excused},
    health::{self, Direction, directions, has_good, is_on_trial},
    ids::MemberName,
    lost::lost_volume,
    reason::Reason,
    record::{LastGood, Rollback},
    running::{STUCK, is_stuck, is_up, is_up_to_date},
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Drift},
    version::EtcdVersion,
    view::PodFailure,
};

/// How long a failed attempt with the spec takes, until the member runs with the last good settings again.
const ATTEMPT: Duration = SECOND_ATTEMPT.saturating_add(Duration::from_secs(10));

/// What the next status records beside the target `next` and the mode `drift`.
pub(crate) fn record(s: &ClusterSituation, next: &Blueprint, drift: Option<Drift>) -> Option<Box<LastGood>> {
    let target = s.target().filter(|_| s.is_formed() && s.cluster.rolls)?;
    let recorded = s.cluster.recorded.last_good.clone();
    let is_new = recorded.is_none();
    let begin = |had: &Blueprint| {
        Box::new(LastGood {
            broken_links: s.cluster.recorded.broken_links.clone(),
            ..LastGood::of(had.clone())
        })
    };
    let mut good = recorded.or_else(|| before_edit(s, next, drift).map(begin))?;
    let is_upgraded =
        |m: &MemberFacts| m.member.recorded.version.is_some_and(|ran| Some(ran) < good.blueprint.version);
    if s.staying().all(|m| has_good(m, &good) && !is_upgraded(m))
        && s.rollback().is_none()
        && finds_no_leader(s)
    {
        return None;
    }
    note_faults(s, &mut good);
    keep_cure(s, &mut good, target);
    let stands = s.rollback().map(|(_, rollback)| rollback.clone());
    // A failure says nothing about a spec that has been corrected since. `next` may lack the correction until the sizes are read.
    let failed = || failure(s, &good).filter(|_| !s.sizes_outdated && !target.differs_reversibly(next));
    let rollback = stands.or_else(failed).filter(|rollback| !is_tried_again(s, &good, rollback));
    let version = upgrade::way_back(s, &good.blueprint, rollback.as_ref().map(|rollback| &rollback.member));
    let has_moved = std::mem::replace(&mut good.blueprint.version, version) != version;
    // If only the minor has changed and must stay, there is nothing to take back.
    let is_spec = has_moved
        && (&good.blueprint.pod, version) == (&s.cluster.blueprint.pod, s.cluster.blueprint.version);
    good.rollback = rollback.filter(|_| !is_spec);
    // The member gets another chance with the good settings, before the spec is tried again.
    if let Some(rollback) = good.rollback.as_ref().filter(|_| s.rollback().is_none()) {
        good.failing.retain(|name| *name != rollback.member);
    }
    let is_over =
        !is_new && s.rollback().is_none() && next == target && drift::is_over(s) && unproved(s).is_none();
    (!is_over || good.rollback.is_some()).then_some(good)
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

/// Whether enough members run for a quorum, and have none. Their settings are no good ones, and the rollout may be the cure.
fn finds_no_leader(s: &ClusterSituation) -> bool {
    let runs_unready = |m: &MemberFacts| {
        let unready = is_up(m) && m.pod.present().is_some_and(|pod| !pod.ready);
        // After a restart, etcd answers nobody until it has reached a leader.
        unready && m.probe.status().is_none_or(|status| status.leader.is_none())
    };
    s.is_quorum(runs_unready)
}

/// Whether a member fails although it has the last good settings. One that waits for a node gets the target at once, so there
/// is no time to see whether it would have found one. After a rollback, the failure may still be that of the failed spec.
fn fails_anyway(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let lacks_node = matches!(m.trouble(), Some(PodFailure::Unschedulable(_))) && is_up_to_date(m);
    let is_stranded = m.stranded.is_some_and(|since| s.now.since(since) >= STUCK);
    let fails = lacks_node || Trial::of(s, m).is_failed() || is_stranded;
    fails && (s.rollback().is_none() || is_stuck(s, m))
}

/// Records what fails with the last good settings too.
fn note_faults(s: &ClusterSituation, good: &mut LastGood) {
    let listed = |before: &[MemberName], counts: fn(&MemberFacts) -> bool| {
        let fails = |m: &&MemberFacts| {
            (before.contains(&m.member.name) && !m.probe.serves())
                || (has_good(m, good) && counts(m) && fails_anyway(s, m))
        };
        s.staying().filter(fails).map(|m| m.member.name.clone()).collect()
    };
    (good.failing, good.not_starting, good.broken_links) = (
        listed(&good.failing, |_| true),
        listed(&good.not_starting, cannot_start),
        health::broken_anyway(s, good),
    );
    good.lost_quorum |= !good.failing.is_empty() && !s.is_quorum(|m| !good.failing.contains(&m.member.name));
}

/// Pod settings that have brought a quorum back become the good ones. A rollback for the other members would repeat the outage.
fn keep_cure(s: &ClusterSituation, good: &mut LastGood, target: &Blueprint) {
    let works = |pod: &String| {
        s.is_quorum(|m| {
            m.member.blueprint.pod == *pod && is_up_to_date(m) && health::unhealthy(s, m).is_none()
        })
    };
    good.lost_quorum = good.lost_quorum && !works(&good.blueprint.pod);
    if good.lost_quorum && works(&target.pod) {
        let kept = &mut good.blueprint;
        (kept.pod, kept.wal, kept.max_request) = (target.pod.clone(), target.wal, target.max_request);
        good.lost_quorum = false;
    }
}

/// Whether the spec gets another attempt. That never happens while the kubelets could bring the quorum back sooner.
fn is_tried_again(s: &ClusterSituation, good: &LastGood, rollback: &Rollback) -> bool {
    let runs_soon = |m: &MemberFacts| match m.crashes() {
        true => m.backoff_until.is_none_or(|until| until < s.now + ATTEMPT),
        false => !(m.is_down() && is_stuck(s, m)) && lost_volume(m).is_none(),
    };
    let could_delay = !s.has_quorum() && s.voters().any(MemberFacts::crashes) && s.is_quorum(runs_soon);
    !could_delay && (is_cleared(s, good, rollback) || is_futile(s, good, rollback))
}

/// Whether the spec was blamed wrongly: the member has not served since, and fails with the last good settings in the same way.
/// While no write is taken, any way counts, because the spec may be the cure of the others.
fn is_cleared(s: &ClusterSituation, good: &LastGood, rollback: &Rollback) -> bool {
    let is_same = |m: &MemberFacts| matches!(Trial::of(s, m), Trial::Failed(why) if why == rollback.why);
    // A learner may have been replaced since. Then its successor counts.
    let cannot_join = |m: &MemberFacts| !s.is_voter(m) && has_good(m, good) && is_stuck(s, m);
    match s.member(&rollback.member) {
        Some(m) => is_excused(s, good, m) && m.member.permit.is_some() && (!s.takes_writes() || is_same(m)),
        None => rollback.may_cure && s.has_alarm("NOSPACE") && s.staying().any(cannot_join),
    }
}

/// Whether the rollback is done, and etcd keeps crashing with the last good settings until there is no quorum. The spec may be
/// the cure, and may have failed for a passing cause such as a registry outage.
fn is_futile(s: &ClusterSituation, good: &LastGood, rollback: &Rollback) -> bool {
    let keeps_crashing = |m: &MemberFacts| {
        let again = m.pod.present().is_some_and(|pod| pod.restarts > 1);
        m.crashes() && again && has_good(m, good) && Trial::of(s, m).is_failed() && !has_read_only_volume(m)
    };
    let is_out = |m: &MemberFacts| keeps_crashing(m) || is_stuck(s, m) || lost_volume(m).is_some();
    // The member may also have started with the spec after all.
    let is_back = |m: &MemberFacts| {
        let has_tried = is_out(m) && (is_up_to_date(m) || m.pod.present().is_none());
        if has_good(m, good) { m.member.permit.is_none() || has_tried } else { is_up(m) }
    };
    rollback.may_cure
        && s.voters().any(keeps_crashing)
        && !s.has_quorum()
        && s.member(&rollback.member).is_none_or(is_back)
}

/// The first member that has failed with the target.
fn failure(s: &ClusterSituation, good: &LastGood) -> Option<Rollback> {
    let target = s.target().filter(|target| is_on_trial(s) && good.blueprint.differs_reversibly(target))?;
    let tries = |m: &&MemberFacts| !target.differs_reversibly(&m.member.blueprint) && !is_excused(s, good, m);
    let breaks = |m: &MemberFacts| {
        let mut links = directions(s).filter(|link| link.touches(m) && link.stays_down());
        links
            .find(|link| !link.has_third_end(s) && !link.is_in(&good.broken_links))
            .map(|link| link.message())
    };
    let (m, why) = s.staying().filter(tries).find_map(|m| match Trial::of(s, m) {
        Trial::Failed(why) => Some((m, why)),
        Trial::Open => Some((m, breaks(m)?)),
        Trial::Away => None,
    })?;
    let (generation, restart) = (s.cluster.generation, s.cluster.restart.clone());
    // In another attempt, any other kind of failure would be put down to the member, and stay.
    let may_cure = target.pod != good.blueprint.pod && cannot_start(m);
    Some(Rollback { generation, restart, member: m.member.name.clone(), why, may_cure })
}

/// Why the rollout is not finished although every member has the target.
pub(crate) fn unproved(s: &ClusterSituation) -> Option<String> {
    s.voters().filter(|_| is_on_trial(s)).find_map(|m| health::unhealthy(s, m))
}

/// Whether a voter serves with the target, and has yet to be healthy with it. No further member becomes a voter meanwhile.
pub(crate) fn is_proving(s: &ClusterSituation) -> bool {
    let is_unproved = |m: &MemberFacts| {
        let is_beside = |link: &Direction<'_>| {
            !link.from.member.stays() || !link.to.member.stays() || link.has_third_end(s)
        };
        let tries = health::has_left_good(s, m) && !health::has_third_spec(s, m);
        m.member.stays() && tries && m.probe.serves() && health::unhealthy_without(s, m, is_beside).is_some()
    };
    is_on_trial(s) && s.voters().any(is_unproved)
}

/// Comes before members are added or removed for the spec. Each new member gets the target, so the health of the last one counts
/// as after a restart. And a restart may be what mends a broken link.
pub(crate) fn before_membership(s: &ClusterSituation) -> Option<ClusterDecision> {
    let (waits, mends) = (is_proving(s), !s.cluster.recorded.broken_links.is_empty());
    let restart = (waits || mends)
        .then(|| plan::routine(s))
        .flatten()
        .filter(|next| matches!(next, ClusterDecision::Act(_)));
    restart.or(waits.then_some(ClusterDecision::Wait(Wait::RollingUpdate)))
}

/// The rollout lasts until its last member is healthy too.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    unproved(s).map(|_| ClusterDecision::Wait(Wait::RollingUpdate))
}

/// The message of a rollback.
pub(crate) fn message(s: &ClusterSituation, version: Option<EtcdVersion>) -> Option<ReasonMessage> {
    let (_, Rollback { member, why, .. }) = s.rollback()?;
    let version = version.map(|version| format!(", with etcd {version}"));
    let message = format!(
        "member {member} failed with this spec: {why}. Members go back to the last good spec{}. Correct the spec, or run kubectl etcd restart to try again",
        version.unwrap_or_default()
    );
    Some((Reason::RolledBack, message))
}
