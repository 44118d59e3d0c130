//! The actions of one EtcdCluster, one at a time.

use std::{sync::Arc, time::Duration};

use super::{
    Command, Pace, REQUEUE_WHILE_FAILING, Refusal, Step, WriteLoop, earliest,
    non_blocking::NonBlockingActions,
};
use crate::{
    action::{Basis, ClusterAction, ClusterDecision, Wait},
    api::{ActionResult, ApiFailure, Outcome},
    cluster::RESYNC_INTERVAL,
    ids::MemberName,
    memory::ClusterMemory,
    observed::ObservedCluster,
    situation::ClusterSituation,
    time::Time,
    topics::halt::is_unexplained,
    view::{MetadataDrift, Presence},
};

/// Interval of live reads for an EtcdCluster that is missing from the cache.
const DELETION_CHECK: Duration = Duration::from_secs(5);

const SOON: Duration = Duration::from_secs(1);

/// Runs what [`crate::cluster::decide`] returns. The methods take that function, so that tests can plant a fault in it.
#[derive(Debug, Clone, Default)]
pub struct ClusterReconciler {
    writes: WriteLoop<ClusterAction>,
    /// These and the repairs of `additionalMetadata` have their own backoff, and delay nothing else.
    non_blocking: NonBlockingActions,
    metadata_refusal: Refusal,
    pace: Pace,
    /// Name of a member whose create may have succeeded. A retry reuses the name, so that it cannot create a second member.
    pending_name: Option<MemberName>,
    /// When the last live read began.
    read_at: Time,
    /// Whether that read is to confirm that the EtcdCluster is deleted.
    checks_deletion: bool,
}

impl ClusterReconciler {
    /// Something about the cluster has changed.
    pub fn changed(&mut self) {
        self.pace.changed();
    }

    /// Drops the errors that no longer apply to these objects.
    pub fn observe(&mut self, cached: &ObservedCluster) {
        if cached.metadata_drift.is_empty() {
            self.metadata_refusal.clear();
        }
    }

    /// Decides, unless a call is in flight or a backoff runs. `may_replace` asks the limit on concurrent replacements.
    pub fn step(
        &mut self,
        s: &ClusterSituation,
        memory: &mut ClusterMemory,
        decide: impl FnOnce(&ClusterSituation) -> ClusterDecision,
        may_replace: impl FnOnce() -> bool,
    ) -> Step<Command<ClusterAction>> {
        let step = match self.writes.delay(s.now) {
            Some(delay) => Step::wait(delay),
            None => self.follow(decide(s), s, memory, may_replace),
        };
        let retry = self.non_blocking.delay(s.now).map(|delay| delay.min(REQUEUE_WHILE_FAILING));
        Step { requeue: step.requeue.into_iter().chain(retry).min(), ..step }
    }

    fn follow(
        &mut self,
        decision: ClusterDecision,
        s: &ClusterSituation,
        memory: &mut ClusterMemory,
        may_replace: impl FnOnce() -> bool,
    ) -> Step<Command<ClusterAction>> {
        if !matches!(&decision, ClusterDecision::Act(action) if action.is_non_blocking()) {
            self.non_blocking.drop_expired(s.now);
        }
        let requeue = match decision {
            ClusterDecision::Act(action) => return self.begin(action, s, memory, may_replace),
            ClusterDecision::ReadMembers => return Step::start(self.read(Basis::Members, s.now)),
            ClusterDecision::Wait(Wait::MembersUnhealthy | Wait::NotKnownYet | Wait::InProgress) => {
                Some(self.pace.stretched(SOON))
            }
            ClusterDecision::Wait(_) | ClusterDecision::Halt { .. } => Some(RESYNC_INTERVAL),
            ClusterDecision::Settled => None,
        };
        self.writes.backoff.idle();
        Step { command: None, requeue }
    }

    fn begin(
        &mut self,
        action: ClusterAction,
        s: &ClusterSituation,
        memory: &mut ClusterMemory,
        may_replace: impl FnOnce() -> bool,
    ) -> Step<Command<ClusterAction>> {
        if let Some(delay) = self.writes.repeat_delay(&action, s.now) {
            return Step::wait(delay);
        }
        let is_held = matches!(action, ClusterAction::DeleteMember { lost: true, .. }) && !may_replace();
        memory.hold_replacement(is_held);
        if is_held {
            return Step::wait(self.pace.stretched(SOON));
        }
        if let ClusterAction::RepairMetadata(object) = action {
            memory.drift_repairs().begin(object, &s.metadata_drift, s.now);
        }
        let basis = action.basis();
        (self.read_at, self.checks_deletion) = (s.now, false);
        Step::start(self.writes.begin(action, basis))
    }

