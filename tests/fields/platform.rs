//! What these tests add to the actors' fake kubelet and controllers: bad values, outages, the agent, etcd's flags for a recovery,
//! cert-manager and the disruption controller.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, LazyLock},
    time::Duration,
};

use etcd_operator_api::labels;
use etcd_operator_core::{ids::Uid, observed::CLIENT_PORT};
use etcd_operator_pki::{Issued, Purpose, Request, Signer, issue, issue_ca};
use http::Method;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

pub(super) use super::actors_world::objects::text;
use super::{
    actors_world::{
        controllers::Controllers,
        hooks::{Hooks, NO_NODE, Next, Obstacle, PodObjects},
        kubelet::{Kubelet, PodState, fatal},
        objects::{Fields as _, claim_of, items},
        shared::Shared,
    },
    agent::{self, Attempts},
    api::{Api, Deed, Failure, NAMESPACE, Outage},
    edits::NAME,
};

/// From a write to the reaction of a controller. The oracle sees a deleted PVC in that time.
const LAG: Duration = Duration::from_millis(500);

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

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    items(value).iter()
}

fn has_secret(api: &Api, name: &str) -> bool {
    api.server.get(&format!("/api/v1/namespaces/{NAMESPACE}/secrets/{name}")).is_some()
}

/// cert-manager and the disruption controller.
async fn run_controllers(api: Api) {
    let mut changes = api.changes();
    while changes.changed().await.is_ok() {
        tokio::time::sleep(LAG).await;
        let objects = api.objects();
        for (path, object) in &objects {
            let (meta, spec) = (&object["metadata"], &object["spec"]);
            match text(&object["kind"]) {
                "PodDisruptionBudget" => {
                    let is_healthy = |pod: &&Arc<Value>| {
                        pod.label(labels::ROLE) == Some(labels::ROLE_VOTER)
                            && pod["status"]["containerStatuses"][0]["ready"] == true
                    };
                    let healthy = objects.values().filter(is_healthy).count() as u64;
                    let least = spec["minAvailable"].as_u64().unwrap();
                    let status = json!({"observedGeneration": meta["generation"], "currentHealthy": healthy,
                        "desiredHealthy": least, "expectedPods": healthy,
                        "disruptionsAllowed": healthy.saturating_sub(least)});
                    if status != object["status"] {
                        // The PDB may be gone by now.
                        let _ = api.server.write(Method::PATCH, path, json!({"status": status}));
                    }
                }
                "Certificate" if !object.is_deleting() && !has_secret(&api, text(&spec["secretName"])) => {
                    let issued = json!({"cert-manager.io/certificate-name": meta["name"]});
                    create_secret(&api, text(&spec["secretName"]), issued).await;
                }
                _ => {}
            }
        }
    }
}

pub(crate) struct Platform {
    pub(crate) api: Api,
    pub(crate) world: Arc<Shared>,
    pub(crate) attempts: Attempts,
}

impl Platform {
    /// Starts all controllers and the kubelet.
    pub(crate) fn start(api: Api, world: Arc<Shared>) -> Kubelet {
        {
            // A Pod may wait for hours here, which is too long to poll.
            let knobs = &mut world.lock().knobs;
            (knobs.controller_lag, knobs.terminate, knobs.pod_retry) = (LAG, Duration::ZERO, None);
        }
        tokio::spawn(run_controllers(api.clone()));
        let server = api.server.clone();
        Controllers::start(
            server,
            world.clone(),
            Arc::new(Self { api, world, attempts: Attempts::default() }),
        )
    }

    /// How a bad value in the Pod or in its PVC makes the Pod fail.
    fn find_failure(&self, objects: &PodObjects) -> Option<Failure> {
        let mut state = self.api.state();
        let bad = state.bad.as_mut().filter(|bad| bad.failure != Failure::Refused)?;
        let class = objects.pvc.as_ref().map(|pvc| &pvc["spec"]["storageClassName"]);
        if bad.strikes(&json!({"kind": "PersistentVolumeClaim", "spec": {"storageClassName": class}}), None) {
            return Some(Failure::Unschedulable);
        }
        bad.strikes(&json!({"kind": "Pod", "spec": objects.pod["spec"]}), None).then_some(bad.failure)
    }

