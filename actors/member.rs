//! The MemberActor: one for each EtcdMember. It probes the member's etcd and executes what
//! [`etcd_operator_core::member::decide`] returns, one action at a time. It asks the guard for every membership change, and
//! decides nothing for other members.

mod probe;

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    action::{Basis, MemberAction, MemberDecision},
    cluster::RESYNC_INTERVAL,
    guard::Change,
    ids::Uid,
    member::{Intent, decide},
    memory::{ClusterMemory, idle},
    observed::ObservedCluster,
    reason::Reason,
    record::MemberRecord,
    situation::{DryRun, MemberSituation},
    status::member_trouble,
    time::{Time, timeouts},
};
use etcd_operator_etcd::MemberReader;
use etcd_operator_kubernetes::{
    client::{
        error::{ApiFailure, Call},
        refusal::Refusal,
    },
    ports::{ActionFuture, MemberKey, Outcome},
};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::{
    context::Context,
    messages::{Answer, GuardMsg, GuardRequest, MemberMsg, SupervisorMsg},
    requeue::{LastSuccess, REQUEUE_WHILE_FAILING, RequeueTimer},
    shared_memory::SharedMemory,
    tasks::{Tasks, bounded},
    wake::{Waker, WakerSlot},
};
use probe::LastProbe;

/// Probe interval while a decision waits for the result. Otherwise a serving member is probed at each
/// resync, because the watch already delivers the result of the Pod's readiness probe.
const AWAITED_PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// More frequent probes would show nothing new.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// While the guard says to wait, the delay doubles after this many requests, up to [`MAX_REQUEST_DELAY`].
const REQUESTS_PER_DOUBLING: u32 = 20;
const MAX_REQUEST_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct MemberActor;

pub(crate) struct MemberArgs {
    pub key: MemberKey,
    pub context: Arc<Context>,
    pub reader: MemberReader,
    pub shared: Arc<SharedMemory>,
    pub guard: ActorRef<GuardMsg>,
    /// Woken when a probe shows a change.
    pub supervisor: Waker<SupervisorMsg>,
}

/// The one call that the actor is waiting for.
enum InFlight {
    /// A live read that this action depends on.
    Reading(Intent),
    /// The write of this action. None for a status write.
    Writing(Option<MemberAction>),
    /// A status write that reports a refusal. Its success does not mean that the refusal is over.
    Reporting,
}

/// Dropping it aborts the calls in flight.
pub(crate) struct MemberState {
    args: MemberArgs,
    me: Waker<MemberMsg>,
    tasks: Tasks,
    in_flight: Option<InFlight>,
    last_action: LastSuccess<MemberAction>,
    /// The number of signals when the running probe began.
    probing: Option<u64>,
    last_probe: Option<LastProbe>,
    /// Whether the last decision found nothing to do.
    settled: bool,
    /// See [`MemberSituation::awaited`].
    awaited: bool,
    requeue: RequeueTimer,
    /// The generation of the spec that the failures in `requeue` are about.
    pod_generation: u64,
    /// Whether they are about a waiting member.
    waiting: bool,
    /// Failed repairs of `additionalMetadata`.
    metadata_refusal: Refusal,
    /// Whether the refusal has been reported in the status since the last failure.
    reported: bool,
    /// Changes when another actor has recorded something new in the shared memory.
    shared_version: u64,
    request: Option<(Change, Time)>,
    request_not_before: Time,
    /// How many times in a row the guard has said to wait.
    waits: u32,
}

impl Actor for MemberActor {
    type Msg = MemberMsg;
    // Boxed, because ractor's task has room for it twice.
    type State = Box<MemberState>;
    type Arguments = (MemberArgs, WakerSlot<MemberMsg>);

    async fn pre_start(
        &self,
        myself: ActorRef<MemberMsg>,
        (args, slot): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let me = Waker::new(myself, || MemberMsg::Wake);
        slot.set(me.clone());
        me.wake();
        Ok(Box::new(MemberState {
            args,
            me,
            tasks: Tasks::default(),
            in_flight: None,
            last_action: LastSuccess::default(),
            probing: None,
            last_probe: None,
            settled: false,
            awaited: false,
            requeue: RequeueTimer::default(),
            pod_generation: 0,
            waiting: false,
            metadata_refusal: Refusal::default(),
            reported: false,
            shared_version: 0,
            request: None,
            request_not_before: Time(0),
            waits: 0,
        }))
    }

