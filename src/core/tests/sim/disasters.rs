//! Kubernetes objects are lost while the volumes stay, and come back in any order: without owners, under new UIDs, with or
//! without statuses. And what must hold while a cluster adopts them.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use etcd_operator_core::{
    ids::{ClusterId, MemberId},
    record::{ClusterRecord, MemberRecord},
    time::Time,
    view::{ObjectState, PodView},
};

use super::{
    actors::Operator,
    calls::ApiCall,
    etcd::{Boot, Data},
    kube::{ClusterObj, M, MemberObj, PodObj, PvcObj, founded_by, name_of, pvc_view, url_of},
    world::World,
};

/// Seeds of the schedules that have disasters.
pub(crate) const DISASTERS: Range<u64> = 800_000_000_000..800_100_000_000;

/// An object that is to come back.
#[derive(Clone, Debug)]
pub(crate) enum Saved {
    Cluster(Arc<ClusterObj>, Status),
    Member(Arc<MemberObj>, Status),
    Pod(Arc<PodObj>),
    Pvc(Arc<PvcObj>),
}

/// Whether an object comes back with its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Lost,
    Restored,
}

/// What a schedule with disasters remembers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disasters {
    saved: Vec<Saved>,
    /// The cluster that had clients when the last disaster came.
    before: Option<usize>,
    /// The EtcdCluster came back before all else, so it could not know better than to form a new cluster.
    pub(crate) began_anew: bool,
}

impl World {
    /// Now and then a disaster, or an object that comes back.
    pub(crate) fn disaster(&mut self) {
        let Some(disasters) = &self.disasters else { return };
        if !disasters.saved.is_empty() {
            for _ in 0..self.chance.below(3) {
                self.put_back();
            }
        } else if self.server.cluster.is_some() && !disasters.began_anew && self.chance.below(60) == 0 {
            self.lose_objects();
        }
    }

    fn lose_objects(&mut self) {
        let Some(cluster) = self.server.cluster.clone().filter(|c| !c.view.deleting) else { return };
        let before = self.main_instance();
        self.record_revisions();
        let status = if self.chance.percent(30) { Status::Restored } else { Status::Lost };
        let mut saved = match self.chance.below(4) {
            0 => self.orphan(),
            1 if self.server.retains => self.delete_with_retain(),
            _ if self.server.memory => self.orphan(),
            _ => self.lose_namespace(status),
        };
        let restored = self.server.members.is_empty() && self.server.pvcs.is_empty();
        saved.push(Saved::Cluster(cluster, if restored { status } else { Status::Lost }));
        if !self.server.memory && self.chance.percent(10) {
            saved.push(Saved::Pvc(self.volume_of_another_cluster()));
        }
        self.server.cluster = None;
        // They name owners or versions that are gone.
        self.late_writes.clear();
        self.new_supervisor();
        if let Some(disasters) = &mut self.disasters {
            (disasters.saved, disasters.before) = (saved, before.or(disasters.before));
        }
    }

    /// What the PVCs record for the next EtcdCluster.
    pub(crate) fn record_revisions(&mut self) {
        let good = self.last_good().map(|good| good.pod.clone());
        for member in self.server.members.clone() {
            let mut had = member.view.blueprint.clone();
            had.pod = good.clone().unwrap_or(had.pod);
            had.version = member.view.recorded.version.or(had.version);
            self.server.edit_pvc(member.m, |v| v.revision = Some(had));
        }
    }

    /// The watches go on, wherever they stand. All else belongs to one UID of the EtcdCluster.
    pub(crate) fn new_supervisor(&mut self) {
        // It counts crashes from its first look, so they must go on for long enough.
        for m in self.server.pods.iter().filter(|p| p.ends > 0).map(|p| p.m).collect::<Vec<M>>() {
            self.server.edit_pod(m, |p| p.ends = 0);
        }
        if let Some(old) = self.operator.take() {
            let mut new = Operator::new(self.now, self.lost_node_after);
            (new.cache, new.cache.cluster) = (old.cache, None);
            new.cache.members = None;
            self.operator = Some(new);
        }
    }

