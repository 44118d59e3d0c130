//! What each of the operator's writes does to the simulated API server, and its preconditions.

use std::sync::Arc;

use etcd_operator_core::{
    certificates::Port,
    record::MemberRecord,
    spec::Blueprint,
    time::Time,
    view::{MemberView, ObjectState, Owned, PdbState, PodView, PvcView, Restore},
};

use super::{
    calls::ApiCall,
    kube::{
        M, MemberObj, PdbObj, PodObj, PvcObj, Server, blueprint_of, founded_by, is_left_behind, name_of,
        pvc_view,
    },
    restores::{FIRST_SOURCE, is_staged},
    tls_transitions::url_for,
};

impl Server {
    /// Carries out a write. False when a precondition did not hold.
    pub(crate) fn apply(
        &mut self,
        call: &ApiCall,
        now: Time,
        new_volume: &mut impl FnMut() -> usize,
    ) -> bool {
        let done = self.try_apply(call, now, new_volume);
        // Somebody else may see to it that there is always something to tidy.
        self.writes += u64::from(done && !matches!(call, ApiCall::RepairMetadata { .. }));
        done
    }

    fn try_apply(&mut self, call: &ApiCall, now: Time, new_volume: &mut impl FnMut() -> usize) -> bool {
        match call {
            ApiCall::Status { rv, record, conditions } => {
                let right = self.cluster.as_ref().is_some_and(|c| c.rv == *rv);
                if right {
                    self.edit_cluster(|c| {
                        c.view.recorded = (**record).clone();
                        c.conditions = *conditions;
                    });
                }
                right
            }
            ApiCall::PutObject(object) => {
                let Some(at) = Owned::OF_CLUSTER.iter().position(|o| o == object) else { return false };
                let state = &mut self.objects[at];
                let mine = *state != ObjectState::Foreign;
                if mine {
                    *state = ObjectState::UpToDate;
                }
                mine && self.cluster.is_some()
            }
            ApiCall::PutPdb { rv, floor } => {
                // A create of a name that is taken is refused, a patch of another version too.
                let right = self.pdb.map(|b| b.rv) == *rv && self.cluster.is_some();
                if right && self.pdb.is_none_or(|b| b.state != PdbState::Foreign) {
                    let state = PdbState::Present { min_available: *floor, right: true };
                    self.pdb = Some(PdbObj { rv: self.new_version(), state, behind: false });
                    self.pdb_refuses = true;
                }
                right
            }
            ApiCall::DeletePdb { rv } => {
                let right = self.pdb.is_some_and(|b| b.rv == *rv);
                self.pdb = self.pdb.filter(|_| !right);
                right
            }
            ApiCall::PutCertificates { port, secret, was, content } => {
                let view = self.cluster.as_ref().and_then(|c| c.view.tls.port(*port));
                let right = view.is_some_and(|view| view.copies[secret].as_ref() == was.as_deref());
                if right {
                    self.edit_cluster(|c| {
                        let view =
                            if *port == Port::Peer { &mut c.view.tls.peer } else { &mut c.view.tls.client };
                        let copies = view.as_mut().map(|view| &mut view.copies);
                        copies
                            .into_iter()
                            .for_each(|all| drop(all.insert(secret.clone(), Some((**content).clone()))));
                    });
                }
                right
            }
            ApiCall::CreateMember { seed, waiting, trial, version } => {
                if self.cluster.is_none() {
                    return false;
                }
                let m = self.names;
                self.names += 1;
                let mut member = self.new_member(m, *seed, now);
                member.view.waiting = *waiting;
                if let Some((revision, blueprint)) = trial.as_deref().cloned() {
                    (member.view.trial, member.view.blueprint, member.view.memory) =
                        (Some(revision), blueprint, true);
                }
                member.view.blueprint.version = version.or(member.view.blueprint.version);
                self.insert_member(member);
                true
            }
            ApiCall::Stage { m, blueprint, source } => {
                if self.member(*m).is_some() {
                    return false;
                }
                let mut member = self.new_member(*m, true, now);
                member.view.initial_cluster = member.view.peer_url.entries(name_of(*m).as_str());
                member.view.blueprint = blueprint.clone();
                (member.view.restores, member.source) = (true, Some(source.clone()));
                self.insert_member(member);
                true
            }
            ApiCall::RecordRestore { m, rv, quota } => self.guarded(*m, *rv, |s| {
                s.edit_member(*m, |o| {
                    (o.view.restores, o.source) = (false, None);
                    o.view.blueprint.quota = quota.unwrap_or(o.view.blueprint.quota);
                })
            }),
            ApiCall::Adopt { m, rv, dormant } => self.adopt(*m, *rv, *dormant, now),
            ApiCall::RemoveVoterLabel { m, rv } => {
                let right = self.pod(*m).is_some_and(|o| o.rv == *rv);
                if right {
                    self.edit_pod(*m, |o| o.view.voter_label = false);
                }
                right
            }
            ApiCall::ClaimPvc { m, uid } | ApiCall::LeavePvcBehind { m, uid } => {
                let right = self.pvc(*m).is_some_and(|o| o.view.uid == *uid);
                match call {
                    ApiCall::ClaimPvc { .. } if right => self.claim(*m),
                    _ => self.edit_pvc(*m, |o| o.view.left_behind |= right),
                }
                right
            }
            ApiCall::DeleteMember { m, rv } => self.guarded(*m, *rv, |s| s.delete_member(*m, now)),
            ApiCall::Dormant { m, rv, dormant } => {
                self.guarded(*m, *rv, |s| s.edit_member(*m, |o| o.view.dormant = *dormant))
            }
            ApiCall::Update { m, rv, blueprint, permit, restart } => self.guarded(*m, *rv, |s| {
                s.edit_member(*m, |o| {
                    o.view.restart = restart.clone().or(o.view.restart.take());
                    let had = &o.view.blueprint;
                    o.view.generation += u64::from(had != blueprint);
                    if had.metadata != blueprint.metadata {
                        o.view.metadata_generation = o.view.generation;
                    }
                    if had.settings_differ(blueprint)
                        || (had != blueprint && permit.is_some())
                        || (had.version, &had.tls) != (blueprint.version, &blueprint.tls)
                    {
                        o.view.pod_generation = o.view.generation;
                    }
                    o.view.blueprint = blueprint.clone();
                    o.view.peer_url = url_for(*m, &blueprint.tls);
                    if let Some(permit) = permit {
                        o.view.permit = Some(permit.clone().stored_at(o.view.generation));
                    }
                });
                // The operator rewrites the record right afterwards.
                if let Some(pvc) = s.pvcs.iter_mut().find(|v| v.m == *m && v.tls.is_some()) {
                    Arc::make_mut(pvc).tls = Some(blueprint.tls.clone());
                }
            }),
            ApiCall::Admit { m, rv } => {
                self.guarded(*m, *rv, |s| s.edit_member(*m, |o| o.view.waiting = false))
            }
            ApiCall::ClearPermit { m, rv } => {
                self.guarded(*m, *rv, |s| s.edit_member(*m, |o| o.view.permit = None))
            }
            ApiCall::RecordJoin { m, rv, initial_cluster } => self.guarded(*m, *rv, |s| {
                s.edit_member(*m, |o| o.view.initial_cluster.clone_from(initial_cluster));
            }),
            ApiCall::Record { m, rv, record } => {
                self.guarded(*m, *rv, |s| s.edit_member(*m, |o| o.view.recorded = record.clone()))
            }
            ApiCall::Release { m, rv } => {
                self.guarded(*m, *rv, |s| s.edit_member(*m, |o| o.view.finalizer = false))
            }
            ApiCall::CreatePvc { m } => {
                if self.pvc(*m).is_some() {
                    return false;
                }
                let uid = self.new_uid("pvc");
                let spec =
                    self.member(*m).map(|o| o.view.blueprint.clone()).unwrap_or_else(|| blueprint_of("t"));
                let view = PvcView {
                    requested: spec.size,
                    capacity: spec.size,
                    class: spec.class,
                    ..pvc_view(uid, true)
                };
                self.pvcs.push(PvcObj::new(*m, view, new_volume(), "".into()));
                self.claim(*m);
                true
            }
            ApiCall::RepairMetadata { object, m } => {
                match object {
                    Owned::Pod => {
                        let of = self.member(*m).map(|o| o.view.uid.clone());
                        self.edit_pod(*m, |o| (o.metadata_drift, o.of) = (false, o.of.take().or(of)));
                    }
                    Owned::Pvc => {
                        let mark = self.cluster.as_ref().is_some_and(|c| is_left_behind(&c.view, *m));
                        self.edit_pvc(*m, |o| (o.metadata_drift, o.view.left_behind) = (false, mark));
                        if self.pvc(*m).zip(self.member(*m)).is_some_and(|(v, o)| v.of == o.view.uid) {
                            self.claim(*m);
                        }
                    }
                    _ => self.metadata_drift = false,
                }
                true
            }
            ApiCall::GrowPvc { m, size } => {
                self.edit_pvc(*m, |o| o.view.requested = o.view.requested.max(*size));
                true
            }
            ApiCall::PatchPvc { m, uid } => {
                let right = self.pvc(*m).is_some_and(|o| o.view.uid == *uid);
                if right {
                    self.edit_pvc(*m, |o| o.view.labels_correct = true);
                }
                right
            }
            ApiCall::DeletePvc { m, uid } => {
                let right = self.pvc(*m).is_some_and(|o| o.view.uid == *uid);
                if right {
                    self.edit_pvc(*m, |o| o.view.deleting = true);
                }
                right
            }
            ApiCall::CreateRecoveryPod { m, instruction, blueprint } => {
                let create = ApiCall::CreatePod {
                    m: *m,
                    instruction: instruction.clone(),
                    generation: 0,
                    source: None,
                    blueprint: blueprint.clone(),
                };
                let made = self.try_apply(&create, now, new_volume);
                if made {
                    self.edit_pod(*m, |o| o.view.is_recovery = true);
                }
                made
            }
            ApiCall::CreatePod { m, instruction, generation, blueprint, source } => {
                if self.pod(*m).is_some() {
                    return false;
                }
                let (rv, uid) = (self.new_version(), self.new_uid("pod"));
                let view = PodView {
                    uid,
                    ours: true,
                    created: now,
                    deleting: false,
                    ended: false,
                    ip: None,
                    node: None,
                    nominated: false,
                    zone: None,
                    started: false,
                    ready: false,
                    voter_label: false,
                    labels_correct: true,
                    instruction: Some(instruction.clone()),
                    trouble: None,
                    running: false,
                    outdated: false,
                    matches_spec: false,
                    lacks_certificates: false,
                    lacks_peer_certificate: false,
                    reminders: None,
                    waits_to_join: false,
                    gated: false,
                    awaits_injected: None,
                    jwt_key: None,
                    last_revocation: None,
                    data_dir: Some(".".to_owned()),
                    quota: Some(blueprint.quota),
                    memory_limit: self.cluster.as_ref().and_then(|c| c.view.memory_limit),
                    restarts: 0,
                    is_recovery: false,
                    has_rewritten: false,
                    revision_not_raised: None,
                    has_damaged_wal: false,
                    restoring_since: None,
                    last_exit: None,
                    restore: source.as_ref().map(|_| Restore::Waiting),
                    made_from: *generation,
                };
                let memory = (self.memory || self.is_trial(*m)).then(&mut *new_volume);
                let made_from = blueprint.clone();
                let (mounted, node_lost, metadata_drift, ends) = (None, false, false, 0);
                let of = Some(self.member(*m).map_or_else(|| "gone".into(), |o| o.view.uid.clone()));
                let pod = PodObj {
                    m: *m,
                    rv,
                    view,
                    of,
                    restored: false,
                    mounted,
                    node_lost,
                    memory,
                    made_from,
                    metadata_drift,
                    ends,
                    killed: None,
                    source: source.clone(),
                };
                self.pods.push(Arc::new(pod));
                true
            }
            ApiCall::EvictPod { m, .. } if self.refuses_eviction(*m) => false,
            ApiCall::DeletePod { m, uid, .. } | ApiCall::EvictPod { m, uid } => {
                let same = |rv| !matches!(call, ApiCall::DeletePod { rv: seen, .. } if *seen != rv);
                let right = self.pod(*m).is_some_and(|o| o.view.uid == *uid && same(o.rv));
                if right {
                    self.edit_pod(*m, |o| o.view.deleting = true);
                    self.pdb_refuses |= matches!(call, ApiCall::EvictPod { .. });
                }
                right
            }
            ApiCall::PatchPod { m, rv, instruction, voter_label } => {
                let right = self.pod(*m).is_some_and(|o| o.rv == *rv);
                if right {
                    self.edit_pod(*m, |o| {
                        o.view.instruction = Some(instruction.clone());
                        o.view.voter_label = *voter_label;
                        o.view.labels_correct = true;
                    });
                }
                right
            }
        }
    }

