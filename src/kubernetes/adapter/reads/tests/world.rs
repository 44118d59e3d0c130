//! Objects that another program has left, on the fake API server. Core decides and the adapter acts, until nothing is left to do.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test ends it at its first surprise"
)]

use std::time::Duration;

use etcd_operator_api::EtcdClusterStatus;
use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberDecision},
    cluster::decide,
    etcd::{ListedMember, MemberList, MemberStatus, Probe},
    guard::GuardReport,
    links::PeerMetrics,
    login::Login,
    member,
    memory::ClusterMemory,
    observed::ObservedMember,
    situation::ObservedList,
    status::report,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{uncached::over, *};
use crate::{
    fake_api::FakeApi,
    ports::{KubeWrites as _, MemberKey},
};

/// Actions that leave every container running. Any other is not carried out, and ends a run.
pub(super) const HARMLESS: [&str; 9] = [
    "PatchPod",
    "PutBudget",
    "PutCertificates",
    "PutClientSecret",
    "PutCrl",
    "Record",
    "RepairObject",
    "TidyMetadata",
    "WakeMember",
];

pub(super) struct World {
    api: FakeApi,
    key: ClusterKey,
    runtime: Runtime,
    pub(super) now: Time,
    pub(super) memory: ClusterMemory,
}

impl World {
    /// The first object is the EtcdCluster.
    pub(super) fn new(objects: Vec<Value>, now: Time) -> Self {
        let text = |field: &str| objects[0]["metadata"][field].as_str().unwrap().to_owned();
        let key = ClusterKey { namespace: text("namespace"), name: text("name"), uid: text("uid").into() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let memory = ClusterMemory::new(now, None);
        let world = Self { api: FakeApi::default(), key, runtime: runtime.unwrap(), now, memory };
        for object in objects {
            world.put(object);
        }
        world
    }

    fn put(&self, object: Value) {
        let [version, kind, name] = [&object["apiVersion"], &object["kind"], &object["metadata"]["name"]]
            .map(|field| field.as_str().unwrap());
        let root = if version == "v1" { "api" } else { "apis" };
        let path =
            format!("/{root}/{version}/namespaces/{}/{}s/{name}", self.key.namespace, kind.to_lowercase());
        self.api.put(&path, object);
    }

    pub(super) fn all(&self, kind: &str) -> impl Iterator<Item = Value> {
        self.api.with(|objects| objects.clone()).into_values().filter(move |object| object["kind"] == kind)
    }

    pub(super) fn get<K: DeserializeOwned>(&self, kind: &str, name: &str) -> K {
        serde_json::from_value(self.all(kind).find(|o| o["metadata"]["name"] == name).unwrap()).unwrap()
    }

    pub(super) fn patch(&self, kind: &str, name: &str, change: &Value) {
        let mut object = self.get(kind, name);
        json_patch::merge(&mut object, change);
        self.put(object);
    }

    pub(super) fn edit(&self, spec: &Value) {
        self.patch("EtcdCluster", &self.key.name, &json!({ "spec": spec }));
    }

    pub(super) fn status(&self) -> EtcdClusterStatus {
        self.get::<EtcdCluster>("EtcdCluster", &self.key.name).status_or_default()
    }

    /// The names of the Pods that the client Service selects.
    fn selected_pods(&self) -> Vec<Value> {
        let service: Value = self.get("Service", &names::client_service(&self.key.name));
        let selector = service["spec"]["selector"].as_object().unwrap();
        let is_selected =
            |pod: &Value| selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value);
        self.all("Pod").filter(is_selected).map(|pod| pod["metadata"]["name"].clone()).collect()
    }

    /// Reads the cluster once the adapter has its Secrets.
    async fn read(&self, kubernetes: &Kubernetes) -> Arc<ObservedCluster> {
        observe(kubernetes, &self.key);
        tokio::time::sleep(Duration::from_secs(1)).await;
        observe(kubernetes, &self.key)
    }

    pub(super) fn view(&self) -> ObservedCluster {
        Arc::unwrap_or_clone(self.runtime.block_on(async { self.read(&over(&self.api).await.0).await }))
    }

