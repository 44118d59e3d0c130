//! The ClusterSupervisor reconciles one EtcdCluster. It runs for as long as the EtcdCluster or an EtcdMember with that owner
//! UID exists. It supervises the guard and the member actors, and executes what [`etcd_operator_core::cluster::decide`]
//! returns for the *set* of members. It never touches a Pod and never changes etcd's membership.
//!
//! Status writes run independently of the actions, so that the status stays current while an action fails or hangs. So do
//! [`defrag`] and [`users`].

mod defrag;
mod downgrade;
mod exclusion;
mod monitor;
mod non_blocking;
mod start;
mod status;
mod turns;
mod users;

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    action::{Basis, ClusterAction, ClusterDecision, Wait},
    cluster::{RESYNC_INTERVAL, decide},
    ids::MemberName,
    kinds::defrag::DefragQueue,
    memory::{ClusterMemory, idle},
    observed::ObservedCluster,
    reason::Reason,
    situation::ClusterSituation,
    status::{Report, report_and_metrics, stuck_in},
    time::{Time, timeouts::GUARD_STOP},
    topics::halt::is_unexplained,
    topics::{membership::pause::is_paused, recovery::restore_in_place::is_fencing},
    view::Presence,
};
use etcd_operator_etcd::{MemberReader, RootAccess};
use etcd_operator_kubernetes::{
    client::{
        error::{ApiFailure, Call},
        refusal::Refusal,
    },
    ports::{ActionFuture, ClusterKey, Outcome},
};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use tracing::Instrument;

use crate::{
    children::{Children, Exit},
    context::Context,
    messages::{GuardMsg, SupervisorMsg},
    requeue::{LastSuccess, REQUEUE_WHILE_FAILING, RequeueTimer},
    shared_memory::SharedMemory,
    tasks::{Tasks, bounded},
    wake::{Waker, WakerSlot},
};
use defrag::DefragState;
use exclusion::ExclusionState;
use monitor::{Monitor, RELEASE_DELAY};
use non_blocking::NonBlockingActions;
use start::Start;
use status::LABEL_WAIT;
use turns::Turns;

/// Interval of live reads for an EtcdCluster that is missing from the cache.
const DELETION_CHECK: Duration = Duration::from_secs(5);

pub(crate) struct ClusterSupervisor;

pub(crate) struct SupervisorArgs {
    pub key: ClusterKey,
    pub context: Arc<Context>,
    /// Receives the supervisor's waker.
    pub slot: WakerSlot<SupervisorMsg>,
    /// The fault that crashed the previous supervisor, for the status.
    pub fault: Option<String>,
}

/// The one call that the supervisor is waiting for.
enum InFlight {
    /// A live read that this action depends on.
    Reading(ClusterAction),
    /// A live list of the EtcdMembers, because the cache may miss some.
    ListingMembers,
    /// A live read to confirm that the EtcdCluster is deleted.
    CheckingDeleted,
    /// The write of this action.
    Writing(ClusterAction),
}

/// Dropping it aborts the calls in flight.
pub(crate) struct SupervisorState {
    key: ClusterKey,
    /// On every log line of this cluster.
    span: tracing::Span,
    context: Arc<Context>,
    root: Arc<dyn RootAccess>,
    reader: MemberReader,
    monitor: Monitor,
    /// Whether the next tick frees the idle cluster's memory, and reconciles nothing.
    releases: bool,
    start: Start,
    turns: Turns,
    shared: Arc<SharedMemory>,
    me: Waker<SupervisorMsg>,
    children: Children,
    tasks: Tasks,
    in_flight: Option<InFlight>,
    last_action: LastSuccess<ClusterAction>,
    requeue: RequeueTimer,
    non_blocking: NonBlockingActions,
    /// Failed repairs of `additionalMetadata`.
    metadata_refusal: Refusal,
    /// See [`etcd_operator_core::kinds::defrag::DefragQueue::refused`].
    controller_refusal: Option<String>,
    writing_status: bool,
    last_status: LastSuccess<Report>,
    status_requeue: RequeueTimer,
    deletion_checked_at: Option<Time>,
    /// Name of a member whose create may have succeeded. A retry reuses the name, so that it cannot create a second member.
    pending_name: Option<MemberName>,
    list_requested_at: Option<Time>,
    last_available_reason: Option<Reason>,
    published_warnings: Vec<(Reason, String)>,
    defrag: DefragState,
    exclusion: ExclusionState,
    users: etcd_operator_core::topics::auth::users::UsersMemory,
    /// Since when the status write has been waiting for a voter label. See [`LABEL_WAIT`].
    label_awaited_since: Option<Time>,
    /// Until when a provisional status is not written. None once a status was complete.
    provisional_until: Option<Time>,
}

