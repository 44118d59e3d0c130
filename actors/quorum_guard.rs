//! The QuorumGuard: one for each cluster, and the only writer of its membership. [`etcd_operator_core::guard::judge`]
//! decides what is safe.
//!
//! The guard is the only actor that awaits in its handler. Handling one message at a time *is* the mutual exclusion. The
//! guard never waits for another actor, so it cannot deadlock.
//!
//! A defragmentation can take minutes, so it runs as a task. No other change is allowed until it has finished.
//!
//! A reconcile reads the member list linearizably, probes every listed member, judges the requests in order and makes at
//! most one membership call. One list answers all requests that must wait.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use etcd_operator_core::{
    endpoint::{endpoints, listed},
    etcd::{EtcdFailure, MemberList, Probe, Refusal},
    guard::{self, AmbiguousCall, Call, Change, GuardMemory, MIN_PROBE_GAP, Verdict, judge, rank, weigh},
    ids::{MemberId, MemberName, PeerUrl, Uid},
    kinds::defrag,
    memory::ClusterMemory,
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    situation::ObservedList,
    time::{Time, timeouts},
    view::Presence,
};
use etcd_operator_etcd::{EtcdMaintenance, MemberReader, MembershipWriter};
use etcd_operator_kubernetes::ports::ClusterKey;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tracing::Instrument;

use crate::{
    context::Context,
    messages::{Answer, GuardMsg, GuardRequest, SupervisorMsg},
    shared_memory::SharedMemory,
    tasks::Tasks,
    wake::Waker,
};

/// Retry delay after a transient refusal by etcd, such as its 5 s rule.
const SOON: Duration = Duration::from_millis(500);

/// etcd refuses a change until every voter has been connected for this long (its `HealthInterval`).
const CONNECTED: Duration = Duration::from_secs(5);

/// How many refusals of an add one voter may give before the next is asked. They outlast [`CONNECTED`].
const REFUSALS_PER_VOTER: usize = 16;

pub(crate) struct QuorumGuard;

pub(crate) struct GuardArgs {
    pub key: ClusterKey,
    pub context: Arc<Context>,
    pub reader: MemberReader,
    /// Moved in, so that no other actor can change the membership.
    pub writer: MembershipWriter,
    pub maintenance: Arc<dyn EtcdMaintenance>,
    /// Receives the member list.
    pub shared: Arc<SharedMemory>,
    /// Woken when the list has changed.
    pub supervisor: Waker<SupervisorMsg>,
}

pub(crate) struct GuardState {
    args: GuardArgs,
    memory: GuardMemory,
    requests: BTreeMap<Uid, GuardRequest>,
    tasks: Tasks,
    refresh_list: bool,
    reconcile_pending: bool,
    /// When the most recently promoted voter was first seen running. etcd counts [`CONNECTED`] from then.
    last_promoted_up_at: Option<Time>,
    /// Adds that failed in a row.
    refused_adds: usize,
}

impl Actor for QuorumGuard {
    type Msg = GuardMsg;
    // Boxed, because ractor's task has room for it twice.
    type State = Box<GuardState>;
    type Arguments = (GuardArgs, GuardMemory);

    async fn pre_start(
        &self,
        _: ActorRef<GuardMsg>,
        (args, memory): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        // A previous guard may have crashed during a defragmentation.
        args.shared.with(|memory| memory.defragments(None));
        Ok(Box::new(GuardState {
            memory,
            args,
            requests: BTreeMap::new(),
            tasks: Tasks::default(),
            refresh_list: false,
            reconcile_pending: false,
            last_promoted_up_at: None,
            refused_adds: 0,
        }))
    }

