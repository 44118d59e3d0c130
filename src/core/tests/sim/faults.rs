//! Injected faults, edits by users, and the manual repairs at the end of a schedule.

use std::sync::Arc;

use etcd_operator_core::{
    ids::MemberId,
    lost::MANY_RESTARTS,
    record::Awaits,
    spec::RefusedField,
    view::{ObjectState, PdbState, PodFailure, PvcView, Restore},
};

use super::{
    calls::ApiCall,
    etcd::{Listed, NEIGHBOUR, Process},
    kube::{CLIENT, CRASHES, ClusterObj, M, MemberObj, PdbObj, PodObj, PvcObj, name_of, pvc_view},
    mutants::Mutant,
    world::{CutOff, World},
};

/// The last words of a process that has none.
pub(crate) const ENDED: &str = "etcd exited. See its log";

/// A member that somebody added by hand.
pub(crate) const FOREIGN: M = 9_000;

/// Which faults a schedule may have. Chosen by its seed, so that each run stays recognisable.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    pub(crate) steps: u64,
    pub(crate) data_loss: bool,
    pub(crate) by_hand: bool,
    pub(crate) deletions: bool,
    pub(crate) end_of_cluster: bool,
    pub(crate) silence: bool,
    pub(crate) calm: bool,
}

impl Profile {
    pub(crate) fn draw(w: &mut World) -> Self {
        Profile {
            steps: 60 + w.chance.below(260),
            data_loss: w.chance.percent(25),
            by_hand: w.chance.percent(10),
            deletions: w.chance.percent(50),
            end_of_cluster: w.chance.percent(3),
            calm: w.chance.percent(30),
            silence: w.chance.percent(35),
        }
    }
}

impl World {
    fn some_member(&mut self) -> Option<M> {
        let all: Vec<M> = self.server.members.iter().map(|o| o.m).collect();
        self.chance.pick(&all)
    }

    fn some_pod(&mut self) -> Option<M> {
        let all: Vec<M> = self.server.pods.iter().map(|o| o.m).collect();
        self.chance.pick(&all)
    }

    /// One fault, or one act of a user.
    pub(crate) fn fault(&mut self, profile: &Profile) {
        match self.chance.below(100) {
            0..8 if profile.silence => self.cut_off(profile),
            // Who restarts a member whoever else is down is caught by others that go down just then.
            0..60 if self.mutant == Some(Mutant::RestartAnyTime) && self.is_rolling() => {
                if let Some(m) = self.some_pod() {
                    self.crash_process(m);
                }
            }
            0..15 => {
                if let Some(m) = self.some_pod() {
                    self.crash_process(m);
                }
            }
            15..25 => {
                if let Some(m) = self.some_pod() {
                    self.log(|| format!("fault: the Pod of m{m} is evicted"));
                    self.server.edit_pod(m, |p| p.view.deleting = true);
                }
            }
            25..32 => self.terminate_pod(),
            32..40 => {
                if let Some(m) = self.some_pod() {
                    let uid = self.server.pod(m).map(|p| p.view.uid.clone()).unwrap_or_else(|| "".into());
                    self.log(|| format!("fault: the node of m{m} is lost"));
                    self.kill(&uid);
                    self.server.edit_pod(m, |p| p.node_lost = true);
                    // Its Node object is deleted, and with it the Pod: another one finds no node that has the volume.
                    if self.chance.percent(30) {
                        self.server.pods.retain(|p| p.m != m);
                        self.server.edit_pvc(m, |v| v.node_gone = true);
                    }
                }
            }
            40..50 => {
                self.heal_nodes();
                self.cut_off = CutOff::Nobody;
            }
            50..62 => {
                let least = u64::from(self.server.memory);
                let replicas = (least + self.chance.below(6 - least)) as usize;
                self.log(|| format!("user: replicas {replicas}"));
                self.set_replicas(replicas);
            }
            62..70 if !self.server.former.is_empty() => self.delete_former(),
            62..70 if profile.deletions => {
                if let Some(m) = self.some_member() {
                    self.log(|| format!("user: deletes EtcdMember m{m}"));
                    let now = self.now;
                    self.server.delete_member(m, now);
                }
            }
            70..78 => self.edit_by_hand(),
            78..84 => {
                let entries = 1 + self.chance.below(1_500);
                (0..self.etcd.instances.len()).for_each(|i| self.etcd.commit(i, entries));
            }
            // Who takes anybody for the member is caught by strangers, and by them alone.
            84..98 if self.mutant == Some(Mutant::AnyoneAnswers) => self.neighbour(),
            84 if profile.data_loss && self.chance.percent(50) => self.lose_quorum(),
            84..90 if profile.data_loss => self.lose_data(),
            90..94 if profile.by_hand => self.etcdctl(),
            86..93 => self.edit_template(),
            93 if self.chance.percent(60) => self.lose_nodes(),
            93 => self.ask_recovery(),
            94 if profile.by_hand => self.force_delete_all(),
            95 if profile.end_of_cluster => {
                self.log(|| "user: deletes the EtcdCluster".into());
                self.server.edit_cluster(|c| c.view.deleting = true);
            }
            96 if self.chance.percent(50) => self.neighbour(),
            96 => {
                let (paused, refused) = (self.chance.percent(50), self.chance.percent(30));
                let field = || RefusedField { field: "spec".into(), why: "no".into() };
                self.log(|| format!("user: reconcile-paused {paused}, a spec that cannot work: {refused}"));
                self.server.edit_cluster(|c| {
                    c.view.paused = paused;
                    c.view.refused = if refused { vec![field()] } else { vec![] };
                });
            }
            97 => {
                let learner = self.etcd.instances.iter().flat_map(|i| &i.members).find(|l| l.learner);
                self.etcd.stuck = learner.map(|l| l.m);
            }
            98 => {
                if let Some(m) = self.some_pod() {
                    let trouble = [
                        PodFailure::Unschedulable("no node".into()),
                        PodFailure::ImagePull("no image".into()),
                        PodFailure::CannotStart("no mount".into()),
                        PodFailure::OutOfMemory,
                    ];
                    let trouble = self.chance.pick(&trouble);
                    self.server.edit_pod(m, |p| p.view.trouble = trouble);
                }
            }
            94 if self.chance.percent(25) => self.lose_nodes(),
            94..96 => self.ask_recovery(),
            _ => self.neighbour(),
        }
    }

