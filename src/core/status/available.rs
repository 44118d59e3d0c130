//! The condition Available: a quorum serves clients.
//!
//! True only from the write that records the cluster ID: no client may rely on a cluster that could not
//! be recognised again.

use std::time::Duration;

use super::{
    Fact, ReasonMessage, SILENCE, StatusInput, adopting, all_members_lost, bootstrap_failed,
    certificates_missing, clients_refused, cut_off, locked_out_before_it_formed, migrating,
    no_quorum_by_pod_readiness, not_probed, paused, pauses_or_resumes, quorum_by_pod_readiness, recovering,
    stopped_for_restore, trouble::alarm, unknown, voter_count_message,
};
use crate::{
    condition::ConditionStatus,
    etcd::{Probe, quorum},
    login::Login,
    reason::Reason,
    situation::MemberFacts,
    topics::{auth::client_service, recovery::way_out},
};

/// How long enough voters for a quorum may run without serving before that is reported. That is time for at least two more
/// rounds of an election.
const ELECTION: Duration = Duration::from_secs(4);

pub(super) const FACTS: &[(ConditionStatus, Fact)] = &[
    (ConditionStatus::False, paused),
    (ConditionStatus::False, stops_or_starts),
    (ConditionStatus::Unknown, migrating),
    (ConditionStatus::False, halted_before_it_formed),
    (ConditionStatus::False, no_certificates_to_form_with),
    (ConditionStatus::False, locked_out_before_it_formed),
    (ConditionStatus::Unknown, members_without_owner),
    (ConditionStatus::False, adopting),
    (ConditionStatus::False, bootstrap_failed),
    (ConditionStatus::False, no_password_to_open_with),
    (ConditionStatus::False, not_formed),
    (ConditionStatus::False, stopped_for_restore),
    (ConditionStatus::False, all_members_lost),
    (ConditionStatus::False, recovering),
    (ConditionStatus::False, clients_refused),
    (ConditionStatus::False, alarm_raised),
    (ConditionStatus::False, service_closed),
    (ConditionStatus::True, all_serve),
    (ConditionStatus::True, quorum_by_pod_readiness),
    (ConditionStatus::False, no_quorum_by_pod_readiness),
    (ConditionStatus::False, too_few_run),
    (ConditionStatus::Unknown, not_all_probed),
    (ConditionStatus::True, a_quorum_serves),
    (ConditionStatus::Unknown, cut_off),
    (ConditionStatus::Unknown, electing),
    (ConditionStatus::False, minority_without_leader),
    (ConditionStatus::Unknown, unknown),
    (ConditionStatus::False, quorum_lost),
    (ConditionStatus::False, no_member_answers),
];

/// After a pause, a quorum serves before the last member does.
fn stops_or_starts(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    pauses_or_resumes(case).filter(|_| case.s.cluster.replicas == 0 || case.s.serving() == 0)
}

fn halted_before_it_formed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.halt.clone().filter(|_| case.record.cluster_id.is_none())
}

fn no_certificates_to_form_with(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    certificates_missing(case).filter(|_| case.record.cluster_id.is_none())
}

/// They may serve, but have not been probed yet.
fn members_without_owner(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.halt.clone().filter(|(reason, _)| *reason == Reason::MemberWithoutOwner && case.s.serving() == 0)
}

fn not_formed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let message = "the first member has not formed the cluster yet";
    case.record.cluster_id.is_none().then(|| (Reason::WaitingForSeed, message.into()))
}

fn no_password_to_open_with(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let forming = case.record.cluster_id.is_none();
    client_service::closed(case.s).filter(|(reason, _)| forming && reason.is_warning())
}

/// Members may serve, but clients do not reach them. If none serves, the cause of that matters more.
fn service_closed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    client_service::closed(case.s).filter(|_| case.s.serving() > 0 || case.s.login != Login::Unknown)
}

fn alarm_raised(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    alarm(case.s).filter(|_| case.s.serving() > 0)
}

fn all_serve(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let (serving, voters) = (case.s.serving(), case.s.voters().count());
    let all = serving > 0 && serving == voters && serving >= case.s.wanted().unwrap_or(voters);
    all.then(|| (Reason::QuorumHealthy, format!("all {serving} voters serve")))
}

