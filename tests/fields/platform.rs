//! What reacts to the operator's objects: the kubelet, cert-manager, and the volume, disruption and garbage collection
//! controllers.

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use etcd_operator_api::labels;
use etcd_operator_core::{
    ids::{ClusterId, Uid},
    observed::CLIENT_PORT,
};
use etcd_operator_kubernetes::resources::{read_instruction, seed_cluster_id};
use etcd_operator_pki::{Issued, Purpose, Request, Signer, issue, issue_ca};
use http::Method;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{
    actors_world::shared::Shared,
    agent::{self, Attempts},
    api::{Api, Deed, Failure, NAMESPACE, Outage},
    edits::NAME,
};

type Objects = BTreeMap<String, Arc<Value>>;

/// From the year 2020 to the year 2100.
const VALID: std::ops::Range<u64> = 1_577_836_800..4_102_444_800;

static CA: LazyLock<Issued> = LazyLock::new(|| issue_ca("ca", VALID).unwrap());

/// Creates a Secret that serves as any certificate and as any password.
pub(crate) async fn create_secret(api: &Api, name: &str, annotations: Value) {
    let services = [format!("*.{NAME}"), NAME.to_owned(), format!("{NAME}-client")];
    let hosts = services.iter().flat_map(|service| {
        ["svc", "svc.cluster.local"].map(|domain| format!("{service}.{NAMESPACE}.{domain}"))
    });
    let hosts: Vec<String> = hosts.chain(["localhost", "127.0.0.1"].map(str::to_owned)).collect();
    let signer = Signer { name: "ca", certificate: CA.certificate.as_bytes(), key: CA.key.as_bytes() };
    let purpose = Purpose { server: true, client: true };
    let leaf = issue(signer, &Request { name, hosts: &hosts, purpose, valid: VALID }).unwrap();
    let bytes = |text: &str| ByteString(text.into());
    let secret = json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": name, "labels": {labels::PASSWORD_FOR: NAME}, "annotations": annotations},
        "data": {"ca.crt": bytes(&CA.certificate), "tls.crt": bytes(&leaf.certificate), "tls.key": bytes(&leaf.key),
            "username": bytes("root"), "password": bytes(name)}});
    api.write(Method::POST, &format!("/api/v1/namespaces/{NAMESPACE}/secrets"), &secret).await.unwrap();
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn of_kind<'a>(objects: &'a Objects, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    objects.values().map(|object| &**object).filter(move |object| object["kind"] == kind)
}

fn find<'a>(objects: &'a Objects, kind: &'a str, name: &Value) -> Option<&'a Value> {
    of_kind(objects, kind).find(|object| object["metadata"]["name"] == *name)
}

fn claim(pod: &Value) -> Option<&Value> {
    list(&pod["spec"]["volumes"]).find_map(|volume| volume["persistentVolumeClaim"].get("claimName"))
}

pub(crate) struct Platform {
    pub(crate) api: Api,
    pub(crate) world: Arc<Shared>,
    pub(crate) attempts: Attempts,
}

impl Platform {
    pub(crate) async fn run(self) {
        loop {
            self.world.news.notified().await;
            tokio::time::sleep(Duration::from_millis(500)).await;
            let objects = self.api.objects().clone();
            for (path, object) in &objects {
                self.reconcile(path, object, &objects).await;
            }
        }
    }

