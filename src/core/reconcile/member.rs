//! The actions of one EtcdMember and its requests to the guard, one at a time.

use std::time::Duration;

use super::{Command, MemberInput, MemberReport, Pace, Refusal, Step, WriteLoop};
use crate::{
    action::{Basis, MemberAction, MemberDecision},
    api::{ActionResult, ApiFailure, Outcome},
    condition::ReasonMessage,
    etcd::Probe,
    guard::{Answer, Change, GRANT_TTL},
    ids::{MemberName, Uid},
    links::PeerMetrics,
    memory::MemberMemory,
    reason::Reason,
    record::MemberRecord,
    situation::{DryRun, MemberSituation},
    status::member_trouble,
    time::{Time, timeouts},
    topics::resources::metadata_drift::DriftRepairs,
    view::MetadataDrift,
};

/// While the guard says to wait, the delay doubles after this many requests, up to [`MAX_REQUEST_DELAY`].
const REQUESTS_PER_DOUBLING: u32 = 20;
const MAX_REQUEST_DELAY: Duration = Duration::from_secs(10);

/// The delay after the guard has refused a change.
const AFTER_REFUSAL: Duration = Duration::from_secs(5);

/// Until its next probe, a member that was promoted still looks like a learner, and would ask again.
const AFTER_PROMOTION: Duration = Duration::from_millis(200);

/// What a member's actor is to start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberCommand {
    /// Read these objects live. The result goes to [`MemberReconciler::on_read`].
    Read(Basis),
    /// Run this action. The result goes to [`MemberReconciler::on_written`].
    Act(MemberAction),
    /// Write the member's status. The result goes to [`MemberReconciler::on_written`], unless the status is
    /// [unchanged](MemberReconciler::on_status_unchanged).
    WriteStatus {
        /// The new record. None keeps the present one.
        record: Option<MemberRecord>,
        /// Why the member is not ready.
        trouble: Option<ReasonMessage>,
    },
    /// Request this change from the guard. The answer goes to [`MemberReconciler::on_answer`].
    Ask(Change),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Write {
    Action(MemberAction),
    /// A status with a new record.
    Record,
    /// A status with other conditions.
    Conditions,
    /// A status that reports a refusal. Its success does not mean that the refusal is over.
    Refusal,
}

/// Runs what [`crate::member::decide`] returns. The methods take that function, so that tests can plant a fault in it.
#[derive(Debug, Clone)]
pub struct MemberReconciler {
    name: MemberName,
    memory: MemberMemory,
    /// How many inputs it has asked for.
    input_request: u64,
    /// When the last probe ended.
    probed_at: Time,
    /// Whether the cluster's next decision may depend on something that is not reported yet.
    has_news: bool,
    /// See [`MemberSituation::awaited`].
    is_awaited: bool,
    writes: WriteLoop<Write>,
    /// The member's record when the action that is being confirmed was decided.
    decided_on: Option<Box<MemberRecord>>,
    /// Whether the status has the last refusal.
    is_refusal_reported: bool,
    /// Repairs of `additionalMetadata` have their own backoff, and delay nothing else.
    metadata_refusal: Refusal,
    drift_repairs: DriftRepairs,
    /// The time until a repair that the last input needs is due. No event marks that moment.
    repairs_in: Option<Duration>,
    pace: Pace,
    /// The [`MemberInput::hash_of_objects`] of the last reconcile.
    objects: u64,
    /// The request that the guard has not answered, and when it was sent.
    request: Option<(Change, Time)>,
    request_not_before: Time,
    /// How many times in a row the guard has said to wait.
    waits: u32,
    /// Whether the guard has confirmed that etcd does not list the member, and that no call in flight could add it again.
    is_removed: bool,
    /// The Pod whose restart the guard granted, and when.
    granted: Option<(Uid, Time)>,
}

impl MemberReconciler {
    /// The reconciler of this EtcdMember, which goes on from this memory.
    pub fn new(name: MemberName, memory: MemberMemory) -> Self {
        Self {
            name,
            memory,
            input_request: 0,
            probed_at: Time(0),
            has_news: false,
            is_awaited: false,
            writes: WriteLoop::default(),
            decided_on: None,
            is_refusal_reported: false,
            metadata_refusal: Refusal::default(),
            drift_repairs: DriftRepairs::default(),
            repairs_in: None,
            pace: Pace::default(),
            objects: 0,
            request: None,
            request_not_before: Time(0),
            waits: 0,
            is_removed: false,
            granted: None,
        }
    }

