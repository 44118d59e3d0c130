//! Drives the guard's state machine. Listing, probing, judging and calling are steps of their own, so the world may change in
//! between.

use std::collections::BTreeMap;

use etcd_operator_core::{
    etcd::{EtcdFailure, MemberList, Probe, Refusal},
    guard::{self, Answer, Call, Change, Command, Event, Evidence, Request, Verdict},
    ids::{MemberId, Uid},
    observed::Endpoint,
    time::{Time, timeouts},
};

use super::{
    actors::Operator,
    kube::{M, name_of, url_of},
    messages::Report,
    mutants::{self, Mutant},
    properties::Truth,
    story,
    world::{Fate, Reply, World},
};

/// Requesters that are no member: the supervisor, and one that nobody expects.
pub(crate) const SUPERVISOR: M = M::MAX;
const STRAY: M = M::MAX - 1;

#[derive(Clone, Debug)]
pub(crate) struct Guard {
    pub(crate) machine: guard::Guard<M>,
    pending: Option<Pending>,
    /// What this reconcile has read, for the properties.
    read: Option<Read>,
    /// The list of the reconcile before.
    last_list: Option<MemberList>,
}

/// The next step of a reconcile.
#[derive(Clone, Debug)]
enum Pending {
    Probe(BTreeMap<MemberId, Endpoint>, Time),
    Judge(BTreeMap<MemberId, Probe>),
    Call(Change, Call, Vec<Endpoint>),
}

#[derive(Clone, Debug)]
struct Read {
    at: Time,
    list: MemberList,
    instance: usize,
    truth: Truth,
}

impl Guard {
    /// A guard starts in doubt about what a previous operator process sent, unless the cluster had no recorded
    /// ID: without one no guard makes a call.
    pub(crate) fn start(w: &World, fresh: bool) -> Self {
        let machine = guard::Guard::new(w.now, fresh || w.mutant == Some(Mutant::PreviousProcessIgnored));
        Guard { machine, pending: None, read: None, last_list: None }
    }

    pub(crate) fn ask(&mut self, reply: M, requester: Uid, about: M, change: Change, sent_at: Time) {
        self.machine.request(Request { requester, name: name_of(about), change, sent_at, reply });
    }

    /// A question that no member of ours would ask. The guard must be right whoever asks.
    pub(crate) fn stray_question(&mut self, w: &mut World) {
        let members: Vec<(M, Option<MemberId>)> =
            w.server.members.iter().map(|o| (o.m, o.view.recorded.member_id)).collect();
        let Some((m, id)) = w.chance.pick(&members) else { return };
        let peer_url = w.server.member(m).map_or_else(|| url_of(m), |o| o.view.peer_url.clone());
        let only = w.main_instance().is_some_and(|i| w.etcd.instances[i].voters().count() == 1);
        let pod = w.server.pod(m).map(|pod| pod.view.uid.clone());
        let change = match (w.chance.below(4), pod) {
            (3, Some(pod_uid)) => Change::Restart { peer_url, pod_uid },
            (0, _) => Change::Promote { peer_url },
            (1, _) if only => Change::Remove { peer_url, id },
            _ => Change::Remove { peer_url, id: Some(MemberId(4_242)) },
        };
        self.ask(STRAY, Uid::from("stray"), m, change, w.now);
    }

    /// Whether the next step is the call itself, for a crash at that moment.
    pub(crate) fn about_to_call(&self) -> bool {
        matches!(self.pending, Some(Pending::Call(..)))
    }

    /// A linearizable list through any member that serves.
    fn list(&mut self, w: &mut World, members: &[Endpoint]) -> Result<MemberList, EtcdFailure> {
        // What a returning quorum finds in its log is committed before it serves a linearizable read.
        w.land_due();
        let serving = members.iter().find_map(|endpoint| {
            let p = w.answers_at(endpoint.address.ip())?;
            (w.etcd.serves(p) && !w.is_other_side_of_restore(p, endpoint.expected.cluster_id))
                .then_some(p.instance)
        });
        let instance = serving.ok_or_else(|| EtcdFailure::Ambiguous(String::new()))?;
        let mut list = w.etcd.instances[instance].list();
        if w.mutant == Some(Mutant::StaleList) {
            list = self.last_list.replace(list.clone()).unwrap_or(list);
        }
        let truth = Truth { version: w.etcd.instances[instance].version, ..Truth::default() };
        self.read = Some(Read { at: w.now, list: list.clone(), instance, truth });
        Ok(list)
    }

