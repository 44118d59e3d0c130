//! Kubernetes' own reactions to changes: the garbage collector and the volume controllers. `tests/fields` uses them too.

use std::{collections::BTreeSet, sync::Arc};

use etcd_operator_core::ids::Uid;
use http::Method;
use serde_json::{Value, json};

use super::{
    api_server::{ApiServer, Change},
    hooks::Hooks,
    kubelet::Kubelet,
    objects::{Fields as _, Kind, claim_of, items, text},
    shared::Shared,
};

pub(crate) struct Controllers {
    api: ApiServer,
    world: Arc<Shared>,
    hooks: Arc<dyn Hooks>,
    kubelet: Kubelet,
    /// The objects that were deleted.
    gone: BTreeSet<Uid>,
}

impl Controllers {
    /// Starts the controllers and the kubelet.
    pub(crate) fn start(api: ApiServer, world: Arc<Shared>, hooks: Arc<dyn Hooks>) -> Kubelet {
        let kubelet = Kubelet::new(api.clone(), world.clone(), hooks.clone());
        tokio::spawn(Self { api, world, hooks, kubelet: kubelet.clone(), gone: BTreeSet::new() }.run());
        kubelet
    }

    async fn run(mut self) {
        let mut handled = 0;
        loop {
            self.world.news.notified().await;
            let lag = self.world.lock().knobs.controller_lag;
            if !lag.is_zero() {
                tokio::time::sleep(lag).await;
            }
            let changes = self.api.storage().changes[handled..].to_vec();
            handled += changes.len();
            changes.iter().for_each(|change| self.react(change));
            if std::mem::take(&mut self.world.lock().has_etcd_changed) {
                self.kubelet.probe_all();
            }
            self.kubelet.wake_waiting_pods();
        }
    }

    fn react(&mut self, change: &Change) {
        let (path, object, kind) = (&change.path, &*change.object, text(&change.object["kind"]));
        if change.is_gone {
            self.gone.insert(object.uid());
            let all = self.api.storage().objects.clone();
            all.iter().for_each(|(path, dependent)| self.collect(path, dependent));
            if kind == "Pod" {
                self.kubelet.forget(&object.uid());
                if let Some(claim) = claim_of(object) {
                    self.release_volume(object.namespace(), claim);
                }
            }
            return;
        }
        // A later change follows.
        if self.api.get(path).is_none_or(|now| !Arc::ptr_eq(&now, &change.object)) {
            return;
        }
        self.collect(path, object);
        self.hooks.after_write(path, object);
        match kind {
            "Pod" => self.kubelet.sync(path, object),
            "PersistentVolumeClaim" if object.is_deleting() => {
                self.release_volume(object.namespace(), object.name());
            }
            "PersistentVolumeClaim" => self.provision_volume(path, object),
            _ => {}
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

    /// Binds or expands the PVC. The class `missing` has no provisioner.
    fn provision_volume(&self, path: &str, pvc: &Value) {
        let (requested, status) = (&pvc["spec"]["resources"]["requests"], &pvc["status"]);
        let is_done = status["phase"] == "Bound" && status["capacity"] == *requested;
        if !is_done && pvc["spec"]["storageClassName"] != "missing" {
            self.patch(path, json!({"status": {"phase": "Bound", "capacity": requested}}));
        }
    }

    /// Lets a deleted PVC go once no Pod uses it. Its data is then lost for good.
    fn release_volume(&self, namespace: &str, claim: &str) {
        let path = Kind::Pvc.path(namespace, claim);
        let Some(pvc) = self.api.get(&path).filter(|pvc| pvc.is_deleting()) else { return };
        let uses_it =
            |object: &Arc<Value>| claim_of(object) == Some(claim) && object.namespace() == namespace;
        let is_used = self.api.storage().objects.values().any(uses_it);
        if !is_used {
            self.hooks.before_release(&pvc);
            self.patch(&path, json!({"metadata": {"finalizers": []}}));
        }
    }
}