    /// The operator alone reaches the Pods no more, or one of them; and somebody edits, deletes or recovers because of
    /// what it says then, or without knowing.
    fn cut_off(&mut self, profile: &Profile) {
        let one = self.some_member().filter(|_| self.chance.percent(40));
        self.coverage.hit("the operator is cut off", if one.is_some() { "from one" } else { "from all" });
        self.cut_off = one.map_or(CutOff::Everybody, CutOff::One);
        let cut_off = self.cut_off;
        self.log(|| format!("fault: the operator is cut off: {cut_off:?}"));
        match self.chance.below(4) {
            0 => self.edit_template(),
            1 => self.ask_recovery(),
            2 if profile.deletions => {
                if let Some(m) = self.some_member() {
                    self.log(|| format!("user: deletes EtcdMember m{m}"));
                    let now = self.now;
                    self.server.delete_member(m, now);
                }
            }
            _ => {}
        }
    }

    /// Another cluster's etcd gets an address that was one of ours and may still be in the stores.
    fn neighbour(&mut self) {
        let index = self.etcd.neighbour();
        // Of a Pod that is deleted by force the address is free at once, while the stores still show it.
        let forced = self.some_pod().filter(|_| !self.server.memory && self.chance.percent(30));
        if let Some(pod) = forced.and_then(|m| self.server.pod(m).cloned()) {
            self.log(|| format!("user: deletes the Pod of m{} by force", pod.m));
            self.kill(&pod.view.uid);
            self.server.pods.retain(|p| p.m != pod.m);
        }
        let ip = self.freed_ip().unwrap_or_else(|| self.free_ip());
        self.log(|| format!("fault: a neighbour's etcd runs at {ip}"));
        let now = self.now;
        self.etcd.processes.retain(|p| p.instance != index);
        self.etcd.processes.push(Process {
            apart: false,
            defragmenting: false,
            starting: false,
            m: NEIGHBOUR,
            pod: "neighbour".into(),
            ip,
            instance: index,
            id: MemberId(1),
            volume: self.etcd.neighbours_volume(index),
            since: now,
            hidden: false,
        });
    }

    /// An address that the operator's store still shows and that nobody has any more.
    fn freed_ip(&mut self) -> Option<std::net::IpAddr> {
        let cache = &self.operator.as_ref()?.cache;
        let shown: Vec<_> = cache.pods.as_ref()?.iter().filter_map(|p| p.view.ip).collect();
        let used = |ip| self.server.pods.iter().any(|p| p.view.ip == Some(ip));
        shown.into_iter().find(|ip| !used(*ip))
    }

