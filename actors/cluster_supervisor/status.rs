//! Writes the EtcdCluster's status and publishes Events for its changes. One status write runs at a time, independent of the
//! actions, so the status stays current while an action fails or hangs.

use std::time::Duration;

use etcd_operator_core::{
    api::{ActionResult, Outcome},
    cluster::RESYNC_INTERVAL,
    reason::Reason,
    reconcile::{StatusEvents, StatusSchedule, Transitions, WriteBackoff, WriteLoop},
    situation::ClusterSituation,
    status::{ClusterGauges, Report, stuck_in},
    time::Time,
};

use super::scope::Scope;
use crate::messages::SupervisorMsg;

#[derive(Default)]
pub(super) struct StatusWriter {
    writes: WriteLoop<Box<Report>>,
    schedule: StatusSchedule,
    events: StatusEvents,
}

impl StatusWriter {
    /// Writes the status if it has changed.
    pub(super) fn step(
        &mut self,
        scope: &mut Scope,
        s: &ClusterSituation,
        report: &Report,
        gauges: ClusterGauges,
    ) -> Option<Duration> {
        publish_refusal(scope, "the EtcdCluster", &mut self.writes.backoff);
        let delay = self.schedule.label_delay(s).or_else(|| self.write(scope, s, report, gauges));
        // The status is to change when a time is up, and no watch event marks that moment.
        let stuck =
            stuck_in(s).filter(|time| *time < RESYNC_INTERVAL).map(|time| time.max(Duration::from_secs(1)));
        [delay, self.writes.delay(s.now), stuck].into_iter().flatten().min()
    }

    fn write(
        &mut self,
        scope: &mut Scope,
        s: &ClusterSituation,
        report: &Report,
        gauges: ClusterGauges,
    ) -> Option<Duration> {
        if s.cluster.deleting {
            scope.context.metrics.cluster_gone(&scope.key);
            return Some(RESYNC_INTERVAL);
        }
        scope.context.metrics.reported(&scope.key, report, gauges, s.now);
        if let Some(delay) = self.schedule.provisional_delay(s, report).or(self.writes.delay(s.now)) {
            return Some(delay);
        }
        publish_transitions(scope, self.events.transitions(s, report));
        let report = Box::new(report.clone());
        // The same report may have to be written again for a new generation.
        if let Some(delay) = self.writes.repeat_delay(&report, s.now) {
            return Some(delay);
        }
        let effect = scope.context.writes.write_status(&scope.key, &s.cluster, &report, s.now);
        for (reason, message) in self.events.new_warnings(&report) {
            tracing::warn!(%reason, words = message, "the spec has a risky or unsupported setting");
            scope.context.metrics.spec_warning(reason);
            // If the status does not change, a previous operator process has published the Event.
            if effect.is_some() {
                scope.publish(reason, None, message);
            }
        }
        match effect {
            Some(effect) => {
                self.writes.write(report);
                scope.write(effect, SupervisorMsg::StatusWritten);
            }
            None => self.writes.backoff.idle(),
        }
        None
    }

    pub(super) fn on_written(&mut self, result: ActionResult, now: Time) {
        let result = result.inspect_err(|failure| tracing::debug!(%failure, "cannot write the status"));
        self.writes.ended(&result.map(|_| Outcome::Done), now);
    }

    /// Frees the last report.
    pub(super) fn drop_report(&mut self) {
        self.writes.forget_success();
    }
}

/// A refused status write cannot be reported in the status, so it gets an Event and a log line.
pub(super) fn publish_refusal(scope: &Scope, object: &str, backoff: &mut WriteBackoff) {
    if let Some(why) = backoff.unpublished_refusal(scope.now()) {
        let message = format!("cannot write the status of {object}: {why}");
        tracing::warn!(words = message, "the API server refuses a status write. The status is stale");
        scope.publish(Reason::ObjectRefused, None, message);
    }
}

fn publish_transitions(scope: &Scope, Transitions { formed, recovery, restore, available }: Transitions) {
    if let Some((reason, message)) = &recovery {
        tracing::warn!(%reason, words = message, "recovery from lost quorum");
    }
    if let Some((reason, message)) = &restore {
        tracing::warn!(%reason, words = message, "restore in place");
    }
    for (reason, message) in [formed, recovery, restore, available].into_iter().flatten() {
        scope.publish(reason, None, message);
    }
}
