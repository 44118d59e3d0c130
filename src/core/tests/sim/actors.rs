//! The supervisor and the member actors of one cluster, with the operator's real decisions and memory. The cache lags, each
//! action is a step of its own, and a crash loses all memory.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use etcd_operator_core::{
    action::{Basis, ClusterAction, ClusterDecision, MemberAction, MemberDecision, Part},
    endpoint::endpoint,
    etcd::Probe,
    ids::Uid,
    links::IDLE_INTERVAL,
    member::Intent,
    memory::ClusterMemory,
    observed::ObservedCluster,
    situation::{ClusterSituation, DryRun, MemberSituation, RemovalCheck},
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
    mutants::{self, Mutant},
    restores::is_staged,
    story,
    world::World,
};

/// What an actor is about to do.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "each actor has one")]
enum NextStep<A> {
    /// Read what this rests on from the API server itself, and decide again.
    Confirm(A),
    /// This write.
    Write(ApiCall),
}

#[derive(Clone, Debug)]
struct MemberActor {
    uid: Uid,
    next: Option<NextStep<Intent>>,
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
    next: Option<NextStep<ClusterAction>>,
    actors: BTreeMap<M, MemberActor>,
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
            next: None,
            actors: BTreeMap::new(),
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

    /// Each change of a Pod wakes its member's actor.
    fn shows_pods(&mut self, w: &mut World) {
        let seen = self.seen();
        self.memory.situation(&seen, w.now);
        for pod in seen.members.iter().filter_map(|m| m.pod.present()).filter(|pod| pod.ready) {
            w.ledger.shown_up.insert(pod.uid.clone(), pod.restarts);
        }
    }

    /// A write of ours. The store shows what the API server has answered, if the answer has come.
    fn write(&mut self, w: &mut World, call: &ApiCall) -> bool {
        w.coverage.hit("effect", call.name());
        let done = w.write(call);
        if done && (w.fair || w.chance.percent(70)) {
            self.cache.show(call, &w.server);
            self.seen = None;
        }
        done
    }

    /// The write that the operator is about to make, for a crash at that moment.
    pub(crate) fn about_to_write(&self) -> Vec<ApiCall> {
        let write = |next: &Option<NextStep<Intent>>| match next {
            Some(NextStep::Write(call)) => Some(call.clone()),
            _ => None,
        };
        let supervisor = match &self.next {
            Some(NextStep::Write(call)) => Some(call.clone()),
            _ => None,
        };
        supervisor.into_iter().chain(self.actors.values().filter_map(|a| write(&a.next))).collect()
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
        self.next.is_some()
    }