    pub(crate) fn is_trial(&self, m: M) -> bool {
        self.member(m).is_some_and(|o| o.view.trial.is_some())
    }

    fn guarded(&mut self, m: M, rv: u64, effect: impl FnOnce(&mut Self)) -> bool {
        let right = self.member(m).is_some_and(|o| o.rv == rv);
        if right {
            effect(self);
        }
        right
    }

    pub(crate) fn refuses_eviction(&self, m: M) -> bool {
        let selects = self.pdb.is_some_and(|b| matches!(b.state, PdbState::Present { right: true, .. }));
        self.pdb_refuses && selects && self.pod(m).is_some_and(|p| p.view.ready && p.view.voter_label)
    }

    /// Writes the record and the owners of a member's PVC.
    fn claim(&mut self, m: M) {
        let cluster = self.cluster.as_ref().filter(|c| !is_staged(&c.view, m));
        let recorded = cluster.and_then(|c| c.view.recorded.cluster_id);
        let (of, owned) =
            (self.member(m).map_or_else(|| "gone".into(), |o| o.view.uid.clone()), !self.retains);
        let stays = self.cluster.as_ref().filter(|c| !is_left_behind(&c.view, m) || is_staged(&c.view, m));
        let recovered = stays.map(|c| c.view.recorded.last_recovered());
        let waits = self.member(m).is_some_and(|o| o.view.waiting);
        let tls = self.member(m).map(|o| o.view.blueprint.tls.clone());
        let has_data = self.cluster.as_ref().is_some_and(|c| c.view.recorded.cluster_id.is_some())
            || self.member(m).is_some_and(|o| o.view.adopted);
        self.edit_pvc(m, |v| {
            (v.view.recovered, v.tls) = (recovered.unwrap_or(v.view.recovered), tls);
            v.view.cluster_id = v.view.cluster_id.or(recorded).or((!waits).then(|| founded_by(m)));
            let outlives = has_data && v.view.cluster_id.is_some();
            (v.of, v.by_member, v.by_cluster) = (of, owned || !outlives, owned && outlives);
        });
    }

