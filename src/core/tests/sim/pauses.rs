//! Scaling to zero and back. A pause removes no member and deletes no volume, and the cluster resumes from a quorum of its volumes.

use etcd_operator_core::{ids::MemberId, record::Recovery};

use super::{
    calls::ApiCall,
    kube::{M, name_of},
    restores::is_replaced,
    world::World,
};

impl World {
    fn is_scaled_to_zero(&self) -> bool {
        self.server.cluster.as_ref().is_some_and(|c| c.view.replicas == 0)
    }

    /// A user sets `replicas`.
    pub(crate) fn set_replicas(&mut self, replicas: usize) {
        self.ledger.parked.take_if(|_| replicas > 0);
        self.server.edit_cluster(|c| c.view.replicas = replicas);
    }

    /// The operator parks a member. A member that was deleted before may still be removed by a call in flight.
    pub(crate) fn note_pause(&mut self) {
        if self.is_scaled_to_zero() && self.ledger.parked.is_none() {
            let stays = |m: &M| self.server.member(*m).is_some_and(|o| o.view.stays());
            self.ledger.parked = Some(self.voters().into_iter().filter(stays).collect());
        }
    }

    /// Whether the member must outlast the pause. Only a user's request for a recovery or a restore gives a member up.
    fn is_parked(&self, m: M) -> bool {
        let is_given_up = self.is_left_behind(m)
            || self
                .server
                .cluster
                .as_ref()
                .is_some_and(|c| c.view.recorded.recovery.as_ref().is_some_and(Recovery::is_under_way));
        self.ledger.parked.as_ref().is_some_and(|all| all.contains(&m))
            && self.is_scaled_to_zero()
            && self.cluster_stays()
            && !is_given_up
    }

    fn is_left_behind(&self, m: M) -> bool {
        self.server.cluster.as_ref().is_some_and(|c| {
            let recovery = c.view.recorded.recovery.as_ref();
            is_replaced(&c.view, m) || recovery.is_some_and(|r| r.left_behind().contains(&name_of(m)))
        })
    }

    pub(crate) fn check_pause_write(&mut self, call: &ApiCall) {
        let (m, what) = match call {
            ApiCall::DeleteMember { m, rv } if self.server.member(*m).is_some_and(|o| o.rv == *rv) => {
                (*m, "EtcdMember")
            }
            ApiCall::DeletePvc { m, .. } => (*m, "PVC"),
            _ => return,
        };
        // A previous operator process decided that before the pause. The member is then replaced after the pause.
        if self.is_parked(m) && !self.landing_late {
            self.violated(|| format!("the {what} of m{m} is deleted during a pause"));
        }
    }

    pub(crate) fn check_pause_removal(&mut self, instance: usize, id: MemberId) {
        let m = self.etcd.instances[instance].by_id(id).map(|l| l.m);
        if let Some(m) = m.filter(|m| self.is_parked(*m)) {
            self.violated(|| format!("m{m} is removed during a pause"));
        }
    }

    /// What keeps the cluster from being paused: every member is dormant, etcd lists no other, and nothing runs.
    pub(crate) fn unpaused(&self) -> Option<String> {
        let own = || self.server.members.iter().filter(|o| o.owned && !self.is_left_behind(o.m));
        // Only etcd knows of a voter whose volume did not come back after a disaster. Its Pod cannot start.
        let is_known = |m: M| self.disasters.is_none() || self.server.owns(m) || self.server.pvc(m).is_some();
        let pods = self.server.pods.iter().filter(|p| is_known(p.m)).count();
        if self.main_instance().is_none() {
            return (pods + own().count() > 0).then(|| "a cluster is on its way".into());
        }
        let awake = own().filter(|o| !o.view.dormant).count();
        let missing = self.voters().into_iter().filter(|m| is_known(*m) && own().all(|o| o.m != *m)).count();
        let has_pdb = self.server.pdb.is_some();
        (pods + awake + missing > 0 || has_pdb).then(|| {
            format!(
                "{pods} Pods, {awake} members awake, {missing} voters without an EtcdMember, a PDB: {has_pdb}"
            )
        })
    }

    /// The status asks for this if the quorum may need a deleted PVC that a Pod still holds.
    pub(crate) fn person_ends_a_blocked_pause(&mut self) -> bool {
        let is_held =
            |m: M| self.server.pvc(m).is_some_and(|v| v.view.deleting) && self.server.pod(m).is_some();
        let is_blocked = self.is_scaled_to_zero() && self.server.members.iter().any(|o| is_held(o.m));
        if is_blocked {
            self.log(|| "person: has the data of a paused cluster copied from a deleted volume".into());
            self.set_replicas(self.voters().len().max(1));
        }
        is_blocked
    }

    /// The user raises `replicas` of a paused cluster. In half of the schedules a volume is lost before, if a quorum of them is
    /// left. Returns false if the cluster is not paused.
    pub(crate) fn end_pause(&mut self, seed: u64) -> bool {
        let voters = self.voters();
        if !self.is_scaled_to_zero() || voters.is_empty() {
            return false;
        }
        let m = voters[seed as usize % voters.len()];
        if (seed / 5).is_multiple_of(2) {
            let all = self.server.pvcs.clone();
            self.server.edit_pvc(m, |v| v.view.deleting = true);
            if self.recoverable() {
                self.log(|| format!("fault: the PVC of m{m} is deleted during the pause"));
                self.coverage.hit("pause", "a volume is lost");
            } else {
                self.server.pvcs = all;
            }
        }
        let replicas = [1, 3, 5][(seed / 10 % 3) as usize];
        self.log(|| format!("user: replicas {replicas}"));
        self.coverage.hit("pause", if replicas < voters.len() { "ends with fewer" } else { "ends" });
        self.set_replicas(replicas);
        true
    }
}
