//! Drives the reconcilers of the supervisor and the member actors. The cache lags, each call is a step of its own, and a crash
//! loses all memory.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use etcd_operator_core::{
    action::{Basis, ClusterAction, ClusterDecision, MemberAction, MemberDecision, Part},
    api::{ActionResult, ApiFailure, Outcome},
    endpoint::endpoint,
    guard::{Answer, Request},
    ids::Uid,
    links::IDLE_INTERVAL,
    memory::ClusterMemory,
    observed::ObservedCluster,
    reconcile::{ClusterReconciler, Command, MemberCommand, MemberFeed, MemberInput, MemberReconciler},
    situation::{ClusterSituation, MemberSituation, RemovalCheck},
    spec::Blueprint,
    status::Report,
    time::Time,
    topics::rollout::log_padding::BATCH,
};

use super::{
    cache::{Cache, catch_up},
    calls::ApiCall,
    conditions,
    defrags::Maintenance,
    guard::Guard,
    kube::{M, Server, member_of, name_of},
    load::LARGEST_VOLUME,
    messages::{self, ToMember},
    mutants::{self, Mutant},
    restores::is_staged,
    story,
    world::World,
};

/// An actor's call that has not reached the API server yet.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "each actor has one")]
enum Pending {
    Read(Basis),
    Write(ApiCall),
}

/// A write, or the result of an action that needs none.
type Effect = Result<ApiCall, ActionResult>;

const OUTDATED: ActionResult = Ok(Outcome::Outdated);

#[derive(Clone, Debug)]
pub(crate) struct MemberActor {
    pub(crate) uid: Uid,
    pub(crate) mailbox: VecDeque<ToMember>,
    /// The supervisor's end.
    pub(crate) feed: MemberFeed,
    /// The number of signals in its last input.
    signals: u64,
    reconciler: MemberReconciler,
    pending: Option<Pending>,
    /// When that call ends, if it is a slow create of a Pod.
    slow_until: Option<Time>,
    /// Whether the last decision waited for the metrics, and when they were last read.
    awaited: bool,
    read: Time,
}

/// One life of the operator.
#[derive(Clone, Debug)]
pub(crate) struct Operator {
    pub(crate) cache: Cache,
    pub(crate) memory: ClusterMemory,
    pub(crate) guard: Option<Guard>,
    pub(crate) maintenance: Maintenance,
    reconciler: ClusterReconciler,
    pending: Option<Pending>,
    pub(crate) actors: BTreeMap<M, MemberActor>,
    /// The messages to the supervisor.
    pub(crate) mailbox: VecDeque<messages::Report>,
    /// What the stores show, until they show something else.
    seen: Option<Arc<ObservedCluster>>,
}

fn digest(report: &Report) -> u64 {
    let mut hasher = DefaultHasher::new();
    report.ready_members.hash(&mut hasher);
    report.broken_members.hash(&mut hasher);
    let three = [&report.available, &report.progressing, &report.degraded];
    for c in three.into_iter().chain(&report.spec_warnings).chain(&report.disruptions) {
        (c.status, c.reason, &c.message).hash(&mut hasher);
    }
    hasher.finish().max(1)
}

impl Operator {
    pub(crate) fn new(now: Time, lost_node_after: Option<Duration>) -> Self {
        Operator {
            cache: Cache::default(),
            memory: ClusterMemory::new(now, lost_node_after),
            guard: None,
            maintenance: Maintenance::default(),
            reconciler: ClusterReconciler::default(),
            pending: None,
            actors: BTreeMap::new(),
            mailbox: VecDeque::new(),
            seen: None,
        }
    }

    pub(crate) fn seen(&mut self) -> Arc<ObservedCluster> {
        self.seen.get_or_insert_with(|| Arc::new(self.cache.seen())).clone()
    }

