//! [`Overview`]: what `status` shows below the members. Its field names are a released interface.

use std::fmt::Write as _;

use etcd_operator_api::{Reason, conditions};
use etcd_operator_backup::show_time;
use etcd_operator_core::{
    status::{running_versions, updated_members},
    time::Time,
};
use etcd_operator_kubernetes::convert::time::from_api;
use kube::ResourceExt as _;
use serde::Serialize;

use crate::{
    connect::Observation,
    doctor::{self, Environment, Finding, Severity},
    output::{
        Style, Text,
        units::{ago, size},
    },
    report::{ClusterReport, Health},
};

#[derive(Serialize, Debug, Clone)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    #[serde(flatten)]
    pub(crate) report: ClusterReport,
    running_versions: Vec<String>,
    /// Voters that have the spec, and a Ready Pod.
    updated: usize,
    reconcile_paused: bool,
    rolled_back: bool,
    /// Of the member that is closest to its quota.
    quota: Option<Quota>,
    last_backup: Option<LastBackup>,
    /// The last sample restore that passed.
    last_verified: Option<LastVerified>,
    /// The newest restorable window.
    window: Option<Window>,
    next_expiry: Option<Expiry>,
    findings: Vec<Finding>,
    /// What could not be read, and why. The fields that depend on it are null.
    not_checked: Vec<String>,
    /// The label and the text of each line.
    #[serde(skip)]
    lines: Vec<(&'static str, String)>,
}

#[derive(Serialize, Debug, Clone)]
#[serde(rename_all = "camelCase")]
struct Quota {
    used_bytes: u64,
    quota_bytes: u64,
}

#[derive(Serialize, Debug, Clone)]
#[serde(rename_all = "camelCase")]
struct LastBackup {
    snapshot: String,
    taken_at: String,
}

#[derive(Serialize, Debug, Clone)]
struct LastVerified {
    snapshot: String,
    at: String,
}

#[derive(Serialize, Debug, Clone)]
struct Window {
    from: String,
    to: String,
}

#[derive(Serialize, Debug, Clone)]
struct Expiry {
    certificate: String,
    at: String,
}

impl Overview {
    pub(crate) fn of(
        report: ClusterReport,
        observed: &Observation,
        environment: &Environment,
        findings: Vec<Finding>,
    ) -> Self {
        let (s, now) = (doctor::situation(observed, environment), environment.time());
        let s = s.as_deref();
        let members = s.into_iter().flat_map(|s| &s.members);
        let quotas = members
            .filter_map(|m| Some(Quota { used_bytes: m.probe.status()?.db_size, quota_bytes: m.quota() }));
        let backups = environment.backups.as_ref();
        let last = backups.and_then(|backups| backups.stored().into_iter().rfind(|it| it.is_good()));
        let window = backups.and_then(|backups| backups.windows().max_by_key(|window| &window.to));
        let schedules = || backups.into_iter().flat_map(|backups| &backups.schedules);
        let passed = schedules().filter_map(|it| it.status.as_ref()?.last_verified.as_ref());
        let passed = passed.max_by_key(|passed| &passed.finished_at);
        let expiry = environment.next_expiry();
        let recorded = observed.cluster.status_or_default();
        let reported =
            recorded.db_size_bytes.filter(|_| report.is_reported).zip(s.and_then(|s| s.members.first()));
        let reported =
            reported.map(|(used, m)| Quota { used_bytes: used.unsigned_abs(), quota_bytes: m.quota() });
        let mut overview = Self {
            report,
            running_versions: s
                .into_iter()
                .flat_map(running_versions)
                .map(|version| version.to_string())
                .collect(),
            updated: s.map_or(0, updated_members),
            reconcile_paused: observed.cluster.is_reconcile_paused(),
            rolled_back: s.is_some_and(|s| s.rollback().is_some()),
            quota: quotas.max_by_key(Quota::percent).or(reported),
            last_backup: last
                .map(|it| LastBackup { snapshot: it.object.name_any(), taken_at: show_time(it.time) }),
            last_verified: passed.map(|it| LastVerified {
                snapshot: it.name.clone(),
                at: show_time(from_api(&it.finished_at)),
            }),
            window: window
                .map(|it| Window { from: show_time(from_api(&it.from)), to: show_time(from_api(&it.to)) }),
            next_expiry: expiry
                .clone()
                .map(|it| Expiry { certificate: it.certificate, at: show_time(it.at) }),
            findings,
            not_checked: environment.not_checked(),
            lines: Vec::new(),
        };
        let when = |time: Time| format!("{} ({})", show_time(time), ago(time, now));
        let fails = if overview.has(Reason::BackupFailing) { ", and backups FAIL" } else { "" };
        let backup = match (last, backups) {
            (Some(last), _) => format!("{}{fails}", when(last.time)),
            (None, Some(_)) => format!("none{fails}"),
            (None, None) => "unknown: you may not list snapshots".to_owned(),
        };
        let is_open = backups.zip(window).is_some_and(|(backups, window)| backups.is_growing(window))
            && !overview.has(Reason::OperatorNotRunning);
        let end = |to| if is_open { "now".to_owned() } else { when(to) };
        let earlier = match backups.map_or(0, |backups| backups.windows().count()) {
            0 | 1 => "",
            _ => ". backup list shows earlier windows",
        };
        let restorable = window
            .map(|it| format!("{} to {}{earlier}", show_time(from_api(&it.from)), end(from_api(&it.to))));
        let verified = match passed {
            Some(passed) => Some(format!("{}, {}", when(from_api(&passed.finished_at)), passed.name)),
            None => schedules().any(|it| it.spec.verify.is_some()).then(|| "no snapshot yet".to_owned()),
        };
        let quota = overview.quota.as_ref();
        let unknown = |is_unknown: bool| is_unknown.then(|| "unknown".to_owned());
        let unread = Vec::from_iter(environment.unreadable.iter().map(|(what, _)| what.as_str()));
        let lines = [
            ("Version", Some(overview.version())),
            ("Rollout", Some(overview.rollout())),
            (
                "Quota",
                quota
                    .map(|it| {
                        format!("{}% used: {} of {}", it.percent(), size(it.used_bytes), size(it.quota_bytes))
                    })
                    .or(unknown(overview.report.health == Health::Unknown)),
            ),
            ("Last backup", Some(backup)),
            ("Verified", verified),
            ("Restorable", restorable.or(unknown(backups.is_none()))),
            ("Next expiry", expiry.map(|it| format!("{}, {}", when(it.at), it.certificate))),
            ("Not checked", (!unread.is_empty()).then(|| unread.join(", "))),
        ];
        overview.lines = lines.into_iter().filter_map(|(label, text)| Some((label, text?))).collect();
        overview
    }

