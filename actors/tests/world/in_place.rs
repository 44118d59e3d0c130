//! Restore in place in the fake world: the Pod that fills a volume, and the invariants.

use etcd_operator_core::{
    time::Time,
    view::{PodFailure, Restore},
};

use super::{objects::PodObj, shared::State};

impl State {
    /// One try of the Pod that fills a volume. The snapshot of a member that is held is damaged. Returns whether it succeeded.
    pub(super) fn fill(&mut self, now: Time, pod: &PodObj) -> bool {
        let name = pod.member.name.as_str();
        let member = self.truth.members.get(&pod.member.uid).filter(|_| !self.held.contains(name));
        let Some(url) = member.map(|m| m.view.peer_url.clone()) else {
            self.edit_pod(now, name, |p| {
                p.view.trouble = Some(PodFailure::Restore("it was cut short".into()))
            });
            return false;
        };
        if !self.etcd.volumes.contains_key(&pod.pvc_uid) {
            let data = self.etcd.form(&url, &pod.member.cluster.uid);
            self.etcd.volumes.insert(pod.pvc_uid.clone(), data);
        }
        self.edit_pod(now, name, |p| {
            (p.view.restore, p.view.ended, p.view.trouble) = (Some(Restore::Done(None)), true, None)
        });
        true
    }

    /// Whether this etcd is not the one that its EtcdCluster records, because of a restore.
    pub(super) fn is_aside(&self, instance: usize) -> bool {
        let etcd = &self.etcd.instances[instance];
        let recorded = self.truth.clusters.get(&etcd.of).map(|c| &c.view.recorded);
        recorded.is_some_and(|r| r.in_place.is_some() && r.cluster_id != Some(etcd.cluster_id))
    }

    /// Whether the volumes of this etcd may go, because the recorded one has all its voters.
    pub(super) fn is_given_up(&self, instance: usize) -> bool {
        let Some(cluster) = self.truth.clusters.get(&self.etcd.instances[instance].of) else { return false };
        let recorded =
            self.etcd.instances.iter().filter(|i| Some(i.cluster_id) == cluster.view.recorded.cluster_id);
        let voters = recorded.flat_map(|i| &i.members).filter(|m| !m.is_learner).count();
        self.is_aside(instance) && voters >= cluster.view.replicas
    }

    /// The process of this Pod has started. No other etcd of its EtcdCluster may run.
    pub(super) fn check_alone(&mut self, now: Time, pod: &PodObj) {
        let running = self.etcd.processes.values().map(|p| p.instance);
        let own: Vec<usize> =
            running.filter(|n| self.etcd.instances[*n].of == pod.member.cluster.uid).collect();
        if own.windows(2).any(|pair| pair[0] != pair[1]) {
            self.violated(now, format!("{} runs beside another etcd of its cluster", pod.member.name));
        }
    }
}
