//! The MemberActor: one for each EtcdMember. It owns the member's Pod, PVC and status, and probes its etcd. It carries out
//! the commands of core's [`MemberReconciler`], one at a time, and asks the guard for every membership change.

mod probe;

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    action::{MemberAction, MemberDecision},
    api::{ActionResult, ApiFailure, Call},
    cluster::RESYNC_INTERVAL,
    condition::ReasonMessage,
    guard::{Answer, Change, Request},
    member::decide,
    memory::idle,
    observed::ObservedCluster,
    reason::Reason,
    reconcile::{MemberCommand, MemberReconciler},
    record::MemberRecord,
    situation::MemberSituation,
    time::Time,
};
use etcd_operator_etcd::MemberReader;
use etcd_operator_kubernetes::ports::{ActionFuture, MemberKey};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::{
    context::Context,
    messages::{GuardMsg, MemberMsg, SupervisorMsg},
    shared_memory::MemberHandle,
    tasks::{Tasks, bounded},
    timer::Timer,
    wake::{Waker, WakerSlot},
};
use probe::{MIN_PROBE_INTERVAL, Prober};

/// Probe interval while a decision waits for the result. Otherwise a serving member is probed at each
/// resync, because the watch already delivers the result of the Pod's readiness probe.
const AWAITED_PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct MemberActor;

pub(crate) struct MemberArgs {
    pub key: MemberKey,
    pub context: Arc<Context>,
    pub reader: MemberReader,
    pub shared: MemberHandle,
    pub guard: ActorRef<GuardMsg>,
    /// Woken when the cluster's next decision may depend on something that this actor has learned.
    pub supervisor: Waker<SupervisorMsg>,
}

/// Dropping it aborts the calls in flight.
pub(crate) struct MemberActorState {
    args: MemberArgs,
    me: Waker<MemberMsg>,
    reconciler: MemberReconciler,
    prober: Prober,
    tasks: Tasks,
    timer: Timer,
}

impl Actor for MemberActor {
    type Msg = MemberMsg;
    // Boxed, because ractor keeps two copies of the state's size in its task.
    type State = Box<MemberActorState>;
    type Arguments = (MemberArgs, WakerSlot<MemberMsg>);

    async fn pre_start(
        &self,
        myself: ActorRef<MemberMsg>,
        (args, slot): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let me = Waker::new(myself, || MemberMsg::Wake);
        slot.set(me.clone());
        me.wake();
        let reconciler = MemberReconciler::new(args.key.uid.clone(), args.key.name.clone());
        let (prober, tasks, timer) = Default::default();
        Ok(Box::new(MemberActorState { args, me, reconciler, prober, tasks, timer }))
    }

    async fn handle(
        &self,
        _: ActorRef<MemberMsg>,
        message: MemberMsg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // Nothing awaits below, so the span covers only this reconcile.
        let MemberKey { cluster, name, .. } = &state.args.key;
        let span = tracing::info_span!("member", namespace = %cluster.namespace, cluster = %cluster.name, member = %name);
        let _inside = span.enter();
        match message {
            MemberMsg::Wake => {
                state.args.context.metrics.observe_queue_time("member", state.me.acknowledge())
            }
            MemberMsg::Tick(generation) if !state.timer.is_current(generation) => return Ok(()),
            MemberMsg::Tick(_) => {}
            MemberMsg::Read(result) => state.on_read(&result),
            MemberMsg::Written(result) => state.on_written(&result),
            MemberMsg::Probed(pod_uid, probe, peers) => {
                if state.prober.on_probed(&state.args, pod_uid, probe, peers) {
                    state.reconciler.changed();
                }
            }
            MemberMsg::Peers(pod_uid, peers) => {
                probe::on_peers(&state.args, pod_uid, &peers);
                return Ok(());
            }
            MemberMsg::Answered(change, answer) => state.on_answer(&change, &answer),
            MemberMsg::Panicked(message) => return Err(message.into()),
        }
        match state.reconcile() {
            Some(delay) => state.timer.set(state.me.actor(), delay, MemberMsg::Tick),
            None => state.timer.cancel(),
        }
        Ok(())
    }
}

impl MemberActorState {
    fn now(&self) -> Time {
        self.args.context.clock.now()
    }

    /// Returns the requeue delay. None if the member is idle: the supervisor wakes it at each of its own resyncs.
    fn reconcile(&mut self) -> Option<Duration> {
        let loads_view = self.args.shared.with(|memory| memory.is_view_dropped());
        let Some((cached, s)) = self.observe() else {
            // The EtcdMember is gone, and the supervisor will stop this actor.
            return Some(RESYNC_INTERVAL);
        };
        let acts_in = self.act(&s);
        let is_idle = acts_in.is_none() && self.may_rest(&cached, &s);
        let every = match cached.cluster.present() {
            Some(cluster) if is_idle => idle::intervals(cluster).1,
            _ => self.probe_interval(&s),
        };
        let probes_in = self.prober.step(&self.args, self.me.actor(), &cached, &s, every);
        if is_idle && probes_in == every {
            self.tasks.reap();
            // A late probe has loaded the view of an idle cluster. Only the supervisor frees it, and the connection.
            if loads_view {
                self.args.supervisor.wake();
            }
            return None;
        }
        let delay = acts_in.unwrap_or(RESYNC_INTERVAL).min(probes_in).max(MIN_PROBE_INTERVAL);
        Some(self.args.context.clock.jittered(delay))
    }

