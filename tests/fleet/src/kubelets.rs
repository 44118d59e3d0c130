//! The kubelets of all nodes but the real one, in one process: a Pod that is scheduled to them gets an address, its etcd
//! answers there, and its status says what a kubelet would. Writes Pods' statuses and deletes Pods that have ended.
//!
//! kwok would call every Pod Ready. Here a Pod is Ready when its etcd serves, and its connections end when it does.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use etcd_operator_api::labels;
use etcd_operator_testbed::{Context as _, Error, Result};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, PodCondition};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tonic::service::Routes;

use crate::etcd::{Health, Seat, Start};
use crate::member::{Members, Traffic};
use crate::pki::Pki;
use crate::{nodes, print::print, start::start};

/// Addresses of the Pods. The kernel takes every one of them for its own, so a process can listen at each.
const PODS: &str = "10.200.0.0/14";
const FIRST: Ipv4Addr = Ipv4Addr::new(10, 200, 0, 1);
const CLIENT_PORT: u16 = 2379;
const METRICS_PORT: u16 = 2381;
/// From a scheduled Pod to an etcd that answers, with the image on the node.
const START: Duration = Duration::from_secs(1);
/// From a deletion until the kubelet has seen etcd end. It lists its containers once a second.
const STOP: Duration = Duration::from_secs(1);
/// A container that has ended is started again after this, as a kubelet does the first time.
const AGAIN: Duration = Duration::from_secs(10);
/// Time between two looks at an etcd that does not serve yet, and at one that does: the probes' periods.
const PROBES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
/// Pause before a failed write is repeated.
const RETRY: Duration = Duration::from_secs(1);
/// Calls to the API server at once.
const CALLS: usize = 32;

/// See the module. Clones are the same.
#[derive(Clone)]
pub(crate) struct Kubelets(Arc<Inner>);

struct Inner {
    client: Client,
    members: Members,
    routes: Routes,
    pki: Option<Arc<Pki>>,
    /// Whether Pods are Ready whatever their etcd says: nobody has told it of its peers.
    blind: bool,
    calls: Semaphore,
    next: AtomicU32,
    pods: Mutex<HashMap<String, Known>>,
}

#[derive(Default)]
struct Known {
    work: Option<JoinHandle<()>>,
    /// Takes the first state of the Pod in which its container may start.
    release: Option<oneshot::Sender<Pod>>,
    ending: bool,
    ready: bool,
    cpu: String,
}

/// Tells the others when the process ends, by whatever way.
struct Running(Members, Seat);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.etcd().stop(self.1);
    }
}

impl Kubelets {
    /// Makes the nodes and serves them until the process ends. Only inside a testbed: it changes the network around it.
    pub(crate) async fn start(client: Client, pki: Option<Arc<Pki>>, blind: bool) -> Result<Self> {
        let route = ["route", "replace", "local", PODS, "dev", "lo"];
        let done = tokio::process::Command::new("ip").args(route).status().await.context("running ip")?;
        if !done.success() {
            return Err(Error::new(format!("ip {} ended with {done}", route.join(" "))));
        }
        nodes::start(&client).await?;
        let members = Members::default();
        tokio::spawn(members.clone().keep_ticking());
        let kubelets = Kubelets(Arc::new(Inner {
            client,
            routes: members.routes(),
            members,
            pki,
            blind,
            calls: Semaphore::new(CALLS),
            next: AtomicU32::new(FIRST.to_bits()),
            pods: Mutex::default(),
        }));
        tokio::spawn(kubelets.clone().follow());
        Ok(kubelets)
    }

    /// Clusters with exactly so many members, each of which votes in a Ready Pod.
    pub(crate) fn complete(&self, size: usize) -> usize {
        self.0.members.etcd().complete(size)
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.0.members.traffic()
    }

    /// Ready Pods that ask for this much CPU; all of them if nothing is given.
    pub(crate) fn ready(&self, cpu: Option<&str>) -> usize {
        self.pods().values().filter(|pod| pod.ready && cpu.is_none_or(|cpu| pod.cpu == cpu)).count()
    }

