//! Recovery from lost quorum: the requests of users, and the invariants during a recovery.

use etcd_operator_core::{
    etcd::quorum,
    ids::Uid,
    record::{ClusterRecord, Phase, Recovery},
    situation::{ClusterSituation, MemberFacts},
    topics::recovery::fencing,
};

use super::{
    calls::ApiCall,
    kube::{M, name_of},
    world::World,
};

/// A recovery's request and phase, and the request that is refused.
pub(crate) type RecoveryState = (Option<(String, Phase)>, Option<String>);

impl World {
    pub(crate) fn recovery(&self) -> Option<&Recovery> {
        self.server.cluster.as_ref()?.view.recorded.recovery.as_ref()
    }

    pub(crate) fn active_recovery(&self) -> Option<&Recovery> {
        self.recovery().filter(|r| r.is_under_way())
    }

    /// A user names some member to recover from, rightly or not, or thinks better of it.
    pub(crate) fn ask_recovery(&mut self) {
        let all: Vec<M> = self.server.members.iter().map(|o| o.m).collect();
        let some = self.chance.pick(&all);
        let Some(m) = some.filter(|_| !self.chance.percent(20)) else {
            self.log(|| "user: takes recover-from off".into());
            return self.server.edit_cluster(|c| c.view.recover_from = None);
        };
        let force = self.chance.percent(60);
        self.recover_from(m, force);
    }

    pub(crate) fn recover_from(&mut self, m: M, force: bool) {
        let again = self.server.new_version();
        let request = format!("m{m} {}again-{again}", if force { "force " } else { "" });
        self.log(|| format!("user: recover-from {request}"));
        self.server.edit_cluster(|c| c.view.recover_from = Some(request));
    }

    /// So many volumes are lost at once that those who are left make no quorum, and now and then a user names one of
    /// them right away.
    pub(crate) fn lose_quorum(&mut self) {
        let mut all: Vec<M> = self.server.members.iter().map(|o| o.m).collect();
        // A member that etcd has removed already is nothing to go on from, whoever names it.
        let votes =
            |m: &M| self.etcd.instances.iter().any(|i| !i.superseded && i.voters().any(|l| l.m == *m));
        let voters: Vec<M> = all.iter().copied().filter(votes).collect();
        let Some(kept) = self.chance.pick(&voters).filter(|_| !self.server.memory) else { return };
        all.retain(|m| *m != kept);
        let others = quorum(all.len() + 1).saturating_sub(2);
        self.log(|| format!("fault: every volume but that of m{kept} and {others} more is lost"));
        for m in all.into_iter().skip(others) {
            self.server.edit_pvc(m, |v| v.view.deleting = true);
            self.server.edit_pod(m, |p| p.view.deleting = true);
        }
        if self.chance.percent(50) {
            self.recover_from(kept, true);
        }
    }

    /// The nodes of all but one member are lost, and a user takes them for gone.
    pub(crate) fn lose_nodes(&mut self) {
        let all: Vec<M> = self.server.pods.iter().map(|o| o.m).collect();
        let Some(kept) = self.chance.pick(&all) else { return };
        self.log(|| format!("fault: every node but that of m{kept} is lost"));
        for m in all.into_iter().filter(|m| *m != kept) {
            let pod = self.server.pod(m).map(|p| p.view.uid.clone());
            pod.iter().for_each(|pod| self.kill(pod));
            self.server.edit_pod(m, |p| p.node_lost = true);
        }
        // Kubernetes has noticed by then.
        let all: Vec<M> = self.server.pods.iter().map(|p| p.m).collect();
        for m in all {
            self.server.edit_pod(m, |p| p.view.ready = false);
        }
        self.recover_from(kept, true);
    }

