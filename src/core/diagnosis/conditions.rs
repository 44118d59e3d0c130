//! Reads findings from a cluster's conditions.

use super::{Finding, Rank, Severity, ranked};
use crate::{
    condition::{Condition, ConditionStatus},
    reason::{Class, Reason},
    status::Report,
};

/// The conditions of an EtcdCluster that the others are derived from. Where two have the same rank, the earlier is the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionType {
    /// The cluster delivers less than intended.
    Degraded,
    /// A quorum serves.
    Available,
    /// A change is under way.
    Progressing,
    /// Backups fail.
    BackupsFailing,
    /// etcd has the users of the spec.
    UsersReady,
    /// Each client has its Secret.
    ClientsReady,
    /// The spec has a risky setting.
    SpecWarnings,
    /// Voters can be evicted.
    DisruptionsAllowed,
}

/// The reason of the first finding. None if nothing needs a user, as during a bring-up or a rollout. `cause` is
/// [`Report::cause`].
pub fn problem<'a>(
    conditions: impl IntoIterator<Item = (ConditionType, &'a Condition)>,
    cause: Option<Reason>,
) -> Option<Reason> {
    let needs_user = |reason: &Reason| reason.is_warning() || *reason == Reason::ReconcilePaused;
    ranked(findings(conditions, cause)).into_iter().map(|finding| finding.reason).find(needs_user)
}

/// The same for the conditions of a report.
pub fn problem_of(report: &Report) -> Option<Reason> {
    let all = [
        (ConditionType::Degraded, Some(&report.degraded)),
        (ConditionType::Available, Some(&report.available)),
        (ConditionType::Progressing, Some(&report.progressing)),
        (ConditionType::BackupsFailing, report.backups.as_ref()),
        (ConditionType::UsersReady, report.users.as_ref()),
        (ConditionType::ClientsReady, report.clients.as_ref()),
        (ConditionType::SpecWarnings, report.spec_warnings.as_ref()),
    ];
    problem(all.into_iter().filter_map(|(kind, condition)| Some((kind, condition?))), report.cause)
}

pub(super) fn findings<'a>(
    conditions: impl IntoIterator<Item = (ConditionType, &'a Condition)>,
    cause: Option<Reason>,
) -> Vec<Finding> {
    let mut conditions = Vec::from_iter(conditions);
    conditions.sort_by_key(|(kind, _)| *kind);
    let holds = |kind, reasons: &[Reason]| {
        conditions
            .iter()
            .any(|(of, c)| *of == kind && c.status == ConditionStatus::True && reasons.contains(&c.reason))
    };
    let restarts = holds(ConditionType::Progressing, &[Reason::RollingUpdate, Reason::TlsChanging]);
    let finding = |(kind, c): &(ConditionType, &Condition)| {
        let severity = severity(*kind, c).filter(|_| !(restarts && c.reason == Reason::MembersUnhealthy))?;
        Some(match cause.filter(|cause| is_behind(*cause, *kind, c.reason)) {
            Some(cause) => Finding::new(Rank::Fault, severity.max(Severity::Warning), cause, &c.message),
            None => Finding::new(rank(*kind, c.reason), severity, c.reason, &c.message),
        })
    };
    conditions.iter().filter_map(finding).collect()
}

/// Whether a condition with this reason reports only the symptom of `cause`.
fn is_behind(cause: Reason, kind: ConditionType, reason: Reason) -> bool {
    let is_blocked = reason.is(Class::QuotesCause)
        && (kind == ConditionType::Progressing || reason == Reason::BootstrapFailed);
    match cause {
        Reason::VolumeNotBound => is_blocked || reason == Reason::PodUnschedulable,
        Reason::CannotJoin => is_blocked || reason == Reason::PodCrashLooping,
        Reason::PeerUnreachable => reason == Reason::MembersUnhealthy,
        _ => false,
    }
}

/// None if the condition is normal.
fn severity(kind: ConditionType, c: &Condition) -> Option<Severity> {
    use {ConditionStatus::*, ConditionType::*};
    Some(match (kind, c.status, c.reason) {
        (Available, _, Reason::Paused) => Severity::Hint,
        (Available, False, _) => Severity::Outage,
        (Available, Unknown, _) | (Degraded | SpecWarnings, True, _) => Severity::Warning,
        (_, _, reason) if reason.is_warning() || reason == Reason::ReconcilePaused => Severity::Warning,
        (Progressing, True, _)
        | (Progressing, _, Reason::OutsideMaintenanceWindow | Reason::AwaitingClients)
        | (DisruptionsAllowed, False, _) => Severity::Hint,
        _ => return None,
    })
}

fn rank(kind: ConditionType, reason: Reason) -> Rank {
    use Reason::*;
    match (kind, reason) {
        (_, BudgetExhausted | DeadlineExceeded) => Rank::Progress,
        _ if kind > ConditionType::Progressing => Rank::Aside,
        _ if reason.is(Class::Fault) => Rank::Fault,
        _ if reason.is(Class::Symptom) => Rank::Symptom,
        (_, ReconcilePaused) => Rank::Halt,
        (ConditionType::Available, _) if !reason.is_warning() => Rank::Symptom,
        _ if !reason.is_warning() => Rank::Progress,
        (ConditionType::Progressing, _) => Rank::Refusal,
        _ => Rank::Halt,
    }
}