    /// The settings that a new Pod gets.
    pub(crate) fn revision(&self) -> Option<Blueprint> {
        Some(self.cluster.as_ref()?.view.recorded.revision()?.into_owned())
    }

    /// A member as the operator makes it now.
    fn new_member(&mut self, m: M, seed: bool, now: Time) -> MemberObj {
        let (rv, uid) = (self.new_version(), self.new_uid("member"));
        let restores = seed && self.cluster.as_ref().is_some_and(|c| c.view.from_snapshot);
        let view = MemberView {
            name: name_of(m),
            uid,
            peer_url: url_for(m, &self.target().unwrap_or_default().tls),
            seed,
            adopted: false,
            seed_cluster_id: founded_by(m),
            restored: None,
            waiting: false,
            trial: None,
            dormant: false,
            memory: self.memory,
            blueprint: self.revision().unwrap_or_else(|| blueprint_of("t")),
            generation: 1,
            pod_generation: 0,
            metadata_generation: 0,
            restart: self.cluster.as_ref().and_then(|c| c.view.restart.clone()),
            restores,
            permit: None,
            initial_cluster: String::new(),
            created: now,
            deleting: None,
            finalizer: true,
            recorded: MemberRecord::default(),
        };
        MemberObj { m, rv, view, owned: true, source: restores.then(|| FIRST_SOURCE.into()) }
    }