    fn pods(&self) -> MutexGuard<'_, HashMap<String, Known>> {
        self.0.pods.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn follow(self) {
        let scheduled = watcher::Config::default().fields("spec.nodeName!=");
        let pods = Api::<Pod>::all(self.0.client.clone());
        let mut pods = pin!(watcher(pods, scheduled).default_backoff());
        while let Some(event) = pods.next().await {
            match event {
                Ok(watcher::Event::Apply(pod) | watcher::Event::InitApply(pod)) => self.seen(pod),
                Ok(watcher::Event::Delete(pod)) => {
                    let known = self.pods().remove(&pod.uid().unwrap_or_default());
                    known.and_then(|known| known.work).inspect(JoinHandle::abort);
                }
                Ok(watcher::Event::Init | watcher::Event::InitDone) => {}
                Err(error) => print(&format!("the watch of Pods: {error}")),
            }
        }
    }

    fn seen(&self, pod: Pod) {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        if !node.is_some_and(|node| node.starts_with(nodes::PREFIX)) {
            return;
        }
        let uid = pod.uid().unwrap_or_default();
        let mut pods = self.pods();
        if pod.metadata.deletion_timestamp.is_some() {
            let known = pods.entry(uid).or_default();
            known.ready = false;
            known.work.take().inspect(JoinHandle::abort);
            if !std::mem::replace(&mut known.ending, true) {
                tokio::spawn(self.clone().remove(pod));
            }
            return;
        }
        let known = pods.entry(uid).or_insert_with(|| {
            let (release, released) = oneshot::channel();
            let cpu = cpu(&pod).unwrap_or_default();
            let work = Some(tokio::spawn(self.clone().run(released)));
            Known { work, release: Some(release), cpu, ..Known::default() }
        });
        let waits = pod.annotations().get(labels::INITIAL_CLUSTER_STATE).is_some_and(String::is_empty);
        if let Some(release) = known.release.take_if(|_| !waits) {
            drop(release.send(pod));
        }
    }