    fn orphan(&mut self) -> Vec<Saved> {
        self.coverage.hit("disaster", "orphaned");
        self.log(|| "user: deletes the EtcdCluster with --cascade=orphan".into());
        let all: Vec<M> = self.server.members.iter().map(|o| o.m).collect();
        for m in all {
            self.server.edit_member(m, |o| o.owned = false);
            self.server.edit_pvc(m, |v| v.by_cluster = false);
        }
        vec![]
    }

    pub(crate) fn delete_with_retain(&mut self) -> Vec<Saved> {
        self.coverage.hit("disaster", "retained");
        self.log(|| "user: deletes the EtcdCluster, which retains its volumes".into());
        self.server.members.clear();
        (self.server.objects, self.server.pdb) = ([ObjectState::Absent; _], None);
        vec![]
    }

    fn lose_namespace(&mut self, status: Status) -> Vec<Saved> {
        self.coverage
            .hit("disaster", if status == Status::Lost { "restored" } else { "restored with statuses" });
        self.log(|| format!("fault: the namespace is lost, and its backup has statuses: {status:?}"));
        let (members, pods) = (self.chance.percent(60), self.chance.percent(60));
        // A restore takes longer than the doubt about a call that has been applied.
        self.flights.retain(|flight| flight.lands.is_some() || flight.in_log);
        let mut saved = vec![];
        for member in
            std::mem::take(&mut self.server.members).into_iter().filter(|o| members && o.view.stays())
        {
            saved.push(Saved::Member(member, status));
        }
        for pod in std::mem::take(&mut self.server.pods) {
            self.kill(&pod.view.uid);
            // A Pod that forms a cluster is nothing that a backup lives to see.
            let forms = pod.view.instruction.as_ref().is_some_and(|told| told.state() == "new");
            if pods && !pod.view.deleting && !pod.view.ended && !pod.view.is_recovery && !forms {
                saved.push(Saved::Pod(pod));
            }
        }
        for pvc in
            std::mem::take(&mut self.server.pvcs).into_iter().filter(|v| v.view.ours && !v.view.deleting)
        {
            match self.chance.below(20) {
                0 => continue,
                1 => self.etcd.volumes[pvc.volume] = None,
                _ => {}
            }
            saved.push(Saved::Pvc(pvc));
        }
        (self.server.objects, self.server.pdb) = ([ObjectState::Absent; _], None);
        saved
    }

    /// A volume of this name from long ago.
    fn volume_of_another_cluster(&mut self) -> Arc<PvcObj> {
        let (m, volume) = (self.server.names, self.etcd.volumes.len());
        self.server.names += 1;
        self.etcd.volumes.push(None);
        let alone = etcd_operator_core::view::JoinInstruction::New {
            initial_cluster: url_of(m).entries(name_of(m).as_str()),
        };
        let (pod, ip) = ("long ago".into(), self.free_ip());
        assert!(matches!(self.etcd.boot(m, &pod, ip, volume, &alone, self.now), Boot::Runs { .. }));
        self.kill(&pod);
        let mut view = pvc_view("long ago".into(), true);
        view.cluster_id = Some(founded_by(m));
        PvcObj::new(m, view, volume, "long ago".into())
    }

