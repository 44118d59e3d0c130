//! Compacts the history as core decides. Samples arrive up to ten times a second, so they cause no reconcile.

use std::time::Duration;

use etcd_operator_core::{
    disk::MIB,
    endpoint::{endpoint, endpoints},
    etcd::MemberStatus,
    memory::idle,
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    reconcile::{CompactionStep, Compactor},
    situation::ClusterSituation,
    time::Time,
    topics::maintenance::compaction::{self, Budget},
};
use futures::future::join_all;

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
    /// The EtcdSnapshot that is being read, and the voters.
    snapshot: Option<(String, Vec<Endpoint>)>,
    /// The call in flight.
    call: Option<Tasks>,
    event_not_before: Time,
}

impl Compaction {
    /// Returns what the database must stay below. None if the operator does not compact.
    pub(super) fn step(
        &mut self,
        scope: &mut Scope,
        s: &ClusterSituation,
        observed: &ObservedCluster,
    ) -> Option<Budget> {
        let (limits, monitored) = (compaction::limits(s), idle::to_monitor(s));
        let member = monitored.and_then(|m| observed.members.iter().find(|o| o.member.uid == m.member.uid));
        let target = member.and_then(|m| endpoint(m, s.cluster.recorded.cluster_id));
        // A member that hangs would never answer.
        if (target != self.target || limits.is_none()) && self.call.take().is_some() {
            self.compactor.on_compacted(None, s.now);
        }
        self.target = target;
        let serves = |it: &Endpoint| s.member(&it.member).is_some_and(|m| m.probe.serves());
        let voters = || endpoints(observed).into_iter().filter(serves).collect();
        self.snapshot = s.snapshot.clone().map(|name| (name, voters()));
        self.compactor.reconciled(limits, monitored.and_then(|m| m.probe.status()), s.now);
        self.advance(scope);
        limits.map(compaction::Limits::budget)
    }

    pub(super) fn on_sample(&mut self, scope: &mut Scope, status: &MemberStatus) {
        self.compactor.sampled(status, scope.now());
        self.advance(scope);
    }

    pub(super) fn handle(&mut self, scope: &mut Scope, message: CompactionMsg) {
        let now = scope.now();
        match message {
            CompactionMsg::Recorded(recorded) => self.compactor.on_recorded(recorded, now),
            CompactionMsg::Heap(usage) => self.compactor.on_heap(usage),
            CompactionMsg::Voters(in_use) => self.compactor.on_voters(in_use),
            CompactionMsg::SnapshotInterrupted(Ok(_)) => {}
            CompactionMsg::SnapshotInterrupted(Err(failure)) => {
                tracing::warn!(%failure, "cannot interrupt a snapshot that is about to fill a database");
            }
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
        tracing::info!(
            revision,
            in_use,
            "compacted the history, because it nears the quota or the memory limit"
        );
        if scope.now() >= self.event_not_before {
            self.event_not_before = scope.now() + EVENT_INTERVAL;
            let message = format!(
                "the history neared the quota, the volume size or the memory limit, so the operator compacted it before revision {revision}. {} MiB are in use now",
                in_use / MIB
            );
            scope.publish(Reason::HistoryCompacted, None, message);
        }
    }

    /// Starts the calls that are due.
    fn advance(&mut self, scope: &mut Scope) {
        let now = scope.now();
        while let Some((step, target)) =
            self.target.as_ref().and_then(|target| Some((self.compactor.next(now)?, target.clone())))
        {
            self.start(scope, step, target);
        }
        if scope.memory.set_compaction(self.compactor.state()) {
            scope.me.wake();
        }
    }

    fn start(&mut self, scope: &mut Scope, step: CompactionStep, target: Endpoint) {
        let reader = scope.reader.clone();
        match step {
            CompactionStep::AskRecorders => {
                let asked = scope.context.reads.recorded(&scope.key);
                scope.spawn(asked, |recorded| SupervisorMsg::Compaction(CompactionMsg::Recorded(recorded)));
            }
            CompactionStep::MeasureHeap => {
                let read = async move {
                    let metrics = reader.peers(&target).await;
                    let metrics =
                        metrics.inspect_err(|failure| tracing::debug!(%failure, "cannot measure the heap"));
                    CompactionMsg::Heap(metrics.ok().and_then(|metrics| metrics.heap))
                };
                scope.spawn(read, SupervisorMsg::Compaction);
            }
            CompactionStep::MeasureVoters => {
                let voters = self.snapshot.as_ref().map(|(_, voters)| voters.clone()).unwrap_or_default();
                let read = async move {
                    let answers = join_all(voters.iter().map(|voter| reader.status(voter))).await;
                    CompactionMsg::Voters(answers.into_iter().flatten().map(|it| it.db_size_in_use).max())
                };
                scope.spawn(read, SupervisorMsg::Compaction);
            }
            CompactionStep::InterruptSnapshot => {
                let Some((name, _)) = &self.snapshot else { return };
                let deleted = scope.context.writes.interrupt_snapshot(&scope.key, name);
                scope.write(deleted, |it| SupervisorMsg::Compaction(CompactionMsg::SnapshotInterrupted(it)));
            }
            CompactionStep::Compact(revision) => {
                let etcd = scope.context.etcd.maintenance(&scope.key);
                let call = async move {
                    CompactionMsg::Compacted(revision, etcd.compact_to(&target, revision).await.map(Box::new))
                };
                let tasks = self.call.insert(Tasks::default());
                tasks.run(scope.me.actor(), call, SupervisorMsg::Compaction, SupervisorMsg::Panicked);
            }
        }
    }
}
