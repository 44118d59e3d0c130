//! Compacts the history as core decides. Samples arrive up to ten times a second, so they cause no reconcile.

use std::time::Duration;

use etcd_operator_core::{
    disk::MIB,
    endpoint::endpoint,
    etcd::MemberStatus,
    memory::idle,
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    reconcile::{CompactionStep, Compactor},
    situation::ClusterSituation,
    time::Time,
    topics::maintenance::compaction,
};

use super::scope::Scope;
use crate::{
    messages::{CompactionMsg, SupervisorMsg},
    tasks::Tasks,
};

/// The least time between two Events. A fast writer causes a compaction each second.
const EVENT_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Compaction {
    compactor: Compactor,
    /// The member that has the standing connection.
    target: Option<Endpoint>,
    /// The call in flight.
    call: Option<Tasks>,
    event_not_before: Time,
}

impl Compaction {
    /// Returns the size that the database must stay below. None if the operator does not compact.
    pub(super) fn step(
        &mut self,
        scope: &mut Scope,
        s: &ClusterSituation,
        observed: &ObservedCluster,
    ) -> Option<u64> {
        let (limits, monitored) = (compaction::limits(s), idle::to_monitor(s));
        let member = monitored.and_then(|m| observed.members.iter().find(|o| o.member.uid == m.member.uid));
        let target = member.and_then(|m| endpoint(m, s.cluster.recorded.cluster_id));
        // A member that hangs would never answer.
        if (target != self.target || limits.is_none()) && self.call.take().is_some() {
            self.compactor.on_compacted(None, s.now);
        }
        self.target = target;
        self.compactor.reconciled(limits, monitored.and_then(|m| m.probe.status()), s.now);
        self.advance(scope);
        limits.map(|limits| limits.quota)
    }

    pub(super) fn on_sample(&mut self, scope: &mut Scope, status: &MemberStatus) {
        self.compactor.sampled(status, scope.now());
        self.advance(scope);
    }

    pub(super) fn handle(&mut self, scope: &mut Scope, message: CompactionMsg) {
        let now = scope.now();
        match message {
            CompactionMsg::Recorded(recorded) => self.compactor.on_recorded(recorded, now),
            CompactionMsg::Compacted(revision, result) => {
                self.call = None;
                self.compactor.on_compacted(result.as_deref().ok(), now);
                match result {
                    Ok(done) if done.is_new => self.report(scope, revision, done.status.db_size_in_use),
                    Ok(_) => {}
                    Err(failure) => tracing::warn!(%failure, "cannot compact the history. Trying again"),
                }
            }
        }
        self.advance(scope);
    }

    fn report(&mut self, scope: &Scope, revision: u64, in_use: u64) {
        tracing::info!(revision, in_use, "compacted the history, because the database is near its quota");
        if scope.now() >= self.event_not_before {
            self.event_not_before = scope.now() + EVENT_INTERVAL;
            let message = format!(
                "the database was near its quota, so the operator compacted the history before revision {revision}. {} MiB are in use now",
                in_use / MIB
            );
            scope.publish(Reason::HistoryCompacted, None, message);
        }
    }

    /// Starts the call that is due.
    fn advance(&mut self, scope: &mut Scope) {
        let now = scope.now();
        match self.target.as_ref().and_then(|target| Some((self.compactor.next(now)?, target.clone()))) {
            None => {}
            Some((CompactionStep::AskRecorders, _)) => {
                let asked = scope.context.reads.recorded(&scope.key);
                scope.spawn(asked, |recorded| SupervisorMsg::Compaction(CompactionMsg::Recorded(recorded)));
            }
            Some((CompactionStep::Compact(revision), target)) => {
                let etcd = scope.context.etcd.maintenance(&scope.key);
                let call = async move {
                    CompactionMsg::Compacted(revision, etcd.compact_to(&target, revision).await.map(Box::new))
                };
                let tasks = self.call.insert(Tasks::default());
                tasks.run(scope.me.actor(), call, SupervisorMsg::Compaction, SupervisorMsg::Panicked);
            }
        }
        if scope.memory.set_compaction(self.compactor.state()) {
            scope.me.wake();
        }
    }
}