    /// What the stores show, with what a decision rests on as it is.
    fn live(&mut self, w: &World, basis: &Basis) -> Arc<ObservedCluster> {
        let mut cache = self.cache.clone();
        match basis {
            Basis::Cached => {}
            Basis::Data(_) | Basis::Loss(_) => {
                cache.pvcs = Some(w.server.pvcs.clone());
                cache.pods = Some(w.server.pods.clone());
            }
            Basis::Former => {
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
        if matches!(basis, Basis::Members | Basis::Loss(_) | Basis::Cluster) {
            self.memory.members_read(w.now);
        }
        Arc::new(cache.seen())
    }

    /// One step of the supervisor. Returns whether it did anything.
    pub(crate) fn supervise(&mut self, w: &mut World) -> bool {
        match self.next.take() {
            Some(NextStep::Write(call)) => return self.write(w, &call),
            Some(NextStep::Confirm(action)) => {
                let live = self.live(w, &action.basis());
                let again =
                    self.memory.situation(&live, w.now).map(|s| mutants::decide_cluster(w.mutant, &s));
                let stands = again == Some(ClusterDecision::Act(action.clone()));
                w.coverage.hit("confirm", if stands { "still stands" } else { "outdated" });
                if stands || w.mutant == Some(Mutant::ReadSkipped) {
                    self.next = self.write_for(&action).map(NextStep::Write);
                }
                return true;
            }
            None => {}
        }
        if self.cache.cluster.as_ref().is_some_and(Option::is_none) && !self.memory.is_gone() {
            // The API server itself is asked: only NotFound counts.
            let gone = w.server.cluster.is_none();
            if gone {
                self.memory.cluster_gone();
            }
            return gone;
        }
        let seen = self.seen();
        w.show_maintenance(&mut self.memory, &seen);
        let Some(s) = self.memory.situation(&seen, w.now) else { return false };
        if self.guard.is_none() {
            self.guard = Some(Guard::start(w, s.cluster.recorded.cluster_id.is_none() && !seen.adopts()));
        }
        if (w.fair || w.chance.percent(50))
            && let Some(write) = self.status_write(w, &s)
        {
            self.next = Some(NextStep::Write(write));
            return true;
        }
        let decision = match seen.metadata_drift.first().filter(|_| w.mutant == Some(Mutant::TidyFirst)) {
            Some(metadata_drift) => {
                ClusterDecision::Act(ClusterAction::RepairMetadata(metadata_drift.object))
            }
            None => mutants::decide_cluster(w.mutant, &s),
        };
        w.coverage.hit("cluster", cluster_name(&decision));
        w.log(|| format!("supervisor's eyes: {}", story::sight(&s)));
        w.log(|| format!("supervisor: {}", story::cluster(&decision)));
        match decision {
            ClusterDecision::Wait(wait) => w.coverage.hit("cluster waits", wait.reason().as_str()),
            ClusterDecision::Halt { reason, .. } => w.coverage.hit("cluster hands off", reason.as_str()),
            ClusterDecision::Settled => {}
            ClusterDecision::ReadMembers => {
                let live = self.live(w, &Basis::Members);
                self.memory.situation(&live, w.now);
                return true;
            }
            ClusterDecision::Act(action) => {
                self.begin(w, &s, action);
                return true;
            }
        }
        false
    }

    fn begin(&mut self, w: &mut World, s: &ClusterSituation, action: ClusterAction) {
        w.check_maintenance(s, &action);
        w.check_rollback(s, &action);
        if let ClusterAction::DeleteMember { name, why, .. } = &action {
            w.coverage.hit("cluster deletes", why.as_str());
            let member = s.members.iter().find(|m| m.member.name == *name);
            if let Some(member) = member {
                w.check_termination_message(member, *why);
            }
        }
        if let ClusterAction::RepairMetadata(object) = action {
            self.memory.drift_repairs(None).begin(object, &s.metadata_drift, w.now);
        }
        if let (ClusterAction::PadLog { .. }, Some(index)) = (&action, w.main_instance())
            && w.etcd.has_quorum(index)
        {
            w.etcd.commit(index, BATCH);
            w.load.iter_mut().for_each(|load| load.padded += BATCH);
            self.memory.padded();
        }
        self.next = match action.basis() {
            Basis::Cached => self.write_for(&action).map(NextStep::Write),
            _ => Some(NextStep::Confirm(action)),
        };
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
                    version: target.and_then(|target| target.blueprint.version),
                })
            }
            ClusterAction::StageMember => self.cache.cluster.as_ref()?.as_ref()?.stage_member(),
            ClusterAction::Adopt { name, .. } => {
                let m = member_of(name.as_str())?;
                Some(ApiCall::Adopt { m, rv: self.cache.member(m).map(|o| o.rv) })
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
        let all: Vec<_> = self.cache.members.iter().flatten().filter(|o| o.owned).collect();
        self.actors.retain(|m, a| all.iter().any(|o| o.m == *m && o.view.uid == a.uid));
        for o in all {
            self.actors.entry(o.m).or_insert_with(|| MemberActor {
                uid: o.view.uid.clone(),
                next: None,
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
        let process = w.answers_at(endpoint.address.ip());
        let probe = process.map_or(Probe::Silent { at: w.now }, |p| w.probe(p));
        let uid = &shown.member.uid;
        let news = self.memory.probed(uid, endpoint.pod_uid.clone(), probe);
        self.memory.probed_after(uid, self.memory.signals());
        let is_due =
            |actor: &&mut MemberActor| news || actor.awaited || w.now.since(actor.read) >= IDLE_INTERVAL;
        let Some((p, actor)) = process.zip(self.actors.get_mut(&m).filter(is_due)) else { return news };
        actor.read = w.now;
        let mut metrics = w.metrics(p);
        if w.mutant == Some(Mutant::ServingIsProof) {
            metrics.active = w.etcd.processes.iter().map(|p| p.id).collect();
        }
        self.memory.read_peers(uid, endpoint.pod_uid, &metrics, w.now) || news
    }

    fn member_situation(
        &mut self,
        w: &World,
        seen: &Arc<ObservedCluster>,
        uid: &Uid,
    ) -> Option<MemberSituation> {
        let mut s = self.memory.member(seen, uid, w.now)?;
        if w.mutant.is_some() {
            let whole = self.memory.situation(seen, w.now);
            mutants::member_situation(w.mutant, whole.as_deref(), &mut s);
        }
        Some(s)
    }

    /// One step of a member's actor. Returns whether it did anything.
    pub(crate) fn act_member(&mut self, w: &mut World, m: M) -> bool {
        let Some(actor) = self.actors.get_mut(&m) else { return false };
        let (uid, next) = (actor.uid.clone(), actor.next.take());
        let intent = match next {
            Some(NextStep::Write(call)) => return self.write(w, &call),
            Some(NextStep::Confirm(intent)) => {
                let basis = self.basis(w, &uid, &intent.action);
                let live = self.live(w, &basis);
                let Some(s) = self.member_situation(w, &live, &uid) else { return false };
                let stands = intent.stands(&s, &mutants::decide_member(w.mutant, &s));
                w.coverage.hit("confirm", if stands { "still stands" } else { "outdated" });
                if !stands && w.mutant != Some(Mutant::ReadSkipped) {
                    return true;
                }
                intent
            }
            None => match self.decide_member(w, m, &uid) {
                Ok(intent) => intent,
                Err(moved) => return moved,
            },
        };
        let call = self.member_call(w, m, intent.action);
        if let Some(actor) = self.actors.get_mut(&m) {
            actor.next = call.map(NextStep::Write);
        }
        true
    }

    fn basis(&mut self, w: &World, uid: &Uid, action: &MemberAction) -> Basis {
        let seen = self.seen();
        self.memory.member(&seen, uid, w.now).map_or(Basis::Cached, |s| action.basis(&s))
    }

    /// What the member does next, if that is a write that rests on nothing else; else whether it did anything.
    fn decide_member(&mut self, w: &mut World, m: M, uid: &Uid) -> Result<Intent, bool> {
        let seen = self.seen();
        let s = self.member_situation(w, &seen, uid).ok_or(false)?;
        self.actors.entry(m).and_modify(|actor| actor.awaited = s.awaited);
        let decision = mutants::decide_member(w.mutant, &s);
        w.log(|| format!("m{m}: {}", story::member(&decision)));
        if let RemovalCheck::Hold(reason) = s.departure
            && !s.facts.member.stays()
        {
            w.coverage.hit("departure holds", reason.as_str());
        }
        let action = match decision {
            MemberDecision::Act(action) => action,
            MemberDecision::Ask(change) => {
                w.coverage.hit("member", "Ask");
                if let Some(guard) = &mut self.guard {
                    guard.ask(m, change);
                }
                return Err(false);
            }
            MemberDecision::Record(record) => {
                w.coverage.hit("member", "Record");
                let rv = self.cache.member(m).map_or(0, |o| o.rv);
                let write = NextStep::Write(ApiCall::Record { m, rv, record });
                self.actors.get_mut(&m).into_iter().for_each(|actor| actor.next = Some(write.clone()));
                return Err(true);
            }
            MemberDecision::Wait { reason, .. } => {
                w.coverage.hit("member waits", reason.as_str());
                return Err(false);
            }
            MemberDecision::Settled => {
                w.coverage.hit("member", "Settled");
                return Err(false);
            }
        };
        w.coverage.hit("member", action.name());
        if let MemberAction::RepairMetadata(object) = action {
            self.memory.drift_repairs(Some(uid)).begin(object, &s.facts.metadata_drift, w.now);
        }
        let (basis, intent) = (action.basis(&s), Intent::new(action, &s));
        if basis == Basis::Cached {
            return Ok(intent);
        }
        self.actors
            .get_mut(&m)
            .into_iter()
            .for_each(|actor| actor.next = Some(NextStep::Confirm(intent.clone())));
        Err(true)
    }

    fn member_call(&mut self, w: &mut World, m: M, action: MemberAction) -> Option<ApiCall> {
        let o = self.cache.member(m)?.clone();
        let (rv, pod_rv) = (o.rv, self.cache.pod(m).present().map_or(0, |p| p.rv));
        Some(match action {
            MemberAction::CreatePvc => ApiCall::CreatePvc { m },
            MemberAction::RecordJoin { initial_cluster } => ApiCall::RecordJoin { m, rv, initial_cluster },
            MemberAction::CreatePod { instruction, .. } => {
                let cluster = self.cache.cluster.as_ref().and_then(Option::as_ref);
                if cluster.is_some_and(|c| is_staged(&c.view, m)) && !o.view.restores && !w.may_start(m) {
                    return None;
                }
                let blueprint = o.view.blueprint.clone();
                let refusal = w.refusal(m, &blueprint);
                self.memory.member_refused(&o.view.uid, refusal);
                if refusal.is_some() {
                    return None;
                }
                self.memory.pod_created(&o.view.uid, w.now);
                if w.mutant == Some(Mutant::FlagForEver) && w.was_recovered(m) {
                    return Some(ApiCall::CreateRecoveryPod { m, instruction, blueprint });
                }
                let source = o.source.clone().filter(|_| instruction.state() == "new");
                ApiCall::CreatePod { m, instruction, generation: o.view.generation, blueprint, source }
            }
            MemberAction::DryRunPod { pod_uid, generation, .. } => {
                let refusal = w.refusal(m, &o.view.blueprint).filter(|_| w.mutant != Some(Mutant::NoDryRun));
                let result = DryRun::new(w.now, refusal.map(str::to_owned));
                self.memory.dry_run_ended(&o.view.uid, pod_uid, generation, result);
                return None;
            }
            MemberAction::CreateRecoveryPod { instruction, pvc_uid } => {
                self.memory.pod_created(&o.view.uid, w.now);
                let there = w.server.pvc(m).is_some_and(|v| v.view.uid == pvc_uid && !v.view.deleting);
                let blind = w.mutant == Some(Mutant::FlagBesideOthers);
                if !there || !(blind || w.others_are_fenced(m)) {
                    w.coverage.hit("create-recovery-pod", "the live objects are others");
                    return None;
                }
                ApiCall::CreateRecoveryPod { m, instruction, blueprint: o.view.blueprint.clone() }
            }
            MemberAction::PatchPod { instruction, voter_label, .. } => {
                ApiCall::PatchPod { m, rv: pod_rv, instruction, voter_label }
            }
            MemberAction::DeletePod { pod_uid, ready, .. } => {
                let seen = self.cache.pod(m).present().is_some_and(|p| p.view.ready);
                if seen && !ready {
                    return None;
                }
                ApiCall::DeletePod { m, uid: pod_uid, rv: pod_rv }
            }
            MemberAction::EvictPod { pod_uid, .. } => ApiCall::EvictPod { m, uid: pod_uid },
            MemberAction::ClearPermit => ApiCall::ClearPermit { m, rv },
            MemberAction::RecordRestore { quota } => ApiCall::RecordRestore { m, rv, quota },
            MemberAction::GrowPvc { size, .. } => {
                let is_refused = size > LARGEST_VOLUME;
                self.memory.growth_refused(&o.view.uid, is_refused.then(|| "exceeded quota".into()), w.now);
                (!is_refused).then_some(ApiCall::GrowPvc { m, size: Some(size) })?
            }
            MemberAction::PatchPvc { pvc_uid } => ApiCall::PatchPvc { m, uid: pvc_uid },
            MemberAction::ClaimPvc { pvc_uid } => ApiCall::ClaimPvc { m, uid: pvc_uid },
            MemberAction::LeavePvcBehind { pvc_uid } => ApiCall::LeavePvcBehind { m, uid: pvc_uid },
            MemberAction::RepairMetadata(object) => ApiCall::RepairMetadata { object, m },
            MemberAction::DeletePvc { pvc_uid } => ApiCall::DeletePvc { m, uid: pvc_uid },
            MemberAction::Release => ApiCall::Release { m, rv },
        })
    }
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
