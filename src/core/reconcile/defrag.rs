//! When the next step of a defragmentation or against the NOSPACE alarm is taken.

use std::time::Duration;

use crate::{
    api::{ActionResult, Outcome},
    cluster::RESYNC_INTERVAL,
    guard::{Answer, Change},
    ids::{MemberName, Uid},
    kinds::{
        defrag::{DefragAction, DefragMemory, DefragQueue, Progress, next},
        defrag_evictions::Evictions,
        defrag_exclusion::Exclusion,
    },
    situation::ClusterSituation,
    time::{Time, timeouts},
};

/// The result of one reconcile.
#[derive(Debug)]
pub struct DefragStep {
    /// The status to write to this EtcdDefrag.
    pub status: Option<(Uid, Progress)>,
    /// The member that the client Service is to leave out, or none, if that changes the Service.
    pub exclusion: Option<Option<MemberName>>,
    /// See [`ClusterSituation::defrag_is_due`].
    pub is_due: bool,
    /// The call to start.
    pub action: Option<DefragAction>,
    /// The time until a call that is not due yet.
    pub requeue: Option<Duration>,
}

/// Runs what [`next`] returns.
#[derive(Debug, Clone, Default)]
pub struct DefragReconciler {
    memory: DefragMemory,
    exclusion: Exclusion,
    evictions: Evictions,
    /// Set while a result is pending, and when the guard has said to wait.
    not_before: Time,
}

impl DefragReconciler {
    /// Decides.
    pub fn step(&mut self, queue: &DefragQueue, s: &ClusterSituation) -> DefragStep {
        let next = next(queue, s, &self.memory);
        let delay = self.exclusion.follow(s, &next).max(self.evictions.follow(s, &next));
        let (delay, closed_for) = (delay.max(self.not_before.since(s.now)), self.evictions.closed_for(s.now));
        let awaited = Some(delay).filter(|delay| next.action.is_some() && !delay.is_zero());
        // Early, so that a defragmentation which still waits keeps the PDB closed.
        let requeue =
            awaited.into_iter().chain(closed_for.map(|time| time.min(Duration::from_secs(2)))).min();
        let action = next.action.filter(|_| delay.is_zero());
        match &action {
            None => {}
            // No result is awaited, so an EtcdDefrag can go next.
            Some(DefragAction::Recount) => self.memory.recount_asked(s.now),
            Some(action) => {
                if let DefragAction::Defragment { member, .. } = action {
                    self.memory.asked(member, s);
                }
                // The call is made again if no result comes.
                self.not_before = s.now + timeouts::GUARD_REQUEST;
            }
        }
        let (exclusion, is_due) = (self.exclusion.change(s), closed_for.is_some());
        DefragStep { status: next.status, exclusion, is_due, action, requeue }
    }

    /// Records the guard's answer about this member and EtcdDefrag. Returns the message of an Event about a failure.
    pub fn on_answer(
        &mut self,
        (member, of): (MemberName, Option<Uid>),
        change: &Change,
        answer: Answer,
        now: Time,
    ) -> Option<String> {
        self.not_before = now;
        let (reason, delay) = match answer {
            Answer::Defragmented(outcome) => {
                self.evictions.open();
                return self.memory.ended(of, member, change, outcome, now);
            }
            Answer::Done => return None,
            // Leadership has been transferred.
            Answer::Wait { reason, again } if again.is_zero() => (reason, again),
            // Each request costs a member list and a probe of every member.
            Answer::Wait { reason, again } => (reason, again.max(Duration::from_secs(5))),
            Answer::Refused(reason) => (reason, RESYNC_INTERVAL),
        };
        self.memory.waits(reason);
        self.not_before = now + delay;
        None
    }

    /// The guard has exited, and may have left a request unread.
    pub fn on_guard_lost(&mut self) {
        self.not_before = Time(0);
    }

    /// Records the result of interrupting a snapshot, and the compacted revision before it.
    pub fn on_snapshot_interrupted(&mut self, compacted: u64, result: &ActionResult, now: Time) {
        self.not_before = now + Duration::from_secs(2);
        if *result == Ok(Outcome::Done) {
            self.memory.snapshot_interrupted(compacted);
            // Before the snapshot's next attempt begins.
            self.not_before = now;
        }
    }

    /// Records whether the NOSPACE alarm could be disarmed.
    pub fn on_alarm_disarmed(&mut self, succeeded: bool, now: Time) {
        self.not_before = now + RESYNC_INTERVAL;
        if succeeded {
            self.memory.alarm_ended(now);
            self.not_before = now;
        }
    }
}