    async fn remove(self, pod: Pod) {
        let preconditions = Some(Preconditions { uid: pod.uid(), resource_version: None });
        let at_once =
            DeleteParams { grace_period_seconds: Some(0), preconditions, ..DeleteParams::default() };
        tokio::time::sleep(STOP).await;
        let Ok(_turn) = self.0.calls.acquire().await else { return };
        loop {
            match self.api::<Pod>(&pod).delete(&pod.name_any(), &at_once).await {
                Ok(_) => return,
                Err(kube::Error::Api(e)) if [404, 409].contains(&e.code) => return,
                Err(error) => print(&format!("deleting Pod {}: {error}", pod.name_any())),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    fn api<K>(&self, pod: &Pod) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(self.0.client.clone(), &pod.namespace().unwrap_or_default())
    }

    /// The Pod of a waiting member stays Pending, and then takes as long to start as any other.
    async fn run(self, released: oneshot::Receiver<Pod>) {
        let Ok(mut pod) = released.await else { return };
        let ip = Ipv4Addr::from_bits(self.0.next.fetch_add(1, Ordering::Relaxed));
        tokio::time::sleep(START).await;
        for restarts in 0.. {
            let start = start(&pod, &ip.to_string()).filter(|_| !self.0.blind);
            let Some(start) = start else {
                while !self.tell(&pod, ip, restarts, Ok(true)).await {
                    tokio::time::sleep(RETRY).await;
                }
                return;
            };
            let message = self.etcd(&pod, ip, restarts, &start).await;
            self.tell(&pod, ip, restarts, Err(message.as_str())).await;
            tokio::time::sleep(AGAIN).await;
            // What its variables say may have changed.
            if let Ok(newer) = self.api::<Pod>(&pod).get(&pod.name_any()).await {
                pod = newer;
            }
        }
    }

    /// Runs the Pod's etcd until it ends by itself; returns its last words.
    async fn etcd(&self, pod: &Pod, ip: Ipv4Addr, restarts: i32, start: &Start) -> String {
        let volume = match self.volume(pod).await {
            Ok(volume) => volume,
            Err(error) => return format!("the volume cannot be mounted: {error}"),
        };
        let tls = match self.tls(pod) {
            Ok(tls) => tls,
            Err(error) => return error.to_string(),
        };
        let booted = self.0.members.etcd().boot(&volume, start, Instant::now());
        let seat = match booted {
            Ok(seat) => seat,
            Err(message) => return message.to_owned(),
        };
        let _running = Running(self.0.members.clone(), seat);
        let bound =
            tokio::try_join!(TcpListener::bind((ip, CLIENT_PORT)), TcpListener::bind((ip, METRICS_PORT)));
        let (listener, metrics) = match bound {
            Ok(listeners) => listeners,
            Err(error) => return format!("listening at {ip}: {error}"),
        };
        tokio::select! {
            never = self.0.members.serve(listener, tls, self.0.routes.clone(), seat) => match never {},
            never = self.0.members.serve_metrics(metrics, seat) => match never {},
            message = self.probe(pod, ip, restarts, seat) => message,
        }
    }

    /// In a fleet with TLS a member serves nothing else, whatever its flags say.
    fn tls(&self, pod: &Pod) -> Result<Option<TlsAcceptor>> {
        let cluster = pod.labels().get(labels::CLUSTER).cloned().unwrap_or_default();
        let place = (cluster, pod.namespace().unwrap_or_default());
        self.0.pki.as_ref().map(|pki| pki.acceptor(&place)).transpose()
    }

    async fn probe(&self, pod: &Pod, ip: Ipv4Addr, restarts: i32, seat: Seat) -> String {
        let mut told = None;
        loop {
            let health = self.0.members.etcd().health(seat);
            if health == Health::Removed {
                return "the member has been permanently removed from the cluster".to_owned();
            }
            let ready = health == Health::Serves;
            if told != Some(ready) && self.tell(pod, ip, restarts, Ok(ready)).await {
                self.0.members.etcd().report(seat, ready);
                told = Some(ready);
            }
            tokio::time::sleep(PROBES[usize::from(told == Some(true))]).await;
        }
    }

    /// What tells one data directory from another: the PVC, or the Pod that has none.
    async fn volume(&self, pod: &Pod) -> Result<String> {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claim =
            volumes.filter_map(|v| v.persistent_volume_claim.as_ref()).map(|c| c.claim_name.clone()).next();
        let Some(claim) = claim else { return Ok(pod.uid().unwrap_or_default()) };
        let _turn = self.0.calls.acquire().await.context("waiting for a turn")?;
        let found = self.api::<PersistentVolumeClaim>(pod).get_metadata(&claim).await;
        Ok(found.context(format_args!("reading PVC {claim}"))?.uid().unwrap_or_default())
    }

    /// Reports the Pod's status: whether it is Ready, or etcd's last words. Returns whether that worked.
    async fn tell(&self, pod: &Pod, ip: Ipv4Addr, restarts: i32, state: Result<bool, &str>) -> bool {
        let Ok(_turn) = self.0.calls.acquire().await else { return false };
        let patch = Patch::Merge(status(pod, ip, restarts, state));
        match self.api::<Pod>(pod).patch_status(&pod.name_any(), &PatchParams::default(), &patch).await {
            Ok(_) => {
                if let Some(known) = self.pods().get_mut(&pod.uid().unwrap_or_default()) {
                    known.ready = state == Ok(true);
                }
                true
            }
            // It has been deleted meanwhile.
            Err(kube::Error::Api(e)) if [404, 409].contains(&e.code) => false,
            Err(error) => {
                print(&format!("the status of Pod {}: {error}", pod.name_any()));
                false
            }
        }
    }
}

/// The CPU that its first container asks for.
fn cpu(pod: &Pod) -> Option<String> {
    let resources = pod.spec.as_ref()?.containers.first()?.resources.as_ref()?;
    Some(resources.requests.as_ref()?.get("cpu")?.0.clone())
}

fn status(pod: &Pod, ip: Ipv4Addr, restarts: i32, state: Result<bool, &str>) -> Value {
    let now = Timestamp::now().to_string();
    let ready = state == Ok(true);
    let condition = |name: &str, is: bool| json!({"type": name, "status": if is { "True" } else { "False" }, "lastTransitionTime": now});
    let before = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let scheduled = before.filter(|c: &&PodCondition| c.type_ == "PodScheduled").map(|c| json!(c));
    let ours =
        [("Initialized", true), ("ContainersReady", ready), ("Ready", ready)].map(|(c, is)| condition(c, is));
    let state = match state {
        Ok(_) => json!({"running": {"startedAt": now}}),
        Err(message) => json!({"terminated": {"exitCode": 1, "reason": "Error", "message": message}}),
    };
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let container = |c: &k8s_openapi::api::core::v1::Container| {
        let up = state.get("running").is_some();
        json!({"name": c.name, "image": c.image, "imageID": "", "ready": ready, "started": up,
            "restartCount": restarts, "state": state})
    };
    json!({"status": {
        "phase": "Running", "hostIP": "10.99.0.1", "podIP": ip, "podIPs": [{"ip": ip}], "startTime": now,
        "conditions": scheduled.chain(ours).collect::<Vec<_>>(),
        "containerStatuses": containers.map(container).collect::<Vec<_>>(),
    }})
}