    /// A write that fails has met another change, which starts the next round.
    async fn reconcile(&self, path: &str, object: &Value, objects: &Objects) {
        let (meta, spec, kind) = (&object["metadata"], &object["spec"], text(&object["kind"]));
        let exists = |owner: &Value| objects.values().any(|other| other["metadata"]["uid"] == owner["uid"]);
        if !meta["deletionTimestamp"].is_null() {
            let is_used = || of_kind(objects, "Pod").any(|pod| claim(pod) == Some(&meta["name"]));
            if kind == "Pod" || (kind == "PersistentVolumeClaim" && !is_used()) {
                self.stop(text(&meta["uid"]));
                let stays = kind == "Pod" && self.api.state().outage == Some(Outage::PodsStay);
                let unready =
                    json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]});
                let mut object = object.clone();
                if !stays {
                    object["metadata"]["finalizers"] = json!([]);
                } else if std::mem::replace(&mut object["status"], unready.clone()) == unready {
                    return;
                }
                let _ = self.api.write(Method::PUT, path, &object).await;
            }
            return;
        }
        if !meta["ownerReferences"][0].is_null() && !list(&meta["ownerReferences"]).any(exists) {
            let _ = self.api.write(Method::DELETE, path, &json!({})).await;
            return;
        }
        let status = match kind {
            "Pod" => self.pod_status(object, objects),
            "PersistentVolumeClaim" => json!({"phase": "Bound", "capacity": spec["resources"]["requests"]}),
            "PodDisruptionBudget" => {
                let votes = |pod: &&Value| pod["metadata"]["labels"][labels::ROLE] == labels::ROLE_VOTER;
                let is_ready = |pod: &&Value| pod["status"]["containerStatuses"][0]["ready"] == true;
                let healthy = of_kind(objects, "Pod").filter(votes).filter(is_ready).count() as u64;
                let least = spec["minAvailable"].as_u64().unwrap();
                json!({"observedGeneration": meta["generation"], "currentHealthy": healthy, "desiredHealthy": least,
                    "expectedPods": healthy, "disruptionsAllowed": healthy.saturating_sub(least)})
            }
            "Certificate" if find(objects, "Secret", &spec["secretName"]).is_none() => {
                let issued = json!({"cert-manager.io/certificate-name": meta["name"]});
                return create_secret(&self.api, text(&spec["secretName"]), issued).await;
            }
            _ => return,
        };
        if status != object["status"] {
            let mut object = object.clone();
            if kind == "Pod" && status["conditions"][0]["type"] == "Ready" {
                object["spec"]["nodeName"] = json!("node");
            }
            object["status"] = status;
            let _ = self.api.write(Method::PUT, path, &object).await;
        }
    }

    fn stop(&self, pod: &str) {
        let etcd = &mut self.world.lock().etcd;
        etcd.processes.retain(|_, process| process.pod.as_str() != pod);
        etcd.settle();
    }

    /// Starts the Pod's etcd unless it runs.
    fn pod_status(&self, pod: &Value, objects: &Objects) -> Value {
        let (uid, container) = (text(&pod["metadata"]["uid"]), &pod["spec"]["containers"][0]);
        let status = |ready: bool, state: Value| {
            json!({"phase": "Running", "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}],
                "containerStatuses": [{"name": container["name"], "image": container["image"], "imageID": "",
                    "ready": ready, "started": state.get("running").is_some(), "restartCount": 0, "state": state}]})
        };
        let unschedulable = |message: &str| {
            json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False",
                "reason": "Unschedulable", "message": message}]})
        };
        let (outage, creating) =
            (self.api.state().outage, json!({"waiting": {"reason": "ContainerCreating"}}));
        if outage == Some(Outage::NodesFull) && pod["spec"]["nodeName"].is_null() {
            return unschedulable("0/3 nodes are available: 3 Insufficient cpu");
        }
        let state = &pod["status"]["containerStatuses"][0]["state"];
        if outage == Some(Outage::PodsHang) && (state.is_null() || *state == creating) {
            return status(false, creating);
        }
        let Some(member) = find(objects, "EtcdMember", &pod["metadata"]["name"]) else {
            // A helper Pod gets no IP, because the operator would connect to it.
            return agent::status(self, pod, None).unwrap_or_else(|| status(true, json!({"running": {}})));
        };
        let ip = Ipv4Addr::from_bits(0x0a00_0000 + uid.trim_start_matches("uid-").parse::<u32>().unwrap());
        let with_ip = |mut status: Value| {
            status["podIP"] = json!(ip);
            status
        };
        let crashes = |message: &str, restarts: u32| {
            let log = json!({"level": "fatal", "msg": message}).to_string();
            let mut status = with_ip(status(false, json!({"terminated": {"exitCode": 1, "message": log}})));
            status["containerStatuses"][0]["restartCount"] = json!(restarts);
            status
        };
        let serves = || {
            let etcd = &self.world.lock().etcd;
            etcd.processes.values().find(|p| p.pod.as_str() == uid).map(|process| etcd.serves(process))
        };
        if self.world.lock().held.contains(text(&pod["metadata"]["name"])) {
            self.stop(uid);
            return crashes("the machine is broken", 6);
        }
        let succeeded = || with_ip(status(false, json!({"terminated": {"exitCode": 0}})));
        let raises_revision = container["command"][1] == "raise-revision";
        if raises_revision && state["terminated"]["exitCode"] == 0 {
            return succeeded();
        }
        if serves().is_none() {
            let pvc = claim(pod).map(|name| find(objects, "PersistentVolumeClaim", name));
            let failure = self.api.state().bad.as_mut().and_then(|bad| {
                let class = pvc.flatten().map(|pvc| &pvc["spec"]["storageClassName"]);
                let class = json!({"kind": "PersistentVolumeClaim", "spec": {"storageClassName": class}});
                if bad.failure == Failure::Refused {
                    None
                } else if bad.strikes(&class, None) {
                    Some(Failure::Unschedulable)
                } else {
                    bad.strikes(&json!({"kind": "Pod", "spec": pod["spec"]}), None).then_some(bad.failure)
                }
            });
            if failure == Some(Failure::Unschedulable) || pvc == Some(None) {
                return unschedulable("0/3 nodes are available");
            }
            let mut secrets = list(&pod["spec"]["volumes"]).filter_map(|v| v["secret"].get("secretName"));
            if secrets.any(|name| find(objects, "Secret", name).is_none()) {
                return status(false, creating);
            }
            match failure {
                Some(Failure::Crashes) => return crashes("error verifying flags", 6),
                Some(_) => {
                    return with_ip(status(false, json!({"waiting": {"reason": "CreateContainerError"}})));
                }
                None => {}
            }
            let volume = text(&pvc.flatten().unwrap_or(pod)["metadata"]["uid"]);
            if let Some(status) = agent::status(self, pod, Some((member, volume))) {
                return status;
            }
            if pod["metadata"]["annotations"][labels::INITIAL_CLUSTER_STATE] == "" {
                return with_ip(status(false, creating));
            }
            if let Err(message) = self.boot(pod, member, volume, ip) {
                return crashes(&message, 1);
            }
            if raises_revision {
                self.stop(uid);
                return succeeded();
            }
        }
        with_ip(status(serves() == Some(true), json!({"running": {}})))
    }

    fn boot(&self, pod: &Value, member: &Value, volume: &str, ip: Ipv4Addr) -> Result<(), String> {
        let (meta, container) = (&pod["metadata"], &pod["spec"]["containers"][0]);
        let url =
            list(&container["args"]).find_map(|arg| text(arg).strip_prefix("--initial-advertise-peer-urls="));
        let instruction =
            read_instruction(Some(&serde_json::from_value(meta["annotations"].clone()).unwrap()));
        let is_forced = list(&container["args"]).any(|arg| text(arg).starts_with("--force-new-cluster"));
        // The survivor of a recovery listens only on the loopback address.
        let ip = if is_forced { Ipv4Addr::LOCALHOST } else { ip };
        let (address, now) = ((ip, CLIENT_PORT).into(), self.world.now());
        let process = (text(&meta["uid"]).into(), text(&meta["name"]).into(), volume.into());
        let etcd = &mut self.world.lock().etcd;
        let formed = etcd.instances.len();
        etcd.boot(address, process, &url.unwrap().into(), &Uid::from(NAME), &instruction.unwrap(), now)?;
        if let Some(new) = etcd.instances.get_mut(formed) {
            new.cluster_id = ClusterId(seed_cluster_id(&serde_json::from_value(member.clone()).unwrap()));
        }
        let (_, version) = text(&container["image"]).rsplit_once(":v").unwrap();
        let version = version.split('-').next().unwrap();
        let process = etcd.processes.get_mut(&address).unwrap();
        process.version = version.parse().unwrap();
        if is_forced {
            let (own, members) = (process.id, &mut etcd.instances[process.instance].members);
            let dropped = members.iter().map(|member| member.id).filter(|id| *id != own).collect();
            members.retain(|member| member.id == own);
            etcd.settle();
            self.api.state().deeds.push((now, Deed::Forced(dropped)));
        }
        Ok(())
    }
}
