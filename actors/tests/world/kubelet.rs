//! The fake scheduler and kubelet: they run the fake etcd in the Pods of members, and write the status of Pods. `tests/fields`
//! uses them too.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_core::{
    ids::{ClusterId, Uid},
    observed::CLIENT_PORT,
};
use etcd_operator_kubernetes::resources::seed_cluster_id;
use http::Method;
use serde_json::{Value, json};
use tokio::{sync::Notify, time::sleep};

use super::{
    api_server::ApiServer,
    hooks::{Hooks, NO_NODE, Next, Obstacle, PodObjects},
    objects::{Fields as _, Kind, claim_of, items, text},
    shared::Shared,
};

/// Until a Pod has a node and an address.
const SCHEDULE: Duration = Duration::from_millis(50);
/// Until etcd listens.
const BOOT: Duration = Duration::from_millis(400);
/// Until a container that ended is started again.
const CRASH_BACK_OFF: Duration = Duration::from_secs(2);

/// What the kubelet knows of a Pod.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct PodState {
    path: String,
    obstacle: Option<Obstacle>,
    has_node: bool,
    ip: Option<Ipv4Addr>,
    is_running: bool,
    is_ready: bool,
    is_terminating: bool,
    pub(crate) has_succeeded: bool,
    /// Whether the runtime fails to create the container.
    pub(crate) cannot_start: bool,
    pub(crate) restarts: u32,
    /// The last termination of a container that keeps failing.
    pub(crate) failure: Option<Value>,
    /// The whole status, if a hook runs the container.
    pub(crate) own_status: Option<Value>,
}

/// The termination of an etcd that has logged this fatal error.
pub(crate) fn fatal(message: &str) -> Option<Value> {
    Some(json!({"exitCode": 1, "message": json!({"level": "fatal", "msg": message}).to_string()}))
}