    async fn handle(
        &self,
        myself: ActorRef<MemberMsg>,
        message: MemberMsg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // Nothing awaits below, so the span covers only this reconcile.
        let MemberKey { cluster, name, .. } = &state.args.key;
        let span = tracing::info_span!("member", namespace = %cluster.namespace, cluster = %cluster.name, member = %name);
        let _inside = span.enter();
        match message {
            // The reconcile finds out whether anything has changed.
            MemberMsg::Wake => {
                state.args.context.metrics.observe_queue_time("member", state.me.acknowledge())
            }
            MemberMsg::Tick(generation) if !state.requeue.is_current(generation) => return Ok(()),
            MemberMsg::Tick(_) => {}
            MemberMsg::Read(result) => state.on_read(&myself, result),
            MemberMsg::Written(result) => state.on_written(result),
            MemberMsg::Probed(pod_uid, probe, peers) => state.on_probed(pod_uid, probe, peers),
            MemberMsg::Answered(change, answer) => state.on_answer(&change, &answer),
            MemberMsg::Panicked(message) => return Err(message.into()),
        }
        state.reconcile(&myself);
        Ok(())
    }
}

impl MemberState {
    fn now(&self) -> Time {
        self.args.context.clock.now()
    }

    fn uid(&self) -> &Uid {
        &self.args.key.uid
    }

    fn on_written(&mut self, result: Result<Outcome, ApiFailure>) {
        let Some(InFlight::Writing(action)) = self.in_flight.take() else { return };
        let (now, shared) = (self.now(), &self.args.shared);
        let refusal = match &result {
            Err(failure @ (ApiFailure::Forbidden(_) | ApiFailure::Invalid(_))) => Some(failure.to_string()),
            _ => None,
        };
        let (uid, is_refused) = (&self.args.key.uid, refusal.is_some());
        // A refused PVC expansion or dry run blocks nothing else, and is retried now and then.
        match &action {
            Some(MemberAction::GrowPvc { .. }) => {
                shared.with(|memory| memory.growth_refused(uid, refusal, now));
                if is_refused {
                    return self.args.supervisor.wake();
                }
            }
            Some(MemberAction::DryRunPod { pod_uid, generation, .. })
                if is_refused || result == Ok(Outcome::Done) =>
            {
                let result = DryRun::new(now, refusal);
                shared.with(|memory| memory.dry_run_ended(uid, pod_uid.clone(), *generation, result));
                self.requeue.succeeded();
                return self.args.supervisor.wake();
            }
            _ => {}
        }
        match result {
            Ok(Outcome::Done) => {
                if let Some(MemberAction::CreatePod { .. } | MemberAction::CreateRecoveryPod { .. }) = action
                {
                    shared.with(|memory| memory.pod_created(&self.args.key.uid, now));
                }
                if matches!(action, Some(MemberAction::RepairMetadata(_))) {
                    self.on_metadata_repaired();
                }
                self.last_action.record(action, now);
                self.requeue.succeeded();
            }
            Ok(Outcome::Outdated) => self.requeue.outdated(now),
            Err(failure) => {
                // Metadata repairs have their own backoff and delay nothing else.
                if let Some(MemberAction::RepairMetadata(_)) = action {
                    self.metadata_refusal.failed(&failure);
                    if failure.is_transient() {
                        shared.with(|memory| memory.drift_repairs(Some(uid)).missed());
                    }
                } else {
                    self.requeue.failed(now, &failure);
                    self.reported = false;
                }
                tracing::debug!(%failure, "an action failed");
            }
        }
    }

    /// Publishes one Event if the drift keeps coming back.
    fn on_metadata_repaired(&mut self) {
        self.metadata_refusal.clear();
        let key = &self.args.key;
        if let Some(drift) = self.args.shared.with(|memory| memory.drift_repairs(Some(&key.uid)).applied()) {
            let message = drift.contested(key.name.as_str());
            tracing::warn!(words = message, "another controller or a webhook keeps changing metadata");
            self.args.context.writes.publish_event(
                &key.cluster,
                Reason::DriftRepaired,
                Some(&key.name),
                message,
            );
        }
    }

    /// Shares lasting refusals by the API server with the supervisor.
    fn record_refusals(&self) {
        let (uid, name) = (self.uid(), &self.args.key.name);
        let refused = self.requeue.refused();
        let other = self.requeue.message().filter(|_| refused.is_none()).or(self.metadata_refusal.message());
        let other = other.map(|message| format!("member {name}: {message}"));
        let record =
            |memory: &mut ClusterMemory| memory.member_refused(uid, refused) | memory.write_fails(uid, other);
        if self.args.shared.with(record) {
            self.args.supervisor.wake();
        }
    }

