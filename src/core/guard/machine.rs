//! The QuorumGuard as a state machine without I/O.
//!
//! A reconcile reads the member list linearizably, probes every listed member, judges the requests in order and makes at most one
//! call. Its driver carries out each [`Command`] in turn. The last one may await an [`Event`], and the reconcile is over once none
//! does.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{
    AmbiguousCall, Answer, Call, Change, Evidence, GuardMemory, GuardReport, MIN_PROBE_GAP, MemberOutcome,
    Observation, Request, Verdict,
    calls::Calls,
    judge::{SOON, raises_quorum},
    rank,
    request::wait,
    weigh,
};
use crate::{
    endpoint::{endpoints, listed},
    etcd::{EtcdFailure, MemberList, Probe, Refusal},
    ids::{MemberId, MemberName},
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    situation::ObservedList,
    time::{Time, timeouts},
    view::Presence,
};

const LATER: Duration = Duration::from_secs(1);

/// What the driver tells the guard.
#[derive(Debug, Clone)]
pub enum Event {
    /// A reconcile begins, with the cluster's cached objects.
    Reconcile(Arc<ObservedCluster>),
    /// The result of [`Command::List`].
    Listed(Result<MemberList, EtcdFailure>),
    /// The result of [`Command::Probe`].
    Probed {
        /// One probe for each target.
        probes: BTreeMap<MemberId, Probe>,
        /// Whether the Lease outlasts a call that begins now. Otherwise the call could overlap one of the next owner.
        holds_lease: bool,
    },
    /// The result of [`Command::Call`]: the list in etcd's response, or none after a leadership transfer.
    CallEnded(Result<Option<MemberList>, EtcdFailure>),
}

/// What the guard tells its driver.
#[derive(Debug, Clone)]
pub enum Command<R> {
    /// Read the member list linearizably from one of these. Awaits [`Event::Listed`].
    List(Vec<Endpoint>),
    /// Probe these members concurrently, not before this time. Awaits [`Event::Probed`].
    Probe(BTreeMap<MemberId, Endpoint>, Time),
    /// Send this call for this change to the first of these that can be reached. Awaits [`Event::CallEnded`].
    Call(Change, Call, Vec<Endpoint>),
    /// Start this in the background, and return it to [`Guard::defragmented`]. No other change is allowed until then.
    Defragment(Defragmentation<R>),
    /// Send this to the supervisor.
    Report(GuardReport),
    /// Publish a Kubernetes Event about this member.
    PublishEvent(Reason, MemberName, String),
    /// Count this verdict.
    Judged(Change, Verdict),
    /// Send this answer.
    Answer(Request<R>, Answer),
}

/// A defragmentation that the guard has allowed.
#[derive(Debug, Clone)]
pub struct Defragmentation<R> {
    /// The member.
    pub target: Endpoint,
    /// The size of its database in bytes.
    pub before: u64,
    request: Request<R>,
}

/// The guard of one cluster. `R` is the way back to a requester.
#[derive(Debug, Clone)]
pub struct Guard<R> {
    /// What blocks or delays the next change.
    pub memory: GuardMemory,
    calls: Calls,
    /// The requests for the next reconcile.
    requests: Vec<Request<R>>,
    reconcile: Option<Box<Reconcile<R>>>,
}

/// A reconcile that awaits an event.
#[derive(Debug, Clone)]
struct Reconcile<R> {
    began: Time,
    cached: Arc<ObservedCluster>,
    /// The requests without an answer. After the probes, the first is the one that is being judged.
    requests: VecDeque<Request<R>>,
    list: Option<MemberList>,
    probes: Option<BTreeMap<MemberId, Probe>>,
    call: Option<Call>,
    commands: Vec<Command<R>>,
}

impl<R> Guard<R> {
    /// A guard that starts now. See [`GuardMemory::new`].
    pub fn new(now: Time, fresh: bool) -> Self {
        let memory = GuardMemory::new(now, fresh);
        Self { memory, calls: Calls::default(), requests: Vec::new(), reconcile: None }
    }

    /// Queues a request for the next reconcile. It replaces the requester's previous one.
    pub fn request(&mut self, request: Request<R>) {
        self.requests.retain(|queued| queued.requester != request.requester);
        self.requests.push(request);
    }

