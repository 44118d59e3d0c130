//! The one place that updates members: labels at once, volumes one at a time, and everything else as the policy says.

use super::{
    drift,
    holds::{self, Update, Urgency},
    input::{self, Entry, Input},
    metadata,
    policy::{self, Decision, Step},
    rollback,
    volume_expansion::{is_growing, is_smaller},
};
use crate::{
    action::{ClusterAction, ClusterDecision, Part, Wait, act, delete},
    etcd::Alarm,
    evidence::volume_drift::is_to_be_replaced,
    health,
    reason::Reason,
    running::must_run,
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Permit},
    state::MemberState,
    view::Presence,
};

fn update(m: &MemberFacts, part: Part, permit: Option<Permit>) -> ClusterDecision {
    act(ClusterAction::UpdateMember { name: m.member.name.clone(), uid: m.member.uid.clone(), part, permit })
}

fn take(step: &Update<'_>, part: Part) -> ClusterDecision {
    let m = step.member;
    let part = if step.only_restarts() { Part::Restart } else { part };
    let pod = m.pod.present();
    if matches!(step.urgency, Urgency::NoRestart | Urgency::Permitted) || (m.member.memory && pod.is_none()) {
        return update(m, part, None);
    }
    // A restart would lose the data. The member's successor becomes a voter before the member leaves.
    if m.member.memory {
        return delete(m, step.reason);
    }
    // The permit is written together with the spec, so it names the next generation. A member without a Pod gets a permit
    // too, because a Pod with the old spec may be in flight.
    let generation = if step.changes_spec() { m.member.generation + 1 } else { 0 };
    // See `MemberView::worked_before_restart`. The generation alone shows that the Pod must go.
    let was_down = step.urgency == Urgency::Down && (!m.member.worked_before_restart() || m.has_failed());
    let pod = pod.filter(|pod| !(was_down && pod.made_from < generation));
    update(m, part, Some(Permit { reason: step.reason, pod_uid: pod.map(|pod| pod.uid.clone()), generation }))
}

/// Updates labels and sizes, whatever the members' health.
fn in_place(s: &ClusterSituation) -> Option<ClusterDecision> {
    let target = s.followed()?;
    let is_due =
        |m: &&MemberFacts| m.member.blueprint.metadata != target.metadata && !metadata::is_withheld(s, m);
    if let Some(m) = s.staying().find(is_due) {
        return Some(update(m, Part::Metadata, None));
    }
    // A StorageClass that cannot expand is a common reason to leave it. But a full volume or database must grow, because a replacement
    // needs all members to serve.
    let is_full = s.has_alarm(Alarm::NoSpace);
    let replaced =
        |m: &MemberFacts| s.cluster.is_rolling_update && is_to_be_replaced(s, m) && !m.is_down() && !is_full;
    let next = s.staying().find(|m| is_smaller(target, m) && !replaced(m))?;
    // The file system of an absent member cannot grow, and in an outage each volume may be part of the cure.
    let is_outage = is_full || !s.is_quorum(|m| !m.is_down());
    let waits = !is_outage && s.staying().any(|m| is_growing(m) && !m.is_down());
    (!waits).then(|| update(next, Part::Size, None))
}

/// The update of a member whose next Pod comes without the operator's doing.
fn without_restart<'a>(s: &'a ClusterSituation) -> Option<ClusterDecision> {
    let due = |m: &'a MemberFacts| {
        let is_absent = m.pod == Presence::Absent;
        // The next Pod counts as the requested restart.
        let asked = is_absent && input::can_restart(m) && drift::is_restart_requested(s, m);
        let differs = (!s.cluster.is_rolling_update || m.is_stopped()).then(|| drift::to_update(s, m));
        let reason = differs.flatten().or(asked.then_some(Reason::RestartRequested))?;
        Some(Update { member: m, reason, urgency: Urgency::NoRestart, only: None })
    };
    // A dormant member that is to leave resumes for that, beside members that were created from the target.
    let mut updates = s.members.iter().filter(|m| must_run(s, m) || m.member.dormant).filter_map(due);
    updates.find(|update| holds::first(s, update).is_none()).map(|update| take(&update, Part::Pod))
}

/// A stopped member gets its certificates even if the rest of its update is held, so that it never resumes without them.
fn certificates_of_stopped(s: &ClusterSituation) -> Option<ClusterDecision> {
    let wanted = &s.followed()?.tls;
    let lags =
        |m: &&MemberFacts| m.is_stopped() && drift::certificates_differ(s, &m.member.blueprint.tls, wanted);
    s.members.iter().find(lags).map(|m| update(m, Part::Irreversible, None))
}

/// The policy's next update, of those up to this urgency.
fn next(s: &ClusterSituation, input: &Input<'_>, up_to: Urgency) -> Option<ClusterDecision> {
    match input.decide(|e| e.hold.is_some() || e.update.urgency > up_to) {
        Decision::Step(Step::Update(next)) => Some(take(&input.entries.get(next)?.update, Part::Pod)),
        Decision::Step(Step::Restart(next)) => Some(restart(s, input.entries.get(next)?.update)),
        // The status records the other steps.
        Decision::Step(_) | Decision::Wait(_) => None,
    }
}

