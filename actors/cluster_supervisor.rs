//! The ClusterSupervisor reconciles one EtcdCluster. It runs for as long as the EtcdCluster or an EtcdMember with that owner
//! UID exists. It supervises the guard and the member actors, and owns the cluster's status, Services, PDB and Secrets, and
//! the *set* of its EtcdMembers. It never creates or deletes a member's Pod, and never changes etcd's membership. It joins the
//! cache and its children's reports into the situation, on which it and the member actors decide.
//!
//! [`SupervisorState::reconcile`] lists its steps. Each step is a part with private state, which starts its own calls and
//! returns a requeue delay, or none if it waits for nothing.

mod actions;
mod compaction;
mod etcd_actions;
mod exclusion;
mod maintenance;
mod member_list;
mod monitor;
mod replacement;
mod scope;
mod start;
mod status;
mod turns;
mod users;

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use etcd_operator_core::{
    cluster::RESYNC_INTERVAL,
    endpoint::endpoints,
    etcd::Alarm,
    memory::{ClusterMemory, idle},
    reconcile::{MemberReport, REQUEUE_WHILE_FAILING},
    situation::ClusterSituation,
    status::report_and_metrics,
    time::timeouts::GUARD_STOP,
    topics::recovery::restore_in_place::is_fencing,
    view::Presence,
};
use etcd_operator_kubernetes::ports::ClusterKey;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tracing::Instrument;

use crate::{
    children::{Children, Exit},
    context::Context,
    messages::SupervisorMsg,
    tasks::Tasks,
    timer::Timer,
    wake::{Waker, WakerSlot},
};
use actions::Actions;
use compaction::Compaction;
use maintenance::Maintenance;
use member_list::ListRefresh;
use monitor::Monitor;
use scope::{Scope, View};
use start::Start;
use status::StatusWriter;
use turns::Turns;
use users::Users;

/// How long an idle cluster keeps its view and its connections, so that the members finish their reconciles and probes.
const KEEP_VIEW: Duration = Duration::from_secs(2);

pub(crate) struct ClusterSupervisor;

pub(crate) struct SupervisorArgs {
    pub key: ClusterKey,
    pub context: Arc<Context>,
    /// Receives the supervisor's waker.
    pub slot: WakerSlot<SupervisorMsg>,
    /// The fault that crashed the previous supervisor, for the status.
    pub fault: Option<String>,
}

pub(crate) struct SupervisorState {
    scope: Scope,
    /// On every log line of this cluster.
    span: tracing::Span,
    timer: Timer,
    /// Whether the next tick frees the view of an idle cluster, and reconciles nothing.
    drops_view: bool,
    start: Start,
    turns: Turns,
    children: Children,
    monitor: Monitor,
    users: Users,
    status: StatusWriter,
    actions: Actions,
    maintenance: Maintenance,
    compaction: Compaction,
    member_list: ListRefresh,
}

impl SupervisorState {
    async fn reconcile(&mut self) -> Result<(), ActorProcessingErr> {
        if let ControlFlow::Break(delay) = self.start.step(&mut self.scope) {
            self.requeue(delay);
            return Ok(());
        }
        let view = self.observe();
        let starts_in = self.start.observe(view.situation.as_deref(), &view.cached);
        let delay = match &view.situation {
            Some(s) => self.reconcile_cluster(s, &view).await?,
            None => self.reconcile_missing(&view).await?,
        };
        let delay = [delay, starts_in, self.turns.expire_in(self.scope.now())].into_iter().flatten().min();
        self.requeue(delay.map(|delay| self.scope.context.clock.jittered(delay)));
        Ok(())
    }