impl Actor for ClusterSupervisor {
    type Msg = SupervisorMsg;
    // Boxed, because ractor's task has room for it twice.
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
        let shared = Arc::new(SharedMemory::new(ClusterMemory::new(now, context.lost_node_after)));
        let children = Children::new(key.clone(), context.clone(), shared.clone(), me.clone());
        let children = children.with_fault(fault.map(|message| (message, now)));
        shared.with(|memory| memory.set_faults(children.fault(), None));
        let span = tracing::info_span!("cluster", namespace = %key.namespace, cluster = %key.name);
        Ok(Box::new(SupervisorState {
            span,
            children,
            root: context.etcd.root(&key),
            reader: context.etcd.reader(&key),
            monitor: Monitor::default(),
            releases: false,
            start: Start::default(),
            turns: Turns::default(),
            key,
            context,
            shared,
            me,
            tasks: Tasks::default(),
            in_flight: None,
            last_action: LastSuccess::default(),
            requeue: RequeueTimer::default(),
            non_blocking: NonBlockingActions::default(),
            metadata_refusal: Refusal::default(),
            controller_refusal: None,
            writing_status: false,
            last_status: LastSuccess::default(),
            status_requeue: RequeueTimer::default(),
            deletion_checked_at: None,
            pending_name: None,
            list_requested_at: None,
            last_available_reason: None,
            published_warnings: vec![],
            defrag: DefragState::default(),
            exclusion: ExclusionState::default(),
            users: Default::default(),
            label_awaited_since: None,
            provisional_until: None,
        }))
    }

    async fn post_start(
        &self,
        myself: ActorRef<SupervisorMsg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // In a task, because an actor cannot be stopped while it awaits.
        let starts = state.context.starts.clone();
        let admit = async move { starts.admit().await };
        state.tasks.run(&myself, admit, SupervisorMsg::Admitted, SupervisorMsg::Panicked);
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<SupervisorMsg>,
        message: SupervisorMsg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let span = state.span.clone();
        let inside = span.enter();
        match message {
            SupervisorMsg::Wake => {
                state.context.metrics.observe_queue_time("supervisor", state.me.acknowledge());
                state.requeue.changed();
            }
            SupervisorMsg::Tick(generation) if !state.requeue.is_current(generation) => return Ok(()),
            SupervisorMsg::Tick(_) if std::mem::take(&mut state.releases) => {
                let next = state.release();
                state.requeue.after(&myself, state.context.clock.jittered(next), SupervisorMsg::Tick);
                return Ok(());
            }
            SupervisorMsg::Tick(_) | SupervisorMsg::Respawn => {}
            SupervisorMsg::Admitted(admission) => state.on_admitted(admission),
            SupervisorMsg::ProbedOne(result) => state.on_probed_one(&myself, *result),
            SupervisorMsg::Signal => state.on_signal(),
            SupervisorMsg::MonitorEnded(failure) => state.on_monitor_ended(&failure),
            SupervisorMsg::Read(at, result) => state.on_read(&myself, at, result),
            SupervisorMsg::Written(result) => state.on_written(result),
            SupervisorMsg::StatusWritten(result) => state.on_status_written(result),
            SupervisorMsg::Defragmented(name, of, change, answer) => {
                state.on_defragmented(name, of, &change, answer);
            }
            SupervisorMsg::SnapshotInterrupted(at, result) => state.on_snapshot_interrupted(at, result),
            SupervisorMsg::Excluded(result) => state.on_excluded(result),
            SupervisorMsg::AlarmDisarmed(result) => state.on_alarm_disarmed(result),
            SupervisorMsg::Compared(hashes) => state.shared.with(|memory| memory.compared(hashes)),
            SupervisorMsg::Users(result) => state.users.ended(result, state.context.clock.now()),
            SupervisorMsg::DefragStatusWritten(result) => state.on_defrag_status_written(result),
            SupervisorMsg::Panicked(message) => return Err(message.into()),
        }
        drop(inside);
        Box::pin(state.reconcile(&myself).instrument(span)).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<SupervisorMsg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let Some(exit) = Exit::of(event) else { return Ok(()) };
        if let Some(delay) = state.children.on_exit(&exit, state.context.clock.now()) {
            state.record_errors();
            myself.send_after(delay, || SupervisorMsg::Respawn);
        }
        if !state.children.has_guard() {
            // It may have left requests unread.
            (state.list_requested_at, state.defrag.request_not_before) = (None, Time(0));
        }
        let span = state.span.clone();
        Box::pin(state.reconcile(&myself).instrument(span)).await
    }

    async fn post_stop(
        &self,
        myself: ActorRef<SupervisorMsg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        state.context.replacements.leave(&state.key.uid);
        // ractor passes the state to the parent, which may be stopping too and then keeps it.
        (state.start, state.turns) = Default::default();
        // Exiting now would kill the guard in the middle of a call. Let the guard finish its reconcile first.
        myself.stop_children_and_wait(Some("the supervisor ends".into()), Some(GUARD_STOP)).await;
        Ok(())
    }
}