    fn probe(&mut self, w: &World, targets: &BTreeMap<MemberId, Endpoint>) -> BTreeMap<MemberId, Probe> {
        let Read { list, instance, truth, .. } = self.read.as_mut().expect("the list comes first");
        if truth.probed == Time(0) {
            (truth.healthy, truth.leader) = (w.truly_healthy(*instance), w.etcd.instances[*instance].leader);
            (truth.probed, truth.nospace) = (w.now, w.has_alarm());
        } else {
            truth.second = Some((w.now, w.truly_healthy(*instance)));
        }
        let probe = |(id, target): (&MemberId, &Endpoint)| {
            let mut probe = w.probe_at(target);
            if let (Some(Mutant::AnyoneAnswers), Probe::Answered { status, .. }) = (w.mutant, &mut probe) {
                (status.member_id, status.cluster_id) = (*id, list.cluster_id);
            }
            (*id, probe)
        };
        targets.iter().map(probe).collect()
    }

    /// Sends the call, unless the process was suspended for so long that its Lease has ended.
    fn send(&self, w: &mut World, change: &Change, call: &Call, fate: Fate) -> Reply {
        let read = self.read.as_ref().expect("the list comes first");
        if w.now.since(read.at) > timeouts::GUARD_RECONCILE {
            return Reply::Unreachable;
        }
        w.check_allowed(change, call, &read.list, read.instance, &read.truth);
        w.coverage.hit("call", call_name(call));
        w.send_with(change, call, read.instance, fate)
    }

    fn judged(&self, w: &mut World, change: &Change, verdict: &Verdict) {
        w.log(|| format!("guard: {}", story::guard(change, verdict)));
        w.coverage.hit("verdict", verdict_name(verdict));
        let Read { list, truth, .. } = self.read.as_ref().expect("the list comes first");
        match (verdict, change) {
            (Verdict::Allow(Call::Defragment(id)), _) => w.check_defrag(list, truth, *id),
            (Verdict::Allow(Call::Restart(id)), Change::Restart { pod_uid, .. }) => {
                w.coverage.hit("call", "Restart");
                w.check_restart(list, truth, *id, pod_uid);
            }
            (Verdict::Wait { reason, .. }, _) => w.coverage.hit("judge waits", reason.as_str()),
            (Verdict::Refuse(reason), _) => w.coverage.hit("judge refuses", reason.as_str()),
            (Verdict::Allow(_) | Verdict::AlreadyDone, _) => {}
        }
    }
}

impl Operator {
    /// One step of the guard. Returns whether it brought news or changed anything.
    pub(crate) fn guard_step(&mut self, w: &mut World) -> bool {
        let Some(mut guard) = self.guard.take() else { return false };
        let moved = match guard.pending.take() {
            None => {
                // The guard handles one message at a time.
                let ended = self.end_defrag(w, &mut guard);
                let event = Event::Reconcile(self.seen());
                self.tell(w, &mut guard, event) || ended
            }
            Some(Pending::Probe(targets, not_before)) => {
                let is_due = w.now >= not_before;
                guard.pending = Some(if is_due {
                    Pending::Judge(guard.probe(w, &targets))
                } else {
                    Pending::Probe(targets, not_before)
                });
                false
            }
            Some(Pending::Judge(probes)) => {
                self.tell(w, &mut guard, Event::Probed { probes, holds_lease: true })
            }
            Some(Pending::Call(change, call, voters)) => {
                let fate = if voters.is_empty() { Fate::NotSent } else { w.fate() };
                let reply = guard.send(w, &change, &call, fate);
                self.call_ended(w, &mut guard, &call, reply)
            }
        };
        self.guard = Some(guard);
        moved
    }

