//! Writes the EtcdCluster's status and publishes Events for its changes. One status write runs at a time, independent of the
//! actions.

use std::time::Duration;

use etcd_operator_core::{
    cluster::RESYNC_INTERVAL,
    condition::ConditionStatus,
    reason::Reason,
    situation::ClusterSituation,
    status::{ClusterGauges, Report, is_provisional},
    time::Time,
    topics::{
        recovery::{quorum_loss, restore_in_place},
        resources::owned_objects::voter_label_pending,
    },
};
use ractor::ActorRef;

use super::SupervisorState;
use crate::messages::SupervisorMsg;

// Released: users filter by it.
const LOG_TARGET: &str = "etcd_operator_actors::cluster_supervisor::telling";

/// How long a status write waits for a pending voter label, so that one write reports both changes. The label takes about 50
/// ms. After this time the status is written without the label.
pub(super) const LABEL_WAIT: Duration = Duration::from_millis(500);

/// Reasons why a part of the spec is not applied.
const REFUSALS: [Reason; 7] = [
    Reason::RolledBack,
    Reason::QuotaChangeRefused,
    Reason::StorageChangeRefused,
    Reason::RestoreHeldBack,
    Reason::VersionStepRefused,
    Reason::UpgradeHeldBack,
    Reason::InvalidSpec,
];

impl SupervisorState {
    /// Whether a changed status may be written now: see [`LABEL_WAIT`].
    pub(super) fn status_is_due(&mut self, s: &ClusterSituation, now: Time) -> bool {
        if !voter_label_pending(s) {
            self.label_awaited_since = None;
            return true;
        }
        now.since(*self.label_awaited_since.get_or_insert(now)) >= LABEL_WAIT
    }

    /// Writes the status if it has changed. Returns the requeue delay.
    pub(super) fn write_status(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        s: &ClusterSituation,
        report: Report,
        gauges: ClusterGauges,
    ) -> Duration {
        let now = s.now;
        if s.cluster.deleting {
            self.context.metrics.cluster_gone(&self.key);
            return RESYNC_INTERVAL;
        }
        let report = Report { users: self.users.condition(s), ..report };
        self.context.metrics.reported(&self.key, &report, gauges, now);
        self.provisional_until.take_if(|until| now >= *until || !is_provisional(s, &report));
        if let Some(until) = self.provisional_until {
            return until.since(now).max(Duration::from_secs(1));
        }
        if self.writing_status || self.status_requeue.delay(now).is_some() {
            return RESYNC_INTERVAL;
        }
        self.publish_transitions(s, &report);
        // The same report may have to be written again for a new generation.
        if let Some(delay) = self.last_status.delay(&report, now) {
            return delay;
        }
        let effect = self.context.writes.write_status(&self.key, &s.cluster, &report, now);
        self.publish_warnings(&report, effect.is_some());
        let Some(effect) = effect else {
            self.status_requeue.idle();
            return RESYNC_INTERVAL;
        };
        self.writing_status = true;
        self.last_status.record(Some(report), now);
        self.spawn(myself, effect, SupervisorMsg::StatusWritten);
        RESYNC_INTERVAL
    }

    /// A refused status write cannot be reported in the status, so it gets an Event and a log line.
    pub(super) fn publish_refused_statuses(&mut self) {
        let refusals = [
            ("the EtcdCluster", self.status_requeue.unpublished_refusal()),
            ("an EtcdDefrag", self.defrag.requeue.unpublished_refusal()),
        ];
        for (object, why) in refusals.into_iter().filter_map(|(object, why)| Some((object, why?))) {
            let message = format!("cannot write the status of {object}: {why}");
            tracing::warn!(target: LOG_TARGET, words = message, "the API server refuses a status write. The status is stale");
            self.context.writes.publish_event(&self.key, Reason::ObjectRefused, None, message);
        }
    }

    /// Publishes one Event if the drift keeps coming back.
    pub(super) fn on_metadata_repaired(&mut self) {
        self.metadata_refusal.clear();
        if let Some(metadata_drift) = self.shared.with(|memory| memory.drift_repairs(None).applied()) {
            let message = metadata_drift.contested(&self.key.name);
            tracing::warn!(target: LOG_TARGET, words = message, "another controller or a webhook keeps changing metadata");
            self.context.writes.publish_event(&self.key, Reason::DriftRepaired, None, message);
        }
    }

    /// Warns of risky or unsupported settings in the spec: once, and again when the warning changes. If the status does not
    /// change, a previous operator process has already published the Event.
    fn publish_warnings(&mut self, report: &Report, status_changes: bool) {
        let refused = Some(&report.progressing).filter(|c| {
            // Before the cluster has formed, the Available condition reports the same reason.
            REFUSALS.contains(&c.reason) && report.available.reason != c.reason
        });
        let users =
            report.users.as_ref().filter(|c| c.status == ConditionStatus::False && c.reason.is_warning());
        let warnings: Vec<_> = report
            .spec_warnings
            .iter()
            .chain(refused)
            .chain(users)
            .map(|c| (c.reason, c.message.clone()))
            .collect();
        for (reason, message) in warnings.iter().filter(|warning| !self.published_warnings.contains(warning))
        {
            tracing::warn!(target: LOG_TARGET, %reason, words = message, "the spec has a risky or unsupported setting");
            self.context.metrics.spec_warning(*reason);
            if status_changes {
                self.context.writes.publish_event(&self.key, *reason, None, message.clone());
            }
        }
        self.published_warnings = warnings;
    }

    /// Publishes Events when the cluster forms, a recovery or restore advances, or the reason of Available changes.
    fn publish_transitions(&mut self, s: &ClusterSituation, report: &Report) {
        if s.cluster.recorded.cluster_id.is_none()
            && let Some(id) = report.record.cluster_id
        {
            let message = format!("the cluster has formed with ID {id}");
            self.context.writes.publish_event(&self.key, Reason::ClusterFormed, None, message);
        }
        if let Some((reason, message)) = quorum_loss::step(s, &report.record) {
            tracing::warn!(target: LOG_TARGET, %reason, words = message, "recovery from lost quorum");
            self.context.writes.publish_event(&self.key, reason, None, message);
        }
        if let Some((reason, message)) = restore_in_place::step(s, &report.record) {
            tracing::warn!(target: LOG_TARGET, %reason, words = message, "restore in place");
            self.context.writes.publish_event(&self.key, reason, None, message);
        }
        let reason = report.available.reason;
        if self.last_available_reason != Some(reason) && reason != Reason::NotKnownYet {
            // The state at start-up gets no Event, unless the cluster is degraded.
            if self.last_available_reason.is_some() || report.degraded.status == ConditionStatus::True {
                self.context.writes.publish_event(&self.key, reason, None, report.available.message.clone());
            }
            self.last_available_reason = Some(reason);
        }
    }
}
