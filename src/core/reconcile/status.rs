//! When the status of an EtcdCluster is written, and which of its changes get an Event.

use std::time::Duration;

use crate::{
    condition::{ConditionStatus, ReasonMessage},
    reason::{Class, Reason},
    situation::ClusterSituation,
    status::{PROVISIONAL_FOR, Report, is_provisional},
    time::Time,
    topics::{
        recovery::{quorum_loss, restore_in_place},
        resources::owned_objects::voter_label_pending,
    },
};

/// How long a status write waits for a pending voter label, so that one write reports both changes. The label takes about 50
/// ms. After this time the status is written without the label.
const LABEL_WAIT: Duration = Duration::from_millis(500);

/// Delays a status that the next one would replace at once.
#[derive(Debug, Clone, Default)]
pub struct StatusSchedule {
    label_awaited_since: Option<Time>,
    /// The time of the first report.
    began: Option<Time>,
    was_complete: bool,
}

impl StatusSchedule {
    /// The requeue delay while the status waits for a voter label.
    pub fn label_delay(&mut self, s: &ClusterSituation) -> Option<Duration> {
        self.label_awaited_since = voter_label_pending(s).then(|| self.label_awaited_since.unwrap_or(s.now));
        self.label_awaited_since.filter(|since| s.now.since(*since) < LABEL_WAIT).map(|_| LABEL_WAIT)
    }

    /// The requeue delay while all reports of this process have been [provisional](is_provisional).
    pub fn provisional_delay(&mut self, s: &ClusterSituation, report: &Report) -> Option<Duration> {
        let until = *self.began.get_or_insert(s.now) + PROVISIONAL_FOR;
        self.was_complete = self.was_complete || s.now >= until || !is_provisional(s, report);
        (!self.was_complete).then(|| until.since(s.now).max(Duration::from_secs(1)))
    }
}

/// The Events for one report.
#[derive(Debug)]
pub struct Transitions {
    /// The cluster has formed.
    pub formed: Option<ReasonMessage>,
    /// A recovery from lost quorum has advanced.
    pub recovery: Option<ReasonMessage>,
    /// A restore in place has advanced.
    pub restore: Option<ReasonMessage>,
    /// Available has another reason.
    pub available: Option<ReasonMessage>,
}

/// What this process has published.
#[derive(Debug, Clone, Default)]
pub struct StatusEvents {
    available: Option<Reason>,
    warnings: Vec<ReasonMessage>,
}

impl StatusEvents {
    /// What has changed with this report.
    pub fn transitions(&mut self, s: &ClusterSituation, report: &Report) -> Transitions {
        let formed = report.record.cluster_id.filter(|_| s.cluster.recorded.cluster_id.is_none());
        let reason = report.available.reason;
        let is_new = self.available != Some(reason) && reason != Reason::NotKnownYet;
        // The state at start-up gets no Event, unless the cluster is degraded.
        let is_told = is_new
            && (self.available.replace(reason).is_some() || report.degraded.status == ConditionStatus::True);
        Transitions {
            formed: formed.map(|id| (Reason::ClusterFormed, format!("the cluster has formed with ID {id}"))),
            recovery: quorum_loss::step(s, &report.record),
            restore: restore_in_place::step(s, &report.record),
            available: is_told.then(|| (reason, report.available.message.clone())),
        }
    }

    /// The warnings about risky or unsupported settings that are new with this report.
    pub fn new_warnings(&mut self, report: &Report) -> Vec<ReasonMessage> {
        // Before the cluster has formed, the Available condition reports the same reason.
        let refused = Some(&report.progressing)
            .filter(|c| c.reason.is(Class::Refusal) && report.available.reason != c.reason);
        let users =
            report.users.as_ref().filter(|c| c.status == ConditionStatus::False && c.reason.is_warning());
        let all = report.spec_warnings.iter().chain(refused).chain(users);
        let before =
            std::mem::replace(&mut self.warnings, all.map(|c| (c.reason, c.message.clone())).collect());
        self.warnings.iter().filter(|warning| !before.contains(warning)).cloned().collect()
    }
}