    /// One kind's watch catches up.
    pub(crate) fn sync(&mut self, w: &mut World, kind: u64) {
        let (cache, server) = (&mut self.cache, &w.server);
        let news = match kind {
            0 => {
                let same = match (&cache.cluster, &server.cluster) {
                    (Some(Some(old)), Some(new)) => Arc::ptr_eq(old, new),
                    _ => false,
                };
                cache.cluster = Some(server.cluster.clone());
                !same
            }
            1 => {
                let same = cache.metadata_drift == server.metadata_drift;
                cache.metadata_drift = server.metadata_drift;
                cache.objects.replace(server.objects) != Some(server.objects) || !same
            }
            5 => {
                self.maintenance.sync(w);
                let same =
                    std::mem::replace(&mut cache.pdb_refuses, server.pdb_refuses) == server.pdb_refuses;
                cache.pdb.replace(server.pdb) != Some(server.pdb) || !same
            }
            2 => {
                let same = cache.former == server.former;
                cache.former.clone_from(&server.former);
                catch_up(&mut cache.members, &server.members) || !same
            }
            3 => catch_up(&mut cache.pods, &server.pods),
            _ => catch_up(&mut cache.pvcs, &server.pvcs),
        };
        if news {
            self.seen = None;
        }
        if news && kind == 3 {
            self.shows_pods(w);
        }
    }

    /// Each change of a Pod wakes the supervisor.
    fn shows_pods(&mut self, w: &mut World) {
        let seen = self.seen();
        self.memory.situation(&seen, w.now);
        for pod in self.cache.pods.iter().flatten().filter(|pod| pod.view.started) {
            w.show_version(pod.made_from.version);
        }
        for pod in seen.members.iter().filter_map(|m| m.pod.present()).filter(|pod| pod.ready) {
            w.ledger.shown_up.insert(pod.uid.clone(), pod.restarts);
        }
    }

    /// A write of ours. The store shows what the API server has answered, if the answer has come.
    fn write(&mut self, w: &mut World, call: &ApiCall) -> ActionResult {
        w.coverage.hit("effect", call.name());
        let done = w.write(call);
        if done && (w.fair || w.chance.percent(70)) {
            self.cache.show(call, &w.server);
            self.seen = None;
        }
        if done {
            Ok(Outcome::Done)
        } else {
            Err(ApiFailure::Conflict("it has another resourceVersion".into()))
        }
    }

    /// The write that the operator is about to make, for a crash at that moment.
    pub(crate) fn about_to_write(&self) -> Vec<ApiCall> {
        let all = self.pending.iter().chain(self.actors.values().flat_map(|actor| &actor.pending));
        all.filter_map(|pending| if let Pending::Write(call) = pending { Some(call.clone()) } else { None })
            .collect()
    }

    /// The conditions Progressing and Degraded, and the last good spec.
    pub(crate) fn status(&mut self, now: Time) -> Option<String> {
        let seen = self.seen();
        let report = etcd_operator_core::status::report(&*self.memory.situation(&seen, now)?);
        Some(format!(
            "{}. {}. {:?}",
            report.progressing.message, report.degraded.message, report.record.last_good
        ))
    }

    /// Whether the supervisor has decided on an action that is not carried out yet.
    pub(crate) fn is_acting(&self) -> bool {
        self.pending.is_some()
    }

    /// Likewise for a member's actor, which may also have messages to read.
    pub(crate) fn is_member_acting(&self, m: M) -> bool {
        self.actors.get(&m).is_some_and(|actor| actor.pending.is_some() || !actor.mailbox.is_empty())
    }

    /// What the stores show, with what a decision rests on as it is.
    fn live(&mut self, w: &World, basis: &Basis) -> Arc<ObservedCluster> {
        if w.mutant == Some(Mutant::ReadSkipped) {
            return self.seen();
        }
        let mut cache = self.cache.clone();
        match basis {
            Basis::Cached => {}
            Basis::Data(_) | Basis::Loss(_) => {
                cache.pvcs = Some(w.server.pvcs.clone());
                cache.pods = Some(w.server.pods.clone());
            }
            Basis::Former => {
                cache.has_unlabelled = true;
                cache.pvcs = Some(w.server.pvcs.clone());
                cache.pods = if w.server.memory { Some(w.server.pods.clone()) } else { cache.pods };
                cache.cluster = Some(w.server.cluster.clone());
            }
            Basis::Members | Basis::Cluster => {}
        }
        match basis {
            Basis::Cached | Basis::Data(_) | Basis::Former => {}
            Basis::Members | Basis::Loss(_) => cache.members = Some(w.server.members.clone()),
            Basis::Cluster => {
                cache.members = Some(w.server.members.clone());
                cache.cluster = Some(w.server.cluster.clone());
            }
        }
        Arc::new(cache.seen())
    }

