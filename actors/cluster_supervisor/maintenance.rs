//! Database maintenance as core decides it: EtcdDefrags, and the NOSPACE and CORRUPT alarms. The guard runs each
//! defragmentation, so that none overlaps a membership change or a restart.

use std::time::Duration;

use etcd_operator_core::{
    api::Outcome,
    cluster::RESYNC_INTERVAL,
    endpoint::endpoints,
    guard::Request,
    ids::Uid,
    kinds::defrag::{DefragAction, DefragQueue, Progress},
    observed::ObservedCluster,
    reason::Reason,
    reconcile::{DefragReconciler, WriteLoop},
    situation::ClusterSituation,
    time::Time,
    topics::maintenance::{corruption, raft_entry},
};

use super::{
    exclusion::Exclusion,
    scope::{Scope, View},
    status,
};
use crate::{
    children::Children,
    messages::{GuardMsg, MaintenanceMsg, SupervisorMsg},
};

/// Shorter than the interval between comparisons, so that two comparisons never overlap.
const LONGEST_COMPARISON: Duration = corruption::COMPARE_INTERVAL.saturating_sub(Duration::from_secs(30));

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    reconciler: DefragReconciler,
    status_writes: WriteLoop<()>,
    exclusion: Exclusion,
    compare_not_before: Time,
    entry_not_before: Time,
}

impl Maintenance {
    /// Starts the writes and calls that are due.
    pub(super) fn step(
        &mut self,
        scope: &mut Scope,
        children: &Children,
        s: &ClusterSituation,
        View { cached, defrags, .. }: &View,
    ) -> Option<Duration> {
        status::publish_refusal(scope, "an EtcdDefrag", &mut self.status_writes.backoff);
        let step = self.reconciler.step(defrags, s);
        if scope.memory.set_defrag_due(step.is_due) {
            scope.me.wake();
        }
        let delays = [
            self.exclusion.step(scope, step.exclusion, s.now),
            step.status.and_then(|(defrag, progress)| self.write_status(scope, &defrag, &progress, s.now)),
            self.write_entry(scope, s, cached),
            step.requeue,
            (*defrags != DefragQueue::default()).then_some(RESYNC_INTERVAL),
        ];
        self.compare_hashes(scope, s, cached);
        if let Some(action) = step.action {
            start(scope, children, action, s, cached);
        }
        delays.into_iter().flatten().min()
    }

    fn write_status(
        &mut self,
        scope: &mut Scope,
        defrag: &Uid,
        progress: &Progress,
        now: Time,
    ) -> Option<Duration> {
        if let Some(delay) = self.status_writes.delay(now) {
            return Some(delay);
        }
        let effect = scope.context.writes.write_defrag_status(&scope.key, defrag, progress, now)?;
        self.status_writes.write(());
        scope.write(effect, |result| SupervisorMsg::Maintenance(MaintenanceMsg::StatusWritten(result)));
        None
    }

    /// Writes a [`raft_entry`] if one is due. Returns the time until the next.
    fn write_entry(
        &mut self,
        scope: &mut Scope,
        s: &ClusterSituation,
        cached: &ObservedCluster,
    ) -> Option<Duration> {
        let delay = raft_entry::due_in(s)?.max(self.entry_not_before.since(s.now));
        if !delay.is_zero() {
            return Some(delay.max(Duration::from_millis(200)));
        }
        self.entry_not_before = s.now + raft_entry::INTERVAL;
        let (etcd, mut voters) = (scope.context.etcd.maintenance(&scope.key), endpoints(cached));
        voters.retain(|voter| s.member(&voter.member).is_some_and(|m| m.probe.serves()));
        let task = async move {
            if let Err(failure) = etcd.pad_log(&voters, 1).await {
                tracing::debug!(%failure, "cannot write a raft entry");
            }
        };
        scope.spawn(task, |()| SupervisorMsg::Wake);
        Some(raft_entry::INTERVAL)
    }

