//! What holds a member's update back. Each check is named after the problem that it finds, and returns it for the status.
//!
//! The guard judges each restart of a working member once more, on a fresh member list.

use super::{
    downgrade, drift, log_padding, rollback,
    step::{
        Step,
        Urgency::{self, Down, NoRestart, NoSpace, Permitted, Routine},
        must_run,
    },
    upgrade,
};
use crate::{
    evidence::{canary, lost_copy, placement},
    health::{self, is_on_trial},
    reason::Reason,
    running::{STUCK, has_settings, is_up, is_up_to_date, up_with},
    situation::{ClusterSituation, MemberFacts},
    state::MemberState::{BackOff, Failed, Ready, Stalled},
    view::PodFailure,
};

type Check = fn(&ClusterSituation, &Step<'_>) -> Option<String>;

/// The checks in their order, each with the steps that it applies to.
const CHECKS: &[(Check, &[Urgency])] = &[
    (downgrade_not_enabled, &[NoRestart, Permitted, Down, NoSpace, Routine]),
    (log_not_padded, &[NoRestart, Permitted, Down, NoSpace, Routine]),
    (members_differ, &[NoSpace, Routine]),
    (snapshot_in_transfer, &[Down]),
    (data_only_in_memory, &[Down]),
    (certificates_missing, &[NoSpace, Routine]),
    (jwt_key_missing, &[Down, NoSpace, Routine]),
    (node_unschedulable, &[NoSpace, Routine]),
    (rollback_is_due, &[Down, NoSpace, Routine]),
    (another_restart, &[Routine]),
    (another_cure, &[NoSpace]),
    (certificate_not_proved, &[Permitted, Down, NoSpace, Routine]),
    (spec_not_proved, &[Down]),
    (restore_pending, &[Routine]),
    (voter_not_healthy, &[Routine]),
];

/// In the kubelet's errors about a container's configuration. Its other errors come from the runtime of one node.
const CONFIG_ERRORS: [&str; 4] = ["secret \"", "configmap \"", "couldn't find key", "runAsNonRoot"];

/// The first problem that holds the step back.
pub(super) fn holds(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    CHECKS.iter().filter(|(_, applies)| applies.contains(&step.urgency)).find_map(|(check, _)| check(s, step))
}

fn others<'a>(s: &'a ClusterSituation, step: &'a Step<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    s.members.iter().filter(|other| other.member.name != step.member.member.name && must_run(s, other))
}

/// Whether a step waits for this member. One that was down before its restart says nothing about the next Pod, unless every
/// kubelet would refuse that Pod's container too. No dry run shows that.
fn is_expected(m: &MemberFacts) -> bool {
    let fails_for_all = |why: &str| CONFIG_ERRORS.iter().any(|error| why.contains(error));
    m.state < Stalled
        || (m.state == Stalled && m.member.worked_before_restart())
        || matches!(m.trouble(), Some(PodFailure::CannotStart(why)) if fails_for_all(why))
}

fn downgrade_not_enabled(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let holds = !step.only_restarts() && downgrade::holds(s, step.member);
    holds.then(|| "etcd has not prepared the downgrade yet".into())
}

/// Padding needs all members to serve. If a member has the target already, or has run its minor, a previous operator process has padded the log.
fn log_not_padded(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let target = s.target().filter(|_| s.padding > 0 && !step.only_restarts())?;
    let needs = |m: &MemberFacts| match upgrade::has_run(s, target.version) {
        true => log_padding::count_falls(&m.member.blueprint, target),
        false => log_padding::is_needed(m, target),
    };
    (needs(step.member) && others(s, step).all(needs)).then(|| "etcd's raft log is not padded yet".into())
}

fn members_differ(s: &ClusterSituation, _: &Step<'_>) -> Option<String> {
    s.has_alarm("CORRUPT").then(|| "etcd has raised the CORRUPT alarm".into())
}

/// A restart would make the transfer start over.
fn snapshot_in_transfer(_: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    step.member.receiving.then(|| "it is receiving a raft snapshot from the leader".into())
}

/// Data in memory outlives a container, but not the replacement of its member.
fn data_only_in_memory(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let m = step.member;
    let loses_data = m.member.memory && s.is_voter(m) && m.pod.present().is_some();
    let spare = || s.has_quorum() && (m.state >= BackOff || is_proved(s, m));
    (loses_data && !spare())
        .then(|| "a new Pod would lose its data in memory, which may still be needed".into())
}

/// The only member has no peer to reject it, so its copy is written once its Pod is gone.
fn certificates_missing(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    (lost_copy::blocks_start(s, step.member) && others(s, step).next().is_some())
        .then(|| "the Secret with its certificates is missing".into())
}

fn jwt_key_missing(s: &ClusterSituation, _: &Step<'_>) -> Option<String> {
    lost_copy::lacks_jwt_key(s).then(|| "the Secret with the JWT key is missing or unusable".into())
}

/// A local volume would keep the next Pod from getting any node, and the operator cannot tell whether a volume is local. It takes
/// that risk if another node exists and the cluster can spare the member or takes no writes, or if a user asks for the restart.
fn node_unschedulable(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let m = step.member;
    let node = placement::node(s, m).filter(|node| node.unschedulable && !m.member.memory)?;
    let moves_anyway = s.cluster.evacuate_after.is_some()
        && s.rollback().is_none()
        && step.reason != Reason::CertificatesChanged;
    let can_wait =
        step.urgency == Routine && (moves_anyway || !s.is_quorum(|other| other.member.name != m.member.name));
    ((s.nodes.usable_nodes == 0 || can_wait) && !drift::is_restart_requested(s, m)).then(|| {
        format!(
            "its node {} is cordoned or tainted, so its next Pod may not start. Uncordon the node, or run `kubectl etcd restart {}` if its volume can move",
            node.name, s.cluster.name
        )
    })
}

