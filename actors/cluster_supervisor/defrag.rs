//! Database maintenance as core decides it: EtcdDefrags, the NOSPACE and CORRUPT alarms, and padding of the raft log. The
//! guard runs each defragmentation, so that none overlaps a membership change or a restart.

use std::time::Duration;

use etcd_operator_core::{
    cluster::RESYNC_INTERVAL,
    endpoint::endpoints,
    etcd::EtcdFailure,
    guard::Change,
    ids::{MemberName, Uid},
    kinds::defrag::{DefragAction, DefragMemory, DefragQueue, next},
    memory::ClusterMemory,
    observed::ObservedCluster,
    reason::Reason,
    situation::ClusterSituation,
    time::{Time, timeouts},
    topics::{
        maintenance::{corruption, raft_entry},
        rollout::log_padding,
    },
};
use etcd_operator_kubernetes::{
    client::error::ApiFailure,
    ports::{ActionFuture, Outcome},
};
use ractor::ActorRef;

use super::SupervisorState;
use crate::{
    messages::{Answer, GuardMsg, GuardRequest, SupervisorMsg},
    requeue::RequeueTimer,
};

// Released: users filter by it.
const LOG_TARGET: &str = "etcd_operator_actors::cluster_supervisor::upkeep";

/// Shorter than the interval between comparisons, so that two comparisons never overlap.
const LONGEST_COMPARISON: Duration = corruption::COMPARE_INTERVAL.saturating_sub(Duration::from_secs(30));

#[derive(Debug, Default)]
pub(super) struct DefragState {
    memory: DefragMemory,
    /// Set while an answer is pending, and when the guard has said to wait.
    pub(super) request_not_before: Time,
    compare_not_before: Time,
    entry_not_before: Time,
    writing: bool,
    pub(super) requeue: RequeueTimer,
}

impl SupervisorState {
    /// Takes the next maintenance step. Returns the requeue delay.
    pub(super) fn reconcile_defrag(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        defrags: &DefragQueue,
        s: &ClusterSituation,
        observed: &ObservedCluster,
        now: Time,
    ) -> Duration {
        let next = next(defrags, s, &self.defrag.memory);
        let lead = self.exclusion.wanted.follow(s, &next);
        let mut again = self.reconcile_exclusion(myself, s);
        if let Some((defrag, progress)) = next.status.filter(|_| !self.defrag.writing) {
            match self.defrag.requeue.delay(now) {
                Some(delay) => again = again.min(delay),
                None => {
                    if let Some(effect) =
                        self.context.writes.write_defrag_status(&self.key, &defrag, &progress, now)
                    {
                        self.defrag.writing = true;
                        self.spawn(myself, effect, SupervisorMsg::DefragStatusWritten);
                    }
                }
            }
        }
        self.compare(myself, s, observed, now);
        let again = self.write_entry(myself, s, observed).map_or(again, |next| next.min(again));
        let Some(act) = next.action else { return again };
        let delay = lead.max(self.defrag.request_not_before.since(now));
        if !delay.is_zero() {
            return again.min(delay);
        }
        // The request is sent again if the guard does not answer.
        self.defrag.request_not_before = now + timeouts::GUARD_REQUEST;
        match act {
            DefragAction::Defragment { member, change, of } => {
                self.defrag.memory.asked(&member, s);
                let (me, name) = (myself.clone(), member.clone());
                self.children.send_to_guard(GuardMsg::Request(GuardRequest {
                    requester: self.key.uid.clone(),
                    name: member,
                    change,
                    sent_at: now,
                    reply: Box::new(move |change, answer| {
                        drop(me.cast(SupervisorMsg::Defragmented(name.clone(), of.clone(), change, answer)));
                    }),
                }));
            }
            DefragAction::Recount => {
                let (maintenance, members) = (self.context.etcd.maintenance(&self.key), endpoints(observed));
                let task = async move { maintenance.recount_free_pages(&members).await };
                self.tasks.run(myself, task, |()| SupervisorMsg::Wake, SupervisorMsg::Panicked);
                self.defrag.memory.recount_asked(now);
                // No answer is awaited, so an EtcdDefrag can go next.
                self.defrag.request_not_before = now;
            }
            DefragAction::InterruptSnapshot(name) => {
                let effect = self.context.writes.interrupt_snapshot(&self.key, &name);
                let compacted = s.compacted;
                let done = move |result| SupervisorMsg::SnapshotInterrupted(compacted, result);
                self.tasks.run(myself, effect, done, SupervisorMsg::Panicked);
            }
            DefragAction::EndAlarm => {
                let (maintenance, voters) = (self.context.etcd.maintenance(&self.key), endpoints(observed));
                let task = async move { maintenance.disarm_nospace(&voters).await };
                self.tasks.run(myself, task, SupervisorMsg::AlarmDisarmed, SupervisorMsg::Panicked);
            }
        }
        again
    }