    /// Records a probe of this Pod that began after so many signals, and the metrics if they were read. Returns whether either
    /// differs from the last.
    pub fn on_probed(
        &mut self,
        pod: Uid,
        signals: u64,
        probe: Probe,
        peers: Option<&PeerMetrics>,
        now: Time,
    ) -> bool {
        let differs = self.memory.probed(pod.clone(), probe);
        if differs {
            self.pace.changed();
        }
        self.memory.probed_after(signals);
        self.probed_at = now;
        let differs = differs | peers.is_some_and(|peers| self.memory.read_peers(pod, peers, now));
        // A decision that waits may depend on the age of an unchanged result.
        self.has_news |= differs || self.is_awaited;
        differs
    }

    /// Records metrics that were read while the cluster is idle. Returns a report that asks for no input, and whether a link or a
    /// transfer has changed.
    pub fn on_peers(&mut self, pod: Uid, peers: &PeerMetrics, now: Time) -> (MemberReport, bool) {
        let differs = self.memory.read_peers(pod, peers, now);
        (
            MemberReport {
                input_request: self.input_request,
                probed_at: self.probed_at,
                memory: self.memory.clone(),
                is_news: false,
            },
            differs,
        )
    }

    /// A report that asks for an input. Until that arrives, only a live read that is under way leads to an action.
    pub fn report(&mut self, now: Time) -> MemberReport {
        self.record_refusals(now);
        self.input_request += 1;
        let is_news = std::mem::take(&mut self.has_news);
        MemberReport {
            input_request: self.input_request,
            probed_at: self.probed_at,
            memory: self.memory.clone(),
            is_news,
        }
    }

    /// Whether this input includes the last report. Otherwise a newer one is on its way.
    pub fn is_answered_by(&self, input: &MemberInput) -> bool {
        input.input_request == self.input_request
    }

    /// Whether a report is due, because the supervisor's inputs lack something.
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// The probe interval while the member does not serve.
    pub fn probe_interval(&self) -> Duration {
        self.pace.probe_interval()
    }

    /// Whether something is retried without an event: a write, its live read, or a refused expansion.
    pub fn is_retrying(&self, now: Time) -> bool {
        self.writes.delay(now).is_some() || self.memory.retries_growth()
    }

    /// Drops the errors that no longer apply to this input, and completes its situation for a decision at this time.
    pub fn observe(&mut self, input: &mut MemberInput, now: Time) {
        if std::mem::replace(&mut self.objects, input.hash_of_objects()) != self.objects {
            self.pace.changed();
        }
        let s = &mut input.situation;
        if s.facts.metadata_drift.is_empty() {
            self.metadata_refusal.clear();
        }
        if self.memory.observe(&s.facts.member, s.facts.pod.present()) {
            self.writes.backoff.start_over();
        }
        if s.facts.member.permit.is_none() {
            self.has_news |= self.memory.expire_dry_run(now);
        }
        if !self.writes.is_in_flight() {
            self.has_news |= self.memory.set_role(s.recovery);
        }
        self.record_refusals(now);
        let is_large =
            s.facts.pvc.present().is_some_and(|pvc| pvc.requested >= s.facts.member.blueprint.size);
        if is_large && self.memory.retries_growth() {
            self.memory.growth_refused(None, now);
            self.has_news = true;
        }
        self.is_awaited = s.awaited;
        self.repairs_in = self.drift_repairs.due_in(&s.facts.metadata_drift, now);
        self.complete(s, now);
    }

    /// Records the API server's lasting refusals.
    fn record_refusals(&mut self, now: Time) {
        let refused = self.writes.backoff.refused();
        let other = self.writes.backoff.message(now).filter(|_| refused.is_none());
        let other = other.or(self.metadata_refusal.message(now));
        let other = other.map(|message| format!("member {}: {message}", self.name));
        self.has_news |= self.memory.set_refusals(refused, other);
    }

