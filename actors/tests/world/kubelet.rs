//! The fake scheduler and kubelet: they run the fake etcd in the Pods of members, and write the status of those Pods.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_api::{EtcdMember, bytes, labels, names};
use etcd_operator_core::{
    ids::{ClusterId, PeerUrl, Uid},
    observed::CLIENT_PORT,
    view::JoinInstruction,
};
use etcd_operator_kubernetes::resources::{peer_url, read_instruction, seed_cluster_id};
use http::Method;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    api_server::ApiServer,
    objects::{Fields as _, Kind, text},
    shared::Shared,
};

/// Until a Pod has a node and an address.
const SCHEDULE: Duration = Duration::from_millis(50);
/// Until etcd listens.
const BOOT: Duration = Duration::from_millis(400);
/// Until a container that ended is started again.
const CRASH_BACK_OFF: Duration = Duration::from_secs(2);
/// Until a container that must wait is looked at again.
const RETRY: Duration = Duration::from_millis(200);

/// The memory limit with which etcd is killed at each start.
pub(crate) const TOO_LITTLE_MEMORY: &str = "200Mi";

/// What the kubelet knows of a Pod.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct PodState {
    path: String,
    is_unschedulable: bool,
    ip: Option<Ipv4Addr>,
    is_running: bool,
    is_ready: bool,
    has_succeeded: bool,
    is_terminating: bool,
    pub(crate) restarts: u32,
    /// The last termination of a container that keeps failing.
    pub(crate) failure: Option<Value>,
}

/// The termination of an etcd that has logged this fatal error.
pub(crate) fn fatal(message: &str) -> Option<Value> {
    Some(json!({"exitCode": 1, "message": json!({"level": "fatal", "msg": message}).to_string()}))
}

impl PodState {
    fn status(&self, container: &Value) -> Value {
        if self.is_unschedulable {
            return json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False",
                "reason": "Unschedulable", "message": "0/3 nodes are available"}]});
        }
        let state = match &self.failure {
            _ if self.has_succeeded => json!({"terminated": {"exitCode": 0}}),
            _ if self.is_running => json!({"running": {}}),
            Some(_) => json!({"waiting": {"reason": "CrashLoopBackOff"}}),
            None => json!({"waiting": {"reason": "ContainerCreating"}}),
        };
        json!({"phase": if self.has_succeeded { "Succeeded" } else { "Running" }, "podIP": self.ip,
            "conditions": [{"type": "Ready", "status": if self.is_ready { "True" } else { "False" }}],
            "containerStatuses": [{"name": container["name"], "image": container["image"], "imageID": "",
                "ready": self.is_ready, "started": self.is_running, "restartCount": self.restarts,
                "state": state, "lastState": {"terminated": self.failure}}]})
    }
}

/// Clones share everything.
#[derive(Clone)]
pub(super) struct Kubelet {
    api: ApiServer,
    world: Arc<Shared>,
    pods: Arc<Mutex<BTreeMap<Uid, PodState>>>,
}

struct MemberObjects {
    pod: Arc<Value>,
    member: Arc<Value>,
    pvc: Option<Arc<Value>>,
}

impl Kubelet {
    pub(super) fn new(api: ApiServer, world: Arc<Shared>) -> Self {
        Self { api, world, pods: Arc::default() }
    }

    /// Starts a new Pod, or terminates a deleted one.
    pub(super) fn sync(&self, path: &str, pod: &Value) {
        let mut pods = self.pods.lock().unwrap();
        let state = pods.entry(pod.uid()).or_insert_with(|| {
            if pod["metadata"]["ownerReferences"][0]["kind"] == "EtcdMember" {
                tokio::spawn(self.clone().schedule(pod.uid()));
            }
            PodState { path: path.to_owned(), ..PodState::default() }
        });
        if pod.is_deleting() && !std::mem::replace(&mut state.is_terminating, true) {
            let (kubelet, uid, delay) = (self.clone(), pod.uid(), self.world.lock().knobs.terminate);
            tokio::spawn(async move {
                sleep(delay).await;
                kubelet.remove(&uid);
            });
        }
    }