/// No answer from the other voters could change that, so a handshake that keeps failing is not waited for.
fn too_few_run(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let s = case.s;
    let is_late =
        |m: &MemberFacts| matches!(m.probe, Probe::Unknown { since } if s.now.since(since) >= ELECTION);
    let is_lost = s.serving() == 0 && !s.is_quorum(|m| !m.is_down());
    let message = || {
        format!(
            "too few voters run for a quorum, so etcd accepts no writes. Check the Pods with `kubectl etcd doctor {}`",
            s.cluster.name
        )
    };
    (is_lost && s.voters().any(|m| !m.is_down() && is_late(m))).then(|| (Reason::QuorumLost, message()))
}

/// Holds right after the operator starts, and briefly after a Pod was created. The condition is not rewritten for that.
fn not_all_probed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let comes = |m: &MemberFacts| m.pod.present().is_some_and(|pod| !pod.deleting) && !m.defragmenting;
    // A handshake that keeps failing looks the same.
    let recent =
        |m: &MemberFacts| matches!(m.probe, Probe::Unknown { since } if case.s.now.since(since) < SILENCE);
    let unprobed = |m: &MemberFacts| recent(m) && !m.is_down() && comes(m);
    case.s.voters().any(unprobed).then(not_probed)
}

fn a_quorum_serves(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let (serving, voters) = (case.s.serving(), case.s.voters().count());
    let all = voters.max(case.s.wanted().unwrap_or(voters));
    let message = match voters < all && serving < quorum(all) {
        true => format!("{}. That is a quorum until more members have joined", voter_count_message(case.s)),
        false => format!("{serving} of {all} voters serve"),
    };
    (serving > 0).then_some((Reason::QuorumAvailable, message))
}

/// No voter serves, but enough of them run to elect a leader. The condition is not rewritten for that.
fn electing(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let answering = || case.s.voters().filter(|m| m.probe.status().is_some());
    let recent = |m: &MemberFacts| m.no_progress_since.is_some_and(|at| case.s.now.since(at) < ELECTION);
    (answering().count() >= quorum(case.s.voters().count()) && answering().all(recent)).then(not_probed)
}

/// Kubernetes calls the Pods of a dead node Ready for up to 50 s. Their silence proves nothing, but the other voters report
/// that they have lost them too. If the Pods stay Ready, [`cut_off`] takes over.
fn minority_without_leader(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let (answering, others): (Vec<_>, Vec<_>) = case.s.voters().partition(|m| m.probe.status().is_some());
    let leaderless = answering.iter().all(|m| m.probe.status().is_some_and(|status| status.leader.is_none()));
    let is_minority = (1..quorum(case.s.voters().count())).contains(&answering.len());
    let silent: Vec<&str> = others.iter().filter(|m| !m.is_down()).map(|m| m.member.name.as_str()).collect();
    let all_probed = others.iter().all(|m| m.is_down() || m.probe.is_silent());
    let message = || {
        format!(
            "the voters that answer have no leader, and {} do not answer although their Pods are Ready. Check their nodes and the network. If the network is split, they may still serve clients on their side",
            silent.join(" ")
        )
    };
    (is_minority && leaderless && all_probed && !silent.is_empty()).then(|| (Reason::QuorumLost, message()))
}

fn quorum_lost(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let message = || {
        let advice = way_out::advice(case.s).unwrap_or_else(|| format!(
            "Bring the missing members back. If they are gone for good, recover from one member with `kubectl etcd recover {}` or the annotation etcd-operator.cozystack.io/recover-from. That loses the writes that only the others had",
            case.s.cluster.name
        ));
        format!("etcd has no quorum and accepts no writes. The operator removes no member. {advice}")
    };
    let answers = case.s.voters().any(|m| m.probe.status().is_some());
    answers.then(|| (Reason::QuorumLost, message()))
}

fn no_member_answers(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let voters = case.s.voters().next().is_some();
    voters.then(|| {
        let message = format!(
            "no member answers, and none has a Ready Pod. Check the Pods with `kubectl etcd doctor {}` or `kubectl describe pod`",
            case.s.cluster.name
        );
        (Reason::ClusterUnreachable, message)
    })
}