    fn adopt(&mut self, m: M, rv: Option<u64>, dormant: bool, now: Time) -> bool {
        let Some(spec) = self.cluster.as_ref().map(|c| c.view.blueprint.clone()) else { return false };
        if self.member(m).map(|o| o.rv) != rv {
            return false;
        }
        if rv.is_none() {
            let mut member = self.new_member(m, false, now);
            let tls = self.pvc(m).and_then(|v| v.tls.clone()).unwrap_or(member.view.blueprint.tls);
            member.view.peer_url = url_for(m, &tls);
            let is_formed = self.cluster.as_ref().is_some_and(|c| c.view.recorded.cluster_id.is_some());
            let had = self
                .pvc(m)
                .and_then(|v| v.revision.clone())
                .filter(|_| !is_formed || self.target().is_none());
            let Blueprint { pod, version, .. } = had.unwrap_or_else(|| spec.clone());
            member.view.blueprint = Blueprint { tls, pod, version, ..spec };
            self.insert_member(member);
        }
        let uid = self.member(m).map(|o| o.view.uid.clone());
        let same = self.pvc(m).map(|v| v.of.clone()).or_else(|| self.pod(m)?.of.clone()) == uid;
        self.edit_member(m, |o| {
            (o.owned, o.view.adopted, o.view.seed, o.view.finalizer) = (true, true, false, true);
            (o.view.waiting, o.view.dormant) = (false, o.view.dormant || dormant);
            if !same {
                (o.view.recorded.pvc_uid, o.view.recorded.pod_uid) = (None, None);
            }
        });
        // The operator counts a member's crashes from now on, and a real kubelet never stops restarting. The Pod's version
        // stays, because the API server has no such field.
        if let Some(pod) = self.pods.iter_mut().find(|p| p.m == m && p.ends > 0) {
            Arc::make_mut(pod).ends = 0;
        }
        true
    }
}
