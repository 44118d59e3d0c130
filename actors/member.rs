//! The MemberActor: one for each EtcdMember. It owns the member's Pod, PVC and status, and probes its etcd. It carries out
//! the commands of core's [`MemberReconciler`], one at a time, and asks the guard for every membership change.
//!
//! After each result or timer it reports to the supervisor, which answers with the input of the next reconcile.

mod child;
mod probe;

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    action::{MemberAction, MemberDecision},
    api::{ActionResult, ApiFailure, Call},
    cluster::RESYNC_INTERVAL,
    condition::ReasonMessage,
    etcd::Probe,
    guard::{Answer, Change, Request},
    ids::Uid,
    links::PeerMetrics,
    member::decide,
    memory::MemberMemory,
    reason::Reason,
    reconcile::{MemberCommand, MemberInput, MemberReconciler, MemberReport},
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
    tasks::{Tasks, bounded},
    timer::Timer,
};
pub(crate) use child::MemberChild;
use probe::{MIN_PROBE_INTERVAL, Prober};

/// Probe interval while a decision waits for the result. Otherwise a serving member is probed at each
/// resync, because the watch already delivers the result of the Pod's readiness probe.
const AWAITED_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The requeue delay after an input with an outdated EtcdMember. The newer version usually brings its own input sooner.
const AFTER_STALE_INPUT: Duration = Duration::from_secs(1);

pub(crate) struct MemberActor;

pub(crate) struct MemberArgs {
    pub key: MemberKey,
    pub context: Arc<Context>,
    pub reader: MemberReader,
    pub guard: ActorRef<GuardMsg>,
    pub supervisor: ActorRef<SupervisorMsg>,
}

/// Dropping it aborts the calls in flight.
pub(crate) struct MemberActorState {
    args: MemberArgs,
    me: ActorRef<MemberMsg>,
    reconciler: MemberReconciler,
    prober: Prober,
    tasks: Tasks,
    timer: Timer,
}

impl Actor for MemberActor {
    type Msg = MemberMsg;
    // Boxed, because ractor keeps two copies of the state's size in its task.
    type State = Box<MemberActorState>;
    type Arguments = (MemberArgs, MemberMemory);

    async fn pre_start(
        &self,
        me: ActorRef<MemberMsg>,
        (args, memory): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let reconciler = MemberReconciler::new(args.key.name.clone(), memory);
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
            MemberMsg::Input(input) => state.on_input(input),
            MemberMsg::Tick(generation) if !state.timer.is_current(generation) => {}
            MemberMsg::Tick(_) => state.report(),
            MemberMsg::Read(Ok(live)) => state.tell(SupervisorMsg::MemberRead(state.me.get_id(), live)),
            MemberMsg::Read(Err(failure)) => state.confirm(Err(failure)),
            MemberMsg::Confirm(live) => state.confirm(Ok(*live)),
            MemberMsg::Written(result) => state.on_written(&result),
            MemberMsg::Probed(pod_uid, probe, peers) => state.on_probed(pod_uid, probe, peers.as_deref()),
            MemberMsg::Peers(pod_uid, peers) => state.on_peers(pod_uid, &peers),
            MemberMsg::Answered(change, answer) => state.on_answer(&change, &answer),
            MemberMsg::Panicked(message) => return Err(message.into()),
        }
        Ok(())
    }
}

impl MemberActorState {
    fn now(&self) -> Time {
        self.args.context.clock.now()
    }

    fn tell(&self, message: SupervisorMsg) {
        // If the supervisor has exited, this actor is stopped too.
        let _ = self.args.supervisor.cast(message);
    }

    fn send_report(&self, report: MemberReport) {
        self.tell(SupervisorMsg::MemberReported(self.me.get_id(), Box::new(report)));
    }

    /// Reports to the supervisor, and asks for the next input.
    fn report(&mut self) {
        let report = self.reconciler.report(self.now());
        self.send_report(report);
    }

    fn on_input(&mut self, mut input: Box<MemberInput>) {
        if !self.reconciler.is_answered_by(&input) {
            return;
        }
        let now = self.now();
        self.args.context.metrics.observe_queue_time("member", now.since(input.situation.now));
        self.reconciler.observe(&mut input, now);
        // A write is conditional on the cached EtcdMember, so the decision must be about that very version.
        let delay = if !self.args.context.reads.has_member_version(&self.args.key, &input.resource_version) {
            Some(AFTER_STALE_INPUT)
        } else if self.reconciler.has_news() {
            None
        } else {
            self.reconcile(&input)
        };
        match delay {
            Some(delay) => self.timer.set(&self.me, delay, MemberMsg::Tick),
            None => self.timer.cancel(),
        }
        if self.reconciler.has_news() {
            self.report();
        }
    }