    /// One step of the supervisor. Returns whether it did anything, or is about to.
    pub(crate) fn supervise(&mut self, w: &mut World) -> bool {
        let moved = self.receive(w) | self.reconcile(w);
        self.guard
            .iter_mut()
            .for_each(|guard| guard.machine.memory.unschedulable = self.memory.unschedulable());
        // A member that is prompt asks for a newer input anyway.
        if !w.is_prompt() {
            Vec::from_iter(self.actors.keys().copied()).into_iter().for_each(|m| self.send_input(w, m));
        }
        moved
    }

    fn reconcile(&mut self, w: &mut World) -> bool {
        match self.pending.take() {
            Some(Pending::Write(call @ ApiCall::Status { .. })) => return self.write(w, &call).is_ok(),
            Some(Pending::Write(call)) => {
                let result = self.write(w, &call);
                self.written(w, &result);
                return result.is_ok();
            }
            Some(Pending::Read(basis)) => {
                let (live, mutant) = (Ok(self.live(w, &basis)), w.mutant);
                let decide = |s: &ClusterSituation| mutants::decide_cluster(mutant, s);
                let confirmed = self.reconciler.on_read(&live, &mut self.memory, decide, w.now);
                w.coverage.hit("confirm", if confirmed.is_some() { "still stands" } else { "outdated" });
                confirmed.into_iter().for_each(|(action, _)| self.start(w, Command::Write(action)));
                return true;
            }
            None => {}
        }
        if self.cache.cluster.as_ref().is_some_and(Option::is_none) {
            self.guard.get_or_insert_with(|| Guard::start(w, false));
            let command = self.reconciler.check_deletion(&self.memory, w.now).command;
            command.into_iter().for_each(|command| self.start(w, command));
            return !self.memory.is_gone();
        }
        let seen = self.seen();
        w.show_maintenance(&mut self.memory, &seen);
        self.reconciler.observe(&seen);
        let Some(s) = self.memory.situation(&seen, w.now) else { return false };
        if self.guard.is_none() {
            self.guard = Some(Guard::start(w, s.cluster.recorded.cluster_id.is_none() && !seen.adopts()));
        }
        if (w.fair || w.chance.percent(50))
            && let Some(write) = self.status_write(w, &s)
        {
            self.pending = Some(Pending::Write(write));
            return true;
        }
        // Without a decision, a backoff runs.
        let mut acts = true;
        let decide = |s: &ClusterSituation| {
            let decision = decide_cluster(w, &seen, s);
            acts = matches!(decision, ClusterDecision::Act(_) | ClusterDecision::ReadMembers);
            decision
        };
        if let Some(command) = self.reconciler.step(&s, &mut self.memory, decide, || true).command {
            self.start(w, command);
        }
        acts
    }

    fn start(&mut self, w: &mut World, command: Command<ClusterAction>) {
        let effect = match command {
            Command::Read(basis) => return self.pending = Some(Pending::Read(basis)),
            Command::Write(ClusterAction::PadLog { .. }) => Err(pad_log(w)),
            Command::Write(action) => self.write_for(&action).ok_or(OUTDATED),
        };
        match effect {
            Ok(call) => self.pending = Some(Pending::Write(call)),
            Err(result) => self.written(w, &result),
        }
    }

    fn written(&mut self, w: &World, result: &ActionResult) {
        let seen = self.seen();
        self.reconciler.on_written(result, &seen, &mut self.memory, w.now);
    }

    fn status_write(&self, w: &mut World, s: &ClusterSituation) -> Option<ApiCall> {
        let object = self.cache.cluster.as_ref()?.as_ref()?;
        let report = mutants::report(w.mutant, s);
        let three = [&report.available, &report.progressing, &report.degraded];
        for c in three.into_iter().chain(&report.disruptions) {
            w.coverage.hit("report", c.reason.as_str());
        }
        w.check_taken_up(s, &report.record);
        if let Some(what) = conditions::contradiction(s, &report) {
            w.violated(|| format!("{what}: {:?}", (three, &report.disruptions)));
        }
        let conditions = digest(&report);
        if report.record == s.cluster.recorded && conditions == object.conditions {
            return None;
        }
        Some(ApiCall::Status { rv: object.rv, record: Box::new(report.record), conditions })
    }