    /// A user edits what members are made from; now and then only the next Pod is to follow. Or asks for a restart.
    fn edit_template(&mut self) {
        if self.chance.percent(25) {
            let request = self.server.new_version().to_string();
            self.log(|| format!("user: restarted-at {request}"));
            return self.server.edit_cluster(|c| c.view.restart = Some(request));
        }
        let formed = self.server.cluster.as_ref().is_some_and(|c| c.view.recorded.cluster_id.is_some());
        let template = match self.chance.below(20) {
            0..3 if formed => CRASHES,
            n => ["t", "u", "v"][n as usize % 3],
        };
        let rolls = !self.chance.percent(15);
        self.log(|| format!("user: template {template}, restarts allowed: {rolls}"));
        self.server.edit_cluster(|c| {
            c.view.blueprint.pod = template.into();
            c.view.is_rolling_update = rolls;
        });
    }

    fn terminate_pod(&mut self) {
        let Some(p) = self.some_pod().and_then(|m| self.server.pod(m).cloned()) else { return };
        if p.node_lost {
            return;
        }
        self.log(|| format!("fault: the Pod of m{} ends for good", p.m));
        self.kill(&p.view.uid);
        self.server.edit_pod(p.m, |p| {
            (p.view.ended, p.view.ready) = (true, false);
            p.view.restore.take_if(|restore| !matches!(restore, Restore::Done(_)));
        });
    }

    pub(crate) fn heal_nodes(&mut self) -> bool {
        let lost: Vec<M> = self.server.pods.iter().filter(|p| p.node_lost).map(|p| p.m).collect();
        for m in &lost {
            self.server.edit_pod(*m, |p| p.node_lost = false);
        }
        let away: Vec<M> = self.server.pvcs.iter().filter(|v| v.node_gone).map(|v| v.m).collect();
        for m in &away {
            self.server.edit_pvc(*m, |v| v.node_gone = false);
        }
        !(lost.is_empty() && away.is_empty())
    }

    fn some_object(&mut self) -> &mut ObjectState {
        let objects = &mut self.server.objects;
        let some = self.chance.below(objects.len() as u64);
        &mut objects[some as usize]
    }

    fn edit_by_hand(&mut self) {
        match self.chance.below(6) {
            5 => self.edit_pdb(),
            0 => *self.some_object() = ObjectState::Drifted,
            1 => *self.some_object() = ObjectState::Absent,
            2 if self.server.objects[CLIENT] == ObjectState::Absent => {
                self.server.objects[CLIENT] = ObjectState::Foreign;
            }
            3 => {
                if let Some(m) = self.some_pod() {
                    self.log(|| format!("user: strips labels of Pod and PVC of m{m}"));
                    self.server.edit_pod(m, |p| {
                        p.view.labels_correct = false;
                        p.view.voter_label = false;
                    });
                    self.server.edit_pvc(m, |v| v.view.labels_correct = false);
                }
            }
            _ => {
                if let Some(m) = self.some_pod() {
                    self.log(|| format!("user: strips annotations of Pod m{m}"));
                    self.server.edit_pod(m, |p| p.view.instruction = None);
                }
            }
        }
    }

    /// Somebody deletes the budget, sets another floor, breaks its selector, makes one of their own, or puts every
    /// member to sleep, which leaves nothing to guard.
    fn edit_pdb(&mut self) {
        if self.chance.percent(25) {
            self.log(|| "user: every EtcdMember is dormant".into());
            let all: Vec<M> = self.server.members.iter().map(|o| o.m).collect();
            for m in all {
                self.server.edit_member(m, |o| o.view.dormant = true);
                let pod = self.server.pod(m).map(|p| p.view.uid.clone());
                self.ledger.condemned.extend(pod);
            }
            return;
        }
        let rv = self.server.new_version();
        let floor = self.chance.below(4) as usize;
        let state = match self.chance.below(4) {
            0 => None,
            1 if self.server.pdb.is_none() => Some(PdbState::Foreign),
            2 => Some(PdbState::Present { min_available: floor, right: true }),
            _ => Some(PdbState::Present { min_available: floor, right: false }),
        };
        self.log(|| format!("user: the budget is {state:?}"));
        let edited = |state| PdbObj { rv, state, behind: true };
        match (&mut self.server.pdb, state) {
            (Some(b), Some(_)) if b.state == PdbState::Foreign => {}
            (pdb @ Some(_), state) => *pdb = state.map(edited),
            (pdb @ None, Some(PdbState::Foreign)) => *pdb = Some(edited(PdbState::Foreign)),
            (None, _) => {}
        }
    }