impl SupervisorState {
    fn on_written(&mut self, result: Result<Outcome, ApiFailure>) {
        let Some(InFlight::Writing(action)) = self.in_flight.take() else { return };
        let now = self.context.clock.now();
        // Once the cache shows a prepared member, the same action is about the next one.
        let is_next = action == ClusterAction::PrepareMember
            && self
                .context
                .reads
                .cluster(&self.key)
                .members
                .iter()
                .any(|m| Some(&m.member.name) == self.pending_name.as_ref());
        // A create that failed may still be applied. A retry under another name could create a second member.
        if matches!(action, ClusterAction::CreateMember { .. } | ClusterAction::PrepareMember)
            && result.is_ok()
        {
            self.pending_name = None;
        }
        if let Some((name, until)) = self.non_blocking.record(&self.key.name, &action, &result, now) {
            self.shared.with(|memory| memory.hold(name, until));
        }
        match result {
            Ok(Outcome::Done) => {
                if matches!(action, ClusterAction::RepairMetadata(_)) {
                    self.on_metadata_repaired();
                }
                self.last_action.record((!is_next).then_some(action), now);
                self.requeue.succeeded();
            }
            Ok(Outcome::Outdated) if action.is_non_blocking() => {}
            Ok(Outcome::Outdated) => self.requeue.outdated(now),
            Err(failure) => {
                tracing::debug!(?action, %failure, "an action failed");
                // Metadata repairs and non-blocking actions have their own backoff and delay nothing else.
                if let ClusterAction::RepairMetadata(_) = action {
                    self.metadata_refusal.failed(&failure);
                    if failure.is_transient() {
                        self.shared.with(|memory| memory.drift_repairs(None).missed());
                    }
                } else if !action.is_non_blocking() {
                    self.requeue.failed(now, &failure);
                }
            }
        }
        self.record_errors();
    }

    fn record_errors(&self) {
        let (requeue, non_blocking) = (&self.requeue, &self.non_blocking);
        let fault = requeue.fault().or(non_blocking.fault()).map(ToOwned::to_owned);
        let fault = fault.or_else(|| self.children.fault());
        let refused = requeue.message().or(non_blocking.refused()).or(self.controller_refusal.as_deref());
        let refused =
            refused.or(self.metadata_refusal.message()).or(self.exclusion.refusal()).map(ToOwned::to_owned);
        self.shared.with(|memory| memory.set_faults(fault, refused));
    }

