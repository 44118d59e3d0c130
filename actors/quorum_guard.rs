//! The QuorumGuard: one for each cluster, and the only writer of its membership. It carries out the commands of core's
//! [`Guard`], which lists, probes, judges and makes at most one call in each reconcile.
//!
//! Only the guard awaits network calls in its handler. Handling one message at a time *is* the mutual exclusion. The
//! guard never waits for another actor, so it cannot deadlock.
//!
//! A defragmentation can take minutes, so it runs as a task. No other change is allowed until it has finished.

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_core::{
    etcd::{EtcdFailure, MemberList, Probe},
    guard::{Call, Change, Command, Defragmentation, Event, Guard, GuardReport, judge},
    ids::MemberId,
    observed::Endpoint,
    time::{Time, timeouts},
};
use etcd_operator_etcd::{EtcdMaintenance, MemberReader, MembershipWriter};
use etcd_operator_kubernetes::ports::ClusterKey;
use futures::future::join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tracing::Instrument;

use crate::{
    context::Context,
    messages::{GuardMsg, Reply, SupervisorMsg},
    tasks::Tasks,
};

pub(crate) struct QuorumGuard;

pub(crate) struct GuardArgs {
    pub key: ClusterKey,
    pub context: Arc<Context>,
    pub reader: MemberReader,
    /// Moved in, so that no other actor can change the membership.
    pub writer: MembershipWriter,
    pub maintenance: Arc<dyn EtcdMaintenance>,
    pub supervisor: ActorRef<SupervisorMsg>,
}

pub(crate) struct GuardState {
    args: GuardArgs,
    machine: Guard<Reply>,
    tasks: Tasks,
    /// Whether a [`GuardMsg::Reconcile`] is in the mailbox.
    is_reconcile_queued: bool,
}

impl Actor for QuorumGuard {
    type Msg = GuardMsg;
    // Boxed, because ractor keeps two copies of the state's size in its task.
    type State = Box<GuardState>;
    type Arguments = (GuardArgs, Guard<Reply>);

    async fn pre_start(
        &self,
        _: ActorRef<GuardMsg>,
        (args, machine): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let state = GuardState { args, machine, tasks: Tasks::default(), is_reconcile_queued: false };
        // A previous guard may have crashed during a defragmentation.
        state.report(GuardReport::Defragmenting(None));
        Ok(Box::new(state))
    }

    async fn handle(
        &self,
        myself: ActorRef<GuardMsg>,
        message: GuardMsg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let wants_list = matches!(message, GuardMsg::RefreshList);
        match message {
            GuardMsg::Request(request) => state.machine.request(request),
            GuardMsg::RefreshList => {}
            GuardMsg::Unschedulable(members) => state.machine.memory.unschedulable = members,
            GuardMsg::Reconcile => {
                state.is_reconcile_queued = false;
                let span = state.span();
                // Boxed, so that an idle guard needs no memory for the future.
                Box::pin(state.reconcile(&myself).instrument(span)).await;
            }
            GuardMsg::Defragmented(ended) => state.span().in_scope(|| state.on_defragmented(*ended)),
            GuardMsg::Panicked(message) => return Err(message.into()),
        }
        if (wants_list || state.machine.has_requests()) && !state.is_reconcile_queued {
            // Queued behind the other messages, so that one reconcile answers all of them.
            state.is_reconcile_queued = myself.cast(GuardMsg::Reconcile).is_ok();
        }
        Ok(())
    }
}

impl GuardState {
    /// For every log line of this guard. It is not kept, because a span takes about 1 kB.
    fn span(&self) -> tracing::Span {
        tracing::info_span!("guard", namespace = %self.args.key.namespace, cluster = %self.args.key.name)
    }

    fn now(&self) -> Time {
        self.args.context.clock.now()
    }

    /// Passes events and commands back and forth until no command awaits an event.
    async fn reconcile(&mut self, myself: &ActorRef<GuardMsg>) {
        self.machine.memory.slow_writes = self.args.context.writes.has_slow_writes();
        let mut next = Some(Event::Reconcile(self.args.context.reads.cluster(&self.args.key)));
        while let Some(event) = next.take() {
            for command in self.machine.on(event, judge, self.now()) {
                next = self.run(myself, command).await;
            }
        }
    }

