//! The simulated guard. A reconcile lists, probes, probes again, judges and calls. Each is a step of its own, so the world
//! may change in between.

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_core::{
    endpoint::{endpoints, listed},
    etcd::{MemberList, Probe},
    guard::{self, AmbiguousCall, Call, Change, GuardMemory, MIN_PROBE_GAP, Verdict, weigh},
    ids::{MemberId, PeerUrl},
    observed::ObservedCluster,
    situation::ObservedList,
    time::timeouts,
    view::Presence,
};

use super::{
    actors::Operator,
    defrags::SUPERVISOR,
    kube::{M, name_of, url_of},
    mutants::{self, Mutant},
    properties::Truth,
    story,
    world::{Reply, World},
};

#[derive(Clone, Debug)]
pub(crate) struct Guard {
    memory: GuardMemory,
    questions: BTreeMap<M, Change>,
    stray: Option<(M, Change)>,
    reconcile: Option<Reconcile>,
    last_list: Option<MemberList>,
}

#[derive(Clone, Debug)]
struct Reconcile {
    question: Option<(M, Change)>,
    stray: bool,
    began: etcd_operator_core::time::Time,
    list: MemberList,
    instance: usize,
    probes: Option<BTreeMap<MemberId, Probe>>,
    second: Option<Probe>,
    truth: Truth,
    call: Option<Call>,
}

impl Guard {
    /// A guard starts in doubt about what a previous operator process sent, unless the cluster had no recorded
    /// ID: without one no guard makes a call.
    pub(crate) fn start(w: &World, fresh: bool) -> Self {
        let memory = GuardMemory::new(w.now, fresh || w.mutant == Some(Mutant::PreviousProcessIgnored));
        Guard { memory, questions: BTreeMap::new(), stray: None, reconcile: None, last_list: None }
    }

    /// At most one pending question for each asker.
    pub(crate) fn ask(&mut self, m: M, change: Change) {
        self.questions.insert(m, change);
    }

    /// Whether this asker's question is yet to be answered.
    pub(crate) fn has_question(&self, m: M) -> bool {
        let judged = self.reconcile.as_ref().and_then(|reconcile| reconcile.question.as_ref());
        self.questions.contains_key(&m) || judged.is_some_and(|(asker, _)| *asker == m)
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
        self.stray = Some((m, change));
    }

    /// Whether the next step is the call itself, for a crash at that moment.
    pub(crate) fn about_to_call(&self) -> bool {
        self.reconcile.as_ref().is_some_and(|t| t.call.is_some())
    }
}

impl Operator {
    fn guard_probe(&self, w: &World, seen: &ObservedCluster, list: &MemberList, id: MemberId) -> Probe {
        let answer = listed(list, id, seen).map(|endpoint| {
            let process = w.answers_at(endpoint.address.ip());
            process.map_or(Probe::Silent { at: w.now }, |p| w.probe(p))
        });
        let at = |url: &PeerUrl| seen.members.iter().find(|m| m.member.peer_url.meets(url));
        let member = list.by_id(id).and_then(|l| l.peer_urls.iter().find_map(at));
        let pod = member.map_or(Presence::Unknown, |m| m.pod.clone());
        match (w.mutant, answer) {
            (Some(Mutant::SilenceIsDeath), Some(probe)) if probe.is_silent() => probe,
            (Some(Mutant::AnyoneAnswers), Some(Probe::Answered { at, mut status, linearizable })) => {
                (status.member_id, status.cluster_id) = (id, list.cluster_id);
                Probe::Answered { at, status, linearizable }
            }
            (_, answer) => weigh(id, answer, &pod, w.now),
        }
    }

    /// One step of the guard. Returns whether it brought news or changed anything.
    pub(crate) fn guard_step(&mut self, w: &mut World) -> bool {
        let Some(mut guard) = self.guard.take() else { return false };
        // The guard handles one message at a time.
        let ended = guard.reconcile.is_none() && self.end_defrag(w, &mut guard.memory);
        let moved = self.guard_reconcile(w, &mut guard) || ended;
        self.guard = Some(guard);
        moved
    }