    /// The voter with its data from which the cluster can go on and that has most. None if none has any.
    pub(crate) fn salvageable(&self) -> Option<M> {
        if self.server.memory {
            return None;
        }
        let index = self.main_instance()?;
        let intact = |m: &M| {
            let object = self.server.member(*m)?;
            let volume = self.server.pvc(*m).filter(|v| !v.view.deleting && v.view.ours && !v.cursed)?;
            let data = self.etcd.volumes[volume.volume].as_ref().filter(|d| d.instance == index)?;
            let recorded = &object.view.recorded;
            let right = recorded.pvc_uid.as_ref() == Some(&volume.view.uid);
            let known = (recorded.member_id == Some(data.id) || object.view.adopted) && !object.view.dormant;
            (right && known && object.view.finalizer).then_some(data.applied)
        };
        let voters = self.etcd.instances[index].voters().map(|l| l.m);
        voters.filter_map(|m| Some((intact(&m)?, m))).max().map(|(_, m)| m)
    }

    /// Once faults have stopped: who has lost the quorum for good names the member to go on with.
    pub(crate) fn person_recovers(&mut self) -> bool {
        let Some(cluster) = &self.server.cluster else { return false };
        let Some(best) = self.salvageable() else { return false };
        let recorded = &cluster.view.recorded;
        let is_best = recorded.recovery.as_ref().is_some_and(|r| r.survivor == name_of(best));
        let active = self.active_recovery().is_some();
        let lost = !self.recoverable() || active;
        let asked = cluster.view.recover_from.as_ref().is_some_and(|request| {
            let refused = recorded.refused_recovery.as_ref().is_some_and(|r| r.request == *request);
            let used_up = recorded.recovery.as_ref().is_some_and(|r| r.request == *request);
            !refused && !used_up
        });
        if !lost || asked || (active && is_best) {
            return false;
        }
        self.recover_from(best, true);
        true
    }

    /// A status is about to be written. No recovery is taken up while a kubelet sees a quorum, as far as the operator is shown,
    /// unless that member says that it has no leader.
    pub(crate) fn check_taken_up(&mut self, s: &ClusterSituation, next: &ClusterRecord) {
        let request = |r: &ClusterRecord| r.recovery.as_ref().map(|r| r.request.clone());
        let taken_up = request(next).is_some() && request(next) != request(&s.cluster.recorded);
        let ready = |m: &&MemberFacts| {
            m.pod.present().is_some_and(|pod| pod.ready && !pod.is_recovery)
                && m.probe.status().is_none_or(|status| status.leader.is_some())
        };
        if let Some(m) = s.members.iter().find(ready).filter(|_| taken_up) {
            self.violated(|| format!("a recovery is taken up while Pod {} is Ready", m.member.name));
        }
    }

    /// After a recovery the data has as many copies as are wanted once so many members vote.
    pub(crate) fn note_copies(&mut self) {
        self.note_restored_copies();
        let Some(cluster) = &self.server.cluster else { return };
        let recorded = &cluster.view.recorded;
        let (Some(r), Some(target)) = (&recorded.recovery, &recorded.target) else { return };
        if r.phase != Phase::Recovered || self.ledger.copied.contains(&r.request) {
            return;
        }
        let voters = self.main_instance().map_or(0, |n| self.etcd.instances[n].voters().count());
        if voters >= target.replicas.max(1) {
            self.ledger.copied.insert(r.request.clone());
        }
    }

    /// Whether this member has data from before a recovery whose survivor may still be alone with its own.
    pub(crate) fn is_only_copy(&self, m: M) -> bool {
        let Some(r) = self.recovery() else { return false };
        let fenced = r.phase == Phase::Recovered && r.others.contains(&name_of(m));
        fenced && !self.ledger.copied.contains(&r.request)
    }

    /// Whether the cluster goes on with this member's data.
    pub(crate) fn was_recovered(&self, m: M) -> bool {
        let from = |r: &Recovery| r.phase == Phase::Recovered && r.survivor == name_of(m);
        self.recovery().is_some_and(from)
    }

    /// The adapter's live reads before it creates a recovery Pod.
    pub(crate) fn others_are_fenced(&self, m: M) -> bool {
        let Some(cluster) = &self.server.cluster else { return false };
        let members: Vec<_> =
            self.server.members.iter().filter(|o| o.owned).map(|o| o.view.clone()).collect();
        let uid = self.server.member(m).map_or_else(|| Uid::from("gone"), |o| o.view.uid.clone());
        fencing::must_have_no_pod(&cluster.view.recorded, &name_of(m), &uid, &members)
            .is_some_and(|names| self.server.pods.iter().all(|p| !names.contains(&name_of(p.m))))
    }