    fn observe(&mut self) -> Option<(Arc<ObservedCluster>, MemberSituation)> {
        let (cached, now) = (self.args.context.reads.cluster(&self.args.key.cluster), self.now());
        self.args.shared.with(|memory| self.reconciler.observe(&cached, memory));
        self.record_refusals();
        let s = self.args.shared.with(|memory| self.reconciler.situation(&cached, memory, now))?;
        Some((cached, s))
    }

    fn record_refusals(&self) {
        if self.args.shared.with(|memory| self.reconciler.record_refusals(memory, self.now())) {
            self.args.supervisor.wake();
        }
    }

    /// Decides, and starts one call. Returns the requeue delay, or None if the member is settled.
    fn act(&mut self, s: &MemberSituation) -> Option<Duration> {
        let step = self.reconciler.step(s, traced_decide);
        step.command.and_then(|command| self.start(command, s)).or(step.requeue)
    }

    /// Returns a requeue delay that replaces the step's.
    fn start(&mut self, command: MemberCommand, s: &MemberSituation) -> Option<Duration> {
        let MemberArgs { key, context, guard, .. } = &self.args;
        match command {
            MemberCommand::Read(basis) => {
                let read = bounded(Call::Read, context.reads.live(&key.cluster, basis));
                self.tasks.run(self.me.actor(), read, MemberMsg::Read, MemberMsg::Panicked);
            }
            MemberCommand::Act(action) => self.run(action),
            MemberCommand::Ask(change) => {
                let me = self.me.actor().clone();
                let reply =
                    Box::new(move |change, answer| drop(me.cast(MemberMsg::Answered(change, answer))));
                let (requester, name, sent_at) = (key.uid.clone(), key.name.clone(), self.now());
                // If the guard has exited, the supervisor restarts this actor with the new guard.
                let _ = guard.cast(GuardMsg::Request(Request { requester, name, change, sent_at, reply }));
            }
            MemberCommand::WriteStatus { record, trouble } => return self.write_status(s, record, trouble),
        }
        None
    }

    fn run(&mut self, action: MemberAction) {
        self.args.context.metrics.acted(action.name(), action.why());
        self.write(self.args.context.writes.act_member(&self.args.key, action));
    }

    /// Writes the EtcdMember's status, if that changes it.
    fn write_status(
        &mut self,
        s: &MemberSituation,
        record: Option<MemberRecord>,
        trouble: Option<ReasonMessage>,
    ) -> Option<Duration> {
        let recorded = record.map(|record| {
            let mut facts = s.facts.clone();
            facts.member.recorded = record;
            facts
        });
        let facts = recorded.as_ref().unwrap_or(&s.facts);
        if let Some(effect) =
            self.args.context.writes.write_member_status(&self.args.key, facts, trouble, s.now)
        {
            self.write(effect);
            return None;
        }
        let requeue = self.reconciler.on_status_unchanged();
        self.record_refusals();
        requeue
    }

    fn write(&mut self, effect: ActionFuture) {
        self.tasks.run(
            self.me.actor(),
            bounded(Call::Write, effect),
            MemberMsg::Written,
            MemberMsg::Panicked,
        );
    }

    fn probe_interval(&self, s: &MemberSituation) -> Duration {
        let steady = if s.awaited { AWAITED_PROBE_INTERVAL } else { RESYNC_INTERVAL };
        if s.facts.probe.serves() { steady } else { self.reconciler.probe_interval().min(steady) }
    }

    /// Whether a settled member needs no timer. Refused expansions and metadata repairs are retried without an event.
    fn may_rest(&self, cached: &ObservedCluster, s: &MemberSituation) -> bool {
        !self.reconciler.is_writing(s.now)
            && self.probe_interval(s) == RESYNC_INTERVAL
            && cached.members.iter().all(|m| m.metadata_drift.is_empty())
            && self.args.shared.with(|memory| memory.is_idle() && !memory.retries_growth())
    }

    fn on_read(&mut self, result: &Result<Arc<ObservedCluster>, ApiFailure>) {
        let now = self.now();
        if let Some(action) =
            self.args.shared.with(|memory| self.reconciler.on_read(result, memory, decide, now))
        {
            self.run(action);
        }
    }

    fn on_written(&mut self, result: &ActionResult) {
        if let Err(failure) = result {
            tracing::debug!(%failure, "an action failed");
        }
        let (MemberArgs { key, context, shared, supervisor, .. }, now) = (&self.args, self.now());
        let written = shared.with(|memory| self.reconciler.on_written(result, memory, now));
        if written.concerns_cluster {
            supervisor.wake();
        }
        if let Some(drift) = written.contested {
            let message = drift.contested(key.name.as_str());
            tracing::warn!(words = message, "another controller or a webhook keeps changing metadata");
            context.writes.publish_event(&key.cluster, Reason::DriftRepaired, Some(&key.name), message);
        }
    }

    fn on_answer(&mut self, change: &Change, answer: &Answer) {
        match answer {
            Answer::Done => self.prober.probe_at_once(),
            Answer::Refused(reason) => tracing::warn!(?change, %reason, "the guard refused a change"),
            Answer::Wait { .. } | Answer::Defragmented(_) => {}
        }
        self.reconciler.on_answer(change, answer, self.now());
    }
}

fn traced_decide(s: &MemberSituation) -> MemberDecision {
    let decision = decide(s);
    tracing::trace!(?decision, "decided");
    decision
}
