//! The last good spec, and when members go back to it.
//!
//! The settings before a rollout stay recorded until every member is healthy with the new ones. If a member fails with the
//! new ones first, the recorded settings are the target again, until the user edits the spec. Sizes, labels and the quota are
//! not taken back: no member fails because of them, and the data may need them by now.

use std::time::Duration;

use super::{drift, plan};
use crate::{
    action::{ClusterDecision, Wait},
    condition::ReasonMessage,
    etcd::quorum,
    health::{self, directions, is_on_trial},
    ids::MemberName,
    lost::lost_volume,
    reason::Reason,
    record::{LastGood, Rollback},
    running::{STUCK, fails, is_stuck, is_up_to_date, quorum_is_up, stalled_for, time_to_load},
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    termination_message::{Cause, cause},
    view::PodFailure,
};

/// How long a Pod may wait for a node or a sandbox while the cluster takes writes. An autoscaler needs minutes to add one.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(300);

/// What the next status records beside the target `next`.
pub(crate) fn record(s: &ClusterSituation, next: &Blueprint) -> Option<Box<LastGood>> {
    let target = s.target().filter(|_| s.is_formed() && s.cluster.rolls)?;
    let mut good = match s.cluster.recorded.last_good.clone() {
        Some(good) => good,
        None => Box::new(LastGood { blueprint: target.clone(), failing: Vec::new(), rollback: None }),
    };
    let has_good = |m: &MemberFacts| !good.blueprint.differs_reversibly(&m.member.blueprint);
    let not_begun = s.staying().all(has_good);
    let is_new = s.cluster.recorded.last_good.is_none();
    if is_new && !(target.differs_reversibly(next) && not_begun) {
        return None;
    }
    if not_begun && s.rollback().is_none() && are_apart(s) {
        return None;
    }
    // A rollback may have had to keep the version.
    let took_back = s.rollback().is_some() && target == next && target.pod != s.cluster.blueprint.pod;
    let is_back = |m: &MemberFacts| took_back && !target.differs_reversibly(&m.member.blueprint);
    let failing = |m: &&MemberFacts| {
        let before = good.failing.contains(&m.member.name) && !m.probe.serves();
        before || ((has_good(m) || is_back(m)) && fails_anyway(s, m))
    };
    good.failing = s.staying().filter(failing).map(|m| m.member.name.clone()).collect();
    let stands = s.rollback().map(|(_, rollback)| rollback.clone());
    // A failure says nothing about a spec that has been corrected since.
    let failed = || failure(s, &good).filter(|_| !target.differs_reversibly(next));
    // Once the member has served again, a later failure does not clear the spec.
    let has_not_served = |name: &MemberName| s.member(name).is_some_and(|m| m.member.permit.is_some());
    let is_cleared =
        |rollback: &Rollback| good.failing.contains(&rollback.member) && has_not_served(&rollback.member);
    good.rollback = stands.or_else(failed).filter(|rollback| !is_cleared(rollback));
    let is_over =
        !is_new && s.rollback().is_none() && next == target && drift::is_over(s) && unproved(s).is_none();
    (!is_over || good.rollback.is_some()).then_some(good)
}

/// Whether members that run do not reach each other. Then the rollout may be the cure, and the settings before it are not good.
fn are_apart(s: &ClusterSituation) -> bool {
    let runs_unready = |m: &&MemberFacts| {
        let unready = m.pod.present().is_some_and(|pod| pod.started && !pod.ready && pod.trouble.is_none());
        // After a restart, etcd answers nobody until it has reached a leader.
        unready && m.probe.status().is_none_or(|status| status.leader.is_none())
    };
    directions(s).any(|link| link.stays_down())
        || s.voters().filter(runs_unready).count() >= quorum(s.voters().count())
}

/// Whether a member fails although it has the last good settings.
fn fails_anyway(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let lasts = match m.trouble().filter(|_| is_up_to_date(m)) {
        Some(PodFailure::OutOfMemory) => true,
        // A Pod that a rollback has just created may still find a node.
        Some(PodFailure::Unschedulable(_)) => s.rollback().is_none() || is_stuck(s, m),
        Some(_) => is_stuck(s, m),
        // After a rollback, the refusal may still be that of the failed spec.
        None => m.pod.present().is_none() && s.rollback().is_none() && fails(s, m),
    };
    lasts || m.stranded.is_some_and(|since| s.now.since(since) >= STUCK)
}