    /// A volume is lost, replaced by another of its name, emptied, or taken by somebody else.
    fn lose_data(&mut self) {
        if self.server.memory {
            return;
        }
        let Some(m) = self.some_member() else { return };
        let pvc = self.server.pvc(m).cloned();
        let used = pvc.as_ref().is_some_and(|v| {
            self.server.pods.iter().any(|p| p.mounted.as_ref() == Some(&v.view.uid) && !p.view.ended)
        });
        match (self.chance.below(5), pvc) {
            (4, Some(_)) => {
                self.log(|| format!("fault: no process stays up on the volume of m{m}"));
                self.server.edit_pvc(m, |v| v.cursed = true);
                self.crash_process(m);
            }
            (0, Some(_)) => {
                self.log(|| format!("fault: the PVC of m{m} is deleted"));
                self.server.edit_pvc(m, |v| v.view.deleting = true);
                if self.chance.percent(50) {
                    self.server.edit_pod(m, |p| p.view.deleting = true);
                }
            }
            // Not in the moments between the operator's read of the PVC and the mount: Kubernetes
            // has no precondition that spans two objects, so nobody could prevent that.
            (1, Some(v)) if !used && self.server.pod(m).is_none() && !self.pod_is_coming(m) => {
                let uid = self.server.new_uid("pvc");
                let copy = self.chance.percent(50);
                self.log(|| format!("fault: the PVC of m{m} is replaced by {uid}, copied: {copy}"));
                let data = self.etcd.volumes[v.volume].clone().filter(|_| copy);
                self.etcd.volumes.push(data);
                let volume = self.etcd.volumes.len() - 1;
                self.server.pvcs.retain(|v| v.m != m);
                let view = PvcView { uid, deleting: false, ..v.view.clone() };
                self.server.pvcs.push(Arc::new(PvcObj {
                    view,
                    volume,
                    cursed: false,
                    node_gone: false,
                    ..(*v).clone()
                }));
            }
            (2, Some(v)) if !self.etcd.processes.iter().any(|p| p.m == m) => {
                self.log(|| format!("fault: the volume of m{m} is emptied"));
                self.etcd.volumes[v.volume] = None;
            }
            (3, None) if self.server.pod(m).is_none() && !self.pod_is_coming(m) => {
                let uid = self.server.new_uid("pvc");
                self.log(|| format!("fault: a foreign PVC {uid} bears the name of m{m}'s"));
                self.etcd.volumes.push(None);
                let volume = self.etcd.volumes.len() - 1;
                let view = pvc_view(uid, false);
                self.server.pvcs.push(PvcObj::new(m, view, volume, "".into()));
            }
            _ => {}
        }
    }

    fn pod_is_coming(&self, m: M) -> bool {
        let creates = |call: &ApiCall| matches!(call, ApiCall::CreatePod { m: of, .. } if *of == m);
        self.late_writes.iter().any(|(_, call)| creates(call))
            || self
                .operator
                .as_ref()
                .is_some_and(|op| op.is_confirming(m) || op.about_to_write().iter().any(creates))
    }

    /// Somebody uses etcdctl: adds a learner that nobody accounts for, or removes a member.
    fn etcdctl(&mut self) {
        let Some(index) = self.main_instance().filter(|i| self.etcd.has_quorum(*i)) else { return };
        let instance = &mut self.etcd.instances[index];
        if self.chance.percent(50) {
            if instance.members.iter().all(|l| !l.learner) {
                let id = MemberId(900_000 + instance.index);
                instance.members.push(Listed { id, m: FOREIGN, started: false, learner: true });
                self.log(|| "user: adds a learner by hand".into());
            }
        } else if instance.voters().count() > 2 || instance.members.iter().any(|l| l.learner) {
            let learner = instance.members.iter().find(|l| l.learner).map(|l| l.id);
            let target = learner.or_else(|| instance.voters().last().map(|l| l.id));
            let Some(id) = target else { return };
            if learner.is_none()
                && self.etcd.alive_voters(index) < self.etcd.instances[index].voters().count()
            {
                return;
            }
            let instance = &mut self.etcd.instances[index];
            let m = instance.by_id(id).map(|l| l.m);
            self.ledger.parked.iter_mut().for_each(|all| all.retain(|other| Some(*other) != m));
            instance.members.retain(|l| l.id != id);
            instance.removed.push(id);
            self.log(|| format!("user: removes {id} by hand"));
            self.etcd.settle();
        }
    }