    fn read(&mut self, basis: Basis, now: Time) -> Command<ClusterAction> {
        self.writes.read();
        (self.read_at, self.checks_deletion) = (now, basis == Basis::Cluster);
        Command::Read(basis)
    }

    /// The step for an EtcdCluster that is missing from the cache. Only the API server can tell that it is deleted.
    pub fn check_deletion(&mut self, memory: &ClusterMemory, now: Time) -> Step<Command<ClusterAction>> {
        let is_recent = self.checks_deletion && now.since(self.read_at) < earliest(DELETION_CHECK);
        let is_due = self.writes.delay(now).is_none() && !memory.is_gone() && !is_recent;
        Step { command: is_due.then(|| self.read(Basis::Cluster, now)), requeue: Some(DELETION_CHECK) }
    }

    /// Ends a live read. Returns the action that it confirms, and the live situation.
    pub fn on_read(
        &mut self,
        result: &Result<Arc<ObservedCluster>, ApiFailure>,
        memory: &mut ClusterMemory,
        decide: impl FnOnce(&ClusterSituation) -> ClusterDecision,
        now: Time,
    ) -> Option<(ClusterAction, Arc<ClusterSituation>)> {
        let situation = result.as_ref().ok().and_then(|live| {
            // A deleted object never comes back under the same UID.
            if self.checks_deletion && matches!(live.cluster, Presence::Absent) {
                memory.cluster_gone();
            }
            // Otherwise the cache lags, and must not count as confirmed.
            if memory.situation(live, now).is_some_and(|s| is_unexplained(&s)) {
                memory.members_read(self.read_at);
            }
            memory.situation(live, now)
        });
        let stands = |action: &ClusterAction| {
            situation.as_ref().is_some_and(|s| decide(s) == ClusterDecision::Act(action.clone()))
        };
        self.writes.confirm(result.as_ref().err(), stands, now).zip(situation)
    }

    /// The name for the member that this action may create.
    pub fn member_name(
        &mut self,
        action: &ClusterAction,
        s: &ClusterSituation,
        new_name: impl FnOnce() -> MemberName,
    ) -> MemberName {
        // A create whose response was lost may have been applied.
        self.pending_name.take_if(|name| {
            s.members.iter().chain(&s.waiting).chain(&s.trials).any(|m| m.member.name == *name)
        });
        let name = self.pending_name.clone().unwrap_or_else(new_name);
        if creates_member(action) {
            self.pending_name = Some(name.clone());
        }
        name
    }

    /// Ends a write. Returns a label or an annotation that something else keeps changing, once.
    pub fn on_written(
        &mut self,
        result: &ActionResult,
        cached: &ObservedCluster,
        memory: &mut ClusterMemory,
        now: Time,
    ) -> Option<MetadataDrift> {
        let action = self.writes.take()?;
        let created = self.pending_name.take_if(|_| creates_member(&action) && result.is_ok());
        let (name, generation) = cached.cluster.present().map_or(("", 0), |it| (&it.name, it.generation));
        if let Some((key, until)) = self.non_blocking.record(name, &action, result, now) {
            memory.hold(key, generation, until);
        }
        if matches!((&action, result), (ClusterAction::PadLog { .. }, Ok(Outcome::Done))) {
            memory.padded();
        }
        let is_repair = matches!(action, ClusterAction::RepairMetadata(_));
        // Once the cache shows a prepared member, the same action is about the next one.
        let is_next = action.creates_waiting_member()
            && cached.members.iter().any(|m| Some(&m.member.name) == created.as_ref());
        match result {
            Ok(Outcome::Outdated) | Err(_) if action.is_non_blocking() => {}
            Err(_) if is_repair => {}
            _ => self.writes.record(action, result, now),
        }
        if is_next {
            self.writes.forget_success();
        }
        is_repair.then(|| self.metadata_refusal.repair_ended(result, memory.drift_repairs(), now))?
    }

    /// The error of writes that keep failing for an unknown cause.
    pub fn fault(&self, now: Time) -> Option<&str> {
        self.writes.backoff.fault(now).or(self.non_blocking.fault(now))
    }

    /// The API server's message for a write that it keeps refusing.
    pub fn refusal(&self, now: Time) -> Option<&str> {
        self.writes.backoff.message(now).or(self.non_blocking.refused(now))
    }

    /// The same for a repair of `additionalMetadata`.
    pub fn metadata_refusal(&self, now: Time) -> Option<&str> {
        self.metadata_refusal.message(now)
    }
}

fn creates_member(action: &ClusterAction) -> bool {
    matches!(action, ClusterAction::CreateMember { .. }) || action.creates_waiting_member()
}