    /// Pods that a recovery may end from now on, even if it is taken back meanwhile.
    pub(crate) fn condemn_for_recovery(&mut self, call: &ApiCall) {
        // A recovery that came back with a restored status meets its Pods at their adoption.
        if !matches!(call, ApiCall::Status { .. } | ApiCall::CreatePod { .. } | ApiCall::Adopt { .. }) {
            return;
        }
        let Some(r) = self.active_recovery().cloned() else { return };
        let survivor = |m: M| r.survivor == name_of(m);
        let goes = |m: M| !survivor(m) || r.phase == Phase::Rewriting;
        let pods: Vec<Uid> =
            self.server.pods.iter().filter(|p| goes(p.m)).map(|p| p.view.uid.clone()).collect();
        self.ledger.condemned.extend(pods);
    }

    /// A phase that has just been written.
    pub(crate) fn note_recovery(&mut self, before: RecoveryState) {
        let recorded = self.server.cluster.as_ref().map(|c| c.view.recorded.clone()).unwrap_or_default();
        let refused = recorded.refused_recovery.map(|r| r.request);
        if refused.is_some() && refused != before.1 {
            self.coverage.hit("recovery", "refused");
        }
        let Some(r) = recorded.recovery else { return };
        if before.0 == Some((r.request.clone(), r.phase)) {
            return;
        }
        let name = match r.phase {
            Phase::Fencing => "Fencing",
            Phase::Rewriting => "Rewriting",
            Phase::Returning => "Returning",
            Phase::Recovered => "Recovered",
            Phase::Cancelled => "Cancelled",
        };
        self.coverage.hit("recovery", name);
    }

    /// The recovery as it is recorded, to tell later whether it has gone on.
    pub(crate) fn recovery_now(&self) -> RecoveryState {
        let recorded = self.server.cluster.as_ref().map(|c| &c.view.recorded);
        let refused = recorded.and_then(|r| r.refused_recovery.as_ref()).map(|r| r.request.clone());
        (self.recovery().map(|r| (r.request.clone(), r.phase)), refused)
    }

    /// The flag is about to be given to this member.
    pub(crate) fn before_force(&mut self, m: M) {
        let Some(index) = self.main_instance() else { return };
        let volume = self.server.pvc(m).map(|v| v.volume);
        let data = volume.and_then(|volume| self.etcd.volumes[volume].clone());
        let Some(data) = data else { return };
        let other = self.etcd.processes.iter().find(|p| p.m != m && p.instance == data.instance).map(|p| p.m);
        if let Some(other) = other {
            self.violated(|| format!("m{m} is made a cluster of its own while m{other} runs"));
        }
        let joined = self.etcd.instances[data.instance].members.len() > 1;
        let again = self.ledger.forced.contains(&data.instance);
        if joined && again && self.active_recovery().is_none() {
            self.violated(|| format!("m{m} drops those who have joined since its recovery"));
        }
        // A person may go back to what was left behind, when what went on is lost as well.
        let named = self.active_recovery().is_some_and(|r| r.survivor == name_of(m));
        if data.instance != index && !named {
            self.violated(|| format!("m{m} goes on from a half that was left behind"));
        }
    }

    /// It has been given.
    pub(crate) fn after_force(&mut self, m: M) {
        let instance = self.etcd.processes.iter().find(|p| p.m == m && p.hidden).map(|p| p.instance);
        self.ledger.forced.extend(instance);
    }

    /// A process has started. Whoever was left behind by a recovery makes no quorum any more.
    pub(crate) fn check_halves(&mut self) {
        let halves = 0..self.etcd.instances.len();
        let awake =
            halves.into_iter().find(|n| self.etcd.instances[*n].superseded && self.etcd.has_quorum(*n));
        if let Some(n) = awake {
            let who: Vec<M> = self.etcd.processes.iter().filter(|p| p.instance == n).map(|p| p.m).collect();
            self.violated(|| format!("{who:?} serve beside the cluster that was recovered from another"));
        }
    }
}