    /// Somebody deletes every EtcdMember and takes the finalizers off.
    fn force_delete_all(&mut self) {
        self.log(|| "user: deletes every EtcdMember and takes the finalizers off".into());
        self.ledger.by_hand = true;
        let now = self.now;
        let all: Vec<M> = self.server.members.iter().map(|o| o.m).collect();
        for m in all {
            self.server.edit_member(m, |o| {
                o.view.deleting = Some(now);
                o.view.finalizer = false;
            });
        }
    }

    /// The process of a member's Pod ends with words that tell nothing, and the kubelet will start it again.
    fn crash_process(&mut self, m: M) {
        let Some(p) = self.server.pod(m).cloned() else { return };
        self.log(|| format!("fault: the process of m{m} ends"));
        let ran = self.etcd.processes.iter().any(|q| q.pod == p.view.uid);
        self.kill(&p.view.uid);
        // A Pod that is never started again ends with its process.
        if ran && !p.view.is_recovery {
            self.server.edit_pod(m, |p| {
                p.view.started = false;
                p.view.restarts += 1;
                p.view.trouble = Some(PodFailure::CrashLooping(ENDED.into()));
            });
        }
    }

    /// Somebody deletes a voter while a learner has not started. Returns false if none is on its way in.
    pub(crate) fn replace_beside_a_joiner(&mut self) -> bool {
        let Some(index) = self.main_instance() else { return false };
        let joins = self.etcd.instances[index].members.iter().any(|l| l.learner && !l.started);
        let voters: Vec<M> = self.etcd.instances[index].voters().map(|l| l.m).collect();
        let Some(m) = self.chance.pick(&voters).filter(|_| joins && voters.len() > 2) else { return false };
        if self.server.members.iter().any(|o| !o.view.stays()) {
            return true;
        }
        let now = self.now;
        self.server.delete_member(m, now);
        true
    }

    pub(crate) fn is_rolling(&self) -> bool {
        self.server.members.iter().any(|o| o.view.permit.is_some())
    }

    /// Nobody wants the data of the former cluster any more.
    fn delete_former(&mut self) {
        self.log(|| "user: deletes the members of the former cluster".into());
        self.server.former.clear();
    }

    /// While nobody looks, months go by: processes end now and then, and are up again.
    pub(crate) fn age(&mut self) {
        let all: Vec<M> = self.server.pods.iter().map(|p| p.m).collect();
        for m in all {
            let ends = self.chance.below(8) as u32;
            if ends > 0 && self.server.pod(m).is_some_and(|p| p.view.started) {
                self.note_crash(m, false);
            }
            self.server.edit_pod(m, |p| {
                p.view.restarts += if p.view.started { ends } else { 0 };
                p.ends = 0;
            });
        }
    }