    fn on_status_written(&mut self, result: Result<Outcome, ApiFailure>) {
        self.writing_status = false;
        match result {
            Ok(_) => self.status_requeue.succeeded(),
            Err(failure) => {
                tracing::debug!(%failure, "cannot write the status");
                self.last_status = LastSuccess::default();
                self.status_requeue.failed(self.context.clock.now(), &failure);
            }
        }
    }

    /// Handles a live read of the EtcdMembers, and perhaps of the EtcdCluster.
    fn on_read(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        at: Time,
        result: Result<Arc<ObservedCluster>, ApiFailure>,
    ) {
        let (in_flight, now) = (self.in_flight.take(), self.context.clock.now());
        let live = match result {
            Ok(live) => live,
            Err(failure) => return self.requeue.failed(now, &failure),
        };
        let situation = self.shared.with(|memory| {
            // Otherwise the cache lags, and must not count as confirmed.
            if memory.situation(&live, now).is_some_and(|s| is_unexplained(&s)) {
                memory.members_read(at);
            }
            memory.situation(&live, now)
        });
        match in_flight {
            Some(InFlight::Reading(action)) => {
                // Execute the action only if the live state leads to the same decision.
                let stands = |s: &Arc<ClusterSituation>| decide(s) == ClusterDecision::Act(action.clone());
                match situation.filter(stands) {
                    Some(s) => self.execute(myself, action, &s, now),
                    None => self.requeue.outdated(now),
                }
            }
            // A deleted object never comes back under the same UID.
            Some(InFlight::CheckingDeleted) if matches!(live.cluster, Presence::Absent) => {
                self.shared.with(ClusterMemory::cluster_gone);
                self.children.wake_members();
            }
            _ => {}
        }
    }

    async fn reconcile(&mut self, myself: &ActorRef<SupervisorMsg>) -> Result<(), ActorProcessingErr> {
        let now = self.context.clock.now();
        if !self.reconcile_start(myself, now) {
            return Ok(());
        }
        self.context.reads.subscribe(&self.key);
        let observed = self.context.reads.cluster(&self.key);
        let login = self.root.login();
        let defrags = self.context.reads.defrag_queue(&self.key);
        let nodes = self.context.reads.nodes(&self.key, &observed).unwrap_or_default();
        let window = self.context.reads.maintenance_window(&self.key, now);
        self.controller_refusal.clone_from(&defrags.refused);
        if observed.metadata_drift.is_empty() {
            self.metadata_refusal.clear();
        }
        self.record_errors();
        self.publish_refused_statuses();
        let situation = self.shared.with(|memory| {
            memory.logged_in(login);
            memory.set_queue(&defrags);
            memory.set_nodes(nodes, now);
            memory.set_window(window);
            memory.situation(&observed, now)
        });
        if situation.is_none() {
            self.set_idle(false);
        }
        if matches!(observed.cluster, Presence::Absent) {
            self.monitor.stop();
        }
        let starts = self.start.observe(situation.as_deref(), &observed);
        let next = match self.with_turns(situation, &observed, now) {
            Some(situation) => {
                self.context.replacements.observe(&self.key.uid, &situation);
                self.children.reconcile(myself, &observed, now).await?;
                if is_fencing(&situation) {
                    self.root.forget_token();
                }
                let next = self.reconcile_monitor(myself, &situation, &observed);
                let users_wait = self.reconcile_users(myself, &situation);
                let (report, gauges) = report_and_metrics(&situation);
                let again = match self.status_is_due(&situation, now) {
                    true => self.write_status(myself, &situation, report.clone(), gauges),
                    false => LABEL_WAIT,
                };
                let next = next.min(again).min(self.act(myself, &situation, now));
                let next = next.min(self.reconcile_defrag(myself, &defrags, &situation, &observed, now));
                let failing = [self.non_blocking.delay(now), self.status_requeue.delay(now)];
                let failing = failing.into_iter().flatten().map(|delay| delay.min(REQUEUE_WHILE_FAILING));
                let stuck = stuck_in(&situation).map(|time| time.max(Duration::from_secs(1)));
                let next = failing.chain(stuck).fold(next, Duration::min);
                let listed = situation.list.list().is_some()
                    || situation.cluster.recorded.cluster_id.is_none()
                    || is_paused(&situation);
                let next = if listed { next } else { next.min(Duration::from_secs(1)) };
                let waits = next < RESYNC_INTERVAL || self.in_flight.is_some() || self.writing_status;
                let has_work = defrags != DefragQueue::default() || !observed.metadata_drift.is_empty();
                let is_busy = waits || users_wait || has_work;
                self.set_idle(!is_busy && self.monitor.is_running() && idle::is_idle(&situation, &report));
                self.monitor_links(myself, &situation, &observed);
                self.refresh_list(&situation, now);
                self.children.wake_members();
                if self.releases { RELEASE_DELAY } else { next }
            }
            None if matches!(observed.cluster, Presence::Unknown) => REQUEUE_WHILE_FAILING,
            None if observed.members.is_empty() => {
                // The EtcdCluster and all its EtcdMembers are gone.
                self.context.metrics.cluster_gone(&self.key);
                myself.stop(Some("nothing is left of this cluster".into()));
                return Ok(());
            }
            None => {
                self.context.metrics.cluster_gone(&self.key);
                self.children.reconcile(myself, &observed, now).await?;
                self.check_deleted(myself, now);
                self.children.wake_members();
                DELETION_CHECK
            }
        };
        let next = self.turns.expire_in(now).into_iter().chain(starts).fold(next, Duration::min);
        self.requeue.after(myself, self.context.clock.jittered(next), SupervisorMsg::Tick);
        Ok(())
    }