    fn write_for(&self, action: &ClusterAction) -> Option<ApiCall> {
        match action {
            ClusterAction::Create(object) | ClusterAction::Repair(object) => {
                Some(ApiCall::PutObject(*object))
            }
            ClusterAction::AdmitMember { name, .. } => {
                let o = self.cache.member(member_of(name.as_str())?).filter(|o| o.view.stays())?;
                Some(ApiCall::Admit { m: o.m, rv: o.rv })
            }
            ClusterAction::CreateMember { .. } | ClusterAction::PrepareMember => {
                let target =
                    self.cache.cluster.iter().flatten().find_map(|c| c.view.recorded.target.as_ref());
                Some(ApiCall::CreateMember {
                    seed: *action == ClusterAction::CreateMember { seed: true },
                    waiting: *action == ClusterAction::PrepareMember,
                    trial: None,
                    version: target.and_then(|target| target.blueprint.version),
                })
            }
            ClusterAction::CreateTrial { revision } => {
                let cluster = &self.cache.cluster.as_ref()?.as_ref()?.view;
                let (version, target) = (cluster.blueprint.version, cluster.recorded.target.clone()?);
                let trial = Some(Box::new((revision.clone(), Blueprint { version, ..target.blueprint })));
                Some(ApiCall::CreateMember { seed: false, waiting: true, trial, version })
            }
            ClusterAction::StageMember => self.cache.cluster.as_ref()?.as_ref()?.stage_member(),
            ClusterAction::Adopt { name, dormant, .. } => {
                let m = member_of(name.as_str())?;
                Some(ApiCall::Adopt { m, rv: self.cache.member(m).map(|o| o.rv), dormant: *dormant })
            }
            ClusterAction::RemoveVoterLabel { name } => {
                let m = member_of(name.as_str())?;
                Some(ApiCall::RemoveVoterLabel { m, rv: self.cache.pod(m).present()?.rv })
            }
            ClusterAction::DeleteMember { name, .. } => {
                let m = member_of(name.as_str())?;
                Some(ApiCall::DeleteMember { m, rv: self.cache.member(m)?.rv })
            }
            ClusterAction::UpdateMember { name, part, permit, .. } => {
                let m = member_of(name.as_str())?;
                let (cluster, member) = (self.cache.cluster.as_ref()?.as_ref()?, self.cache.member(m)?);
                let restarts = permit.is_some() || *part == Part::Restart;
                let (has, target) =
                    (member.view.blueprint.clone(), cluster.view.recorded.target.as_ref()?.blueprint.clone());
                let blueprint = match part {
                    Part::Restart => has,
                    Part::Metadata => Blueprint { metadata: target.metadata, ..has },
                    Part::Size => Blueprint { size: target.size, ..has },
                    Part::Irreversible => Blueprint { quota: target.quota, tls: target.tls, ..has },
                    Part::Quota => Blueprint { quota: target.quota, ..has },
                    Part::Certificates => Blueprint { tls: target.tls, ..has },
                    Part::Pod => Blueprint {
                        size: has.size,
                        class: has.class,
                        ..cluster.view.recorded.revision()?.into_owned()
                    },
                };
                let restart = cluster.view.restart.clone().filter(|_| restarts);
                Some(ApiCall::Update { m, rv: member.rv, blueprint, permit: permit.clone(), restart })
            }
            ClusterAction::ParkMember { name, .. } => self.dormant(name.as_str(), true),
            ClusterAction::WakeMember { name, .. } => self.dormant(name.as_str(), false),
            ClusterAction::PutPdb { min_available, .. } => {
                let rv = self.cache.pdb.flatten().map(|b| b.rv);
                Some(ApiCall::PutPdb { rv, floor: *min_available })
            }
            ClusterAction::DeletePdb => self.cache.pdb.flatten().map(|b| ApiCall::DeletePdb { rv: b.rv }),
            ClusterAction::PutCertificates(copy) => Server::put_certificates(
                self.cache.cluster.as_ref()?.as_ref()?.view.tls.port(copy.port)?,
                copy,
            ),
            // No cluster of the simulation asks for authentication, has the operator sign certificates, or is downgraded.
            ClusterAction::KeepPasswords(_)
            | ClusterAction::SetPassword(_)
            | ClusterAction::CloseService { .. }
            | ClusterAction::OpenService
            | ClusterAction::Sign(..)
            | ClusterAction::PutClientSecret(_)
            | ClusterAction::PutClientCertificate(_)
            | ClusterAction::PutCrl(_)
            | ClusterAction::GenerateRootSecret(_)
            | ClusterAction::PutJwtKey(_)
            | ClusterAction::DeleteClient(_)
            | ClusterAction::ConfigureService
            | ClusterAction::Downgrade(_)
            | ClusterAction::PadLog { .. } => None,
            ClusterAction::RepairMetadata(object) => Some(ApiCall::RepairMetadata { object: *object, m: 0 }),
        }
    }