    /// What the conditions ask a person to do, done one thing at a time once faults have stopped.
    pub(crate) fn person(&mut self) -> bool {
        if !self.server.former.is_empty() {
            self.delete_former();
            return true;
        }
        if self.server.cluster.as_ref().is_some_and(|c| c.view.paused || !c.view.refused.is_empty()) {
            self.server.edit_cluster(|c| (c.view.paused, c.view.refused) = (false, vec![]));
            return true;
        }
        let crashes = |p: &PodObj| p.made_from.pod == CRASHES;
        let left = self.server.pods.iter().any(|p| crashes(p));
        if self
            .server
            .cluster
            .as_ref()
            .is_some_and(|c| c.view.blueprint.pod == CRASHES || (left && !c.view.is_rolling_update))
        {
            self.log(|| "person: corrects the spec that etcd does not start with".into());
            self.server.edit_cluster(|c| {
                (c.view.blueprint.pod, c.view.is_rolling_update) = ("t".into(), true);
            });
            return true;
        }
        // Before the retry, which the operator would not begin.
        for i in &mut self.etcd.instances {
            if i.members.iter().any(|l| l.m == FOREIGN) {
                i.members.retain(|l| l.m != FOREIGN);
                self.log(|| "person: removes the unexplained member".into());
                return true;
            }
        }
        let rollback = |c: &ClusterObj| {
            let rollback = c.view.recorded.last_good.as_ref().and_then(|good| good.rollback.as_ref());
            // The operator needs a minute to see that this member fails with the last good spec too.
            let is_cursed = |name| self.server.pvcs.iter().any(|v| v.cursed && name_of(v.m) == name);
            // With three voters the operator tries again by itself, once.
            let retry = c.view.recorded.last_good.as_ref().and_then(|good| good.retry);
            let awaits_request = retry.is_some_and(|retry| retry.awaits == Some(Awaits::Request));
            (c.view.replicas < 3 || (awaits_request && self.ledger.pauses > 1))
                && rollback.is_some_and(|r| r.generation == c.view.generation && !is_cursed(r.member.clone()))
        };
        if self.server.cluster.as_deref().is_some_and(rollback) {
            self.log(|| "person: tries the spec again that was rolled back".into());
            let request = self.server.new_version().to_string();
            self.server.edit_cluster(|c| c.view.restart = Some(request));
            return true;
        }
        for object in &mut self.server.objects {
            if *object == ObjectState::Foreign {
                *object = ObjectState::Absent;
                return true;
            }
        }
        if self.server.pdb.is_some_and(|b| b.state == PdbState::Foreign) {
            self.server.pdb = None;
            return true;
        }
        let foreign = self.server.pvcs.iter().any(|v| !v.view.ours);
        if foreign {
            self.server.pvcs.retain(|v| v.view.ours);
            return true;
        }
        if self.person_ends_a_blocked_pause() {
            return true;
        }
        let again = self.main_instance().and_then(|index| {
            let other = |l: &&Listed| {
                let o = self.server.member(l.m);
                o.and_then(|o| o.view.recorded.member_id).is_some_and(|id| id != l.id)
            };
            self.etcd.instances[index].members.iter().find(other).map(|l| (index, l.id))
        });
        if let Some((index, id)) = again {
            self.log(|| {
                format!("person: removes {id}, which was added again at the address of a removed member")
            });
            self.etcd.instances[index].members.retain(|l| l.id != id);
            return true;
        }
        // The operator cannot tell a bad volume from a bad spec while no other member runs with that spec.
        let lacks_tls =
            |p: &PodObj| self.server.member(p.m).is_some_and(|o| o.view.blueprint.tls != p.made_from.tls);
        let first = |p: &PodObj| {
            let mut others = self.server.pods.iter().filter(|other| other.m != p.m);
            others.all(|other| other.made_from.pod != p.made_from.pod || lacks_tls(other))
        };
        // A member that is adopted from a bare volume gets the newest spec without a permit.
        let has_target =
            |m: M| self.server.pod(m).is_some_and(|p| Some(&p.made_from) == self.server.revision().as_ref());
        // With OnDelete, no other Pod gets a member's spec by itself.
        let on_delete = self.server.cluster.as_ref().is_some_and(|c| !c.view.is_rolling_update);
        let crashes = |o: &MemberObj, is: &dyn Fn(&PodObj) -> bool| {
            o.view.stays()
                && self.server.pvc(o.m).is_some_and(|v| v.cursed)
                && self.server.pod(o.m).is_some_and(|p| is(p) && p.view.restarts > MANY_RESTARTS)
        };
        let is_outdated =
            |o: &&Arc<MemberObj>| on_delete && crashes(o, &|p| p.view.made_from < o.view.pod_generation);
        if let Some(m) = self.server.members.iter().find(is_outdated).map(|o| o.m) {
            self.log(|| format!("person: deletes Pod m{m} to give it the spec"));
            self.remove_pod(m);
            return true;
        }
        let has_new_spec =
            |o: &MemberObj| on_delete || o.view.permit.is_some() || (o.view.adopted && has_target(o.m));
        let unexplained =
            self.server.members.iter().find(|o| has_new_spec(o) && crashes(o, &first)).map(|o| o.m);
        if let Some(m) = unexplained.filter(|_| self.recoverable()) {
            self.log(|| {
                format!("person: deletes EtcdMember m{m}, whose volume is at fault and not its new spec")
            });
            self.server.delete_member(m, self.now);
            return true;
        }
        // Before the cluster has formed its first member may fail for what another would meet as well.
        if self.server.cluster.as_ref().is_none_or(|c| c.view.recorded.cluster_id.is_some()) {
            return false;
        }
        let lost =
            self.server.members.iter().filter(|o| o.view.stays() && o.owned && !o.view.adopted).find(|o| {
                let trouble = self.server.pod(o.m).and_then(|p| p.view.trouble.as_ref());
                matches!(trouble, Some(PodFailure::CrashLooping(_)))
            });
        let Some(m) = lost.map(|o| o.m) else { return false };
        self.log(|| format!("person: deletes EtcdMember m{m}, which cannot form the cluster"));
        let now = self.now;
        self.server.delete_member(m, now);
        true
    }
}