    /// Carries out one command. Returns the event that it awaits, if any.
    async fn run(&mut self, myself: &ActorRef<GuardMsg>, command: Command<Reply>) -> Option<Event> {
        let GuardArgs { key, context, .. } = &self.args;
        match command {
            Command::List(members) => return Some(self.list(&members).await),
            Command::Probe(targets, not_before) => return Some(self.probe(&targets, not_before).await),
            Command::Call(change, call, voters) => return Some(self.call(&change, &call, &voters).await),
            Command::Defragment(defragmentation) => self.defragment(myself, defragmentation),
            Command::Report(report) => self.report(report),
            Command::PublishEvent(reason, member, message) => {
                context.writes.publish_event(key, reason, Some(&member), message);
            }
            // Metrics count the answer, which includes the result of the call to etcd.
            Command::Judged(..) => {}
            Command::Answer(request, answer) => {
                context.metrics.answered(&request.change, &answer, self.now().since(request.sent_at));
                (request.reply)(request.change, answer);
            }
        }
        None
    }

    async fn list(&self, members: &[Endpoint]) -> Event {
        let list = self.args.reader.list(members).await;
        Event::Listed(list.inspect_err(|failure| tracing::debug!(%failure, "no linearizable member list")))
    }

    async fn probe(&self, targets: &BTreeMap<MemberId, Endpoint>, not_before: Time) -> Event {
        if self.now() < not_before {
            tokio::time::sleep(not_before.since(self.now())).await;
        }
        let probes = join_all(targets.values().map(|target| self.args.reader.probe(target))).await;
        let probes = targets.keys().copied().zip(probes).collect();
        Event::Probed { probes, holds_lease: self.args.context.may_change_etcd() }
    }

    async fn call(&mut self, change: &Change, call: &Call, voters: &[Endpoint]) -> Event {
        let writer = &mut self.args.writer;
        let result: Result<Option<MemberList>, EtcdFailure> = match (call, voters.first()) {
            (Call::Add(peer_url), _) => {
                writer.add_learner(voters, peer_url).await.map(|added| Some(added.list))
            }
            (Call::Promote(id), _) => writer.promote(voters, *id).await.map(Some),
            (Call::Update(id, peer_url), _) => writer.update(voters, *id, peer_url).await.map(Some),
            (Call::Remove(id), _) => writer.remove(voters, *id).await.map(Some),
            (Call::MoveLeader { to, .. }, Some(leader)) => {
                writer.move_leader(leader, *to).await.map(|()| None)
            }
            (Call::MoveLeader { .. }, None) => {
                Err(EtcdFailure::Unreachable("the leader has no address".into()))
            }
            // A restart needs no call, and a defragmentation has its own command.
            (Call::Restart(_) | Call::Defragment(_), _) => Ok(None),
        };
        Event::CallEnded(
            result.inspect_err(|failure| tracing::info!(?change, %failure, "a membership call failed")),
        )
    }

    /// Starts a defragmentation. The requester gets its answer when the defragmentation has finished.
    fn defragment(&mut self, myself: &ActorRef<GuardMsg>, defragmentation: Defragmentation<Reply>) {
        let Defragmentation { target, before, .. } = &defragmentation;
        tracing::info!(member = %target.member, before, "starting a defragmentation");
        let (maintenance, reader) = (self.args.maintenance.clone(), self.args.reader.clone());
        let task = async move {
            let result = maintenance.defragment(&defragmentation.target, timeouts::DEFRAGMENT).await;
            let probe = reader.probe(&defragmentation.target).await;
            Box::new((defragmentation, result, probe))
        };
        self.tasks.run(myself, task, GuardMsg::Defragmented, GuardMsg::Panicked);
    }

    fn on_defragmented(
        &mut self,
        (defragmentation, result, probe): (Defragmentation<Reply>, Result<(), EtcdFailure>, Probe),
    ) {
        let target = defragmentation.target.clone();
        let (request, answer) = self.machine.defragmented(defragmentation, result, &probe, self.now());
        tracing::info!(member = %target.member, ?answer, "a defragmentation finished");
        self.report(GuardReport::Defragmented(target.pod_uid, Box::new(probe)));
        (request.reply)(request.change, answer);
    }

    fn report(&self, report: GuardReport) {
        // If the supervisor has exited, this actor is stopped too.
        let _ = self.args.supervisor.cast(SupervisorMsg::GuardReported(report));
    }
}