    fn dormant(&self, name: &str, dormant: bool) -> Option<ApiCall> {
        let m = member_of(name)?;
        Some(ApiCall::Dormant { m, rv: self.cache.member(m)?.rv, dormant })
    }

    /// The members that have an actor.
    pub(crate) fn actors(&mut self) -> Vec<M> {
        let all = self.cache.members.iter().flatten().filter(|o| o.owned && self.guard.is_some());
        let all: Vec<_> = all.collect();
        self.actors.retain(|m, a| all.iter().any(|o| o.m == *m && o.view.uid == a.uid));
        for o in all {
            self.actors.entry(o.m).or_insert_with(|| MemberActor {
                uid: o.view.uid.clone(),
                mailbox: VecDeque::new(),
                feed: MemberFeed::default(),
                signals: 0,
                reconciler: MemberReconciler::new(
                    o.view.name.clone(),
                    self.memory.member_memory(&o.view.uid),
                ),
                pending: None,
                slow_until: None,
                awaited: false,
                read: Time(0),
            });
        }
        self.actors.keys().copied().collect()
    }

    /// A look at one member's process, at the address that the store shows.
    pub(crate) fn probe_member(&mut self, w: &mut World, m: M) -> bool {
        if w.load.as_ref().is_some_and(|load| load.probes_are_late) {
            return false;
        }
        let seen = self.seen();
        let Some(shown) = seen.members.iter().find(|s| s.member.name == name_of(m)) else { return false };
        let Some(endpoint) = endpoint(shown, None) else { return false };
        let is_prompt = w.is_prompt();
        let probe = w.probe_at(&endpoint);
        w.show_version(probe.status().and_then(|status| status.version));
        let process = w.answers_at(endpoint.address.ip());
        let Some(actor) = self.actors.get_mut(&m) else { return false };
        // A signal makes the supervisor send an input, which starts a probe.
        if is_prompt {
            actor.signals = self.memory.signals();
        }
        let pod = endpoint.pod_uid;
        let mut news = actor.reconciler.on_probed(pod.clone(), actor.signals, probe, None, w.now);
        if let Some(p) = process.filter(|_| news || actor.awaited || w.now.since(actor.read) >= IDLE_INTERVAL)
        {
            actor.read = w.now;
            let mut metrics = w.metrics(p);
            if w.mutant == Some(Mutant::ServingIsProof) {
                metrics.active = w.etcd.processes.iter().map(|p| p.id).collect();
            }
            news |= actor.reconciler.on_peers(pod, &metrics, w.now).1;
        }
        self.report(w, m);
        news
    }

    /// A member's actor reports to the supervisor, and asks for an input.
    fn report(&mut self, w: &mut World, m: M) {
        let Some(actor) = self.actors.get_mut(&m) else { return };
        let report = messages::Report::Member(m, actor.uid.clone(), Box::new(actor.reconciler.report(w.now)));
        self.send(w, report);
    }