    async fn reconcile_cluster(
        &mut self,
        s: &ClusterSituation,
        view: &View,
    ) -> Result<Option<Duration>, ActorProcessingErr> {
        let scope = &mut self.scope;
        self.children.reconcile(&view.cached, &scope.memory, s.now).await?;
        let (report, gauges) = report_and_metrics(s);
        self.monitor.sample_below(self.compaction.step(scope, s, &view.cached));
        let delays = [
            self.monitor.step(scope, s, &view.cached),
            self.users.step(scope, s),
            self.status.step(scope, s, &self.users.complete(s, &report), gauges),
            self.actions.step(scope, s, &view.cached),
            self.maintenance.step(scope, &self.children, s, view),
            member_list::awaited(s),
        ];
        let delay = delays.into_iter().flatten().min();
        let is_idle = delay.is_none() && idle::is_idle(s, &report);
        self.record_errors(view.defrags.refused.as_deref());
        self.set_idle(is_idle.then_some(s), view);
        self.member_list.step(&self.children, s, is_idle);
        self.children.send_inputs(&mut self.scope.memory, &view.cached, s.now);
        Ok(Some(if is_idle { KEEP_VIEW } else { delay.unwrap_or(RESYNC_INTERVAL).min(RESYNC_INTERVAL) }))
    }

    /// The cache has no EtcdCluster: it is not read yet, or it is deleted and its members are to go.
    async fn reconcile_missing(&mut self, view: &View) -> Result<Option<Duration>, ActorProcessingErr> {
        self.set_idle(None, view);
        if matches!(view.cached.cluster, Presence::Unknown) {
            return Ok(Some(REQUEUE_WHILE_FAILING));
        }
        self.monitor.stop();
        self.scope.context.metrics.cluster_gone(&self.scope.key);
        if view.cached.members.is_empty() {
            self.scope.me.actor().stop(Some("nothing is left of this cluster".into()));
            return Ok(None);
        }
        let now = self.scope.now();
        self.children.reconcile(&view.cached, &self.scope.memory, now).await?;
        let delay = self.actions.check_deletion(&mut self.scope);
        self.children.send_inputs(&mut self.scope.memory, &view.cached, now);
        Ok(delay)
    }

    /// Reads the cache, and builds the situation that all steps of this reconcile decide on.
    fn observe(&mut self) -> View {
        let (Scope { key, context, root, .. }, now) = (&self.scope, self.scope.now());
        context.reads.subscribe(key);
        let (cached, defrags) = (context.reads.cluster(key), context.reads.defrag_queue(key));
        let nodes = context.reads.nodes(key, &cached).unwrap_or_default();
        let (login, window) = (root.login(), context.reads.maintenance_window(key, now));
        self.actions.reconciler().observe(&cached);
        self.record_errors(defrags.refused.as_deref());
        let memory = &mut self.scope.memory;
        memory.logged_in(login);
        memory.set_queue(&defrags);
        memory.set_nodes(nodes, now);
        memory.set_window(window);
        let situation = memory.situation(&cached, now);
        let situation = self.turns.step(&mut self.scope, situation, &cached, now);
        if situation.as_deref().is_some_and(is_fencing) {
            self.scope.root.forget_token();
        }
        View { cached, defrags, situation }
    }

    /// Records the errors that the status is to report. `of_controller` is a refusal that a controller has met.
    fn record_errors(&mut self, of_controller: Option<&str>) {
        let (now, actions) = (self.scope.now(), &*self.actions.reconciler());
        let fault = actions.fault(now).map(str::to_owned).or_else(|| self.children.fault());
        let refusals = [
            actions.refusal(now),
            of_controller,
            actions.metadata_refusal(now),
            self.maintenance.refusal(now),
        ];
        let refusal = refusals.into_iter().flatten().next().map(str::to_owned);
        self.scope.memory.set_faults(fault, refusal);
    }

    /// `idle` is the situation, if the cluster is idle.
    fn set_idle(&mut self, idle: Option<&ClusterSituation>, view: &View) {
        self.drops_view = idle.is_some();
        self.scope.memory.set_idle(idle.is_some());
        match idle {
            Some(s) => self.monitor.watch_links(&self.scope, &self.children, s, &view.cached),
            None => self.monitor.stop_links(),
        }
    }