    fn call_ended(&mut self, w: &mut World, guard: &mut Guard, call: &Call, reply: Reply) -> bool {
        let result = match reply {
            Reply::Done(list) => Ok(Some(list).filter(|_| !matches!(call, Call::MoveLeader { .. }))),
            Reply::Ambiguous => Err(EtcdFailure::Ambiguous(String::new())),
            Reply::Unreachable => Err(EtcdFailure::Unreachable(String::new())),
            Reply::Refused(refusal) => {
                w.coverage.hit("etcd refuses", refusal_name(&refusal));
                Err(EtcdFailure::Refused(refusal))
            }
        };
        let (is_done, before) = (result.is_ok(), guard.machine.memory.ambiguous_call.clone());
        self.tell(w, guard, Event::CallEnded(result));
        match w.mutant {
            Some(Mutant::AmbiguityEndsWithSuccess) if is_done => guard.machine.memory.ambiguous_call = None,
            Some(Mutant::AmbiguousCallForgotten) => guard.machine.memory.ambiguous_call = before,
            _ => {}
        }
        is_done
    }

    /// Passes an event to the machine, and carries out its commands. Returns whether they brought news or changed anything.
    fn tell(&mut self, w: &mut World, guard: &mut Guard, event: Event) -> bool {
        let (mutant, now, mut moved) = (w.mutant, w.now, false);
        let judge = |change: &Change, evidence: &Evidence<'_>| mutants::judge(mutant, change, evidence, now);
        for command in guard.machine.on(event, judge, now) {
            match command {
                Command::List(members) => {
                    let list = guard.list(w, &members);
                    moved |= self.tell(w, guard, Event::Listed(list));
                }
                Command::Probe(targets, not_before) => {
                    guard.pending = Some(Pending::Probe(targets, not_before))
                }
                Command::Call(change, call, voters) => {
                    guard.pending = Some(Pending::Call(change, call, voters))
                }
                Command::Defragment(defragmentation) => moved |= self.begin_defrag(w, guard, defragmentation),
                Command::Report(report) => moved |= self.send(w, Report::Guard(report)),
                Command::PublishEvent(..) => {}
                Command::Judged(change, verdict) => guard.judged(w, &change, &verdict),
                Command::Answer(request, answer) => self.answer(w, request, answer),
            }
        }
        moved
    }

    pub(crate) fn answer(&mut self, w: &mut World, request: Request<M>, answer: Answer) {
        if let Answer::Wait { reason, .. } = &answer {
            w.coverage.hit("guard waits", reason.as_str());
        }
        match request.reply {
            STRAY => {}
            SUPERVISOR => self.maintenance.on_answer(request, answer, w.now),
            _ => {
                if let (Change::Restart { pod_uid, .. }, Answer::Done) = (&request.change, &answer) {
                    w.ledger.granted.insert(pod_uid.clone(), w.now);
                }
                self.answer_member(w, &request, &answer);
            }
        }
    }

    /// The operator's process ends while its call is on the way.
    pub(crate) fn send_and_die(self, w: &mut World, fate: Fate) {
        if let Some(guard @ Guard { pending: Some(Pending::Call(change, call, _)), .. }) = &self.guard {
            guard.send(w, change, call, fate);
        }
    }
}

fn call_name(call: &Call) -> &'static str {
    match call {
        Call::Add(_) => "Add",
        Call::Promote(_) => "Promote",
        Call::Update(..) => "Update",
        Call::Remove(_) => "Remove",
        Call::MoveLeader { .. } => "MoveLeader",
        Call::Restart(_) => "Restart",
        Call::Defragment(_) => "Defragment",
    }
}

fn verdict_name(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Allow(_) => "Allow",
        Verdict::AlreadyDone => "AlreadyDone",
        Verdict::Wait { .. } => "Wait",
        Verdict::Refuse(_) => "Refuse",
    }
}

fn refusal_name(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::UnhealthyCluster => "UnhealthyCluster",
        Refusal::NotEnoughStarted => "NotEnoughStarted",
        Refusal::LearnerNotReady => "LearnerNotReady",
        Refusal::NotLearner => "NotLearner",
        Refusal::TooManyLearners => "TooManyLearners",
        Refusal::PeerUrlExists => "PeerUrlExists",
        Refusal::MemberNotFound => "MemberNotFound",
        Refusal::BadLeaderTransferee => "BadLeaderTransferee",
        _ => "other",
    }
}
