//! Whether a report lacks facts that a new operator process is still collecting.

use std::time::Duration;

use super::{Report, SILENCE};
use crate::{
    certificates::{Port, Source},
    condition::ConditionStatus,
    login::{Login, SpecPassword},
    situation::ClusterSituation,
};

/// How long after a supervisor's start a provisional report is not written. Silent members are reported after the same time.
pub const PROVISIONAL_FOR: Duration = SILENCE;

/// Whether a probe, a Secret, the login or an admission policy is outstanding, and the report has neither a problem nor anything to record.
/// Writing it would replace the previous process's status with less, and the next write would undo that.
pub fn is_provisional(s: &ClusterSituation, report: &Report) -> bool {
    let tls = &s.cluster.tls;
    let ports = Port::ALL.iter().filter_map(|port| tls.port(*port)).map(|view| &view.source);
    let mut sources = ports.chain(tls.operator.iter().map(|(_, source)| source));
    let logs_in = s.cluster.root.as_ref().is_some_and(|root| {
        root.wanted == SpecPassword::Unknown || matches!(s.login, Login::Unknown | Login::Unanswered)
    });
    let outstanding = report.ready_members.is_none()
        || logs_in
        || s.cluster.is_protection_unknown
        || sources.any(|source| matches!(source, Source::Unknown));
    let problem =
        report.available.status == ConditionStatus::False || report.degraded.status == ConditionStatus::True;
    outstanding && !problem && report.record == s.cluster.recorded
}
