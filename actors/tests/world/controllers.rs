//! Kubernetes' own reactions to changes: the garbage collector, and the volume and disruption controllers.

use std::{collections::BTreeSet, sync::Arc};

use etcd_operator_api::names;
use etcd_operator_core::ids::Uid;
use http::Method;
use serde_json::{Value, json};

use super::{
    api_server::{ApiServer, Change},
    etcd::Instance,
    kubelet::Kubelet,
    objects::{Fields as _, Kind, items, text},
    shared::Shared,
};

pub(super) struct Controllers {
    api: ApiServer,
    world: Arc<Shared>,
    kubelet: Kubelet,
    /// The objects that were deleted.
    gone: BTreeSet<Uid>,
}

impl Controllers {
    pub(super) async fn run(api: ApiServer, world: Arc<Shared>, kubelet: Kubelet) {
        let mut controllers = Self { api, world, kubelet, gone: BTreeSet::new() };
        let mut handled = 0;
        loop {
            controllers.world.news.notified().await;
            let changes = controllers.api.storage().changes[handled..].to_vec();
            handled += changes.len();
            changes.iter().for_each(|change| controllers.react(change));
            if std::mem::take(&mut controllers.world.lock().has_etcd_changed) {
                controllers.kubelet.probe_all();
            }
        }
    }

    fn react(&mut self, change: &Change) {
        let (path, object, kind) = (&change.path, &*change.object, text(&change.object["kind"]));
        if change.is_gone {
            self.gone.insert(object.uid());
            let all = self.api.storage().objects.clone();
            all.iter().for_each(|(path, dependent)| self.collect(path, dependent));
            if kind == "Pod" {
                self.release_volume(object.namespace(), object.name());
            }
            return;
        }
        // A later change follows.
        if self.api.get(path).is_none_or(|now| !Arc::ptr_eq(&now, &change.object)) {
            return;
        }
        self.collect(path, object);
        let (meta, spec, status) = (&object["metadata"], &object["spec"], &object["status"]);
        match kind {
            "Pod" => self.kubelet.sync(path, object),
            "EtcdMember" => self.follow_adoption(object),
            "PersistentVolumeClaim" if object.is_deleting() => {
                self.check_volume_may_go(object);
                self.release_volume(object.namespace(), names::member_of_pvc(object.name()).unwrap());
            }
            "PersistentVolumeClaim" if status.is_null() && spec["storageClassName"] != "missing" => {
                let bound = json!({"phase": "Bound", "capacity": spec["resources"]["requests"]});
                self.patch(path, json!({"status": bound}));
            }
            // It allows an eviction until a test says otherwise.
            "PodDisruptionBudget" if status["observedGeneration"] != meta["generation"] => {
                let observed = json!({"observedGeneration": meta["generation"], "disruptionsAllowed": 1,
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

    /// The object may be gone by now.
    fn patch(&self, path: &str, patch: Value) {
        let _ = self.api.write(Method::PATCH, path, patch);
    }

    fn collect(&self, path: &str, object: &Value) {
        let owners = items(&object["metadata"]["ownerReferences"]);
        let is_gone = |owner: &Value| self.gone.contains(&Uid::from(text(&owner["uid"])));
        if !owners.is_empty() && owners.iter().all(is_gone) && !object.is_deleting() {
            self.api.write(Method::DELETE, path, json!({})).unwrap();
        }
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

    /// Lets a deleted PVC go once no Pod uses it. Its data is then lost for good.
    fn release_volume(&self, namespace: &str, member: &str) {
        let path = Kind::Pvc.path(namespace, &names::pvc(member));
        let Some(pvc) = self.api.get(&path).filter(|pvc| pvc.is_deleting()) else { return };
        if self.api.get(&Kind::Pod.path(namespace, member)).is_none() {
            self.check_volume_may_go(&pvc);
            self.world.lock().etcd.volumes.remove(&pvc.uid());
            self.patch(&path, json!({"metadata": {"finalizers": []}}));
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