    /// Executes the pending action if the live state leads to the same decision.
    fn on_read(&mut self, myself: &ActorRef<MemberMsg>, result: Result<Arc<ObservedCluster>, ApiFailure>) {
        let Some(InFlight::Reading(intent)) = self.in_flight.take() else { return };
        let now = self.now();
        match result.map(|live| self.args.shared.with(|memory| memory.member(&live, self.uid(), now))) {
            Ok(Some(s)) if intent.stands(&s, &decide(&s)) => self.execute(myself, intent.action, &s),
            Ok(_) => self.requeue.outdated(now),
            Err(failure) => self.requeue.failed(now, &failure),
        }
    }

    fn on_answer(&mut self, change: &Change, answer: &Answer) {
        if self.request.as_ref().is_some_and(|(pending, _)| pending == change) {
            self.request = None;
        }
        let now = self.now();
        match answer {
            Answer::Done => {
                self.waits = 0;
                self.args.shared.with(|memory| memory.answered(&self.args.key.uid, change, now));
                self.request_not_before = now;
                self.requeue.changed();
                // Probe at once, to see the member's state after the change.
                self.last_probe = None;
            }
            Answer::Wait { again, .. } => {
                // No write is due while the member waits for its turn.
                self.requeue.idle();
                // Each request costs a member list and a probe of every member.
                let stretched = again.saturating_mul(1 << (self.waits / REQUESTS_PER_DOUBLING).min(6));
                self.request_not_before = now + stretched.min(MAX_REQUEST_DELAY.max(*again));
                self.waits = self.waits.saturating_add(1);
            }
            Answer::Refused(reason) => {
                tracing::warn!(?change, %reason, "the guard refused a change");
                self.request_not_before = now + Duration::from_secs(5);
            }
            // Only the supervisor requests defragmentations.
            Answer::Ended(_) => {}
        }
    }

    fn reconcile(&mut self, myself: &ActorRef<MemberMsg>) {
        let now = self.now();
        // A probe has outlasted the supervisor's wait, and only the supervisor frees the view and the connection again.
        if self.args.shared.with(|memory| memory.is_view_dropped()) {
            self.args.supervisor.wake();
        }
        let observed = self.args.context.reads.cluster(&self.args.key.cluster);
        if let Some(own) = observed.members.iter().find(|m| m.member.uid == *self.uid()) {
            if own.metadata_drift.is_empty() {
                self.metadata_refusal.clear();
            }
            if own.member.pod_generation > self.pod_generation || (self.waiting && !own.member.waiting) {
                self.requeue.start_over();
            }
            self.pod_generation = self.pod_generation.max(own.member.pod_generation);
            self.waiting = own.member.waiting;
        }
        self.record_refusals();
        let (s, version) =
            self.args.shared.with(|memory| (memory.member(&observed, self.uid(), now), memory.version()));
        let Some(s) = s else {
            // The EtcdMember is gone, and the supervisor will stop this actor.
            return self.requeue.after(myself, RESYNC_INTERVAL, MemberMsg::Tick);
        };
        if self.shared_version != version {
            self.shared_version = version;
            self.requeue.changed();
        }
        self.settled = false;
        let next = if self.in_flight.is_some() { RESYNC_INTERVAL } else { self.act(myself, &s) };
        self.awaited = s.awaited;
        let steady = if s.awaited { AWAITED_PROBE_INTERVAL } else { RESYNC_INTERVAL };
        let every = if s.facts.probe.serves() { steady } else { self.requeue.probe_interval().min(steady) };
        // Refused expansions and metadata repairs are retried after a while, without an event.
        let retries = observed.members.iter().any(|m| !m.metadata_drift.is_empty())
            || self.args.shared.with(|memory| memory.retries_growth(self.uid()));
        let is_idle = self.settled
            && self.in_flight.is_none()
            && every == RESYNC_INTERVAL
            && !retries
            && self.args.shared.with(|memory| memory.is_idle());
        let every = observed.cluster.present().filter(|_| is_idle).map_or(every, |c| idle::intervals(c).1);
        let again = self.probe_if_due(myself, &observed, every, now);
        if is_idle && again == every {
            // The supervisor wakes this actor at each of its resyncs.
            self.tasks.reap();
            return self.requeue.cancel();
        }
        self.requeue.after(
            myself,
            self.args.context.clock.jittered(next.min(again).max(MIN_PROBE_INTERVAL)),
            MemberMsg::Tick,
        );
    }

    /// Decides and starts one action. Returns the requeue delay.
    fn act(&mut self, myself: &ActorRef<MemberMsg>, s: &MemberSituation) -> Duration {
        if let Some(delay) = self.requeue.delay(s.now) {
            self.report_refusal(myself, s);
            return delay.min(REQUEUE_WHILE_FAILING);
        }
        let decision = decide(s);
        tracing::trace!(?decision, "decided");
        match decision {
            MemberDecision::Act(action) => self.begin(myself, action, s),
            MemberDecision::Ask(change) => self.request_change(myself, change, s.now),
            MemberDecision::Record(record) => self.record(myself, record, s),
            MemberDecision::Wait { reason, again } => {
                self.update_status(myself, s, Some(reason));
                self.requeue.stretched(again)
            }
            MemberDecision::Settled => {
                self.settled = true;
                self.update_status(myself, s, None);
                RESYNC_INTERVAL
            }
        }
    }