    /// While the CORRUPT alarm is raised, compares the voters' hashes to find the member that differs.
    fn compare_hashes(&mut self, scope: &mut Scope, s: &ClusterSituation, cached: &ObservedCluster) {
        if !corruption::is_raised(s) {
            return scope.memory.compared(Vec::new());
        }
        if s.now < self.compare_not_before {
            return;
        }
        self.compare_not_before = s.now + corruption::COMPARE_INTERVAL;
        let (etcd, mut voters) = (scope.context.etcd.maintenance(&scope.key), endpoints(cached));
        voters.retain(|voter| s.member(&voter.member).is_some_and(|m| s.is_voter(m)));
        let task =
            async move { MaintenanceMsg::Compared(etcd.compare_hashes(&voters, LONGEST_COMPARISON).await) };
        scope.spawn(task, SupervisorMsg::Maintenance);
    }

    pub(super) fn handle(&mut self, scope: &mut Scope, message: MaintenanceMsg) {
        let now = scope.now();
        match message {
            MaintenanceMsg::Answered(about, change, answer) => {
                let member = about.0.clone();
                if let Some(message) = self.reconciler.on_answer(about, &change, answer, now) {
                    scope.publish(Reason::DefragFailed, Some(&member), message);
                }
            }
            MaintenanceMsg::StatusWritten(result) => {
                if let Err(failure) = &result {
                    tracing::debug!(%failure, "cannot write the status of an EtcdDefrag");
                }
                self.status_writes.ended(&result.map(|_| Outcome::Done), now);
            }
            MaintenanceMsg::Excluded(result) => self.exclusion.on_written(result, now),
            MaintenanceMsg::AlarmDisarmed(result) => {
                self.reconciler.on_alarm_disarmed(result.is_ok(), now);
                let freed = "every database is below its quota again. The NOSPACE alarm is disarmed and etcd accepts writes";
                match result {
                    Ok(()) => scope.publish(Reason::SpaceFreed, None, freed.to_owned()),
                    Err(failure) => {
                        tracing::warn!(%failure, "cannot disarm the NOSPACE alarm. Trying again");
                    }
                }
            }
            MaintenanceMsg::SnapshotInterrupted(compacted, result) => {
                if let Err(failure) = &result {
                    tracing::warn!(%failure, "cannot interrupt a snapshot. Trying again");
                }
                self.reconciler.on_snapshot_interrupted(compacted, &result, now);
            }
            MaintenanceMsg::Compared(hashes) => scope.memory.compared(hashes),
        }
    }

    pub(super) fn on_guard_lost(&mut self) {
        self.reconciler.on_guard_lost();
    }

    /// Why a member cannot be put back into the client Service.
    pub(super) fn refusal(&self, now: Time) -> Option<&str> {
        self.exclusion.refusal(now)
    }
}

fn start(
    scope: &mut Scope,
    children: &Children,
    action: DefragAction,
    s: &ClusterSituation,
    cached: &ObservedCluster,
) {
    let (etcd, members) = (scope.context.etcd.maintenance(&scope.key), endpoints(cached));
    match action {
        DefragAction::Defragment { member: name, change, of } => {
            let (me, about) = (scope.me.actor().clone(), (name.clone(), of));
            let reply = Box::new(move |change, answer| {
                let _ = me.cast(SupervisorMsg::Maintenance(MaintenanceMsg::Answered(about, change, answer)));
            });
            let requester = scope.key.uid.clone();
            children.send_to_guard(GuardMsg::Request(Request {
                requester,
                name,
                change,
                sent_at: s.now,
                reply,
            }));
        }
        DefragAction::Recount => {
            scope.spawn(async move { etcd.recount_free_pages(&members).await }, |()| SupervisorMsg::Wake);
        }
        DefragAction::InterruptSnapshot(name) => {
            let (effect, compacted) =
                (scope.context.writes.interrupt_snapshot(&scope.key, &name), s.compacted);
            let task = async move { MaintenanceMsg::SnapshotInterrupted(compacted, effect.await) };
            scope.spawn(task, SupervisorMsg::Maintenance);
        }
        DefragAction::EndAlarm => {
            let task = async move { MaintenanceMsg::AlarmDisarmed(etcd.disarm_nospace(&members).await) };
            scope.spawn(task, SupervisorMsg::Maintenance);
        }
    }
}