/// A member that is ahead in a pause gets only its quota and its certificates.
fn restart(s: &ClusterSituation, update: Update<'_>) -> ClusterDecision {
    if let Some(part) = update.only {
        return take(&update, part);
    }
    let has = &update.member.member.blueprint;
    let is_ahead = |(good, _): &(&Blueprint, _)| (&good.pod, good.version) != (&has.pod, has.version);
    let Some(target) = s.cluster.recorded.pause().filter(is_ahead).and(s.target()) else {
        // The permit must not suggest that the Pod lacks the revision on trial.
        let is_for_quota = update.reason == Reason::SpecChanged
            && health::is_on_trial(s)
            && health::has_target(s, update.member)
            && s.target().is_some_and(|target| target.settings_differ(has));
        let reason = if is_for_quota { Reason::QuotaChanged } else { update.reason };
        return take(&Update { reason, ..update }, Part::Pod);
    };
    let reason = match update.reason {
        Reason::SpecChanged | Reason::VersionDiffers if has.quota != target.quota => Reason::QuotaChanged,
        Reason::SpecChanged | Reason::VersionDiffers => Reason::CertificatesChanged,
        other => other,
    };
    take(&Update { reason, ..update }, Part::Irreversible)
}

/// The next update that stops no working member, or that can bring writes back.
pub(crate) fn urgent(s: &ClusterSituation) -> Option<ClusterDecision> {
    in_place(s)
        .or_else(|| without_restart(s))
        .or_else(|| certificates_of_stopped(s))
        .or_else(|| next(s, &Input::of(s)?, Urgency::NoSpace))
}

/// The next restart of a working member.
fn next_restart(s: &ClusterSituation) -> Option<ClusterDecision> {
    next(s, &Input::of(s)?, Urgency::Routine)
}

fn is_waiting(entry: &Entry<'_>) -> bool {
    entry.is_outdated && !entry.hold.as_ref().is_some_and(holds::Hold::defers)
}

/// The next restart of a working member, or the wait for it.
pub(crate) fn routine(s: &ClusterSituation) -> Option<ClusterDecision> {
    let input = Input::of(s);
    let mut working =
        input.iter().flat_map(|input| &input.entries).filter(|e| e.update.urgency == Urgency::Routine);
    let waits = s.restarting().is_some() || working.any(is_waiting);
    let restart = input.as_ref().and_then(|input| next(s, input, Urgency::Routine));
    restart.or(waits.then_some(ClusterDecision::Wait(Wait::RollingUpdate)))
}

/// Comes before members are added or removed for the spec. Each new member gets the target, so the health of the last one counts
/// as after a restart. And a restart may be what mends a broken link.
pub(crate) fn before_membership(s: &ClusterSituation) -> Option<ClusterDecision> {
    let waits = rollback::proving(s).any(|m| m.probe.serves());
    let mends = !s.cluster.recorded.broken_links.is_empty();
    let restart = (waits || mends).then(|| next_restart(s)).flatten();
    restart.or(waits.then_some(ClusterDecision::Wait(Wait::RollingUpdate)))
}

/// The wait for a member that joins. Restarts go ahead once it has stalled, because the others' old settings may keep it out.
pub(crate) fn beside(s: &ClusterSituation, joiner: &MemberFacts) -> ClusterDecision {
    let restart = joiner.is_stalled().then(|| next_restart(s)).flatten();
    restart.unwrap_or(ClusterDecision::Wait(Wait::MemberJoining))
}

/// Gives the survivor of a recovery the target, if its Pods fail with the spec that it has.
pub(crate) fn for_survivor(s: &ClusterSituation, m: &MemberFacts) -> Option<ClusterDecision> {
    let wanted =
        s.followed().and(s.revision()).filter(|_| m.pod == Presence::Absent && m.failed_pods.pods > 0)?;
    let update = Update {
        member: m,
        reason: drift::pod_drift(s, &wanted, m)?,
        urgency: Urgency::NoRestart,
        only: None,
    };
    holds::first(s, &update).is_none().then(|| take(&update, Part::Pod))
}

/// What the next update waits for. None if there is none, or one can be made.
pub(crate) fn held(s: &ClusterSituation) -> Option<String> {
    let input = Input::of(s)?;
    let Decision::Wait(waits) = input.decide(|e| e.hold.is_some()) else { return None };
    let waits = waits.into_iter().filter_map(|(n, wait)| Some((input.entries.get(n)?, wait)));
    let (first, wait) = waits.filter(|(e, _)| is_waiting(e)).min_by_key(|(e, _)| e.update.urgency)?;
    let member = |n: usize| input.entries.get(n).map(|e| e.update.member);
    let cause = match wait {
        policy::Wait::Held => first.hold.as_ref()?.to_string(),
        policy::Wait::NotHealthy(n) => describe_unhealthy(s, member(n)?)?,
        policy::Wait::Untried(n) => {
            format!("the spec has not worked on member {} yet", member(n)?.member.name)
        }
        policy::Wait::KeepsItsTurn => "it may yet serve with its current spec".into(),
        policy::Wait::Needed => "its restart would stop writes".into(),
        policy::Wait::NoEvidence => "the spec has failed before, and nothing shows that it works now".into(),
    };
    Some(format!("the update of member {} waits. Cause: {cause}", first.update.member.member.name))
}

fn describe_unhealthy(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let name = &m.member.name;
    match &m.state {
        _ if m.keeps_its_pod() => Some(format!("member {name} goes first")),
        _ if s.is_restarting(m) => Some(format!("member {name} is being restarted")),
        MemberState::Failed(why) if m.probe.serves() => Some(why.clone()),
        _ => input::unhealthy(s, m).map(|why| why.to_string()),
    }
}