    fn put_back(&mut self) {
        // Kubernetes has no precondition that spans objects, so nobody could see what comes between a read and its write.
        let rests_on_absence = |call: &ApiCall| {
            matches!(
                call,
                ApiCall::CreateMember { seed: true, .. } | ApiCall::Adopt { .. } | ApiCall::CreatePod { .. }
            )
        };
        let writes = self.operator.as_ref().map(Operator::about_to_write).unwrap_or_default();
        if !self.fair
            && writes.iter().chain(self.late_writes.iter().map(|(_, call)| call)).any(rests_on_absence)
        {
            return;
        }
        let recovers = self.server.cluster.as_ref().is_some_and(|c| c.view.recorded.recovery.is_some());
        let Some(saved) = self.disasters.as_mut().map(|d| &mut d.saved).filter(|saved| !saved.is_empty())
        else {
            return;
        };
        match saved.swap_remove(self.chance.below(saved.len() as u64) as usize) {
            Saved::Cluster(mut cluster, status) => {
                self.log(|| format!("restore: the EtcdCluster, status {status:?}"));
                if status == Status::Lost {
                    Arc::make_mut(&mut cluster).view.recorded = ClusterRecord::default();
                }
                self.server.cluster = Some(cluster);
                self.server.edit_cluster(|c| c.conditions = 0);
                self.new_supervisor();
            }
            Saved::Member(member, status) if self.server.member(member.m).is_none() => {
                self.log(|| format!("restore: EtcdMember m{}, status {status:?}", member.m));
                let mut member =
                    MemberObj { owned: false, rv: self.server.new_version(), ..(*member).clone() };
                member.view.uid = self.server.new_uid("member");
                if status == Status::Lost {
                    member.view.recorded = MemberRecord::default();
                }
                self.server.insert_member(member);
            }
            // Who gives up a quorum says that the other members are gone for good.
            Saved::Pod(pod) if self.server.pod(pod.m).is_none() && !recovers => {
                self.log(|| format!("restore: Pod m{}", pod.m));
                let (uid, rv) = (self.server.new_uid("pod"), self.server.new_version());
                let view = PodView {
                    uid,
                    ip: None,
                    node: None,
                    started: false,
                    ready: false,
                    restarts: 0,
                    trouble: None,
                    ..pod.view.clone()
                };
                let pod = PodObj {
                    rv,
                    view,
                    of: None,
                    restored: true,
                    mounted: None,
                    node_lost: false,
                    ends: 0,
                    ..(*pod).clone()
                };
                self.server.pods.push(Arc::new(pod));
                self.server.pods.sort_by_key(|pod| pod.m);
            }
            Saved::Pvc(pvc) if self.server.pvc(pvc.m).is_none() => {
                self.log(|| format!("restore: the PVC of m{}, {:?}", pvc.m, pvc.view.cluster_id));
                let mut pvc = PvcObj { by_member: false, by_cluster: false, ..(*pvc).clone() };
                (pvc.view.uid, pvc.view.labels_correct) = (self.server.new_uid("pvc"), true);
                self.ledger.first_volume.remove(&pvc.m);
                self.server.pvcs.push(Arc::new(pvc));
                self.server.pvcs.sort_by_key(|pvc| pvc.m);
            }
            Saved::Member(..) | Saved::Pod(_) | Saved::Pvc(_) => {}
        }
    }

    /// Faults have stopped, and all that was saved is back.
    pub(crate) fn end_disaster(&mut self) {
        if self.disasters.as_ref().is_some_and(|d| !d.saved.is_empty()) {
            self.late_writes.clear();
            self.new_supervisor();
        }
        while self.disasters.as_ref().is_some_and(|d| !d.saved.is_empty()) {
            self.put_back();
        }
    }

    /// Whether a person has to decide more than the one of the fair rounds does. A volume on which etcd crashes is no proof against
    /// its member while the spec may be the cause, and a recovery may have been asked for from an emptied volume.
    pub(crate) fn needs_a_person(&self) -> bool {
        let Some(cluster) = self.server.cluster.as_ref().filter(|_| self.disasters.is_some()) else {
            return false;
        };
        let edited = self.server.pods.iter().any(|p| p.made_from.pod != cluster.view.blueprint.pod);
        let emptied = self.server.pvcs.iter().any(|v| self.etcd.volumes[v.volume].is_none());
        (edited && self.server.pvcs.iter().any(|v| v.cursed))
            || (emptied && cluster.view.recover_from.is_some())
    }