    /// Frees what the next reconcile of an idle cluster can get again, and requeues it.
    fn drop_view(&mut self) {
        let Scope { key, context, memory, reader, tasks, .. } = &mut self.scope;
        let cached = memory.drop_view();
        cached.iter().flat_map(|cached| endpoints(cached)).for_each(|m| reader.disconnect(&m));
        context.reads.release(key);
        tasks.reap();
        self.status.drop_report();
        let cluster = cached.as_ref().and_then(|cached| cached.cluster.present());
        let resync = cluster.map_or(RESYNC_INTERVAL, |cluster| idle::intervals(cluster).0);
        let users = self.users.next_step().filter(|_| cluster.is_some_and(|cluster| cluster.root.is_some()));
        let delay = users.map_or(resync, |at| at.since(context.clock.now()).clamp(RESYNC_INTERVAL, resync));
        let delay = context.clock.jittered(delay);
        self.requeue(Some(delay));
    }

    /// etcd may have changed. Every member is then probed, and the guard reads the member list.
    fn on_signal(&mut self) {
        self.start.finish();
        self.scope.memory.signal();
        self.monitor.stop_links();
        self.member_list.expire();
        self.actions.reconciler().changed();
    }

    /// News wakes the supervisor, and its reconcile answers the member. Otherwise only the member's input is built.
    fn on_member_report(&mut self, actor: ActorId, report: MemberReport) {
        let (now, Scope { key, context, memory, me, .. }) = (self.scope.now(), &mut self.scope);
        let Some(member) = self.children.member_by_actor(actor) else { return };
        let is_news = member.feed.on_report(report, &member.uid, memory);
        // An input loads the view of an idle cluster, and a late probe opens a connection. Only a reconcile frees them again.
        if is_news || (member.feed.awaits_input() && memory.is_view_dropped()) {
            me.wake();
        } else if member.feed.awaits_input() {
            member.send_input(memory, &context.reads.cluster(key), now);
        }
    }

    fn requeue(&mut self, delay: Option<Duration>) {
        match delay {
            Some(delay) => self.timer.set(self.scope.me.actor(), delay, SupervisorMsg::Tick),
            None => self.timer.cancel(),
        }
    }

    /// Passes a message to its part. Returns whether a reconcile follows.
    fn receive(&mut self, message: SupervisorMsg) -> Result<bool, ActorProcessingErr> {
        let (now, scope) = (self.scope.now(), &mut self.scope);
        scope.memory.set_slow_writes(scope.context.writes.has_slow_writes());
        match message {
            SupervisorMsg::Wake => {
                scope.context.metrics.observe_queue_time("supervisor", scope.me.acknowledge());
                self.actions.reconciler().changed();
            }
            SupervisorMsg::Tick(generation) if !self.timer.is_current(generation) => return Ok(false),
            SupervisorMsg::Tick(_) if std::mem::take(&mut self.drops_view) => {
                self.drop_view();
                return Ok(false);
            }
            SupervisorMsg::Tick(_) | SupervisorMsg::Respawn => {}
            SupervisorMsg::Admitted(admission) => self.start.on_admitted(scope, admission),
            SupervisorMsg::ProbedOne(result) => self.start.on_probed_one(scope, &mut self.monitor, *result),
            SupervisorMsg::MemberReported(actor, report) => {
                self.on_member_report(actor, *report);
                return Ok(false);
            }
            SupervisorMsg::MemberRead(actor, live) => {
                if let Some(member) = self.children.member_by_actor(actor) {
                    member.send_live_situation(&mut scope.memory, &live, now);
                }
                return Ok(false);
            }
            SupervisorMsg::GuardReported(report) => {
                if scope.memory.on_guard_report(report) {
                    scope.me.wake();
                }
                return Ok(false);
            }
            SupervisorMsg::Heartbeat(member, it) => {
                self.compaction.on_sample(scope, &it.status);
                if !self.monitor.shows_change(scope, &member, &it) {
                    return Ok(false);
                }
                self.on_signal();
            }
            SupervisorMsg::Sampled(status) => {
                self.compaction.on_sample(scope, &status);
                if !status.has_alarm(Alarm::NoSpace) {
                    return Ok(false);
                }
                self.on_signal();
            }
            SupervisorMsg::Compaction(message) => {
                self.compaction.handle(scope, message);
                return Ok(false);
            }
            SupervisorMsg::LinkChanged => self.on_signal(),
            SupervisorMsg::MonitorEnded(failure) => {
                self.monitor.on_ended(&failure, now);
                self.on_signal();
            }
            SupervisorMsg::Read(result) => self.actions.on_read(scope, &result),
            SupervisorMsg::Written(result) => self.actions.on_written(scope, &result),
            SupervisorMsg::StatusWritten(result) => self.status.on_written(result, now),
            SupervisorMsg::Maintenance(message) => self.maintenance.handle(scope, message),
            SupervisorMsg::Users(result) => self.users.on_ended(result, now),
            SupervisorMsg::Panicked(message) => return Err(message.into()),
        }
        Ok(true)
    }
}