    /// Asks the guard for the member list: every second while there is no list or a restore is fencing the members, else at
    /// each resync. While the cluster is idle, the heartbeats read it.
    fn refresh_list(&mut self, s: &ClusterSituation, now: Time) {
        let is_monitored = self.releases && self.list_requested_at.is_some();
        if s.cluster.recorded.cluster_id.is_none() || is_paused(s) || is_monitored {
            return;
        }
        let every =
            if s.list.list().is_none() || is_fencing(s) { Duration::from_secs(1) } else { RESYNC_INTERVAL };
        // A timer may fire up to 20% early: see `Clock::jittered`.
        if self.list_requested_at.is_none_or(|at| now.since(at) >= every.mul_f64(0.75)) {
            self.list_requested_at = Some(now);
            self.children.send_to_guard(GuardMsg::RefreshList);
        }
    }

    /// Decides and starts one action. Returns the requeue delay.
    fn act(&mut self, myself: &ActorRef<SupervisorMsg>, s: &ClusterSituation, now: Time) -> Duration {
        if self.in_flight.is_some() {
            return RESYNC_INTERVAL;
        }
        if let Some(delay) = self.requeue.delay(now) {
            return delay.min(REQUEUE_WHILE_FAILING);
        }
        let decision = decide(s);
        tracing::trace!(?decision, "decided");
        let non_blocking_due = matches!(&decision, ClusterDecision::Act(action) if action.is_non_blocking());
        if !non_blocking_due && self.non_blocking.drop_expired(now) {
            self.record_errors();
        }
        if !matches!(decision, ClusterDecision::Act(_) | ClusterDecision::ReadMembers) {
            self.requeue.idle();
            self.record_errors();
        }
        match decision {
            ClusterDecision::Act(action) => return self.begin(myself, action, s, now),
            ClusterDecision::ReadMembers => {
                self.read_live(myself, InFlight::ListingMembers, Basis::Members, now)
            }
            ClusterDecision::Wait(Wait::MembersUnhealthy | Wait::NotKnownYet | Wait::InProgress) => {
                return self.requeue.stretched(Duration::from_secs(1));
            }
            ClusterDecision::Wait(_) | ClusterDecision::Halt { .. } => {}
            ClusterDecision::Settled => self.context.replacements.leave(&self.key.uid),
        }
        RESYNC_INTERVAL
    }

