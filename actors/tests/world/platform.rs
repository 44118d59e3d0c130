//! The actors' [`Hooks`]: the faults of their Pods, the restore agent, and what must never happen to a volume or an etcd.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use etcd_operator_api::{EtcdMember, bytes, names};
use etcd_operator_core::{
    ids::{ClusterId, Uid},
    view::JoinInstruction,
};
use etcd_operator_kubernetes::resources::{peer_url, seed_cluster_id};
use http::Method;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};

use super::{
    api_server::ApiServer,
    etcd::Instance,
    hooks::{Hooks, NO_NODE, Next, Obstacle, PodObjects},
    kubelet::PodState,
    objects::{Fields as _, Kind, text},
    shared::Shared,
};

/// The memory limit with which etcd is killed at each start.
pub(crate) const TOO_LITTLE_MEMORY: &str = "200Mi";

pub(super) struct Platform {
    pub(super) api: ApiServer,
    pub(super) world: Arc<Shared>,
}

impl Hooks for Platform {
    fn find_obstacle(&self, objects: &PodObjects) -> Option<Obstacle> {
        let cluster = objects.member.as_ref()?.owner()?;
        self.world.lock().roomless.contains(&cluster).then_some(NO_NODE)
    }

    fn intercept(&self, objects: &PodObjects, state: &mut PodState) -> Option<Next> {
        let (pod, member) = (&objects.pod, objects.member.as_ref()?);
        if objects.pvc.is_none() {
            return Some(Next::Restart);
        }
        if objects.container()["name"] == names::RESTORE_CONTAINER {
            return Some(self.restore(member, objects.volume(), state));
        }
        if objects.awaits_instruction() || self.world.lock().held.contains(pod.name()) {
            return Some(Next::Retry);
        }
        let limit = bytes(&Quantity(pod.memory_limit().to_owned()));
        if limit.is_some_and(|limit| limit < self.world.lock().knobs.memory_needed) {
            state.failure = Some(json!({"exitCode": 137, "reason": "OOMKilled"}));
            state.restarts += 1;
            return Some(Next::Restart);
        }
        None
    }

    fn cluster_of(&self, member: &Value) -> Uid {
        member.owner().unwrap_or_else(|| "orphan".into())
    }

    fn before_boot(&self, objects: &PodObjects) {
        let (name, member, volume) = (objects.pod.name(), objects.member.as_ref().unwrap(), objects.volume());
        let (cluster, now, state) = (self.cluster_of(member), self.world.now(), &mut *self.world.lock());
        if member["status"]["pvcUID"] != volume.as_str() {
            state.violated(now, format!("{name} starts on another volume than the recorded"));
        }
        if matches!(objects.instruction(), JoinInstruction::New { .. })
            && state.etcd.instances.iter().any(|instance| instance.of == cluster)
            && !state.etcd.volumes.contains_key(&volume)
        {
            state.violated(now, format!("{name} forms a second cluster"));
        }
    }

    fn after_boot(&self, objects: &PodObjects, _: SocketAddr, _: &mut PodState) {
        let (name, cluster) = (objects.pod.name(), self.cluster_of(objects.member.as_ref().unwrap()));
        let (now, state) = (self.world.now(), &mut *self.world.lock());
        let running = state.etcd.processes.values().map(|process| process.instance);
        if BTreeSet::from_iter(running.filter(|n| state.etcd.instances[*n].of == cluster)).len() > 1 {
            state.violated(now, format!("{name} runs beside another etcd of its cluster"));
        }
    }

    fn after_write(&self, path: &str, object: &Value) {
        let (generation, kind) = (&object["metadata"]["generation"], text(&object["kind"]));
        match kind {
            "EtcdMember" => self.follow_adoption(object),
            "PersistentVolumeClaim" if object.is_deleting() => self.check_volume_may_go(object),
            // It allows an eviction until a test says otherwise.
            "PodDisruptionBudget" if object["status"]["observedGeneration"] != *generation => {
                let observed = json!({"observedGeneration": generation, "disruptionsAllowed": 1,
                    "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0});
                self.patch(path, json!({"status": observed}));
            }
            _ => {}
        }
        let is_rewritten = self.world.lock().faults.rewritten.contains(object.name());
        if is_rewritten && kind != "EtcdMember" && object.label("team") != Some("red") {
            self.patch(path, json!({"metadata": {"labels": {"team": "red"}}}));
        }
    }

    fn before_release(&self, pvc: &Value) {
        self.check_volume_may_go(pvc);
        self.world.lock().etcd.volumes.remove(&pvc.uid());
    }
}

impl Platform {
    /// The object may be gone by now.
    fn patch(&self, path: &str, patch: Value) {
        let _ = self.api.write(Method::PATCH, path, patch);
    }

    /// One attempt of the agent to fill the volume with a snapshot.
    fn restore(&self, member: &Value, volume: Uid, state: &mut PodState) -> Next {
        if self.world.lock().faults.snapshot_is_damaged {
            state.failure = Some(json!({"exitCode": 1, "message": "it was cut short"}));
            return Next::Restart;
        }
        let etcd = &mut self.world.lock().etcd;
        if !etcd.volumes.contains_key(&volume) {
            let Some(cluster) = member.owner() else { return Next::Nothing };
            let member: EtcdMember = serde_json::from_value(member.clone()).unwrap();
            let (instance, id) = etcd.form(&peer_url(&member).into(), &cluster);
            etcd.instances[instance].cluster_id = ClusterId(seed_cluster_id(&member));
            etcd.volumes.insert(volume, (instance, id));
        }
        (state.has_succeeded, state.failure) = (true, None);
        Next::Nothing
    }

    /// An etcd belongs to the EtcdCluster that owns its members.
    fn follow_adoption(&self, member: &Value) {
        let Some(owner) = member.owner() else { return };
        for instance in &mut self.world.lock().etcd.instances {
            if instance.members.iter().any(|listed| listed.name == member.name()) {
                instance.of = owner.clone();
            }
        }
    }

    /// The volume of a member that etcd lists may go only with its cluster, or when a restored etcd has all its voters.
    fn check_volume_may_go(&self, pvc: &Value) {
        let (now, state) = (self.world.now(), &mut *self.world.lock());
        let Some((instance, id)) = state.etcd.volumes.get(&pvc.uid()).copied() else { return };
        let instance = &state.etcd.instances[instance];
        let path = Kind::Cluster.path(pvc.namespace(), &state.cluster_names[&instance.of]);
        let Some(cluster) = self.api.get(&path).filter(|cluster| cluster.uid() == instance.of) else {
            return;
        };
        let recorded = state.etcd.instances.iter().filter(|it| is_recorded(&cluster, it));
        let voters = recorded.flat_map(|it| &it.members).filter(|member| !member.is_learner).count();
        let is_given_up =
            is_set_aside(&cluster, instance) && Some(voters as u64) >= cluster["spec"]["replicas"].as_u64();
        if !is_given_up && instance.members.iter().any(|member| member.id == id) {
            state.violated(now, format!("PVC {} is deleted while etcd lists its member", pvc.name()));
        }
    }
}

fn is_recorded(cluster: &Value, etcd: &Instance) -> bool {
    cluster["status"]["clusterID"] == etcd.cluster_id.to_string()
}

/// Whether this etcd is not the one that its EtcdCluster records, because of a restore.
pub(super) fn is_set_aside(cluster: &Value, etcd: &Instance) -> bool {
    !cluster["status"]["restoreInPlace"].is_null() && !is_recorded(cluster, etcd)
}