impl Actor for ClusterSupervisor {
    type Msg = SupervisorMsg;
    // Boxed, because ractor keeps two copies of the state's size in its task.
    type State = Box<SupervisorState>;
    type Arguments = SupervisorArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorMsg>,
        SupervisorArgs { key, context, slot, fault }: SupervisorArgs,
    ) -> Result<Self::State, ActorProcessingErr> {
        let me = Waker::new(myself, || SupervisorMsg::Wake);
        slot.set(me.clone());
        me.wake();
        let now = context.clock.now();
        let memory = ClusterMemory::new(now, context.lost_node_after);
        let children = Children::new(key.clone(), context.clone(), me.actor().clone());
        let (root, reader) = (context.etcd.root(&key), context.etcd.reader(&key));
        Ok(Box::new(SupervisorState {
            span: tracing::info_span!("cluster", namespace = %key.namespace, cluster = %key.name),
            scope: Scope { key, context, memory, root, reader, me, tasks: Tasks::default() },
            timer: Timer::default(),
            drops_view: false,
            start: Start::default(),
            turns: Turns::default(),
            children: children.with_fault(fault.map(|message| (message, now))),
            monitor: Monitor::default(),
            users: Users::default(),
            status: StatusWriter::default(),
            actions: Actions::default(),
            maintenance: Maintenance::default(),
            compaction: Compaction::default(),
            member_list: ListRefresh::default(),
        }))
    }

    async fn post_start(
        &self,
        _: ActorRef<SupervisorMsg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        state.start.queue(&mut state.scope);
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<SupervisorMsg>,
        message: SupervisorMsg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let span = state.span.clone();
        if !span.in_scope(|| state.receive(message))? {
            return Ok(());
        }
        // Boxed, so that an idle supervisor needs no memory for the future.
        Box::pin(state.reconcile().instrument(span)).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<SupervisorMsg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let Some(exit) = Exit::of(event) else { return Ok(()) };
        if let Some(delay) = state.children.on_exit(&exit, state.scope.now()) {
            myself.send_after(delay, || SupervisorMsg::Respawn);
        }
        if !state.children.has_guard() {
            // It may have left requests unread.
            state.member_list.expire();
            state.maintenance.on_guard_lost();
        }
        let span = state.span.clone();
        Box::pin(state.reconcile().instrument(span)).await
    }

    async fn post_stop(
        &self,
        myself: ActorRef<SupervisorMsg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // Free the places in the queues now: ractor passes this state to the parent, which keeps it if it is stopping too.
        (state.start, state.turns, state.actions) = Default::default();
        // Exiting now would kill the guard in the middle of a call. Let the guard finish its reconcile first.
        myself.stop_children_and_wait(Some("the supervisor ends".into()), Some(GUARD_STOP)).await;
        Ok(())
    }
}
