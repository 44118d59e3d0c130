//! Findings from the cluster's conditions, and about the operator itself.

use etcd_operator_api::{Reason, conditions};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{Environment, Finding, OperatorState, Severity, worst};
use crate::report::{ClusterReport, Health};
use crate::{connect::Observation, output::units::age};

/// Reasons that only say that members do not serve. The doctor has already diagnosed each of those members.
const COVERED: [Reason; 5] = [
    Reason::QuorumLost,
    Reason::QuorumAvailable,
    Reason::MembersUnhealthy,
    Reason::ClusterUnreachable,
    Reason::Paused,
];

pub(super) fn findings(
    observed: &Observation,
    report: &ClusterReport,
    environment: &Environment,
    found: &[Finding],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let OperatorState::Down(since) = environment.operator {
        let last = since.map(|s| format!("The operator's Lease was last renewed {} ago", age(s)));
        findings.push(Finding::new(
            Severity::Warning,
            "No operator is running: no member is repaired or replaced",
            last.unwrap_or_else(|| "There is no operator Lease".to_owned()),
            "See kubectl get pods -A -l app.kubernetes.io/name=etcd-operator, and the operator's log. etcd keeps serving meanwhile",
        ));
    }
    let paused = observed.cluster.is_reconcile_paused();
    if paused {
        findings.push(Finding::new(
            Severity::Warning,
            "Reconciliation is paused",
            "The EtcdCluster has the annotation reconcile-paused, so no member is repaired or replaced",
            format!("When you are done: kubectl etcd resume {}", report.name),
        ));
    }
    let status = observed.cluster.status_or_default();
    let covered = worst(found) >= Some(Severity::Warning) || report.health == Health::Paused;
    let mut reported: Vec<&str> = Vec::new();
    for condition in &status.conditions {
        let reason: Option<Reason> = condition.reason.parse().ok();
        let is_covered = reason.is_some_and(|reason| {
            (covered && COVERED.contains(&reason)) || found.iter().any(|f| f.covers.contains(&reason))
        });
        let is_known = paused && reason == Some(Reason::ReconcilePaused);
        if let Some(severity) = severity_of(condition, reason)
            && !is_covered
            && !is_known
            && !reported.contains(&condition.message.as_str())
        {
            reported.push(&condition.message);
            findings.push(finding(condition, reason, severity));
        }
    }
    findings
}

/// None if the condition is normal.
fn severity_of(condition: &Condition, reason: Option<Reason>) -> Option<Severity> {
    let warns = reason.is_none_or(Reason::is_warning);
    match (condition.type_.as_str(), condition.status.as_str()) {
        (conditions::AVAILABLE, "False") => Some(Severity::Outage),
        (conditions::AVAILABLE, "Unknown") => Some(Severity::Warning),
        (conditions::DEGRADED | conditions::SPEC_WARNINGS, "True") => Some(Severity::Warning),
        (
            conditions::DEGRADED
            | conditions::PROGRESSING
            | conditions::USERS_READY
            | conditions::CLIENTS_READY,
            _,
        ) if warns => Some(Severity::Warning),
        (conditions::PROGRESSING, _) if reason == Some(Reason::OutsideMaintenanceWindow) => {
            Some(Severity::Hint)
        }
        (conditions::PROGRESSING, "True") | (conditions::DISRUPTIONS_ALLOWED, "False") => {
            Some(Severity::Hint)
        }
        _ => None,
    }
}

fn finding(condition: &Condition, reason: Option<Reason>, severity: Severity) -> Finding {
    let what = match condition.type_.as_str() {
        conditions::AVAILABLE => "The operator reports that etcd is not available",
        conditions::PROGRESSING if severity > Severity::Hint && reason != Some(Reason::RestoringInPlace) => {
            "The operator cannot finish a change"
        }
        conditions::PROGRESSING if condition.status == "False" => "A change is pending",
        conditions::PROGRESSING => "The operator is changing the cluster",
        conditions::DEGRADED => "The operator reports that the cluster is degraded",
        conditions::SPEC_WARNINGS => "The operator warns about the spec",
        conditions::DISRUPTIONS_ALLOWED => "No Pod can be evicted, so node drains block",
        conditions::CLIENTS_READY => "A client lacks its credentials",
        conditions::USERS_READY => "Users or roles in etcd differ from the spec",
        other => other,
    };
    let help = reason.map(|reason| without_links(reason.help())).unwrap_or_default();
    Finding::new(severity, format!("{what} ({})", condition.reason), &condition.message, help)
}

/// A reason's help without its Markdown links.
fn without_links(help: &str) -> String {
    let words = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut text = String::new();
    let mut rest = words.as_str();
    while let Some((before, link)) = rest.split_once('[') {
        let Some((label, after)) = link.split_once("](") else { break };
        text = text + before + label;
        rest = after.split_once(')').map_or("", |(_, rest)| rest);
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_is_shown_without_links() {
        assert_eq!(
            without_links("Gone. [restore a backup](backup.md), or [wait](x). Done"),
            "Gone. restore a backup, or wait. Done"
        );
    }
}