    fn guard_reconcile(&mut self, w: &mut World, guard: &mut Guard) -> bool {
        let Some(mut reconcile) = guard.reconcile.take() else { return self.begin_reconcile(w, guard) };
        let seen = self.seen();
        let Some((asker, change)) = reconcile.question.clone() else { return false };
        if w.now.since(reconcile.began) > timeouts::GUARD_RECONCILE {
            w.coverage.hit("turn", "out of time");
            return false;
        }
        let Some(probes) = &reconcile.probes else {
            let all = reconcile
                .list
                .members
                .iter()
                .map(|l| (l.id, self.guard_probe(w, &seen, &reconcile.list, l.id)));
            reconcile.probes = Some(all.collect());
            reconcile.truth.healthy = w.truly_healthy(reconcile.instance);
            (reconcile.truth.probed, reconcile.truth.nospace) = (w.now, w.has_alarm());
            reconcile.truth.leader = w.etcd.instances[reconcile.instance].leader;
            guard.reconcile = Some(reconcile);
            return false;
        };
        if let (Change::Promote { peer_url }, None) = (&change, &reconcile.second)
            && let Some(l) = reconcile.list.at(peer_url)
            && matches!(probes.get(&l.id), Some(Probe::Answered { .. }))
        {
            if w.now.since(reconcile.truth.probed) < MIN_PROBE_GAP {
                guard.reconcile = Some(reconcile);
                return false;
            }
            let id = l.id;
            reconcile.second = Some(self.guard_probe(w, &seen, &reconcile.list, id));
            reconcile.truth.second = Some((w.now, w.truly_healthy(reconcile.instance)));
            guard.reconcile = Some(reconcile);
            return false;
        }
        if let Some(call) = &reconcile.call {
            w.check_allowed(&change, call, &reconcile.list, reconcile.instance, &reconcile.truth);
            w.coverage.hit("call", call_name(call));
            let reply = w.send(&change, call, reconcile.instance);
            let done = matches!(reply, Reply::Done(_));
            // Once leadership has moved the change itself is judged anew.
            let moves = matches!(call, Call::MoveLeader { .. });
            if moves {
                guard.memory.transfers_for(&change, w.now);
            }
            self.call_ended(w, guard, Some(asker).filter(|_| !reconcile.stray && !moves), &change, reply);
            return done;
        }
        let stale = guard.last_list.replace(reconcile.list.clone());
        let list = match (w.mutant, stale) {
            (Some(Mutant::StaleList), Some(stale)) => stale,
            _ => reconcile.list.clone(),
        };
        let probed = guard::Observation {
            began: reconcile.began,
            list: &list,
            probes,
            second_probe: reconcile.second.as_ref(),
        };
        guard.memory.unschedulable = self.memory.unschedulable();
        let mut evidence = guard.memory.evidence(&change, &probed, &seen);
        if w.mutant == Some(Mutant::ClockOfTheCall) {
            evidence.now = w.now;
        }
        let verdict = mutants::judge(w.mutant, &change, &evidence);
        w.log(|| format!("guard: {}", story::guard(&change, &verdict)));
        w.coverage.hit("verdict", verdict_name(&verdict));
        if asker == SUPERVISOR {
            self.maintenance.judged(&verdict, w.now);
        }
        match verdict {
            Verdict::Allow(Call::Defragment(id)) => {
                w.check_defrag(&list, &reconcile.truth, id);
                return self.begin_defrag(w, &mut guard.memory, &list, id);
            }
            Verdict::Allow(Call::Restart(id)) => {
                w.coverage.hit("call", "Restart");
                let Change::Restart { pod_uid, .. } = &change else { return false };
                w.check_restart(&list, &reconcile.truth, id, pod_uid);
                if reconcile.stray {
                    return false;
                }
                w.ledger.granted.insert(pod_uid.clone(), w.now);
                if w.mutant != Some(Mutant::GrantLost) {
                    guard.memory.grant(id, pod_uid.clone(), w.now);
                }
                self.done(w, asker, &change);
            }
            Verdict::Allow(call) => {
                reconcile.call = Some(call);
                reconcile.list = list;
                guard.reconcile = Some(reconcile);
            }
            Verdict::AlreadyDone if reconcile.stray => {}
            Verdict::AlreadyDone => self.done(w, asker, &change),
            Verdict::Wait { reason, .. } => w.coverage.hit("judge waits", reason.as_str()),
            Verdict::Refuse(reason) => w.coverage.hit("judge refuses", reason.as_str()),
        }
        false
    }