    /// Adds what only this reconciler knows.
    fn complete(&self, s: &mut MemberSituation, now: Time) {
        s.now = now;
        s.removed |= self.is_removed && s.facts.member.deleting.is_some();
        s.granted = self.granted.as_ref().is_some_and(|(uid, at)| {
            s.now.since(*at) < GRANT_TTL && s.facts.pod.present().is_some_and(|pod| pod.uid == *uid)
        });
        s.facts.metadata_drift.retain(|entry| self.drift_repairs.is_due(entry, s.now));
    }

    /// Decides, unless a call is in flight or a backoff runs.
    pub fn step(
        &mut self,
        s: &MemberSituation,
        decide: impl FnOnce(&MemberSituation) -> MemberDecision,
    ) -> Step<MemberCommand> {
        if let Some(delay) = self.writes.delay(s.now) {
            return Step { command: self.report_refusal(s.now), requeue: Some(delay) };
        }
        let (reason, requeue) = match decide(s) {
            MemberDecision::Act(action) => return self.begin(action, s),
            MemberDecision::Ask(change) => return self.ask(change, s.now),
            MemberDecision::Record(record) => {
                self.writes.write(Write::Record);
                let trouble = member_trouble(&s.facts, Some(Reason::WaitingToJoin));
                let trouble = trouble.filter(|_| s.facts.member.waiting);
                return Step::start(MemberCommand::WriteStatus { record: Some(record), trouble });
            }
            MemberDecision::Wait { reason, again } => (Some(reason), Some(self.pace.stretched(again))),
            MemberDecision::Settled => (None, None),
        };
        self.writes.write(Write::Conditions);
        let trouble = member_trouble(&s.facts, reason);
        let requeue = requeue.into_iter().chain(self.repairs_in).min();
        Step { command: Some(MemberCommand::WriteStatus { record: None, trouble }), requeue }
    }

    /// Reports a refusal in the EtcdMember's status, once for each failure.
    fn report_refusal(&mut self, now: Time) -> Option<MemberCommand> {
        let is_due = !self.is_refusal_reported && !self.writes.is_in_flight();
        let message = self.writes.backoff.message(now).filter(|_| is_due)?.to_owned();
        self.is_refusal_reported = true;
        self.writes.write(Write::Refusal);
        Some(MemberCommand::WriteStatus { record: None, trouble: Some((Reason::ObjectRefused, message)) })
    }

    fn begin(&mut self, action: MemberAction, s: &MemberSituation) -> Step<MemberCommand> {
        let (basis, write) = (action.basis(s), Write::Action(action.clone()));
        if let Some(delay) = self.writes.repeat_delay(&write, s.now) {
            return Step::wait(delay);
        }
        if let MemberAction::RepairMetadata(object) = action {
            self.drift_repairs.begin(object, &s.facts.metadata_drift, s.now);
        }
        Step::start(match self.writes.begin(write, basis) {
            Command::Write(_) => MemberCommand::Act(action),
            Command::Read(basis) => {
                self.decided_on = Some(Box::new(s.facts.member.recorded.clone()));
                MemberCommand::Read(basis)
            }
        })
    }

    fn ask(&mut self, change: Change, now: Time) -> Step<MemberCommand> {
        let is_sent =
            |(sent, at): &(Change, Time)| *sent == change && now.since(*at) < timeouts::GUARD_REQUEST;
        if self.request.as_ref().is_some_and(is_sent) {
            return Step::wait(timeouts::GUARD_REQUEST);
        }
        if now < self.request_not_before {
            return Step::wait(self.request_not_before.since(now));
        }
        self.request = Some((change.clone(), now));
        Step { command: Some(MemberCommand::Ask(change)), requeue: Some(timeouts::GUARD_REQUEST) }
    }