    /// Writes one batch of [`log_padding`].
    pub(super) fn pad_log(&self) -> ActionFuture {
        let (maintenance, shared) = (self.context.etcd.maintenance(&self.key), self.shared.clone());
        let voters = endpoints(&self.context.reads.cluster(&self.key));
        Box::pin(async move {
            if let Err(failure) = maintenance.pad_log(&voters, log_padding::BATCH).await {
                tracing::warn!(target: LOG_TARGET, %failure, "cannot pad etcd's raft log. The rollout waits. Trying again");
                return Ok(Outcome::Outdated);
            }
            shared.with(ClusterMemory::padded);
            Ok(Outcome::Done)
        })
    }

    /// Writes a [`raft_entry`] if one is due. Returns the time until the next.
    fn write_entry(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        s: &ClusterSituation,
        observed: &ObservedCluster,
    ) -> Option<Duration> {
        let delay = raft_entry::due_in(s)?.max(self.defrag.entry_not_before.since(s.now));
        if !delay.is_zero() {
            return Some(delay.max(Duration::from_millis(200)));
        }
        self.defrag.entry_not_before = s.now + raft_entry::INTERVAL;
        let (maintenance, mut voters) = (self.context.etcd.maintenance(&self.key), endpoints(observed));
        voters.retain(|voter| s.member(&voter.member).is_some_and(|m| m.probe.serves()));
        let task = async move {
            if let Err(failure) = maintenance.pad_log(&voters, 1).await {
                tracing::debug!(target: LOG_TARGET, %failure, "cannot write a raft entry");
            }
        };
        self.tasks.run(myself, task, |()| SupervisorMsg::Wake, SupervisorMsg::Panicked);
        Some(raft_entry::INTERVAL)
    }

    /// While the CORRUPT alarm is raised, compares the voters' hashes to find the member that differs.
    fn compare(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        s: &ClusterSituation,
        observed: &ObservedCluster,
        now: Time,
    ) {
        if !corruption::is_raised(s) {
            return self.shared.with(|memory| memory.compared(Vec::new()));
        }
        if now < self.defrag.compare_not_before {
            return;
        }
        self.defrag.compare_not_before = now + corruption::COMPARE_INTERVAL;
        let is_voter = |name: &MemberName| s.members.iter().any(|m| m.member.name == *name && s.is_voter(m));
        let (maintenance, mut voters) = (self.context.etcd.maintenance(&self.key), endpoints(observed));
        voters.retain(|voter| is_voter(&voter.member));
        let task = async move { maintenance.compare_hashes(&voters, LONGEST_COMPARISON).await };
        self.tasks.run(myself, task, SupervisorMsg::Compared, SupervisorMsg::Panicked);
    }

    pub(super) fn on_defragmented(
        &mut self,
        name: MemberName,
        of: Option<Uid>,
        change: &Change,
        answer: Answer,
    ) {
        let now = self.context.clock.now();
        self.defrag.request_not_before = now;
        match answer {
            Answer::Ended(end) => {
                if let Some(message) = self.defrag.memory.ended(of, name.clone(), change, end, now) {
                    self.context.writes.publish_event(&self.key, Reason::DefragFailed, Some(&name), message);
                }
            }
            Answer::Wait { reason, again } => {
                self.defrag.memory.waits(reason);
                // Each request costs a member list and a probe of every member. After a leader transfer, retry at once.
                self.defrag.request_not_before =
                    now + if again.is_zero() { again } else { again.max(Duration::from_secs(5)) };
            }
            Answer::Refused(reason) => {
                self.defrag.memory.waits(reason);
                self.defrag.request_not_before = now + RESYNC_INTERVAL;
            }
            Answer::Done => {}
        }
    }

    pub(super) fn on_snapshot_interrupted(&mut self, compacted: u64, result: Result<Outcome, ApiFailure>) {
        let now = self.context.clock.now();
        self.defrag.request_not_before = now + Duration::from_secs(2);
        match result {
            Ok(Outcome::Done) => {
                self.defrag.memory.snapshot_interrupted(compacted);
                // Before the next attempt begins.
                self.defrag.request_not_before = now;
            }
            Ok(Outcome::Outdated) => {}
            Err(failure) => {
                tracing::warn!(target: LOG_TARGET, %failure, "cannot interrupt a snapshot. Trying again")
            }
        }
    }

    pub(super) fn on_alarm_disarmed(&mut self, result: Result<(), EtcdFailure>) {
        let now = self.context.clock.now();
        self.defrag.request_not_before = now;
        match result {
            Ok(()) => {
                self.defrag.memory.alarm_ended(now);
                let message = "every database is below its quota again. The NOSPACE alarm is disarmed and etcd accepts writes";
                self.context.writes.publish_event(&self.key, Reason::SpaceFreed, None, message.to_owned());
            }
            Err(failure) => {
                self.defrag.request_not_before = now + RESYNC_INTERVAL;
                tracing::warn!(target: LOG_TARGET, %failure, "cannot disarm the NOSPACE alarm. Trying again");
            }
        }
    }

    pub(super) fn on_defrag_status_written(&mut self, result: Result<Outcome, ApiFailure>) {
        self.defrag.writing = false;
        match result {
            Ok(_) => self.defrag.requeue.succeeded(),
            Err(failure) => {
                tracing::debug!(target: LOG_TARGET, %failure, "cannot write the status of an EtcdDefrag");
                self.defrag.requeue.failed(self.context.clock.now(), &failure);
            }
        }
    }
}