/// The next status takes the target back.
fn rollback_is_due(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let (m, _) = rollback::failure(s).filter(|_| step.changes_spec())?;
    Some(format!("member {} has failed with the spec", m.member.name))
}

/// A member in memory is restarted by replacing it. A leader that leaves does not count, because it may have no successor until
/// others have been replaced.
fn another_restart(s: &ClusterSituation, _: &Step<'_>) -> Option<String> {
    let is_replaced =
        |m: &&MemberFacts| m.member.memory && !m.member.stays() && s.is_listed(m) && !s.is_leader(m);
    let restarting = s.voters().find(|m| s.is_restarting(m));
    restarting.or_else(|| s.members.iter().find(is_replaced)).map(is_restarted)
}

fn is_restarted(m: &MemberFacts) -> String {
    format!(
        "member {} {}",
        m.member.name,
        if m.keeps_its_pod() { "goes first" } else { "is being restarted" }
    )
}

/// Like [`another_restart`], but an absent member does not count. New settings must last on one member, for a minute at most.
fn another_cure(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let is_new = |m: &MemberFacts| is_on_trial(s) && health::is_young(s, m, s.cluster.min_ready.min(STUCK));
    let counts = |m: &&MemberFacts| s.is_voter(m) && ((s.is_restarting(m) && is_expected(m)) || is_new(m));
    others(s, step).find(counts).map(is_restarted)
}

/// Whether a voter that the operator has restarted is about to be back.
pub(crate) fn awaits_restarted(s: &ClusterSituation) -> bool {
    s.voters().any(|m| s.is_restarting(m) && !m.probe.serves() && m.state < Stalled)
}

/// Whether the member has been restarted and has not served since. It will not recover with the spec that it has.
fn is_mid_restart(m: &MemberFacts) -> bool {
    m.member.permit.as_ref().is_some_and(|permit| m.pod.present().is_none_or(|pod| pod.fulfils(permit)))
}

/// A member that fails gets new certificates with the rest of the target, which may be its cure.
fn certificate_not_proved(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let m = step.member;
    let may_cure = || {
        is_mid_restart(m) || (m.state >= BackOff && s.target().is_some_and(|target| !has_settings(m, target)))
    };
    let canary = canary::awaited(s, m).filter(|_| !(step.urgency == Down && may_cure()))?;
    Some(format!(
        "member {} has a new certificate. The others get it when its handshakes succeed",
        canary.member.name
    ))
}

/// Whether the target works on another member. If too few run for a quorum, a member that is up has shown all that it can.
fn is_proved(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let Some(target) = s.target() else { return false };
    let goes_back = s.cluster.recorded.last_good.is_some() && !is_on_trial(s);
    let cannot_serve = |other: &MemberFacts| {
        let hangs = other.member.worked_before_restart() && is_on_trial(s) && s.is_quorum(is_up);
        !s.has_quorum() && !hangs
    };
    goes_back
        || up_with(s, m, target).any(|other| cannot_serve(other) || health::unhealthy(s, other).is_none())
}

/// One member at a time tries a spec that has not worked yet. A member that is down may come back with the spec that it has.
fn spec_not_proved(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let (m, target) = (step.member, s.target()?);
    if is_mid_restart(m) || is_proved(s, m) {
        return None;
    }
    // A member that etcd does not list shows nothing, and is not added while this one is down.
    let has_it = |other: &MemberFacts| {
        has_settings(other, target) && s.is_listed(other) && (s.is_restarting(other) || is_up_to_date(other))
    };
    // The fault may be that of the other member's node, and a member that has failed has nothing to lose.
    let is_awaited = |other: &&MemberFacts| match other.state {
        // The guard grants no restart while this member is down, nor before the cluster has grown.
        _ if !is_up_to_date(other) && !other.is_down() => m.state < BackOff && !s.grows_first(),
        Ready | Failed(_) => !m.has_failed(),
        _ => is_expected(other) && !(m.has_failed() && other.is_stalled()),
    };
    if let Some(other) = others(s, step).filter(|other| step.changes_spec() && has_it(other)).find(is_awaited)
    {
        return Some(format!("the spec has not worked on member {} yet", other.member.name));
    }
    let is_needed = s.is_voter(m) && !s.has_quorum() && m.state < BackOff;
    is_needed.then(|| "the quorum needs it, and it may come back with its current spec".into())
}

/// A restore in place is about to replace the members.
fn restore_pending(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let prepares = s.staged.is_some() && step.reason == Reason::SpecChanged;
    prepares.then(|| "a restore in place is about to replace it".into())
}

/// A member's new settings may be why its links are down. Two members that have failed in that way must not wait for each other.
fn voter_not_healthy(s: &ClusterSituation, step: &Step<'_>) -> Option<String> {
    let m = step.member;
    let is_suspect =
        |link: &health::Direction<'_>| m.has_failed() || (link.touches(m) && health::has_left_good(s, m));
    let mut voters = others(s, step).filter(|other| s.is_voter(other));
    voters.find_map(|other| health::unhealthy_without(s, other, is_suspect))
}