    /// Ends a live read, with the situation that it shows. Returns the action that it confirms: the decision is the same, and so is the member's record.
    pub fn on_read(
        &mut self,
        result: Result<Option<MemberSituation>, ApiFailure>,
        decide: impl FnOnce(&MemberSituation) -> MemberDecision,
        now: Time,
    ) -> Option<MemberAction> {
        let (mut live, failure) = result.map_or_else(|failure| (None, Some(failure)), |live| (live, None));
        live.iter_mut().for_each(|s| self.complete(s, now));
        let decided_on = self.decided_on.take();
        let live = live.filter(|s| Some(&s.facts.member.recorded) == decided_on.as_deref());
        let stands = |write: &Write| match (write, live.as_ref().map(decide)) {
            (Write::Action(action), Some(MemberDecision::Act(again))) => *action == again,
            _ => false,
        };
        match self.writes.confirm(failure.as_ref(), stands, now)? {
            Write::Action(action) => Some(action),
            Write::Record | Write::Conditions | Write::Refusal => None,
        }
    }

    /// Ends a status write that would change nothing. Returns a requeue delay that replaces that of its step.
    pub fn on_status_unchanged(&mut self, now: Time) -> Option<Duration> {
        match self.writes.take()? {
            Write::Record => return Some(self.pace.stretched(Duration::from_secs(1))),
            Write::Conditions => self.writes.backoff.idle(),
            Write::Action(_) | Write::Refusal => {}
        }
        self.record_refusals(now);
        None
    }

    /// Ends a write. Returns a label or an annotation that something else keeps changing, once.
    pub fn on_written(&mut self, result: &ActionResult, now: Time) -> Option<MetadataDrift> {
        let write = self.writes.take().filter(|write| *write != Write::Refusal)?;
        let is_done = *result == Ok(Outcome::Done);
        let refusal = match result {
            Err(failure @ (ApiFailure::Forbidden(_) | ApiFailure::Invalid(_))) => Some(failure.to_string()),
            _ => None,
        };
        // A refused PVC expansion, dry run or repair blocks nothing else, and is retried now and then.
        let mut contested = None;
        match &write {
            Write::Action(MemberAction::GrowPvc { .. }) => {
                self.memory.growth_refused(refusal, now);
                if self.memory.retries_growth() {
                    self.has_news = true;
                    return None;
                }
            }
            Write::Action(MemberAction::DryRunPod { pod_uid, generation, .. })
                if is_done || refusal.is_some() =>
            {
                self.memory.dry_run_ended(pod_uid.clone(), *generation, DryRun::new(now, refusal));
                self.writes.backoff.succeeded();
                self.has_news = true;
                return None;
            }
            Write::Action(MemberAction::RepairMetadata(_)) => {
                contested = self.metadata_refusal.repair_ended(result, &mut self.drift_repairs, now);
                if result.is_err() {
                    return None;
                }
            }
            Write::Action(MemberAction::CreatePod { .. } | MemberAction::CreateRecoveryPod { .. }) => {
                match result {
                    Ok(Outcome::Done) => self.memory.pod_created(now),
                    Err(ApiFailure::Ambiguous(_)) => self.memory.doubt_pod(now),
                    Ok(Outcome::Outdated) | Err(_) => {}
                }
            }
            _ => {}
        }
        self.is_refusal_reported &= result.is_ok();
        self.writes.record(write, result, now);
        contested
    }

    /// Records the guard's answer.
    pub fn on_answer(&mut self, change: &Change, answer: &Answer, now: Time) {
        self.request.take_if(|(sent, _)| sent == change);
        match answer {
            Answer::Done => {
                self.is_removed |= matches!(change, Change::Remove { .. });
                if let Change::Restart { pod_uid, .. } = change {
                    self.granted = Some((pod_uid.clone(), now));
                }
                let is_promoted = matches!(change, Change::Promote { .. });
                (self.waits, self.request_not_before) =
                    (0, if is_promoted { now + AFTER_PROMOTION } else { now });
                self.pace.changed();
            }
            Answer::Wait { again, .. } => {
                // No write is due while the member waits for its turn.
                self.writes.backoff.idle();
                // Each request costs a member list and a probe of every member.
                let stretched = again.saturating_mul(1 << (self.waits / REQUESTS_PER_DOUBLING).min(6));
                self.request_not_before = now + stretched.min(MAX_REQUEST_DELAY.max(*again));
                self.waits = self.waits.saturating_add(1);
            }
            Answer::Refused(_) => self.request_not_before = now + AFTER_REFUSAL,
            // Only the supervisor requests defragmentations.
            Answer::Defragmented(_) => {}
        }
    }
}