    /// One step of a member's actor. Returns whether it did anything, or is about to.
    pub(crate) fn act_member(&mut self, w: &mut World, m: M) -> bool {
        let Some(actor) = self.actors.get_mut(&m) else { return false };
        if let Some(Pending::Write(call)) = &actor.pending
            && *actor.slow_until.get_or_insert_with(|| w.end_of_create(call)) > w.now
        {
            return true;
        }
        actor.slow_until = None;
        match actor.pending.take() {
            Some(Pending::Write(call)) => {
                let result = w.lose_answer(&call).unwrap_or_else(|| self.write(w, &call));
                self.actors.entry(m).and_modify(|actor| _ = actor.reconciler.on_written(&result, w.now));
                self.report(w, m);
                return result.is_ok();
            }
            Some(Pending::Read(basis)) => {
                let read = messages::Report::MemberRead(m, actor.uid.clone(), self.live(w, &basis));
                self.send(w, read);
            }
            // It reads an input that has waited.
            None if !actor.mailbox.is_empty() && !w.is_prompt() => {}
            None => {
                // Its timer has fired, unless it has asked already.
                if !actor.feed.awaits_input() {
                    self.report(w, m);
                }
                self.receive(w);
                self.send_input(w, m);
            }
        }
        let mut moved = false;
        while !moved && let Some(message) = self.actors.get_mut(&m).and_then(|it| it.mailbox.pop_front()) {
            moved = self.handle(w, m, message);
        }
        moved
    }

    /// Returns whether the member's actor did anything, or is about to.
    fn handle(&mut self, w: &mut World, m: M, message: ToMember) -> bool {
        let Some(mut actor) = self.actors.remove(&m) else { return false };
        let (mutant, ToMember::Input(_, seen) | ToMember::Confirm(_, seen)) = (w.mutant, &message);
        let whole = mutant.and_then(|_| self.memory.clone().situation(seen, w.now));
        let (moved, reports) = match message {
            ToMember::Confirm(live, _) => {
                let decide = |s: &MemberSituation| mutants::decide_member(mutant, whole.as_deref(), s);
                let confirmed = actor.reconciler.on_read(Ok(*live), decide, w.now);
                w.coverage.hit("confirm", if confirmed.is_some() { "still stands" } else { "outdated" });
                confirmed.into_iter().for_each(|action| self.run(w, m, &mut actor, action));
                (true, actor.pending.is_none())
            }
            ToMember::Input(input, _) if !actor.reconciler.is_answered_by(&input) => (false, false),
            ToMember::Input(mut input, _) => {
                actor.reconciler.observe(&mut input, w.now);
                let is_outdated =
                    self.cache.member(m).is_none_or(|o| o.rv.to_string() != input.resource_version);
                let waits = is_outdated || actor.reconciler.has_news();
                let moved = waits || self.reconcile_member(w, m, &mut actor, &input, whole.as_deref());
                (moved, actor.reconciler.has_news() || (moved && !waits && actor.pending.is_none()))
            }
        };
        self.actors.insert(m, actor);
        if reports {
            self.report(w, m);
        }
        moved
    }

    fn reconcile_member(
        &mut self,
        w: &mut World,
        m: M,
        actor: &mut MemberActor,
        MemberInput { situation: s, signals, .. }: &MemberInput,
        whole: Option<&ClusterSituation>,
    ) -> bool {
        (actor.awaited, actor.signals) = (s.awaited, *signals);
        // Without a decision, a backoff runs.
        let mut acts = true;
        let decide = |s: &MemberSituation| {
            let decision = decide_member(w, m, whole, s);
            acts = matches!(decision, MemberDecision::Act(_) | MemberDecision::Record(_));
            decision
        };
        match actor.reconciler.step(s, decide).command {
            Some(MemberCommand::Read(basis)) => actor.pending = Some(Pending::Read(basis)),
            Some(MemberCommand::Act(action)) => self.run(w, m, actor, action),
            Some(MemberCommand::WriteStatus { record: Some(record), .. }) => {
                let rv = self.cache.member(m).map_or(0, |o| o.rv);
                actor.pending = Some(Pending::Write(ApiCall::Record { m, rv, record }));
            }
            // An EtcdMember has no conditions here.
            Some(MemberCommand::WriteStatus { record: None, .. }) => {
                _ = actor.reconciler.on_status_unchanged(w.now)
            }
            Some(MemberCommand::Ask(change)) => {
                let guard = self.guard.as_mut().expect("it starts before the members");
                guard.ask(m, actor.uid.clone(), m, change, w.now);
            }
            None => {}
        }
        acts
    }