    /// Runs a helper Pod or a restore Pod. None if the Pod runs etcd.
    fn run_helper(&self, objects: &PodObjects) -> Option<Value> {
        let (volume, container) = (objects.volume(), objects.container());
        let target = objects.member.as_deref().map(|member| (member, volume.as_str()));
        let runs = || {
            json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [{"name": container["name"], "image": container["image"], "imageID": "",
                    "ready": true, "started": true, "restartCount": 0, "state": {"running": {}}}]})
        };
        agent::status(self, &objects.pod, target).or_else(|| target.is_none().then(runs))
    }
}

impl Hooks for Platform {
    fn find_obstacle(&self, objects: &PodObjects) -> Option<Obstacle> {
        let (pod, outage) = (&objects.pod, self.api.state().outage);
        if outage == Some(Outage::NodesFull) && pod["spec"]["nodeName"].is_null() {
            return Some(Obstacle::NoNode("0/3 nodes are available: 3 Insufficient cpu"));
        }
        let state = &pod["status"]["containerStatuses"][0]["state"];
        let is_new = state.is_null() || state["waiting"]["reason"] == "ContainerCreating";
        if outage == Some(Outage::PodsHang) && is_new {
            return Some(Obstacle::NoSandbox);
        }
        // A helper Pod meets only outages.
        objects.member.as_ref()?;
        let lacks_pvc = claim_of(pod).is_some() && objects.pvc.is_none();
        if self.find_failure(objects) == Some(Failure::Unschedulable) || lacks_pvc {
            return Some(NO_NODE);
        }
        let mut secrets = list(&pod["spec"]["volumes"]).filter_map(|v| v["secret"]["secretName"].as_str());
        secrets.any(|name| !has_secret(&self.api, name)).then_some(Obstacle::NoSandbox)
    }

    fn intercept(&self, objects: &PodObjects, state: &mut PodState) -> Option<Next> {
        let is_broken = self.world.lock().held.contains(objects.pod.name());
        if is_broken {
            (state.failure, state.restarts) = (fatal("the machine is broken"), 6);
            return Some(Next::Retry);
        }
        if self.find_obstacle(objects).is_some() {
            return Some(Next::Retry);
        }
        let failure = objects.member.as_ref().and_then(|_| self.find_failure(objects));
        state.cannot_start = failure == Some(Failure::CannotStart);
        if failure == Some(Failure::Crashes) {
            (state.failure, state.restarts) = (fatal("error verifying flags"), 6);
        }
        if failure.is_none() {
            state.own_status = Some(self.run_helper(objects)?);
        }
        Some(Next::Retry)
    }

    fn cluster_of(&self, _: &Value) -> Uid {
        NAME.into()
    }

    fn after_boot(&self, objects: &PodObjects, address: SocketAddr, state: &mut PodState) {
        let (container, now) = (objects.container(), self.world.now());
        let etcd = &mut self.world.lock().etcd;
        let process = etcd.processes.get_mut(&address).unwrap();
        let (_, version) = text(&container["image"]).rsplit_once(":v").unwrap();
        process.version = version.split('-').next().unwrap().parse().unwrap();
        if list(&container["args"]).any(|arg| text(arg).starts_with("--force-new-cluster")) {
            let process = etcd.processes.remove(&address).unwrap();
            let members = &mut etcd.instances[process.instance].members;
            let dropped = members.iter().map(|member| member.id).filter(|id| *id != process.id).collect();
            members.retain(|member| member.id == process.id);
            // The survivor of a recovery listens only on the loopback address.
            etcd.processes.insert((Ipv4Addr::LOCALHOST, CLIENT_PORT).into(), process);
            etcd.settle();
            self.api.state().deeds.push((now, Deed::Forced(dropped)));
        }
        // The agent stops etcd once the revision is raised.
        if container["command"][1] == etcd_operator_task::RUN {
            etcd.processes.retain(|_, process| process.pod != objects.pod.uid());
            state.has_succeeded = true;
        }
    }

    fn keeps_deleted_pods(&self) -> bool {
        self.api.state().outage == Some(Outage::PodsStay)
    }
}