    /// Whether the volumes are enough to go on without a loss. None unless a cluster that had clients is yet to be adopted.
    pub(crate) fn adoptable(&self) -> Option<bool> {
        let disasters = self.disasters.as_ref()?;
        let unowned = self.server.pvcs.iter().any(|v| !self.server.owns(v.m))
            || self.server.members.iter().any(|o| !o.owned);
        let unformed = self.main_instance().is_none();
        let unseen = self.server.members.iter().any(|o| o.view.adopted && o.view.recorded.pvc_uid.is_none());
        if !unowned && !unformed && !unseen {
            return None;
        }
        let Some(index) = self.main_instance().or(disasters.before.filter(|_| !disasters.began_anew)) else {
            return Some(false);
        };
        let wanted = Some(self.etcd.instances[index].cluster_id);
        if unformed && self.server.pvcs.iter().any(|v| self.server.owns(v.m) && v.view.cluster_id != wanted) {
            return Some(false);
        }
        let intact = |m: M, id: MemberId| {
            let usable = |v: &&Arc<PvcObj>| {
                v.view.ours
                    && !v.view.deleting
                    && !v.cursed
                    && !v.view.left_behind
                    && (self.server.owns(v.m) || self.server.is_adoptable(v))
            };
            let data = self.server.pvc(m).filter(usable).and_then(|v| self.etcd.volumes[v.volume].as_ref());
            let bound =
                self.server.member(m).and_then(|o| o.view.recorded.pvc_uid.as_ref().filter(|_| o.owned));
            let same = bound.is_none_or(|uid| self.server.pvc(m).is_some_and(|v| v.view.uid == *uid));
            same && data.is_some_and(|Data { instance, id: has, .. }| (*instance, *has) == (index, id))
        };
        let voters = || self.etcd.instances[index].voters();
        let recovers = self.active_recovery().is_some();
        Some(!recovers && voters().filter(|l| intact(l.m, l.id)).count() > voters().count() / 2)
    }

    /// A write is about to reach the API server.
    pub(crate) fn check_adoption(&mut self, call: &ApiCall) {
        let recorded = self.server.cluster.as_ref().and_then(|c| c.view.recorded.cluster_id);
        match call {
            ApiCall::CreateMember { seed: true, .. } if !self.landing_late => {
                let volume = self
                    .server
                    .pvcs
                    .iter()
                    .filter(|v| v.view.ours && self.etcd.volumes[v.volume].is_some())
                    .map(|v| v.m);
                let pod = self
                    .server
                    .pods
                    .iter()
                    .filter(|p| self.etcd.processes.iter().any(|q| q.pod == p.view.uid))
                    .map(|p| p.m);
                let former = volume.chain(pod).find(|m| !self.server.owns(*m));
                if let Some(m) = former {
                    self.violated(|| format!("a seed is created beside the Pod or volume of m{m}"));
                }
            }
            ApiCall::Adopt { .. } if recorded.is_none() && !self.landing_late => {
                let counts =
                    |v: &&Arc<PvcObj>| !v.view.left_behind && !v.view.deleting && self.server.is_adoptable(v);
                let history = |v: &Arc<PvcObj>| Some((v.view.cluster_id?, v.view.recovered));
                let ids: BTreeSet<(ClusterId, Option<Time>)> =
                    self.server.pvcs.iter().filter(counts).filter_map(history).collect();
                if ids.len() > 1 {
                    self.violated(|| {
                        format!("a member is adopted among the volumes of the clusters {ids:?}")
                    });
                }
            }
            // It has the EtcdCluster as an owner, and so outlives its member. A person deletes it.
            ApiCall::CreatePvc { m } => {
                self.ledger.by_hand |= self.server.member(*m).is_none() && recorded.is_none()
            }
            ApiCall::ClaimPvc { m, uid } => {
                let data = self
                    .server
                    .pvc(*m)
                    .filter(|v| v.view.uid == *uid)
                    .and_then(|v| self.etcd.volumes[v.volume].as_ref());
                if data.is_some_and(|data| Some(self.etcd.instances[data.instance].cluster_id) != recorded) {
                    self.violated(|| format!("the PVC of m{m} is claimed with the data of another cluster"));
                }
            }
            _ => {}
        }
        if let ApiCall::Adopt { m, .. } = call {
            // It takes the PVC that it finds.
            self.ledger.first_volume.remove(m);
        }
        if let (ApiCall::CreateMember { seed: true, .. }, Some(disasters)) = (call, &mut self.disasters) {
            disasters.began_anew |= disasters.before.is_some() || !disasters.saved.is_empty();
        }
    }

