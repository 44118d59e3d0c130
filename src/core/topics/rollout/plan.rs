//! The one place that updates members: labels at once, volumes one at a time, and everything else by the first step that no
//! check holds back.

use std::time::Duration;

use super::{
    checks,
    drift::pod_drift,
    rollback,
    step::{Step, Urgency},
    volume_expansion::{is_growing, is_smaller},
};
use crate::{
    action::{ClusterAction, ClusterDecision, Part, Wait, act, delete},
    evidence::volume_drift::is_to_be_replaced,
    health::{has_left_good, is_on_trial},
    situation::{ClusterSituation, MemberFacts},
    spec::Permit,
    state::MemberState::Ready,
    view::{PodView, Presence},
};

/// How long a new member without a node holds back a rollout. An autoscaler needs minutes to add a node, and the Pod may
/// lack one because of the very spec that is rolled out.
const UNSCHEDULED: Duration = Duration::from_secs(300);

fn update(m: &MemberFacts, part: Part, permit: Option<Permit>) -> ClusterDecision {
    act(ClusterAction::UpdateMember { name: m.member.name.clone(), uid: m.member.uid.clone(), part, permit })
}

/// All steps in their order. A crashing member has a node, so it can show at once whether the target works. The leader goes
/// last, because each restart of a leader costs an election.
fn steps(s: &ClusterSituation) -> Vec<Step<'_>> {
    let mut steps: Vec<Step<'_>> = s.members.iter().filter_map(|m| Step::of(s, m)).collect();
    steps.sort_by_key(|step| {
        let m = step.member;
        // After a rollback another member tries first, because the fault may have been that of a node.
        let went_back =
            m.pod.present().filter(|_| m.member.permit.is_some() && is_on_trial(s) && !has_left_good(s, m));
        let went_back = went_back.map(|pod| pod.created);
        (step.urgency, m.state == Ready, !m.crashes(), went_back, s.is_leader(m), m.member.created)
    });
    steps
}

fn take(step: &Step<'_>) -> ClusterDecision {
    let m = step.member;
    let part = if step.only_restarts() { Part::Restart } else { Part::Pod };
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
    if let Some(m) = s.staying().find(|m| m.member.blueprint.metadata != target.metadata) {
        return Some(update(m, Part::Metadata, None));
    }
    // A StorageClass that cannot expand is a common reason to leave it. But a full volume must grow, because a replacement
    // needs all members to serve.
    let replaced = |m: &MemberFacts| s.cluster.rolls && is_to_be_replaced(s, m) && !m.is_down();
    let next = s.staying().find(|m| is_smaller(target, m) && !replaced(m))?;
    // The file system of an absent member cannot grow, and in an outage each volume may be part of the cure.
    let is_outage = s.has_alarm("NOSPACE") || !s.is_quorum(|m| !m.is_down());
    let waits = !is_outage && s.staying().any(|m| is_growing(m) && !m.is_down());
    (!waits).then(|| update(next, Part::Size, None))
}

/// The next update that stops no working member, or that can bring writes back.
pub(crate) fn urgent(s: &ClusterSituation) -> Option<ClusterDecision> {
    let is_due = |step: &&Step<'_>| step.urgency < Urgency::Routine && checks::holds(s, step).is_none();
    in_place(s).or_else(|| steps(s).iter().find(is_due).map(take))
}

/// The next restart of a working member, or the wait for it.
pub(crate) fn routine(s: &ClusterSituation) -> Option<ClusterDecision> {
    let steps = steps(s);
    let mut routine = steps.iter().filter(|step| step.urgency == Urgency::Routine).peekable();
    let waits = s.restarting().is_some() || routine.peek().is_some();
    let next = routine.find(|step| checks::holds(s, step).is_none()).map(take);
    next.or(waits.then_some(ClusterDecision::Wait(Wait::RollingUpdate)))
}

/// Like [`routine`], without the wait.
fn next_restart(s: &ClusterSituation) -> Option<ClusterDecision> {
    routine(s).filter(|next| matches!(next, ClusterDecision::Act(_)))
}

/// Comes before members are added or removed for the spec. Each new member gets the target, so the health of the last one counts
/// as after a restart. And a restart may be what mends a broken link.
pub(crate) fn before_membership(s: &ClusterSituation) -> Option<ClusterDecision> {
    let (waits, mends) = (rollback::is_proving(s), !s.cluster.recorded.broken_links.is_empty());
    let restart = (waits || mends).then(|| next_restart(s)).flatten();
    restart.or(waits.then_some(ClusterDecision::Wait(Wait::RollingUpdate)))
}

/// The wait for a member that joins. A restart of a working member goes ahead if the new one gets no node: that restart may
/// remove the anti-affinity which keeps it out.
pub(crate) fn beside(s: &ClusterSituation, joiner: &MemberFacts) -> ClusterDecision {
    let lacks_node = |pod: &PodView| pod.node.is_none() && s.now.since(pod.created) >= UNSCHEDULED;
    let rolls = joiner.pod.present().is_some_and(lacks_node) && !s.grows_first();
    let restart = rolls.then(|| next_restart(s)).flatten();
    restart.unwrap_or(ClusterDecision::Wait(Wait::MemberJoining))
}

/// Gives the survivor of a recovery the target, if its Pods fail with the spec that it has.
pub(crate) fn for_survivor(s: &ClusterSituation, m: &MemberFacts) -> Option<ClusterDecision> {
    let reason =
        pod_drift(s, s.followed()?, m).filter(|_| m.pod == Presence::Absent && m.failed_pods.pods > 0)?;
    let step = Step { member: m, reason, urgency: Urgency::NoRestart };
    checks::holds(s, &step).is_none().then(|| take(&step))
}

/// Which check holds the next step back. None if there is no step, or one can be taken.
pub(crate) fn held(s: &ClusterSituation) -> Option<String> {
    let steps = steps(s);
    let causes: Vec<String> = steps.iter().map(|step| checks::holds(s, step)).collect::<Option<_>>()?;
    Some(format!("the update of member {} waits: {}", steps.first()?.member.member.name, causes.first()?))
}