    async fn handle(
        &self,
        myself: ActorRef<GuardMsg>,
        message: GuardMsg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            GuardMsg::Request(request) => drop(state.requests.insert(request.requester.clone(), request)),
            GuardMsg::RefreshList => state.refresh_list = true,
            GuardMsg::Reconcile => {
                state.reconcile_pending = false;
                let span = state.span();
                // Boxed, so that an idle guard needs no memory for the future.
                Box::pin(state.reconcile(&myself).instrument(span)).await;
            }
            GuardMsg::Defragmented(result) => {
                let (request, target, answer, probe) = *result;
                state.span().in_scope(|| state.on_defragmented(request, &target, answer, probe));
            }
            GuardMsg::Panicked(message) => return Err(message.into()),
        }
        let work = state.refresh_list || !state.requests.is_empty();
        if work && !state.reconcile_pending {
            // Queued behind the other messages, so that one reconcile answers all of them.
            state.reconcile_pending = myself.cast(GuardMsg::Reconcile).is_ok();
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

    async fn reconcile(&mut self, myself: &ActorRef<GuardMsg>) {
        self.refresh_list = false;
        let now = self.now();
        // These requests have timed out, and their requesters will send them again.
        self.requests.retain(|_, q| now.since(q.sent_at) < timeouts::GUARD_REQUEST);
        let observed = self.args.context.reads.cluster(&self.args.key);
        let Presence::Present(cluster) = &observed.cluster else {
            return self.answer_all(&Answer::Wait { reason: Reason::NotKnownYet, again: SOON });
        };
        if cluster.recorded.cluster_id.is_none() {
            return self.answer_all(&Answer::Wait { reason: Reason::NotFormed, again: SOON });
        }
        let list = match self.args.reader.list(&endpoints(&observed)).await {
            Ok(list) => list,
            Err(failure) => {
                tracing::debug!(%failure, "no linearizable member list");
                self.share_list(ObservedList::Unknown { since: now });
                if let EtcdFailure::Refused(Refusal::Other(message)) = failure {
                    self.record_list_error(Some(message));
                }
                return self.answer_all(&Answer::Wait {
                    reason: Reason::AwaitingQuorum,
                    again: Duration::from_secs(1),
                });
            }
        };
        self.share_list(ObservedList::Known { at: now, list: list.clone() });
        self.record_list_error(None);
        if self.requests.is_empty() {
            return;
        }
        if self.memory.waits_for_previous_restart(&observed, now) {
            return self.answer_all(&Answer::Wait { reason: Reason::MembershipInDoubt, again: SOON });
        }
        let by_id: HashMap<MemberId, Endpoint> =
            list.members.iter().filter_map(|m| Some((m.id, listed(&list, m.id, &observed)?))).collect();
        let probes = self.probe_all(&list, &by_id, &observed).await;
        self.memory.unschedulable = self.args.shared.with(|memory| memory.unschedulable());
        let mut order: Vec<Uid> = self.requests.keys().cloned().collect();
        order.sort_by_key(|uid| {
            let request = self.requests.get(uid);
            (request.map(|q| rank(&q.change, &probes, &list)), request.map(|q| q.sent_at), uid.clone())
        });
        for requester in order {
            let Some(request) = self.requests.get(&requester) else { continue };
            let change = request.change.clone();
            let second = self.second_probe(&change, &list, &probes, &by_id).await;
            let observation = guard::Observation {
                began: now,
                list: &list,
                probes: &probes,
                second_probe: second.as_ref(),
            };
            let evidence = self.memory.evidence(&change, &observation, &observed);
            let verdict = judge(&change, &evidence);
            self.args.context.metrics.judged(&change, &verdict);
            match verdict {
                Verdict::AlreadyDone => {
                    let answer = match &change {
                        Change::Defragment { peer_url, .. } => {
                            Answer::Ended(defrag::MemberOutcome::Skipped {
                                size: size(&list, peer_url, &probes),
                            })
                        }
                        _ => Answer::Done,
                    };
                    self.answer(&requester, answer);
                }
                Verdict::Wait { reason, again } => self.answer(&requester, Answer::Wait { reason, again }),
                Verdict::Refuse(reason) => self.answer(&requester, Answer::Refused(reason)),
                Verdict::Allow(Call::Defragment(id)) => {
                    self.defragment(
                        myself,
                        &requester,
                        by_id.get(&id),
                        size(&list, change.peer_url(), &probes),
                    );
                    break;
                }
                Verdict::Allow(call) => {
                    let answer = self.call_etcd(call, &change, &by_id, &probes).await;
                    self.publish_change_event(&requester, &change, &answer);
                    self.answer(&requester, answer);
                    // The member list has changed. The next reconcile judges the remaining requests.
                    break;
                }
            }
        }
    }

    /// Starts a defragmentation. The requester gets its answer when the defragmentation has finished.
    fn defragment(
        &mut self,
        myself: &ActorRef<GuardMsg>,
        requester: &Uid,
        target: Option<&Endpoint>,
        before: u64,
    ) {
        // The call only has to arrive while we hold the Lease. The next owner then finds a member that is not serving, and
        // waits for it.
        let Some(target) =
            target.filter(|_| (self.args.context.owns_for)(timeouts::MEMBERSHIP_CALL)).cloned()
        else {
            return self
                .answer(requester, Answer::Wait { reason: Reason::NotOwner, again: Duration::from_secs(1) });
        };
        let Some(request) = self.requests.remove(requester) else { return };
        tracing::info!(member = %target.member, before, "starting a defragmentation");
        self.memory.defragments(request.change.clone(), self.now());
        self.record_for_member(&target, |memory, member| memory.defragments(Some(member.clone())));
        let (maintenance, reader) = (self.args.maintenance.clone(), self.args.reader.clone());
        let task = async move {
            let result = maintenance.defragment(&target, timeouts::DEFRAGMENT).await;
            let probe = reader.probe(&target).await;
            let after = probe.status().map(|status| status.db_size);
            let answer = match result {
                Ok(()) => Answer::Ended(defrag::MemberOutcome::Defragmented { before, after }),
                // Nothing was sent.
                Err(EtcdFailure::Unreachable(_)) => {
                    Answer::Wait { reason: Reason::VoterNotServing, again: Duration::from_secs(1) }
                }
                Err(failure) => {
                    Answer::Ended(defrag::MemberOutcome::Failed { before, why: failure.to_string() })
                }
            };
            (target, answer, probe)
        };
        let done =
            |(target, answer, probe)| GuardMsg::Defragmented(Box::new((request, target, answer, probe)));
        self.tasks.run(myself, task, done, GuardMsg::Panicked);
    }

    fn on_defragmented(&mut self, request: GuardRequest, target: &Endpoint, answer: Answer, probe: Probe) {
        tracing::info!(member = %target.member, ?answer, "a defragmentation finished");
        self.memory
            .defragmented(matches!(answer, Answer::Ended(defrag::MemberOutcome::Failed { .. })), self.now());
        self.args.shared.with(|memory| memory.defragments(None));
        self.record_for_member(target, |memory, member| {
            memory.probed(member, target.pod_uid.clone(), probe);
        });
        (request.reply)(request.change, answer);
    }

    /// Updates the shared memory of a member and wakes the supervisor.
    fn record_for_member(&self, target: &Endpoint, note: impl FnOnce(&mut ClusterMemory, &Uid)) {
        let observed = self.args.context.reads.cluster(&self.args.key);
        if let Some(m) = observed.members.iter().find(|m| m.member.name == target.member) {
            self.args.shared.with(|memory| note(memory, &m.member.uid));
            self.args.supervisor.wake();
        }
    }

    /// Probes all listed members concurrently.
    async fn probe_all(
        &self,
        list: &MemberList,
        by_id: &HashMap<MemberId, Endpoint>,
        observed: &ObservedCluster,
    ) -> BTreeMap<MemberId, Probe> {
        let probes = list.members.iter().map(|listed| async {
            let pod = observed.members.iter().find(|m| listed.is_at(&m.member.peer_url)).map(|m| &m.pod);
            let answer = match by_id.get(&listed.id) {
                Some(endpoint) => Some(self.args.reader.probe(endpoint).await),
                None => None,
            };
            (listed.id, weigh(listed.id, answer, pod.unwrap_or(&Presence::Unknown), self.now()))
        });
        futures::future::join_all(probes).await.into_iter().collect()
    }

    /// Probes a learner a second time before its promotion, [`MIN_PROBE_GAP`] after the first probe.
    async fn second_probe(
        &self,
        change: &Change,
        list: &MemberList,
        probes: &BTreeMap<MemberId, Probe>,
        by_id: &HashMap<MemberId, Endpoint>,
    ) -> Option<Probe> {
        let Change::Promote { peer_url } = change else { return None };
        let member = list.at(peer_url).filter(|m| m.is_learner)?;
        let target = by_id.get(&member.id)?;
        let Probe::Answered { at, .. } = probes.get(&member.id)? else { return None };
        // Only the guard may wait in its handler: see the module comment.
        tokio::time::sleep(MIN_PROBE_GAP.saturating_sub(self.now().since(*at))).await;
        Some(self.args.reader.probe(target).await)
    }

    /// Makes one membership call, and records it if the outcome is unknown.
    async fn call_etcd(
        &mut self,
        call: Call,
        change: &Change,
        by_id: &HashMap<MemberId, Endpoint>,
        probes: &BTreeMap<MemberId, Probe>,
    ) -> Answer {
        if let (Call::Restart(id), Change::Restart { pod_uid, .. }) = (&call, change) {
            self.memory.grant(*id, pod_uid.clone(), self.now());
            return Answer::Done;
        }
        let mut voters = voters(by_id, probes);
        if matches!(call, Call::Promote(_) | Call::Add(_)) {
            // A follower forwards a promotion to the leader, and older releases of etcd 3.5 and 3.6 drop the token on the way.
            // A voter that has just joined refuses an add until its own connections are 5 s old.
            let status = |voter: &Endpoint| probes.get(&voter.expected.member_id?)?.status();
            voters.sort_by_key(|voter| status(voter).is_none_or(|s| s.leader != Some(s.member_id)));
        }
        if matches!(call, Call::Add(_)) {
            // A voter can go on counting a restarted peer as inactive, although it answers our probes.
            let turn = (self.refused_adds / REFUSALS_PER_VOTER).checked_rem(voters.len());
            voters.rotate_left(turn.unwrap_or(0));
        }
        // A call that outlives our Lease could overlap a call of the next owner.
        if !(self.args.context.owns_for)(timeouts::MEMBERSHIP_CALL + Duration::from_millis(500)) {
            return Answer::Wait { reason: Reason::NotOwner, again: Duration::from_secs(1) };
        }
        let sent = self.now();
        self.args.context.metrics.called(&call);
        let writer = &mut self.args.writer;
        let result = match &call {
            Call::Add(peer_url) => writer.add_learner(&voters, peer_url).await.map(|added| Some(added.list)),
            Call::Promote(id) => writer.promote(&voters, *id).await.map(Some),
            Call::Update(id, peer_url) => writer.update(&voters, *id, peer_url).await.map(Some),
            // Do not send the call to the member being removed. It exits as soon as it has applied its own removal, so its
            // response proves nothing.
            Call::Remove(id) => {
                let others: Vec<_> =
                    voters.into_iter().filter(|v| v.expected.member_id != Some(*id)).collect();
                writer.remove(&others, *id).await.map(Some)
            }
            // A restart was granted above and needs no call. A defragmentation runs as a task.
            Call::Restart(_) | Call::Defragment(_) => Ok(None),
            Call::MoveLeader { from, to } => match by_id.get(from) {
                Some(leader) => writer.move_leader(leader, *to).await.map(|()| None),
                None => Err(EtcdFailure::Unreachable("the leader has no address".into())),
            },
        };
        if matches!(call, Call::Add(_)) {
            self.refused_adds = if result.is_ok() { 0 } else { self.refused_adds + 1 };
        }
        if let Call::MoveLeader { to, .. } = &call
            && let Some(transferee) = by_id.get(to)
        {
            self.memory.transfers_for(change, self.now());
            self.record_transfer(&transferee.member, result.as_ref().err());
        }
        match result {
            // The list in the response is as good as a linearizable read, because etcd applied the change first.
            Ok(Some(list)) => {
                // An ambiguous call stays recorded: an earlier attempt at the same change may still be applied, and could
                // then undo a later change.
                self.share_list(ObservedList::Known { at: self.now(), list });
                if let Call::Promote(id) = &call
                    && let Some(Probe::Answered { at, .. }) = probes.get(id)
                {
                    self.last_promoted_up_at = Some(*at);
                }
                Answer::Done
            }
            // Leadership has moved. The change itself is judged again on a fresh list.
            Ok(None) => Answer::Wait { reason: Reason::InProgress, again: Duration::ZERO },
            Err(failure) => self.failed(change, failure, sent),
        }
    }

    fn failed(&mut self, change: &Change, failure: EtcdFailure, sent: Time) -> Answer {
        tracing::info!(?change, %failure, "a membership call failed");
        match failure {
            // A definite refusal: etcd changed nothing.
            EtcdFailure::Refused(Refusal::UnhealthyCluster) => {
                // A retry before etcd can accept would waste a member list, a probe of each member and a connection.
                let left = self.last_promoted_up_at.map(|at| (at + CONNECTED).since(self.now()));
                let again = left.unwrap_or_default().max(SOON);
                Answer::Wait { reason: Reason::UnhealthyCluster, again }
            }
            EtcdFailure::Refused(refusal) => refused(&refusal),
            EtcdFailure::Unreachable(_)
            | EtcdFailure::Tls(_)
            | EtcdFailure::Auth(_)
            | EtcdFailure::WrongPeer(_) => {
                Answer::Wait { reason: Reason::AwaitingQuorum, again: Duration::from_secs(1) }
            }
            EtcdFailure::Ambiguous(_) => {
                self.memory.ambiguous_call = Some(AmbiguousCall::about(change.clone(), sent.max(self.now())));
                Answer::Wait { reason: Reason::MembershipInDoubt, again: SOON }
            }
        }
    }

    fn record_transfer(&mut self, to: &MemberName, failure: Option<&EtcdFailure>) {
        let (reason, message) = match failure {
            None => (Reason::LeaderMoved, format!("leadership was transferred to member {to}")),
            Some(EtcdFailure::Ambiguous(_)) => {
                self.memory.transfer_failed(self.now());
                let message = format!(
                    "etcd did not confirm the leadership transfer to member {to}. If this repeats, check that {to} can reach the other members"
                );
                (Reason::LeaderTransferFailed, message)
            }
            Some(_) => return,
        };
        self.args.context.writes.publish_event(&self.args.key, reason, Some(to), message);
    }

    fn share_list(&self, list: ObservedList) {
        if self.args.shared.with(|memory| memory.listed(list)) {
            self.args.supervisor.wake();
        }
    }

    fn record_list_error(&self, why: Option<String>) {
        if self.args.shared.with(|memory| memory.set_list_failure(why)) {
            self.args.supervisor.wake();
        }
    }

    fn answer(&mut self, requester: &Uid, answer: Answer) {
        if let Some(request) = self.requests.remove(requester) {
            let took = self.now().since(request.sent_at);
            self.args.context.metrics.answered(&request.change, &answer, took);
            (request.reply)(request.change, answer);
        }
    }

    fn answer_all(&mut self, answer: &Answer) {
        let requesters: Vec<Uid> = self.requests.keys().cloned().collect();
        for requester in requesters {
            self.answer(&requester, answer.clone());
        }
    }

    fn publish_change_event(&self, requester: &Uid, change: &Change, answer: &Answer) {
        let (Answer::Done, Some(request)) = (answer, self.requests.get(requester)) else { return };
        let name = &request.name;
        let (reason, note) = match change {
            Change::Add { .. } => (Reason::LearnerAdded, format!("member {name} was added as a learner")),
            Change::Promote { .. } => (Reason::MemberPromoted, format!("member {name} is now a voter")),
            Change::Update { peer_url } => {
                (Reason::PeerUrlsChanged, format!("etcd lists member {name} at {peer_url}"))
            }
            Change::Remove { .. } => (Reason::MemberRemoved, format!("member {name} was removed from etcd")),
            Change::Restart { .. } | Change::MoveLeader { .. } | Change::Defragment { .. } => return,
        };
        self.args.context.writes.publish_event(&self.args.key, reason, Some(name), note);
    }
}

/// Maps etcd's definite refusals to reasons to wait. If the change is already applied, the next member list shows that.
fn refused(refusal: &Refusal) -> Answer {
    let wait = |reason, again| Answer::Wait { reason, again };
    match refusal {
        Refusal::UnhealthyCluster | Refusal::NotEnoughStarted => wait(Reason::UnhealthyCluster, SOON),
        Refusal::LearnerNotReady => wait(Reason::AwaitingLearnerSync, SOON),
        Refusal::TooManyLearners => wait(Reason::LearnerPresent, Duration::from_secs(1)),
        Refusal::NotLearner | Refusal::PeerUrlExists | Refusal::MemberIdExists | Refusal::MemberNotFound => {
            wait(Reason::InProgress, SOON)
        }
        Refusal::LearnerAsked | Refusal::BadLeaderTransferee | Refusal::NotLeader => {
            wait(Reason::AwaitingQuorum, Duration::from_secs(1))
        }
        Refusal::NoSpace | Refusal::Corrupt | Refusal::Other(_) => {
            wait(Reason::UnhealthyCluster, Duration::from_secs(5))
        }
    }
}

/// Database size in bytes of the member at this peer URL.
fn size(list: &MemberList, peer_url: &PeerUrl, probes: &BTreeMap<MemberId, Probe>) -> u64 {
    let status = list.at(peer_url).and_then(|m| probes.get(&m.id)?.status());
    status.map_or(0, |status| status.db_size)
}

/// The serving voters, highest applied index first, for calls that any voter accepts.
fn voters(by_id: &HashMap<MemberId, Endpoint>, probes: &BTreeMap<MemberId, Probe>) -> Vec<Endpoint> {
    let mut serving: Vec<(&MemberId, u64)> = probes
        .iter()
        .filter(|(_, probe)| probe.serves())
        .map(|(id, probe)| (id, probe.status().map_or(0, |s| s.applied_index)))
        .collect();
    serving.sort_by_key(|(id, applied)| (Reverse(*applied), **id));
    serving.into_iter().filter_map(|(id, _)| by_id.get(id).cloned()).collect()
}