impl PodState {
    fn status(&self, container: &Value) -> Value {
        if let Some(status) = &self.own_status {
            return status.clone();
        }
        if let Some(Obstacle::NoNode(message)) = self.obstacle {
            return json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False",
                "reason": "Unschedulable", "message": message}]});
        }
        let state = match &self.failure {
            _ if self.has_succeeded => json!({"terminated": {"exitCode": 0}}),
            _ if self.is_running => json!({"running": {}}),
            _ if self.cannot_start => json!({"waiting": {"reason": "CreateContainerError"}}),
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
pub(crate) struct Kubelet {
    api: ApiServer,
    world: Arc<Shared>,
    hooks: Arc<dyn Hooks>,
    pods: Arc<Mutex<BTreeMap<Uid, PodState>>>,
    /// Wakes the Pods that wait.
    news: Arc<Notify>,
}

impl Kubelet {
    pub(super) fn new(api: ApiServer, world: Arc<Shared>, hooks: Arc<dyn Hooks>) -> Self {
        Self { api, world, hooks, pods: Arc::default(), news: Arc::default() }
    }

    /// Starts a new Pod, or terminates a deleted one. A Pod without a container keeps the status that its test has given it.
    pub(super) fn sync(&self, path: &str, pod: &Value) {
        let mut pods = self.pods.lock().unwrap();
        let state = pods.entry(pod.uid()).or_insert_with(|| {
            if !pod["spec"]["containers"][0].is_null() {
                tokio::spawn(self.clone().schedule(pod.uid()));
            }
            PodState { path: path.to_owned(), ..PodState::default() }
        });
        if pod.is_deleting() && !std::mem::replace(&mut state.is_terminating, true) {
            let delay = self.world.lock().knobs.terminate;
            tokio::spawn(self.clone().terminate(pod.uid(), delay));
        }
    }

    async fn terminate(self, uid: Uid, delay: Duration) {
        sleep(delay).await;
        if self.hooks.keeps_deleted_pods() {
            self.stop_process(&uid);
            self.edit(&uid, |pod| (pod.is_running, pod.is_ready, pod.own_status) = (false, false, None));
        }
        while self.hooks.keeps_deleted_pods() {
            self.await_retry().await;
        }
        self.remove(&uid);
    }

    /// Ends the Pod's process, and deletes the Pod.
    pub(super) fn remove(&self, uid: &Uid) {
        let Some(path) = self.forget(uid).filter(|path| self.pod_at(path, uid).is_some()) else { return };
        self.api.write(Method::PATCH, &path, json!({"metadata": {"finalizers": []}})).unwrap();
        let _ = self.api.write(Method::DELETE, &path, json!({}));
    }

    /// Ends the Pod's process for good. Returns the Pod's path, or None if the Pod is forgotten already.
    pub(super) fn forget(&self, uid: &Uid) -> Option<String> {
        let state = self.pods.lock().unwrap().remove(uid)?;
        self.stop_process(uid);
        Some(state.path)
    }

    /// Ends the Pod's process. It is started again unless its member is held.
    pub(crate) fn crash(&self, uid: &Uid) {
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

    /// Writes the Pod's status if this changes it. None if the Pod is gone.
    pub(super) fn edit<T>(&self, uid: &Uid, change: impl FnOnce(&mut PodState) -> T) -> Option<T> {
        let mut pods = self.pods.lock().unwrap();
        let state = pods.get_mut(uid)?;
        let before = state.clone();
        let result = change(state);
        if *state != before {
            let mut pod = Arc::unwrap_or_clone(self.pod_at(&state.path, uid)?);
            pod["status"] = state.status(&pod["spec"]["containers"][0]);
            if state.has_node {
                pod["spec"]["nodeName"] = json!("node");
            }
            self.api.write(Method::PUT, &state.path, pod).unwrap();
        }
        Some(result)
    }

    /// None if the Pod was deleted by force.
    fn pod_at(&self, path: &str, uid: &Uid) -> Option<Arc<Value>> {
        self.api.get(path).filter(|pod| pod.uid() == *uid)
    }

    /// None if the Pod or its EtcdMember is gone, or the Pod is being deleted.
    fn objects(&self, uid: &Uid) -> Option<PodObjects> {
        let pod = self.pod_at(&self.pods.lock().unwrap().get(uid)?.path, uid)?;
        let member = self.api.get(&Kind::Member.path(pod.namespace(), pod.name()));
        let pvc = claim_of(&pod).and_then(|claim| self.api.get(&Kind::Pvc.path(pod.namespace(), claim)));
        let lacks_member = member.is_none() && pod["metadata"]["ownerReferences"][0]["kind"] == "EtcdMember";
        (!pod.is_deleting() && !lacks_member).then_some(PodObjects { pod, member, pvc })
    }

    pub(super) fn wake_waiting_pods(&self) {
        self.news.notify_waiters();
    }

    async fn await_retry(&self) {
        let interval = self.world.lock().knobs.pod_retry;
        match interval {
            Some(interval) => sleep(interval).await,
            None => self.news.notified().await,
        }
    }

    async fn schedule(self, uid: Uid) {
        sleep(SCHEDULE).await;
        let is_member = loop {
            let Some(objects) = self.objects(&uid) else { return };
            let is_unbound = objects.pvc.as_ref().is_some_and(|pvc| pvc["status"]["phase"] != "Bound");
            let obstacle = self.hooks.find_obstacle(&objects).or(is_unbound.then_some(NO_NODE));
            let Some(obstacle) = obstacle else { break objects.member.is_some() };
            self.edit(&uid, |pod| {
                pod.obstacle = Some(obstacle);
                pod.has_node |= obstacle == Obstacle::NoSandbox;
            });
            self.await_retry().await;
        };
        // A helper Pod gets no IP, because the operator would connect to it.
        let ip = is_member.then(|| Ipv4Addr::from_bits(0x0a00_0000 + self.world.lock().next() as u32));
        self.edit(&uid, |pod| (pod.obstacle, pod.has_node, pod.ip) = (None, true, ip));
        self.start(uid).await;
    }

    /// Starts the container until its process stays.
    async fn start(self, uid: Uid) {
        loop {
            sleep(BOOT).await;
            match self.try_start(&uid) {
                Some(Next::Retry) => self.await_retry().await,
                Some(Next::Restart) => sleep(CRASH_BACK_OFF).await,
                Some(Next::Nothing) | None => return,
            }
        }
    }

    /// None if there is nothing to start.
    fn try_start(&self, uid: &Uid) -> Option<Next> {
        let objects = self.objects(uid)?;
        let ip = self.pods.lock().unwrap().get(uid).filter(|pod| pod.has_node && pod.obstacle.is_none())?.ip;
        if let Some(next) = self.edit(uid, |pod| self.hooks.intercept(&objects, pod))? {
            return Some(next);
        }
        let (member, address) = (objects.member.as_ref()?, SocketAddr::from((ip?, CLIENT_PORT)));
        if objects.awaits_instruction() {
            return Some(Next::Retry);
        }
        self.hooks.before_boot(&objects);
        let booted = self.boot(&objects, member, address);
        if booted.is_ok() {
            self.edit(uid, |pod| self.hooks.after_boot(&objects, address, pod));
        }
        self.world.settle();
        self.probe_all();
        self.edit(uid, |pod| pod.failure = booted.as_ref().err().and_then(|message| fatal(message)));
        Some(if booted.is_ok() { Next::Nothing } else { Next::Restart })
    }

    /// Starts etcd. An error is why etcd exits.
    fn boot(&self, objects: &PodObjects, member: &Value, address: SocketAddr) -> Result<(), String> {
        let mut args = items(&objects.container()["args"]).iter().map(text);
        let url = args.find_map(|arg| arg.strip_prefix("--initial-advertise-peer-urls=")).unwrap();
        let process = (objects.pod.uid(), objects.pod.name().into(), objects.volume());
        let (cluster, now) = (self.hooks.cluster_of(member), self.world.now());
        let etcd = &mut self.world.lock().etcd;
        let formed = etcd.instances.len();
        etcd.boot(address, process, &url.into(), &cluster, &objects.instruction(), now)?;
        if let Some(new) = etcd.instances.get_mut(formed) {
            new.cluster_id = ClusterId(seed_cluster_id(&serde_json::from_value(member.clone()).unwrap()));
        }
        Ok(())
    }
}
