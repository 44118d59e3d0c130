//! A backup of a namespace, and its restore as Velero 1.18 does it (`pkg/restore/restore.go`, `pkg/restore/actions`): each object
//! is created without UID, generation, owners and status, and its status follows in a second request if that is asked for.

use etcd_operator_api::{EtcdCluster, EtcdMember};
use etcd_operator_testbed::{eventually, namespace_gone};
use k8s_openapi::api::core::v1::{
    Namespace, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::{LIMIT, Scene};

/// The kinds in the order of a restore.
pub const ALL: [&str; 7] =
    ["PersistentVolumeClaim", "Secret", "Pod", "Service", "EtcdCluster", "EtcdMember", "PodDisruptionBudget"];

fn api(scene: &Scene, kind: &str) -> Api<DynamicObject> {
    let resources = [
        ApiResource::erase::<PersistentVolumeClaim>(&()),
        ApiResource::erase::<Secret>(&()),
        ApiResource::erase::<Pod>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<EtcdCluster>(&()),
        ApiResource::erase::<EtcdMember>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
    ];
    let resource = resources.iter().find(|resource| resource.kind == kind).unwrap();
    Api::namespaced_with(scene.testbed.client(), scene.namespace.name(), resource)
}

async fn edit_volume(scene: &Scene, claim: &Value, spec: Value) {
    let (name, patch) = (claim["spec"]["volumeName"].as_str().unwrap(), Patch::Merge(json!({"spec": spec})));
    Api::<PersistentVolume>::all(scene.testbed.client())
        .patch(name, &PatchParams::default(), &patch)
        .await
        .unwrap();
}

/// The objects of a namespace.
pub struct Backup(pub Vec<Value>);

impl Backup {
    /// Saves them. Their PersistentVolumes are retained from now on.
    pub async fn take(scene: &Scene) -> Self {
        let mut all = Vec::new();
        for kind in ALL {
            for object in api(scene, kind).list(&ListParams::default()).await.unwrap() {
                let whole = json!(api(scene, kind).get(&object.name_any()).await.unwrap());
                if kind == "PersistentVolumeClaim" {
                    edit_volume(scene, &whole, json!({"persistentVolumeReclaimPolicy": "Retain"})).await;
                }
                all.push(whole);
            }
        }
        Self(all)
    }

    /// Saves them, deletes the namespace, and creates it again. The operator's Lease must be elsewhere.
    pub async fn take_and_lose(scene: &Scene) -> Self {
        let (backup, name) = (Self::take(scene).await, scene.namespace.name());
        let namespaces = Api::<Namespace>::all(scene.testbed.client());
        let labels = namespaces.get(name).await.unwrap().labels().clone();
        namespaces.delete(name, &DeleteParams::default()).await.unwrap();
        eventually("the namespace gone", LIMIT, async || namespace_gone(&namespaces, name).await)
            .await
            .unwrap();
        let again = serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap();
        namespaces.create(&PostParams::default(), &again).await.unwrap();
        let account = async || scene.api::<ServiceAccount>().get("default").await.map_err(|e| e.to_string());
        eventually("the ServiceAccount of Pods", LIMIT, account).await.unwrap();
        backup
    }

    /// Restores the objects of these kinds in this order, those of our own kinds with their `statuses` or without.
    pub async fn restore(&self, scene: &Scene, kinds: &[&str], statuses: bool) {
        for &kind in kinds {
            for object in self.0.iter().filter(|object| object["kind"] == kind) {
                restore(scene, object, statuses && kind.starts_with("Etcd")).await;
            }
        }
    }
}

/// Restores one object. One that exists is left as it is.
pub async fn restore(scene: &Scene, saved: &Value, with_status: bool) {
    let (kind, mut object) = (saved["kind"].as_str().unwrap(), saved.clone());
    let reset = [
        "generateName",
        "uid",
        "resourceVersion",
        "generation",
        "creationTimestamp",
        "ownerReferences",
        "managedFields",
    ];
    object["metadata"].as_object_mut().unwrap().retain(|key, _| !reset.contains(&key.as_str()));
    object["metadata"]["labels"]["velero.io/restore-name"] = json!("test");
    let status = object.as_object_mut().unwrap().remove("status");
    match kind {
        "PersistentVolumeClaim" => {
            let bound = ["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"];
            object["metadata"]["annotations"]
                .as_object_mut()
                .unwrap()
                .retain(|key, _| !bound.contains(&key.as_str()));
            edit_volume(scene, &object, json!({"claimRef": {"uid": null, "resourceVersion": null}})).await;
        }
        "Pod" => {
            object["spec"].as_object_mut().unwrap().retain(|key, _| key != "nodeName" && key != "priority")
        }
        "Service" if object["spec"]["clusterIP"] != "None" => {
            object["spec"].as_object_mut().unwrap().retain(|key, _| !key.starts_with("clusterIP"));
        }
        _ => {}
    }
    let api = api(scene, kind);
    let created = match api.create(&PostParams::default(), &serde_json::from_value(object).unwrap()).await {
        Err(kube::Error::Api(refusal)) if refusal.code == 409 => return,
        other => other.unwrap(),
    };
    if with_status {
        let replace =
            serde_json::from_value(json!([{"op": "add", "path": "/status", "value": status}])).unwrap();
        api.patch_status(&created.name_any(), &PatchParams::default(), &Patch::Json::<()>(replace))
            .await
            .unwrap();
    }
}