    /// A linearizable list through any member that serves. It is published before any answer.
    fn begin_reconcile(&mut self, w: &mut World, guard: &mut Guard) -> bool {
        let seen = self.seen();
        if guard.memory.waits_for_previous_restart(&seen, w.now) {
            guard.questions.clear();
            guard.stray = None;
        }
        // What a returning quorum finds in its log is committed before it serves a linearizable read.
        w.land_due();
        let askers: Vec<M> = guard.questions.keys().copied().collect();
        let stray = guard.stray.take();
        let is_stray = stray.is_some();
        let question =
            stray.or_else(|| w.chance.pick(&askers).and_then(|m| Some((m, guard.questions.remove(&m)?))));
        let serving = endpoints(&seen).iter().find_map(|endpoint| {
            let p = w.answers_at(endpoint.address.ip())?;
            (w.etcd.serves(p) && !w.is_other_side_of_restore(p, endpoint.expected.cluster_id))
                .then_some(p.instance)
        });
        let Some(instance) = serving else {
            return self.memory.listed(ObservedList::Unknown { since: w.now });
        };
        let list = w.etcd.instances[instance].list();
        let news = self.memory.listed(ObservedList::Known { at: w.now, list: list.clone() });
        let truth = Truth { version: w.etcd.instances[instance].version, ..Truth::default() };
        if question.is_none() {
            return news;
        }
        let (probes, second, call) = (None, None, None);
        guard.reconcile = Some(Reconcile {
            question,
            stray: is_stray,
            began: w.now,
            list,
            instance,
            probes,
            second,
            truth,
            call,
        });
        news
    }

    fn done(&mut self, w: &World, asker: M, change: &Change) {
        let seen: Arc<ObservedCluster> = self.seen();
        if let Some(member) = seen.members.iter().find(|s| s.member.name == name_of(asker)) {
            self.memory.answered(&member.member.uid, change, w.now);
        }
    }

    fn call_ended(
        &mut self,
        w: &mut World,
        guard: &mut Guard,
        asker: Option<M>,
        change: &Change,
        reply: Reply,
    ) {
        match reply {
            Reply::Done(list) => {
                // An earlier sending of the same change may still land, so its doubt stays.
                if w.mutant == Some(Mutant::AmbiguityEndsWithSuccess) {
                    guard.memory.ambiguous_call = None;
                }
                self.memory.listed(ObservedList::Known { at: w.now, list });
                if let Some(asker) = asker {
                    self.done(w, asker, change);
                }
            }
            Reply::Ambiguous if w.mutant == Some(Mutant::DoubtForgotten) => {}
            Reply::Ambiguous => {
                guard.memory.ambiguous_call = Some(AmbiguousCall::about(change.clone(), w.now))
            }
            Reply::Refused(refusal) => w.coverage.hit("etcd refuses", refusal_name(&refusal)),
            Reply::Unreachable => {}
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

fn refusal_name(refusal: &etcd_operator_core::etcd::Refusal) -> &'static str {
    use etcd_operator_core::etcd::Refusal;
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

impl Operator {
    /// The operator's process ends while its call is on the way.
    pub(crate) fn send_and_die(mut self, w: &mut World, fate: super::world::Fate) {
        let Some(reconcile) = self.guard.take().and_then(|g| g.reconcile) else { return };
        let in_time = w.now.since(reconcile.began) <= timeouts::GUARD_RECONCILE;
        if let (Some((_, change)), Some(call), true) = (&reconcile.question, &reconcile.call, in_time) {
            w.check_allowed(change, call, &reconcile.list, reconcile.instance, &reconcile.truth);
            w.send_with(change, call, reconcile.instance, fate);
        }
    }
}