    pub(crate) fn answer_member(&mut self, w: &mut World, request: &Request<M>, answer: &Answer) {
        if let Some(actor) =
            self.actors.get_mut(&request.reply).filter(|actor| actor.uid == request.requester)
        {
            actor.reconciler.on_answer(&request.change, answer, w.now);
            self.report(w, request.reply);
        }
    }

    fn run(&mut self, w: &mut World, m: M, actor: &mut MemberActor, action: MemberAction) {
        match self.member_call(w, m, action) {
            Ok(call) => actor.pending = Some(Pending::Write(call)),
            Err(result) => _ = actor.reconciler.on_written(&result, w.now),
        }
    }

    fn member_call(&self, w: &mut World, m: M, action: MemberAction) -> Effect {
        let o = self.cache.member(m).ok_or(OUTDATED)?;
        let forbidden = |why: &str| Err(ApiFailure::Forbidden(why.to_owned()));
        let (rv, pod_rv) = (o.rv, self.cache.pod(m).present().map_or(0, |p| p.rv));
        Ok(match action {
            MemberAction::CreatePvc => ApiCall::CreatePvc { m },
            MemberAction::RecordJoin { initial_cluster } => ApiCall::RecordJoin { m, rv, initial_cluster },
            MemberAction::CreatePod { instruction, .. } => {
                let cluster = self.cache.cluster.as_ref().and_then(Option::as_ref);
                if cluster.is_some_and(|c| is_staged(&c.view, m)) && !o.view.restores && !w.may_start(m) {
                    return Err(OUTDATED);
                }
                let blueprint = o.view.blueprint.clone();
                if let Some(why) = w.refusal(m, &blueprint) {
                    return Err(forbidden(why));
                }
                if w.mutant == Some(Mutant::FlagForEver) && w.was_recovered(m) {
                    return Ok(ApiCall::CreateRecoveryPod { m, instruction, blueprint });
                }
                let source = o.source.clone().filter(|_| instruction.state() == "new");
                ApiCall::CreatePod { m, instruction, generation: o.view.generation, blueprint, source }
            }
            MemberAction::DryRunPod { .. } => {
                let refusal = w.refusal(m, &o.view.blueprint).filter(|_| w.mutant != Some(Mutant::NoDryRun));
                return Err(refusal.map_or(Ok(Outcome::Done), forbidden));
            }
            MemberAction::CreateRecoveryPod { instruction, pvc_uid } => {
                let there = w.server.pvc(m).is_some_and(|v| v.view.uid == pvc_uid && !v.view.deleting);
                let blind = w.mutant == Some(Mutant::FlagBesideOthers);
                if !there || !(blind || w.others_are_fenced(m)) {
                    w.coverage.hit("create-recovery-pod", "the live objects are others");
                    return Err(OUTDATED);
                }
                ApiCall::CreateRecoveryPod { m, instruction, blueprint: o.view.blueprint.clone() }
            }
            MemberAction::PatchPod { instruction, voter_label, .. } => {
                ApiCall::PatchPod { m, rv: pod_rv, instruction, voter_label }
            }
            MemberAction::RemindKubelet { .. } => unreachable!("this kubelet misses no change of a Pod"),
            MemberAction::DeletePod { pod_uid, ready, .. } => {
                let seen = self.cache.pod(m).present().is_some_and(|p| p.view.ready);
                if seen && !ready {
                    return Err(OUTDATED);
                }
                ApiCall::DeletePod { m, uid: pod_uid, rv: pod_rv }
            }
            MemberAction::EvictPod { pod_uid, .. } => ApiCall::EvictPod { m, uid: pod_uid },
            MemberAction::ClearPermit => ApiCall::ClearPermit { m, rv },
            MemberAction::RecordRestore { quota } => ApiCall::RecordRestore { m, rv, quota },
            MemberAction::GrowPvc { size, .. } if size > LARGEST_VOLUME => {
                return Err(forbidden("exceeded quota"));
            }
            MemberAction::GrowPvc { size, .. } => ApiCall::GrowPvc { m, size: Some(size) },
            MemberAction::PatchPvc { pvc_uid } => ApiCall::PatchPvc { m, uid: pvc_uid },
            MemberAction::ClaimPvc { pvc_uid } => ApiCall::ClaimPvc { m, uid: pvc_uid },
            MemberAction::LeavePvcBehind { pvc_uid } => ApiCall::LeavePvcBehind { m, uid: pvc_uid },
            MemberAction::RepairMetadata(object) => ApiCall::RepairMetadata { object, m },
            MemberAction::DeletePvc { pvc_uid } => ApiCall::DeletePvc { m, uid: pvc_uid },
            MemberAction::Release => ApiCall::Release { m, rv },
        })
    }
}