    /// Probes each member that has a member ID: it is a voter that serves, and accepts the stored password of root.
    pub(super) fn observe(&mut self) {
        let mut observed = self.view();
        observed.members.retain(|m| m.member.recorded.member_id.is_some());
        let cluster = observed.cluster.present().unwrap();
        let cluster_id = cluster.recorded.cluster_id.unwrap();
        if let Some(password) = cluster.root.as_ref().and_then(|root| root.kept.password) {
            self.memory.logged_in(Login::Accepted(password));
        }
        let id = |m: &ObservedMember| m.member.recorded.member_id.unwrap();
        let listed = |m: &ObservedMember| ListedMember {
            id: id(m),
            name: m.member.name.to_string(),
            peer_urls: vec![m.member.peer_url.clone()],
            client_urls: vec![],
            is_learner: false,
        };
        let list = MemberList { cluster_id, members: observed.members.iter().map(listed).collect() };
        self.memory.on_guard_report(GuardReport::List(ObservedList::Known { at: self.now, list }));
        for m in &observed.members {
            let status = MemberStatus {
                cluster_id,
                member_id: id(m),
                is_learner: false,
                leader: Some(id(&observed.members[0])),
                term: 2,
                raft_index: 9,
                applied_index: 9,
                revision: 1,
                db_size: 1,
                db_size_in_use: 1,
                version: None,
                storage_version: None,
                downgrade_to: None,
                errors: vec![],
            };
            let observe = Probe::Answered { at: self.now, status, linearizable: true };
            let (memory, pod) = (self.memory.member_mut(&m.member.uid), &m.pod.present().unwrap().uid);
            memory.probed(pod.clone(), observe);
            let active = observed.members.iter().map(id).filter(|peer| *peer != id(m)).collect();
            memory.read_peers(pod.clone(), &PeerMetrics { active, ..PeerMetrics::default() }, self.now);
        }
    }

    /// Acts until there is nothing left to do. Returns the names of the actions, sorted.
    pub(super) fn run(&mut self) -> Vec<&'static str> {
        let (kubernetes, _) = self.runtime.block_on(over(&self.api));
        let mut all = Vec::new();
        for _ in 0..50 {
            let (before, selected) = (self.api.with(|objects| objects.clone()), self.selected_pods());
            let did = self.turn(&kubernetes);
            assert!(
                selected.iter().all(|pod| self.selected_pods().contains(pod)),
                "{did:?} takes a Pod from its clients"
            );
            let rests = did.is_empty() && self.api.with(|objects| *objects == before);
            all.extend(did);
            if rests || !all.iter().all(|name| HARMLESS.contains(name)) {
                all.sort_unstable();
                return all;
            }
        }
        panic!("it never comes to rest: {all:?}");
    }

    /// One decision of the supervisor, and one of each member.
    fn turn(&mut self, kubernetes: &Kubernetes) -> Vec<&'static str> {
        let (key, now) = (&self.key, self.now);
        let observed = self.runtime.block_on(self.read(kubernetes));
        self.memory.situation(&observed, now);
        for m in &observed.members {
            let signals = self.memory.signals();
            self.memory.member_mut(&m.member.uid).probed_after(signals);
        }
        let _inside = self.runtime.enter();
        let s = self.memory.situation(&observed, now).unwrap();
        let mut writes = Vec::new();
        if let ClusterDecision::Act(action) = decide(&s) {
            // The adapter signs by the real clock, so the new certificate lies in the sample's future.
            if let (ClusterAction::PutClientSecret(_), Some(backoff)) = (&action, action.non_blocking_key()) {
                self.memory.hold(backoff, s.cluster.generation, now + Duration::from_secs(3_600));
            }
            writes.push((action.name(), kubernetes.act(key, action, "new".into(), None)));
        }
        for ObservedMember { member, .. } in &observed.members {
            let key = MemberKey { cluster: key.clone(), name: member.name.clone(), uid: member.uid.clone() };
            let mut s = self.memory.member(&observed, &member.uid, now).unwrap();
            match member::decide(&s) {
                MemberDecision::Record(record) => {
                    s.facts.member.recorded = record;
                    writes
                        .push(("Record", kubernetes.write_member_status(&key, &s.facts, None, now).unwrap()));
                }
                MemberDecision::Act(action) => {
                    writes.push((action.name(), kubernetes.act_member(&key, action)))
                }
                _ => {}
            }
        }
        if let Some(write) = kubernetes.write_status(key, &s.cluster, &report(&s), now) {
            self.runtime.block_on(write).unwrap();
        }
        let names = writes.iter().map(|(name, _)| *name).collect();
        for (name, write) in writes.into_iter().filter(|(name, _)| HARMLESS.contains(name)) {
            self.runtime.block_on(write).expect(name);
        }
        names
    }
}