    /// At rest, clients reach one cluster, and it is the one that they had.
    pub(crate) fn check_one_cluster(&mut self) {
        let (Some(disasters), Some(main)) = (&self.disasters, self.main_instance()) else { return };
        let id = |index: usize| self.etcd.instances[index].cluster_id;
        if disasters.before.is_some_and(|before| id(before) != id(main) && !disasters.began_anew) {
            return self.coverage.hit("adoption", "of the other cluster, which came back first");
        }
        self.coverage.hit("adoption", if disasters.began_anew { "too late" } else { "in time" });
        let shown = |p: &&Arc<PodObj>| p.view.voter_label && p.view.ready;
        let other = self.server.pods.iter().filter(shown).find(|pod| {
            self.etcd.processes.iter().any(|p| p.pod == pod.view.uid && id(p.instance) != id(main))
        });
        if let Some(m) = other.map(|pod| pod.m) {
            self.violated(|| format!("clients are led to m{m}, which is of another cluster"));
        }
    }

    /// What the status asks a person to do about what the operator does not adopt.
    pub(crate) fn person_tidies_up(&mut self) -> bool {
        let Some(cluster) = &self.server.cluster else { return false };
        let former = |m: M| !self.server.owns(m);
        if let Some(id) = cluster.view.recorded.cluster_id {
            let listed = |m: M| {
                self.main_instance().is_some_and(|n| self.etcd.instances[n].members.iter().any(|l| l.m == m))
            };
            let serves = self.main_instance().is_some_and(|n| self.etcd.has_quorum(n))
                || self.server.members.iter().any(|o| o.view.dormant);
            let foreign = |m: M| {
                self.server.pvc(m).is_some_and(|v| v.view.cluster_id != Some(id) || v.view.left_behind)
            };
            let all = self.server.members.iter().map(|o| o.m).chain(self.server.pods.iter().map(|p| p.m));
            let mut all = all.chain(self.server.pvcs.iter().map(|v| v.m));
            let Some(m) = all.find(|m| serves && former(*m) && (!listed(*m) || foreign(*m))) else {
                return false;
            };
            self.check_one_cluster();
            self.log(|| format!("person: deletes what is left of m{m}"));
            let pod = self.server.pod(m).map(|pod| pod.view.uid.clone());
            pod.iter().for_each(|pod| self.kill(pod));
            self.server.members.retain(|o| o.m != m);
            self.server.pods.retain(|p| p.m != m);
            self.server.pvcs.retain(|v| v.m != m);
            return true;
        }
        let Some(before) = self.disasters.as_ref().and_then(|d| d.before) else { return false };
        let wanted = Some(self.etcd.instances[before].cluster_id);
        let unmarked = || self.server.pvcs.iter().filter(|v| !v.view.left_behind);
        let wanted = (wanted, unmarked().filter_map(|v| v.view.recovered).max());
        let other = unmarked().find(|v| former(v.m) && (v.view.cluster_id, v.view.recovered) != wanted);
        let Some(m) = other.map(|v| v.m) else { return false };
        self.log(|| format!("person: marks the PVC of m{m} as left behind"));
        self.server.edit_pvc(m, |v| v.view.left_behind = true);
        true
    }
}