/// Decides, and shows the decision to the story, the coverage and the properties.
fn decide_cluster(w: &mut World, seen: &ObservedCluster, s: &ClusterSituation) -> ClusterDecision {
    let decision = match seen.metadata_drift.first().filter(|_| w.mutant == Some(Mutant::TidyFirst)) {
        Some(drift) => ClusterDecision::Act(ClusterAction::RepairMetadata(drift.object)),
        None => mutants::decide_cluster(w.mutant, s),
    };
    w.coverage.hit("cluster", cluster_name(&decision));
    w.log(|| format!("supervisor's eyes: {}", story::sight(s)));
    w.log(|| format!("supervisor: {}", story::cluster(&decision)));
    match &decision {
        ClusterDecision::Wait(wait) => w.coverage.hit("cluster waits", wait.reason().as_str()),
        ClusterDecision::Halt { reason, .. } => w.coverage.hit("cluster hands off", reason.as_str()),
        ClusterDecision::Settled | ClusterDecision::ReadMembers => {}
        ClusterDecision::Act(action) => {
            w.check_maintenance(s, action);
            w.check_nodes(s, action);
            w.check_rollback(s, action);
            if let ClusterAction::DeleteMember { name, why, .. } = action {
                w.coverage.hit("cluster deletes", why.as_str());
                s.member(name).into_iter().for_each(|member| w.check_termination_message(member, *why));
            }
        }
    }
    decision
}

/// The same for a member.
fn decide_member(
    w: &mut World,
    m: M,
    whole: Option<&ClusterSituation>,
    s: &MemberSituation,
) -> MemberDecision {
    let decision = mutants::decide_member(w.mutant, whole, s);
    w.log(|| format!("m{m}: {}", story::member(&decision)));
    if let RemovalCheck::Hold(reason) = s.departure
        && !s.facts.member.stays()
    {
        w.coverage.hit("departure holds", reason.as_str());
    }
    match &decision {
        MemberDecision::Act(action) => w.coverage.hit("member", action.name()),
        MemberDecision::Ask(_) => w.coverage.hit("member", "Ask"),
        MemberDecision::Record(_) => w.coverage.hit("member", "Record"),
        MemberDecision::Wait { reason, .. } => w.coverage.hit("member waits", reason.as_str()),
        MemberDecision::Settled => w.coverage.hit("member", "Settled"),
    }
    decision
}

fn pad_log(w: &mut World) -> ActionResult {
    let Some(index) = w.main_instance().filter(|index| w.etcd.has_quorum(*index)) else { return OUTDATED };
    w.etcd.commit(index, BATCH);
    w.load.iter_mut().for_each(|load| load.padded += BATCH);
    Ok(Outcome::Done)
}

fn cluster_name(decision: &ClusterDecision) -> &'static str {
    match decision {
        ClusterDecision::Act(ClusterAction::CreateMember { seed: true }) => "CreateMember seed",
        ClusterDecision::Act(action) => action.name(),
        ClusterDecision::ReadMembers => "ReadMembers",
        ClusterDecision::Wait(_) => "Wait",
        ClusterDecision::Halt { .. } => "Halt",
        ClusterDecision::Settled => "Settled",
    }
}