    fn has(&self, reason: Reason) -> bool {
        self.findings.iter().any(|finding| finding.reason == reason)
    }

    /// The root cause, if it needs a user.
    pub(crate) fn concern(&self) -> Option<Reason> {
        self.findings.first().filter(|first| first.severity > Severity::Hint).map(|first| first.reason)
    }

    fn version(&self) -> String {
        let spec = &self.report.version;
        match &self.running_versions[..] {
            [] => format!("none runs. The spec has {spec}"),
            [only] if only == spec => only.clone(),
            running => format!("{}. The spec has {spec}", running.join(" and ")),
        }
    }

    fn rollout(&self) -> String {
        let progressing = self.report.conditions.iter().find(|c| c.kind == conditions::PROGRESSING);
        let state = match progressing.filter(|c| c.reason != Reason::Reconciled.as_str()) {
            _ if self.reconcile_paused => ". Reconciliation is PAUSED".to_owned(),
            _ if self.rolled_back => ". The edit was ROLLED BACK".to_owned(),
            Some(progressing) => format!(". {}", progressing.reason),
            None => String::new(),
        };
        format!("{} of {} updated{state}", self.updated, self.report.replicas)
    }

    /// The lines, the root cause in full, and one line for each other finding.
    pub(crate) fn text(&self, style: Style) -> Text {
        let mut text = Text::default();
        for (label, line) in &self.lines {
            let _ = writeln!(text, "{label:13}{}", style.wrap(line, 13));
        }
        // The line about backups says that there is none.
        let is_new = |finding: &&Finding| finding.reason != Reason::NoBackup || self.last_backup.is_some();
        for (n, finding) in self.findings.iter().filter(is_new).enumerate() {
            // The advice for a root cause refers to that for the quorum.
            let is_full =
                (n == 0 || finding.reason == Reason::QuorumLost) && finding.severity > Severity::Hint;
            text.push(if n == 0 { "\n" } else { "" });
            text.push(if is_full { finding.text(style) } else { finding.headline(style) });
        }
        text
    }
}

impl Quota {
    fn percent(&self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.quota_bytes.max(1)
    }
}
