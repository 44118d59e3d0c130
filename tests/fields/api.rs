//! The API server of this test: that of the actors' tests, with the CRDs' rules, bad values and outages.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use etcd_operator_api::API_VERSION;
use etcd_operator_core::{ids::MemberId, time::Time};
use http::{Method, Request, Response};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::{sync::watch, time::Instant};

use super::{
    actors_world::{
        api_server::{ApiServer, Objects},
        shared::Shared,
    },
    apiserver,
    outcome::entries,
};

pub(crate) const NAMESPACE: &str = "tenant";

thread_local! {
    static RULES: apiserver::ApiServer = apiserver::ApiServer::new();
}

/// What the CRD makes of an object, or its refusal.
pub(crate) fn validate(object: &Value, old: Option<&Value>) -> Result<Value, String> {
    RULES.with(|rules| rules.admit(object, old))
}

/// How Kubernetes reacts to a bad value. Any value can be bad: a quota, a policy, a node or etcd decides.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Failure {
    Refused,
    Unschedulable,
    CannotStart,
    Crashes,
}

/// The entries that make an object fail, each as `kind entry`.
pub(crate) struct Bad {
    pub(crate) failure: Failure,
    pub(crate) entries: BTreeSet<String>,
    /// Whether an object of the cluster has failed.
    pub(crate) has_struck: bool,
}

impl Bad {
    /// Whether `new` has a bad entry that `old` lacks.
    pub(crate) fn strikes(&mut self, new: &Value, old: Option<&Value>) -> bool {
        let (kind, old) = (new["kind"].as_str().unwrap(), old.map(entries).unwrap_or_default());
        let strikes =
            entries(new).difference(&old).any(|entry| self.entries.contains(&format!("{kind} {entry}")));
        self.has_struck |= strikes && new["metadata"]["ownerReferences"][0]["kind"] != "EtcdSnapshotSchedule";
        strikes
    }
}

/// What goes wrong for every object, whatever its values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Outage {
    /// No node has room for another Pod.
    NodesFull,
    /// New Pods get a node and never start, without an error.
    PodsHang,
    /// The operator may create nothing.
    CreatesRefused,
    /// Deleted Pods stay.
    PodsStay,
    /// Every attempt of the agent fails.
    AgentFails,
}

/// What a Pod has done to data.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Deed {
    Saved,
    /// A volume got the data of a snapshot, as this instance of etcd.
    Filled(usize),
    /// The EtcdPrefixRestore with this UID has deleted the keys of its prefix.
    Cleared(String),
    PrefixRestored,
    /// `--force-new-cluster` has dropped these members.
    Forced(Vec<MemberId>),
}

pub(crate) struct State {
    pub(crate) last_change: Instant,
    pub(crate) bad: Option<Bad>,
    /// The Events that report a crash in the operator.
    pub(crate) crashes: Vec<String>,
    pub(crate) outage: Option<Outage>,
    pub(crate) deeds: Vec<(Time, Deed)>,
    /// How long an attempt of the agent takes.
    pub(crate) agent_takes: Duration,
    /// The operator's writes, without Events.
    pub(crate) writes: usize,
    /// The number of the operator's process. Requests of an earlier process get no answer.
    pub(crate) process: usize,
}

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) server: ApiServer,
    state: Arc<Mutex<State>>,
    changed: watch::Sender<()>,
}

impl Api {
    /// Each change wakes whoever waits for the news of `world`.
    pub(crate) fn new(world: Arc<Shared>) -> Self {
        let state = State {
            last_change: Instant::now(),
            bad: None,
            crashes: Vec::new(),
            outage: None,
            deeds: Vec::new(),
            agent_takes: Duration::from_secs(5),
            writes: 0,
            process: 0,
        };
        let (state, changed) = (Arc::new(Mutex::new(state)), watch::Sender::new(()));
        let admit = {
            let (state, changed) = (state.clone(), changed.clone());
            move |_: &str, old: Option<&Value>, new: &mut Value| {
                state.lock().unwrap().admit(old, new)?;
                changed.send_replace(());
                Ok(())
            }
        };
        Self { server: ApiServer::new(world, Box::new(admit)), state, changed }
    }

    /// The objects as they are now.
    pub(crate) fn objects(&self) -> Objects {
        self.server.storage().objects.clone()
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn client(&self) -> kube::Client {
        let (this, process) = (self.clone(), self.state().process);
        kube::Client::new(tower::service_fn(move |request| this.clone().serve(process, request)), NAMESPACE)
    }

    /// Signals each write.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// A write by the user or by Kubernetes itself.
    pub(crate) async fn write(&self, method: Method, path: &str, body: &Value) -> Result<(), String> {
        let request =
            Request::builder().method(method).uri(path).body(Body::from(body.to_string().into_bytes()));
        let response = self.server.serve(request.unwrap()).await.unwrap();
        if response.status().is_success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&response.into_body().collect_bytes().await.unwrap()).into_owned())
    }

    async fn serve(self, process: usize, request: Request<Body>) -> Result<Response<Body>, kube::Error> {
        // Time must pass, or a loop of requests would never meet a limit.
        tokio::time::sleep(Duration::from_millis(2)).await;
        if self.state().process != process {
            return std::future::pending().await;
        }
        let path = request.uri().path();
        if request.method() != Method::GET && !path.contains("/events") {
            let creates = request.method() == Method::POST && !path.ends_with("/eviction");
            if creates && self.state().outage == Some(Outage::CreatesRefused) {
                let refusal = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 403,
                    "reason": "Forbidden", "message": "an admission policy refuses new objects"});
                let body = Body::from(refusal.to_string().into_bytes());
                return Ok(Response::builder().status(403).body(body).unwrap());
            }
            self.state().writes += 1;
        }
        self.server.serve(request).await
    }
}

impl State {
    fn admit(&mut self, old: Option<&Value>, new: &mut Value) -> Result<(), String> {
        let kind = new["kind"].as_str().unwrap().to_owned();
        if kind == "Event" {
            self.crashes.extend((new["reason"] == "OperatorFault").then(|| new["note"].to_string()));
            return Ok(());
        }
        let is_edited = |new: &Value| old.is_none_or(|old| old["spec"] != new["spec"]);
        if new["apiVersion"] == API_VERSION && is_edited(new) {
            *new = validate(new, old)?;
        }
        // The webhook of the AWS Load Balancer Controller. `FakeApi` answers a dry run with the same class.
        if old.is_none()
            && new["spec"]["type"] == "LoadBalancer"
            && new["spec"]["loadBalancerClass"].is_null()
        {
            new["spec"]["loadBalancerClass"] = json!("service.k8s.aws/nlb");
        }
        if self.bad.as_mut().is_some_and(|bad| bad.failure == Failure::Refused && bad.strikes(new, old)) {
            return Err("an admission policy refuses a value".to_owned());
        }
        // No recorder runs here, so a schedule reports a growing lag.
        if is_edited(new) || kind != "EtcdSnapshotSchedule" {
            self.last_change = Instant::now();
        }
        Ok(())
    }
}