    /// Ends the Pod's process, and deletes the Pod.
    pub(super) fn remove(&self, uid: &Uid) {
        let Some(state) = self.pods.lock().unwrap().remove(uid) else { return };
        self.stop_process(uid);
        self.api.write(Method::PATCH, &state.path, json!({"metadata": {"finalizers": []}})).unwrap();
        let _ = self.api.write(Method::DELETE, &state.path, json!({}));
    }

    /// Ends the Pod's process. It is started again unless its member is held.
    pub(super) fn crash(&self, uid: &Uid) {
        self.stop_process(uid);
        self.probe_all();
        tokio::spawn(self.clone().start(uid.clone()));
    }

    fn stop_process(&self, uid: &Uid) {
        self.world.lock().etcd.processes.retain(|_, process| process.pod != *uid);
        self.world.settle();
    }

    /// Makes each Pod show what its process does. The Pods of a dead node keep their status.
    pub(super) fn probe_all(&self) {
        let (serves, dead_nodes): (BTreeMap<Uid, bool>, _) = {
            let state = self.world.lock();
            let serves = state.etcd.processes.values().map(|it| (it.pod.clone(), state.etcd.serves(it)));
            (serves.collect(), state.faults.dead_nodes.clone())
        };
        let uids = Vec::from_iter(self.pods.lock().unwrap().keys().cloned());
        for uid in uids {
            self.edit(&uid, |pod| {
                if !dead_nodes.iter().any(|member| pod.path.ends_with(member)) {
                    (pod.is_running, pod.is_ready) =
                        (serves.contains_key(&uid), serves.get(&uid) == Some(&true));
                }
            });
        }
    }

    /// Writes the Pod's status if this changes it.
    pub(super) fn edit(&self, uid: &Uid, change: impl FnOnce(&mut PodState)) {
        let mut pods = self.pods.lock().unwrap();
        let Some(state) = pods.get_mut(uid) else { return };
        let before = state.clone();
        change(state);
        if *state != before {
            let mut pod = Value::clone(&self.api.get(&state.path).unwrap());
            pod["status"] = state.status(&pod["spec"]["containers"][0]);
            if state.ip.is_some() {
                pod["spec"]["nodeName"] = json!("node");
            }
            self.api.write(Method::PUT, &state.path, pod).unwrap();
        }
    }

    /// None if the Pod or the EtcdMember is gone, or the Pod is being deleted.
    fn objects(&self, uid: &Uid) -> Option<MemberObjects> {
        let pod = self.api.get(&self.pods.lock().unwrap().get(uid)?.path).filter(|pod| !pod.is_deleting())?;
        let member = self.api.get(&Kind::Member.path(pod.namespace(), pod.name()))?;
        let pvc = self.api.get(&Kind::Pvc.path(pod.namespace(), &names::pvc(pod.name())));
        Some(MemberObjects { pod, member, pvc })
    }

    async fn schedule(self, uid: Uid) {
        for attempt in 0.. {
            sleep(if attempt == 0 { SCHEDULE } else { RETRY }).await;
            let Some(MemberObjects { member, pvc, .. }) = self.objects(&uid) else { return };
            let is_unbound = pvc.is_some_and(|pvc| pvc["status"]["phase"] != "Bound");
            let is_full = member.owner().is_some_and(|cluster| self.world.lock().roomless.contains(&cluster));
            if !is_unbound && !is_full {
                break;
            }
            self.edit(&uid, |pod| pod.is_unschedulable = true);
        }
        let ip = Ipv4Addr::from_bits(0x0a00_0000 + self.world.lock().next() as u32);
        self.edit(&uid, |pod| (pod.is_unschedulable, pod.ip) = (false, Some(ip)));
        self.start(uid).await;
    }

    /// Starts the container until its process stays.
    async fn start(self, uid: Uid) {
        loop {
            sleep(BOOT).await;
            let Some(delay) = self.try_start(&uid) else { return };
            sleep(delay).await;
        }
    }