    /// Starts an action, or first the live read that the action depends on.
    fn begin(&mut self, myself: &ActorRef<MemberMsg>, action: MemberAction, s: &MemberSituation) -> Duration {
        if let Some(delay) = self.last_action.delay(&action, s.now) {
            return delay;
        }
        match action.basis(s) {
            Basis::Cached => self.execute(myself, action, s),
            basis => {
                self.in_flight = Some(InFlight::Reading(Intent::new(action, s)));
                let read = bounded(Call::Read, self.args.context.reads.live(&self.args.key.cluster, basis));
                self.tasks.run(myself, read, MemberMsg::Read, MemberMsg::Panicked);
            }
        }
        RESYNC_INTERVAL
    }

    fn execute(&mut self, myself: &ActorRef<MemberMsg>, action: MemberAction, s: &MemberSituation) {
        let key = self.args.key.clone();
        self.args.context.metrics.acted(action.name(), action.why());
        if let MemberAction::RepairMetadata(object) = action {
            let due = &s.facts.metadata_drift;
            self.args.shared.with(|memory| memory.drift_repairs(Some(&key.uid)).begin(object, due, s.now));
        }
        let effect = self.args.context.writes.act_member(&key, action.clone());
        self.start(myself, effect, Some(action));
    }

    /// Starts a write. `action` is None for a status write.
    fn start(&mut self, myself: &ActorRef<MemberMsg>, effect: ActionFuture, action: Option<MemberAction>) {
        self.in_flight = Some(InFlight::Writing(action));
        self.tasks.run(myself, bounded(Call::Write, effect), MemberMsg::Written, MemberMsg::Panicked);
    }

    fn request_change(&mut self, myself: &ActorRef<MemberMsg>, change: Change, now: Time) -> Duration {
        if let Some((pending, at)) = &self.request
            && *pending == change
            && now.since(*at) < timeouts::GUARD_REQUEST
        {
            return timeouts::GUARD_REQUEST;
        }
        if now < self.request_not_before {
            return self.request_not_before.since(now);
        }
        self.request = Some((change.clone(), now));
        let me = myself.clone();
        let request = GuardMsg::Request(GuardRequest {
            requester: self.args.key.uid.clone(),
            name: self.args.key.name.clone(),
            change,
            sent_at: now,
            reply: Box::new(move |change, answer| drop(me.cast(MemberMsg::Answered(change, answer)))),
        });
        if self.args.guard.cast(request).is_err() {
            // The guard has exited. The supervisor will restart this actor with the new guard.
            self.request = None;
        }
        timeouts::GUARD_REQUEST
    }

    /// Writes the member's status record.
    fn record(
        &mut self,
        myself: &ActorRef<MemberMsg>,
        record: MemberRecord,
        s: &MemberSituation,
    ) -> Duration {
        let mut facts = s.facts.clone();
        facts.member.recorded = record;
        let trouble = member_trouble(&facts, Some(Reason::WaitingToJoin)).filter(|_| facts.member.waiting);
        match self.args.context.writes.write_member_status(&self.args.key, &facts, trouble, s.now) {
            Some(effect) => self.start(myself, effect, None),
            None => return self.requeue.stretched(Duration::from_secs(1)),
        }
        RESYNC_INTERVAL
    }

    /// Updates the EtcdMember's status, if it has changed.
    fn update_status(&mut self, myself: &ActorRef<MemberMsg>, s: &MemberSituation, reason: Option<Reason>) {
        let trouble = member_trouble(&s.facts, reason);
        match self.args.context.writes.write_member_status(&self.args.key, &s.facts, trouble, s.now) {
            Some(effect) => self.start(myself, effect, None),
            None => {
                self.requeue.idle();
                self.record_refusals();
            }
        }
    }

    /// Reports a refusal in the EtcdMember's status, once for each failure.
    fn report_refusal(&mut self, myself: &ActorRef<MemberMsg>, s: &MemberSituation) {
        let Some(message) = self.requeue.message().filter(|_| !self.reported).map(str::to_owned) else {
            return;
        };
        self.reported = true;
        let trouble = Some((Reason::ObjectRefused, message));
        if let Some(effect) =
            self.args.context.writes.write_member_status(&self.args.key, &s.facts, trouble, s.now)
        {
            self.start(myself, effect, None);
            self.in_flight = Some(InFlight::Reporting);
        }
    }
}