    /// Whether a request waits for the next reconcile.
    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Takes the next step of a reconcile. `judge` is [`super::judge`], unless a test plants a fault in it.
    pub fn on(
        &mut self,
        event: Event,
        judge: impl Fn(&Change, &Evidence<'_>) -> Verdict,
        now: Time,
    ) -> Vec<Command<R>> {
        if let Event::Reconcile(cached) = &event {
            let requests = std::mem::take(&mut self.requests);
            self.reconcile = Some(Box::new(Reconcile::new(cached.clone(), requests, now)));
        }
        let Some(mut r) = self.reconcile.take() else { return Vec::new() };
        match event {
            Event::Reconcile(_) => r.list(),
            Event::Listed(result) => self.on_listed(&mut r, result, now),
            Event::Probed { probes, holds_lease } => self.on_probed(&mut r, probes, holds_lease, judge, now),
            Event::CallEnded(result) => self.on_call_ended(&mut r, result, now),
        }
        let commands = std::mem::take(&mut r.commands);
        if matches!(commands.last(), Some(Command::List(_) | Command::Probe(..) | Command::Call(..))) {
            self.reconcile = Some(r);
        } else {
            // The member list may have changed, so the next reconcile judges the remaining requests.
            r.requests.retain(|left| self.requests.iter().all(|newer| newer.requester != left.requester));
            self.requests.extend(r.requests);
        }
        commands
    }

    fn on_listed(&self, r: &mut Reconcile<R>, result: Result<MemberList, EtcdFailure>, now: Time) {
        let list = match result {
            Ok(list) => list,
            Err(failure) => {
                r.commands.push(Command::Report(GuardReport::List(ObservedList::Unknown { since: r.began })));
                if let EtcdFailure::Refused(Refusal::Other(message)) = failure {
                    r.commands.push(Command::Report(GuardReport::ListError(Some(message))));
                }
                return r.answer_all(&wait(Reason::AwaitingQuorum, LATER));
            }
        };
        r.commands.push(Command::Report(GuardReport::List(ObservedList::Known {
            at: r.began,
            list: list.clone(),
        })));
        r.commands.push(Command::Report(GuardReport::ListError(None)));
        if self.memory.waits_for_previous_restart(&r.cached, r.began) {
            r.answer_all(&wait(Reason::MembershipInDoubt, SOON));
        }
        if !r.requests.is_empty() {
            let targets = list.members.iter().filter_map(|m| Some((m.id, listed(&list, m.id, &r.cached)?)));
            r.commands.push(Command::Probe(targets.collect(), now));
        }
        r.list = Some(list);
    }

    fn on_probed(
        &mut self,
        r: &mut Reconcile<R>,
        answers: BTreeMap<MemberId, Probe>,
        holds_lease: bool,
        judge: impl Fn(&Change, &Evidence<'_>) -> Verdict,
        now: Time,
    ) {
        // The process was suspended, and the list is too old.
        if now.since(r.began) > timeouts::GUARD_RECONCILE {
            return;
        }
        let mut second_probe = r.record_probes(answers, now);
        while let (Some(list), Some(probes), Some(request)) = (&r.list, &r.probes, r.requests.front()) {
            let (change, second_probe) = (request.change.clone(), second_probe.take());
            if let Some(probe) = r.second_probe(&change).filter(|_| second_probe.is_none()) {
                return r.commands.push(probe);
            }
            let etcd = Observation { began: r.began, list, probes, second_probe: second_probe.as_ref() };
            let verdict = judge(&change, &self.memory.evidence(&change, &etcd, &r.cached));
            r.commands.push(Command::Judged(change.clone(), verdict.clone()));
            let answer = match verdict {
                Verdict::Allow(call) => return self.begin(r, change, call, holds_lease, now),
                Verdict::AlreadyDone if matches!(change, Change::Defragment { .. }) => {
                    Answer::Defragmented(MemberOutcome::Skipped { size: r.size(&change) })
                }
                Verdict::AlreadyDone => Answer::Done,
                Verdict::Wait { reason, again } => Answer::Wait { reason, again },
                Verdict::Refuse(reason) => Answer::Refused(reason),
            };
            r.answer(answer);
        }
    }

    /// Carries out the one change that this reconcile allows.
    fn begin(&mut self, r: &mut Reconcile<R>, change: Change, call: Call, holds_lease: bool, now: Time) {
        if let (Call::Restart(id), Change::Restart { pod_uid, .. }) = (&call, &change) {
            self.memory.grant(*id, pod_uid.clone(), now);
            return r.answer(Answer::Done);
        }
        let Some(probes) = r.probes.as_ref().filter(|_| holds_lease) else {
            return r.answer(wait(Reason::NotOwner, LATER));
        };
        let mut recipients = self.calls.recipients(&call, probes, |id| r.endpoint(id));
        if !matches!(call, Call::Defragment(_)) {
            r.call = Some(call.clone());
            return r.commands.push(Command::Call(change, call, recipients));
        }
        // It only has to arrive while we hold the Lease. The next owner finds a member that does not serve, and waits for it.
        let Some(target) = recipients.pop() else { return r.answer(wait(Reason::VoterNotServing, LATER)) };
        let before = r.size(&change);
        self.memory.defragments(change, now);
        let member = r.cached.members.iter().find(|m| m.member.name == target.member);
        r.commands.push(Command::Report(GuardReport::Defragmenting(member.map(|m| m.member.uid.clone()))));
        let start = |request| Command::Defragment(Defragmentation { target, before, request });
        r.commands.extend(r.requests.pop_front().map(start));
    }

    fn on_call_ended(
        &mut self,
        r: &mut Reconcile<R>,
        result: Result<Option<MemberList>, EtcdFailure>,
        now: Time,
    ) {
        let (Some(call), Some(probes), Some(request)) = (&r.call, &r.probes, r.requests.front()) else {
            return;
        };
        let answer = self.calls.ended(call, &result, probes, now);
        let is_ambiguous = matches!(result, Err(EtcdFailure::Ambiguous(_)));
        // A success leaves an ambiguous call recorded: an earlier attempt at the same change may still be applied, and could then
        // undo a later change.
        if is_ambiguous {
            self.memory.ambiguous_call = Some(AmbiguousCall::about(request.change.clone(), now));
        }
        let mut event = result.is_ok().then(|| change_event(request)).flatten();
        if let Call::MoveLeader { to, .. } = call {
            self.memory.transfers_for(&request.change, now);
            if is_ambiguous {
                self.memory.transfer_failed(now);
            }
            event = r.endpoint(*to).and_then(|to| transfer_event(to.member, result.as_ref().err()));
        }
        // The list in the response is as good as a linearizable read, because etcd applied the change first.
        if let Ok(Some(list)) = result {
            r.commands.push(Command::Report(GuardReport::List(ObservedList::Known { at: now, list })));
        }
        r.commands.extend(event);
        r.answer(answer);
    }

    /// Ends a defragmentation. `probe` was taken after it. Returns the request and its answer.
    pub fn defragmented(
        &mut self,
        Defragmentation { before, request, .. }: Defragmentation<R>,
        result: Result<(), EtcdFailure>,
        probe: &Probe,
        now: Time,
    ) -> (Request<R>, Answer) {
        let after = probe.status().map(|status| status.db_size);
        let answer = match result {
            Ok(()) => Answer::Defragmented(MemberOutcome::Defragmented { before, after }),
            // Nothing was sent.
            Err(EtcdFailure::Unreachable(_)) => wait(Reason::VoterNotServing, LATER),
            Err(failure) => Answer::Defragmented(MemberOutcome::Failed { before, why: failure.to_string() }),
        };
        self.memory.defragmented(matches!(answer, Answer::Defragmented(MemberOutcome::Failed { .. })), now);
        (request, answer)
    }
}

impl<R> Reconcile<R> {
    fn new(cached: Arc<ObservedCluster>, mut requests: Vec<Request<R>>, now: Time) -> Self {
        // Their requesters have given up on the older ones, and send them again.
        requests.retain(|request| now.since(request.sent_at) < timeouts::GUARD_REQUEST);
        requests.sort_by(|one, other| one.requester.cmp(&other.requester));
        let requests = requests.into();
        Self { began: now, cached, requests, list: None, probes: None, call: None, commands: Vec::new() }
    }

    fn list(&mut self) {
        match self.cached.cluster.present().map(|cluster| cluster.recorded.cluster_id) {
            None => self.answer_all(&wait(Reason::NotKnownYet, SOON)),
            Some(None) => self.answer_all(&wait(Reason::NotFormed, SOON)),
            Some(Some(_)) => self.commands.push(Command::List(endpoints(&self.cached))),
        }
    }

    /// Records the probes of all members, and orders the requests by them. Any later probe is a learner's second, and is returned.
    fn record_probes(&mut self, mut answers: BTreeMap<MemberId, Probe>, now: Time) -> Option<Probe> {
        if self.probes.is_some() {
            return Some(answers.pop_first().map_or(Probe::Unknown { since: now }, |(_, probe)| probe));
        }
        let list = self.list.as_ref()?;
        let probes = list.members.iter().map(|listed| {
            let pod = self.cached.members.iter().find(|m| listed.is_at(&m.member.peer_url)).map(|m| &m.pod);
            (listed.id, weigh(listed.id, answers.remove(&listed.id), pod.unwrap_or(&Presence::Unknown), now))
        });
        let probes = self.probes.insert(probes.collect());
        self.requests
            .make_contiguous()
            .sort_by_key(|request| (rank(&request.change, probes, list), request.sent_at));
        None
    }

    /// A learner that has answered is probed again before a promotion that raises the quorum.
    fn second_probe(&self, change: &Change) -> Option<Command<R>> {
        let Change::Promote { peer_url } = change else { return None };
        let id =
            self.list.as_ref().filter(|list| raises_quorum(list))?.at(peer_url).filter(|m| m.is_learner)?.id;
        let Probe::Answered { at, .. } = self.probes.as_ref()?.get(&id)? else { return None };
        Some(Command::Probe([(id, self.endpoint(id)?)].into(), *at + MIN_PROBE_GAP))
    }

    fn endpoint(&self, id: MemberId) -> Option<Endpoint> {
        listed(self.list.as_ref()?, id, &self.cached)
    }

    /// The database size in bytes of the member that this change is about.
    fn size(&self, change: &Change) -> u64 {
        let status = || self.probes.as_ref()?.get(&self.list.as_ref()?.at(change.peer_url())?.id)?.status();
        status().map_or(0, |status| status.db_size)
    }

    /// Answers the first request.
    fn answer(&mut self, answer: Answer) {
        self.commands.extend(self.requests.pop_front().map(|request| Command::Answer(request, answer)));
    }

    fn answer_all(&mut self, answer: &Answer) {
        self.commands.extend(self.requests.drain(..).map(|request| Command::Answer(request, answer.clone())));
    }
}

fn change_event<R>(Request { name, change, .. }: &Request<R>) -> Option<Command<R>> {
    let (reason, message) = match change {
        Change::Add { .. } => (Reason::LearnerAdded, format!("member {name} was added as a learner")),
        Change::Promote { .. } => (Reason::MemberPromoted, format!("member {name} is now a voter")),
        Change::Update { peer_url } => {
            (Reason::PeerUrlsChanged, format!("etcd lists member {name} at {peer_url}"))
        }
        Change::Remove { .. } => (Reason::MemberRemoved, format!("member {name} was removed from etcd")),
        Change::Restart { .. } | Change::MoveLeader { .. } | Change::Defragment { .. } => return None,
    };
    Some(Command::PublishEvent(reason, name.clone(), message))
}

fn transfer_event<R>(to: MemberName, failure: Option<&EtcdFailure>) -> Option<Command<R>> {
    let (reason, message) = match failure {
        None => (Reason::LeaderMoved, format!("leadership was transferred to member {to}")),
        Some(EtcdFailure::Ambiguous(_)) => (
            Reason::LeaderTransferFailed,
            format!(
                "etcd did not confirm the leadership transfer to member {to}. If this repeats, check that {to} can reach the other members"
            ),
        ),
        Some(_) => return None,
    };
    Some(Command::PublishEvent(reason, to, message))
}