    /// Returns the delay before the next attempt. None if no other attempt is needed.
    fn try_start(&self, uid: &Uid) -> Option<Duration> {
        let MemberObjects { pod, member, pvc } = self.objects(uid)?;
        let ip = self.pods.lock().unwrap()[uid].ip?;
        let Some(pvc) = pvc else { return Some(CRASH_BACK_OFF) };
        if pod["spec"]["containers"][0]["name"] == names::RESTORE_CONTAINER {
            return self.restore(uid, &member, &pvc);
        }
        let waits = text(&pod["metadata"]["annotations"][labels::INITIAL_CLUSTER_STATE]).is_empty();
        if waits || self.world.lock().held.contains(pod.name()) {
            return Some(RETRY);
        }
        let limit = bytes(&Quantity(pod.memory_limit().to_owned()));
        if limit.is_some_and(|limit| limit < self.world.lock().knobs.memory_needed) {
            let killed = json!({"exitCode": 137, "reason": "OOMKilled"});
            self.edit(uid, |pod| (pod.failure, pod.restarts) = (Some(killed), pod.restarts + 1));
            return Some(CRASH_BACK_OFF);
        }
        let booted = self.boot(&pod, &member, &pvc, ip);
        self.world.settle();
        self.probe_all();
        self.edit(uid, |pod| pod.failure = booted.as_ref().err().and_then(|message| fatal(message)));
        booted.err().map(|_| CRASH_BACK_OFF)
    }

    /// One attempt of the agent to fill the volume with a snapshot.
    fn restore(&self, uid: &Uid, member: &Value, pvc: &Value) -> Option<Duration> {
        if self.world.lock().faults.snapshot_is_damaged {
            self.edit(uid, |pod| pod.failure = Some(json!({"exitCode": 1, "message": "it was cut short"})));
            return Some(CRASH_BACK_OFF);
        }
        let (url, cluster_id) = identity(member);
        {
            let etcd = &mut self.world.lock().etcd;
            if !etcd.volumes.contains_key(&pvc.uid()) {
                let (instance, id) = etcd.form(&url, &member.owner()?);
                etcd.instances[instance].cluster_id = cluster_id;
                etcd.volumes.insert(pvc.uid(), (instance, id));
            }
        }
        self.edit(uid, |pod| (pod.has_succeeded, pod.failure) = (true, None));
        None
    }

    /// Starts etcd, and checks that it may start. An error is why etcd exits.
    fn boot(&self, pod: &Value, member: &Value, pvc: &Value, ip: Ipv4Addr) -> Result<(), String> {
        let annotations = serde_json::from_value(pod["metadata"]["annotations"].clone()).unwrap();
        let instruction = read_instruction(Some(&annotations)).unwrap();
        let (name, (url, cluster_id), cluster) =
            (pod.name(), identity(member), member.owner().unwrap_or_else(|| "orphan".into()));
        let (now, state) = (self.world.now(), &mut *self.world.lock());
        if member["status"]["pvcUID"] != pvc["metadata"]["uid"] {
            state.violated(now, format!("{name} starts on another volume than the recorded"));
        }
        if matches!(instruction, JoinInstruction::New { .. })
            && state.etcd.instances.iter().any(|instance| instance.of == cluster)
            && !state.etcd.volumes.contains_key(&pvc.uid())
        {
            state.violated(now, format!("{name} forms a second cluster"));
        }
        let (process, formed) = ((pod.uid(), name.into(), pvc.uid()), state.etcd.instances.len());
        state.etcd.boot((ip, CLIENT_PORT).into(), process, &url, &cluster, &instruction, now)?;
        if let Some(new) = state.etcd.instances.get_mut(formed) {
            new.cluster_id = cluster_id;
        }
        let running = state.etcd.processes.values().map(|process| process.instance);
        if BTreeSet::from_iter(running.filter(|n| state.etcd.instances[*n].of == cluster)).len() > 1 {
            state.violated(now, format!("{name} runs beside another etcd of its cluster"));
        }
        Ok(())
    }
}

/// The member's peer URL, and the ID of the cluster that the member would form alone.
fn identity(member: &Value) -> (PeerUrl, ClusterId) {
    let member: EtcdMember = serde_json::from_value(member.clone()).unwrap();
    (peer_url(&member).into(), ClusterId(seed_cluster_id(&member)))
}