    /// Starts an action, or first the live read that the action depends on.
    fn begin(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        action: ClusterAction,
        s: &ClusterSituation,
        now: Time,
    ) -> Duration {
        if let Some(delay) = self.last_action.delay(&action, now) {
            return delay;
        }
        // The replacement waits until another cluster has finished its own.
        let held = matches!(action, ClusterAction::DeleteMember { lost: true, .. })
            && !self.context.replacements.enter(&self.key.uid, now);
        self.shared.with(|memory| memory.hold_replacement(held));
        if held {
            self.context.metrics.replacement_delayed();
            return self.requeue.stretched(Duration::from_secs(1));
        }
        match action.basis() {
            Basis::Cached => self.execute(myself, action, s, now),
            basis => self.read_live(myself, InFlight::Reading(action), basis, now),
        }
        RESYNC_INTERVAL
    }

    fn read_live(&mut self, myself: &ActorRef<SupervisorMsg>, in_flight: InFlight, basis: Basis, now: Time) {
        self.in_flight = Some(in_flight);
        let read = bounded(Call::Read, self.context.reads.live(&self.key, basis));
        let done = move |result| SupervisorMsg::Read(now, result);
        self.tasks.run(myself, read, done, SupervisorMsg::Panicked);
    }

    fn execute(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        action: ClusterAction,
        s: &ClusterSituation,
        now: Time,
    ) {
        self.context.metrics.cluster_acted(&action);
        if let ClusterAction::DeleteMember { why, lost: true, .. } = action {
            self.context.metrics.replaced(why);
        }
        if let ClusterAction::RepairMetadata(object) = action {
            self.shared.with(|memory| memory.drift_repairs(None).begin(object, &s.metadata_drift, now));
        }
        // A create whose response was lost may have been applied.
        self.pending_name = self
            .pending_name
            .take()
            .filter(|name| s.members.iter().chain(&s.waiting).all(|m| m.member.name != *name));
        let name = self.pending_name.clone().unwrap_or_else(|| (self.context.names)(&self.key.name));
        if matches!(action, ClusterAction::CreateMember { .. } | ClusterAction::PrepareMember) {
            self.pending_name = Some(name.clone());
        }
        let effect = match action {
            ClusterAction::SetPassword(password) => self.set_password(password),
            ClusterAction::PadLog { .. } => self.pad_log(),
            ClusterAction::Downgrade(call) => self.downgrade(call, s),
            ClusterAction::KeepPasswords(keep) => {
                self.context.writes.keep_passwords(&self.key, keep, self.root.accepted())
            }
            _ => self.context.writes.act(&self.key, action.clone(), name, s.cluster.recorded.target.clone()),
        };
        self.in_flight = Some(InFlight::Writing(action));
        self.spawn(myself, effect, SupervisorMsg::Written);
    }

    fn check_deleted(&mut self, myself: &ActorRef<SupervisorMsg>, now: Time) {
        let gone = self.shared.with(|memory| memory.is_gone());
        if self.in_flight.is_some() || gone || self.requeue.delay(now).is_some() {
            return;
        }
        // A timer may fire up to 20% early: see `Clock::jittered`.
        if self.deletion_checked_at.is_some_and(|at| now.since(at) < DELETION_CHECK.mul_f64(0.75)) {
            return;
        }
        self.deletion_checked_at = Some(now);
        self.read_live(myself, InFlight::CheckingDeleted, Basis::Cluster, now);
    }

    fn spawn(
        &mut self,
        myself: &ActorRef<SupervisorMsg>,
        effect: ActionFuture,
        message: fn(Result<Outcome, ApiFailure>) -> SupervisorMsg,
    ) {
        self.tasks.run(myself, bounded(Call::Write, effect), message, SupervisorMsg::Panicked);
    }
}