    /// Decides, starts one call, and probes if that is due. Returns the requeue delay. None if the member is idle.
    fn reconcile(&mut self, input: &MemberInput) -> Option<Duration> {
        let s = &input.situation;
        let step = self.reconciler.step(s, traced_decide);
        let acts_in = step.command.and_then(|command| self.start(command, s)).or(step.requeue);
        let every = self.probe_interval(s);
        let is_settled = acts_in.is_none() && every == RESYNC_INTERVAL && !self.reconciler.is_retrying(s.now);
        let idle_interval = input.idle_interval.filter(|_| is_settled);
        let probes_in = self.prober.step(&self.args.reader, &self.me, input, idle_interval.unwrap_or(every));
        if idle_interval.is_some_and(|every| probes_in.is_none_or(|delay| delay == every)) {
            self.tasks.reap();
            return None;
        }
        let delay =
            acts_in.into_iter().chain(probes_in).min().unwrap_or(RESYNC_INTERVAL).max(MIN_PROBE_INTERVAL);
        Some(self.args.context.clock.jittered(delay))
    }

    /// Returns a requeue delay that replaces the step's.
    fn start(&mut self, command: MemberCommand, s: &MemberSituation) -> Option<Duration> {
        let MemberArgs { key, context, guard, .. } = &self.args;
        match command {
            MemberCommand::Read(basis) => {
                let read = bounded(Call::Read, context.reads.live(&key.cluster, basis));
                self.tasks.run(&self.me, read, MemberMsg::Read, MemberMsg::Panicked);
            }
            MemberCommand::Act(action) => self.run(action),
            MemberCommand::Ask(change) => {
                let me = self.me.clone();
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
        self.reconciler.on_status_unchanged(s.now)
    }

    fn write(&mut self, effect: ActionFuture) {
        self.tasks.run(&self.me, bounded(Call::Write, effect), MemberMsg::Written, MemberMsg::Panicked);
    }

    fn probe_interval(&self, s: &MemberSituation) -> Duration {
        // The guard probes a learner itself before each promotion.
        if !s.awaited && s.facts.probe.status().is_some_and(|status| status.is_learner) {
            return AWAITED_PROBE_INTERVAL.max(self.reconciler.probe_interval());
        }
        let steady = if s.awaited { AWAITED_PROBE_INTERVAL } else { RESYNC_INTERVAL };
        if s.facts.probe.serves() { steady } else { self.reconciler.probe_interval().min(steady) }
    }

    /// Ends a live read, and runs the action if the decision stands.
    fn confirm(&mut self, live: Result<Option<MemberSituation>, ApiFailure>) {
        match self.reconciler.on_read(live, traced_decide, self.now()) {
            Some(action) => self.run(action),
            None => self.report(),
        }
    }

    fn on_written(&mut self, result: &ActionResult) {
        if let Err(failure) = result {
            tracing::debug!(%failure, "an action failed");
        }
        if let Some(drift) = self.reconciler.on_written(result, self.now()) {
            let MemberArgs { key, context, .. } = &self.args;
            let message = drift.contested(key.name.as_str());
            tracing::warn!(words = message, "another controller or a webhook keeps changing metadata");
            context.writes.publish_event(&key.cluster, Reason::DriftRepaired, Some(&key.name), message);
        }
        self.report();
    }

    fn on_probed(&mut self, pod_uid: Uid, probe: Probe, peers: Option<&PeerMetrics>) {
        let (signals, now) = (self.prober.on_ended(), self.now());
        self.reconciler.on_probed(pod_uid, signals, probe, peers, now);
        self.report();
    }

    /// Records the metrics of an idle cluster's member. A change ends that state.
    fn on_peers(&mut self, pod_uid: Uid, peers: &PeerMetrics) {
        let (report, differs) = self.reconciler.on_peers(pod_uid, peers, self.now());
        self.send_report(report);
        if differs {
            self.tell(SupervisorMsg::LinkChanged);
        }
    }

    fn on_answer(&mut self, change: &Change, answer: &Answer) {
        match answer {
            Answer::Done => self.prober.probe_at_once(),
            Answer::Refused(reason) => tracing::warn!(?change, %reason, "the guard refused a change"),
            Answer::Wait { .. } | Answer::Defragmented(_) => {}
        }
        self.reconciler.on_answer(change, answer, self.now());
        self.report();
    }
}

fn traced_decide(s: &MemberSituation) -> MemberDecision {
    let decision = decide(s);
    tracing::trace!(?decision, "decided");
    decision
}