/// The first member that has failed with the target.
fn failure(s: &ClusterSituation, good: &LastGood) -> Option<Rollback> {
    let target = s.target().filter(|_| is_on_trial(s))?;
    let tries = |m: &&MemberFacts| {
        !target.differs_reversibly(&m.member.blueprint)
            && !good.failing.contains(&m.member.name)
            && lost_volume(m).is_none()
    };
    let (m, why) = s.staying().filter(tries).find_map(|m| Some((m, how_it_failed(s, m)?)))?;
    let (generation, restart) = (s.cluster.generation, s.cluster.restart.clone());
    Some(Rollback { generation, restart, member: m.member.name.clone(), why })
}

fn how_it_failed(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let Some(pod) = m.pod.present() else {
        let rejected = (m.failed_pods.pods > 3).then(|| "its node rejects the Pod".to_owned());
        return m.refused.clone().or(rejected);
    };
    if pod.deleting || !is_up_to_date(m) {
        return None;
    }
    let takes_writes = s.has_quorum() && !s.has_alarm("NOSPACE");
    let is_overdue = stalled_for(s, m) >= if takes_writes { SCHEDULING_TIMEOUT } else { STUCK };
    let Some(trouble) = &pod.trouble else {
        if pod.ip.is_none() && !pod.started && m.member.permit.is_some() {
            return is_overdue
                .then(|| "its node does not set up the Pod, as the Pod's Events explain".to_owned());
        }
        let link = directions(s).find(|link| link.touches(m) && link.stays_down() && !link.has_third_end(s));
        // It cannot serve while the quorum lacks other members too.
        let could_serve = s.has_quorum() || quorum_is_up(s);
        let hangs = m.member.permit.is_some()
            && pod.started
            && !pod.ready
            && stalled_for(s, m) >= STUCK + time_to_load(s);
        let hangs =
            (hangs && could_serve && s.is_voter(m)).then(|| "etcd runs, but does not serve".to_owned());
        return link.map(|link| link.message()).or(hangs);
    };
    let is_final = match trouble {
        PodFailure::OutOfMemory => true,
        PodFailure::CrashLooping(message) => match cause(message) {
            Cause::Configuration => true,
            // One crash may be an accident.
            Cause::Unknown => pod.restarts > 1 || is_stuck(s, m),
            Cause::EmptyDataDirectory | Cause::Damaged | Cause::Inconsistent => false,
        },
        PodFailure::Unschedulable(_) => is_overdue,
        _ => is_stuck(s, m),
    };
    is_final.then(|| trouble.message().to_owned())
}

/// Why the rollout is not finished although every member has the target.
pub(crate) fn unproved(s: &ClusterSituation) -> Option<String> {
    s.voters().filter(|_| is_on_trial(s)).find_map(|m| health::unhealthy(s, m))
}

/// Comes before members are added or removed for the spec. Each new member gets the target, so the health of the last one counts
/// as after a restart. And a restart may be what mends a broken link.
pub(crate) fn before_membership(s: &ClusterSituation) -> Option<ClusterDecision> {
    let is_unproved = |m: &MemberFacts| {
        let unhealthy = || {
            health::unhealthy_without(s, m, |link| !link.from.member.stays() || !link.to.member.stays())
                .is_some()
        };
        m.member.stays() && health::has_left_good(s, m) && m.probe.serves() && unhealthy()
    };
    let waits = is_on_trial(s) && s.voters().any(is_unproved);
    let mends = !s.cluster.recorded.broken_links.is_empty();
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
pub(crate) fn message(s: &ClusterSituation, version: Option<&str>) -> Option<ReasonMessage> {
    let (_, Rollback { member, why, .. }) = s.rollback()?;
    let kept = version.map(|version| format!(", but stay at etcd {version}, which the data needs by now"));
    let message = format!(
        "member {member} failed with this spec: {why}. Members go back to the last good spec{}. Correct the spec, or run kubectl etcd restart to try again",
        kept.unwrap_or_default()
    );
    Some((Reason::RolledBack, message))
}
