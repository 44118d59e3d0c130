//! A world for the actors: the real Kubernetes adapter and cache on a fake API server, a fake kubelet and etcd, and calls that
//! fail in every possible way. Time is paused and advances when all tasks wait. A seed makes each run repeatable.

mod adapter;
mod api_server;
mod controllers;
mod etcd;
mod etcd_ports;
#[path = "../../../src/kubernetes/fake_api.rs"]
#[allow(dead_code, reason = "shared with the tests of the Kubernetes crate")]
mod fake_api;
mod faults;
mod hooks;
mod journal;
mod kubelet;
mod objects;
mod platform;
mod shared;
mod users;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_actors::{Clock, Context, Metrics, Queues, Running, StartRateLimit, WorkSender};
use etcd_operator_api::{labels, names};
use etcd_operator_core::{
    etcd::MemberList,
    ids::{MemberName, Uid},
    time::Time,
    topics::{
        creation_limit::{CREATION_TIMEOUT, MAX_CREATIONS, MAX_CREATIONS_IN_NAMESPACE},
        rollout_limit::ROLLOUT_TIMEOUT,
    },
};
use etcd_operator_kubernetes::{cache::Stores, ports::ClusterKey};
use futures::FutureExt as _;
use http::Method;
use prometheus_client::{encoding::text::encode, registry::Registry};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use self::{
    adapter::Adapter,
    api_server::{ApiServer, plural_of},
    controllers::Controllers,
    etcd_ports::FakeEtcd,
    kubelet::{Kubelet, PodState},
    platform::{Platform, is_set_aside},
    shared::{Shared, State},
};
pub(crate) use self::{
    faults::{Fault, Rule},
    journal::{Done, MembershipCall, Outcome},
    kubelet::fatal,
    objects::{Fields, Kind, Status, items, text},
    platform::TOO_LITTLE_MEMORY,
};

const NAMESPACE: &str = "ns";

/// See the module.
pub(crate) struct World {
    seed: u64,
    shared: Arc<Shared>,
    api: ApiServer,
    kubelet: Kubelet,
    /// The last cluster that was created with each name.
    keys: Mutex<BTreeMap<String, ClusterKey>>,
    /// The actors, and the task that passes watch events to them.
    operator: Option<(Running, JoinHandle<()>)>,
    owned: Arc<dyn Fn(&ClusterKey) -> bool + Send + Sync>,
    registry: Registry,
    /// See [`Context::lost_node_after`]; for the operator that is started next.
    pub(crate) lost_node_after: Option<Duration>,
    pub(crate) starts_per_second: u32,
    /// In the process, and in a namespace.
    pub(crate) max_creations: (usize, usize),
    /// The same for rollouts.
    pub(crate) max_rollouts: (usize, usize),
    /// For the operator that is started next.
    pub(crate) per_cluster_metrics: bool,
}

pub(crate) const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(crate) const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// How a cluster stands, by what etcd itself says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) voters: usize,
    pub(crate) learners: usize,
    pub(crate) serving: usize,
}

impl World {
    /// An empty world without an operator.
    pub(crate) fn new(seed: u64) -> Self {
        let shared = Shared::new(seed, Clock::seeded(secs(1_700_000_000), seed));
        let api = ApiServer::new(shared.clone(), Box::new(|_, _, _| Ok(())));
        api.storage().watch_delays.extend(Kind::OF_CLUSTER.map(|kind| (kind.plural(), millis(5))));
        let platform = Arc::new(Platform { api: api.clone(), world: shared.clone() });
        let kubelet = Controllers::start(api.clone(), shared.clone(), platform);
        let (owned, registry) = (Arc::new(|_: &ClusterKey| true), Registry::default());
        let lost_node_after = None;
        World {
            seed,
            shared,
            api,
            kubelet,
            keys: Mutex::default(),
            operator: None,
            owned,
            registry,
            lost_node_after,
            starts_per_second: 20,
            max_creations: (MAX_CREATIONS, MAX_CREATIONS_IN_NAMESPACE),
            max_rollouts: (20, 2),
            per_cluster_metrics: true,
        }
    }

    /// A world with an operator and one cluster `c` that wants so many members.
    pub(crate) async fn with_cluster(replicas: usize) -> Self {
        let mut world = World::new(1);
        world.create_cluster("c", replicas);
        world.start_operator().await;
        world
    }

    /// The same, with all members up and the status saying so.
    pub(crate) async fn with_formed(replicas: usize) -> Self {
        World::with_formed_spec(replicas, json!({})).await
    }

    /// The same, with these fields in the spec from the start.
    pub(crate) async fn with_formed_spec(replicas: usize, spec: Value) -> Self {
        let mut world = World::new(1);
        world.create_cluster("c", replicas);
        world.edit_spec("c", spec);
        world.start_operator().await;
        world.until_settled("c", replicas, secs(120)).await;
        // Every voter has been connected for the five seconds that etcd asks for.
        world.run_for(secs(6)).await;
        world
    }

    pub(crate) fn now(&self) -> Time {
        self.shared.now()
    }

    /// Reads or changes anything but the Kubernetes objects.
    pub(crate) fn at<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        f(&mut self.shared.lock())
    }

    /// Only clusters for which this holds belong to the operator that is started next.
    pub(crate) fn own(&mut self, owned: impl Fn(&Uid) -> bool + Send + Sync + 'static) {
        self.owned = Arc::new(move |key: &ClusterKey| owned(&key.uid));
    }

    pub(crate) async fn start_operator(&mut self) {
        let shared = self.shared.clone();
        // The names sort by age, because the first 20 characters of the alphabet for suffixes do.
        let names = Arc::new(move |cluster: &str| {
            let number = shared.lock().next();
            let digits = [4, 3, 2, 1, 0].map(|place| (number / 20_u64.pow(place) % 20) as u8);
            MemberName(format!("{cluster}-{}", names::suffix(digits)))
        });
        self.registry = Registry::default();
        let lease = self.shared.clone();
        let metrics = Metrics::register(&mut self.registry, self.per_cluster_metrics);
        let (adapter, stores) = Adapter::start(&self.api, &self.shared);
        if self.at(|s| s.faults.unlisted.is_none()) {
            stores.ready().await;
        }
        let adapter = Arc::new(adapter);
        let context = Arc::new(Context {
            owns_for: Arc::new(move |d| lease.lock().leased_until.is_none_or(|end| lease.now() + d <= end)),
            reads: adapter.clone(),
            writes: adapter,
            etcd: Arc::new(FakeEtcd(self.shared.clone())),
            clock: self.shared.clock.clone(),
            metrics,
            replacements: Queues::without_timeout(5),
            creations: Queues::new(self.max_creations.0, CREATION_TIMEOUT),
            creations_in_namespace: Queues::new(self.max_creations.1, CREATION_TIMEOUT),
            rollouts: Queues::new(self.max_rollouts.0, ROLLOUT_TIMEOUT),
            rollouts_in_namespace: Queues::new(self.max_rollouts.1, ROLLOUT_TIMEOUT),
            starts: StartRateLimit::new(self.starts_per_second.try_into().unwrap()),
            lost_node_after: self.lost_node_after,
            names,
        });
        let actors = Running::launch(context, self.owned.clone()).await.unwrap();
        let dispatcher = tokio::spawn(dispatch_watch_events(stores, actors.sender(), self.shared.clone()));
        self.operator = Some((actors, dispatcher));
    }

    /// As a watch event for each cluster does.
    pub(crate) fn touch_all(&self) {
        let clusters = Vec::from_iter(self.keys.lock().unwrap().keys().cloned());
        clusters.iter().for_each(|cluster| self.touch(cluster));
    }

    pub(crate) fn touch(&self, cluster: &str) {
        let ClusterKey { namespace, name, .. } = self.key(cluster);
        if let Some((actors, _)) = &self.operator {
            actors.sender().enqueue([(namespace, name)]);
        }
    }

    /// The operator's process ends between two instructions.
    pub(crate) async fn kill_operator(&mut self) {
        if let Some((mut actors, dispatcher)) = self.operator.take() {
            dispatcher.abort();
            actors.kill();
            actors.exited().await;
        }
    }

    /// The operator is asked to stop. Returns how long it took.
    pub(crate) async fn stop_operator(&mut self) -> Duration {
        let before = tokio::time::Instant::now();
        if let Some((actors, dispatcher)) = self.operator.take() {
            dispatcher.abort();
            assert!(actors.stop(secs(3_600)).await, "the operator does not stop");
        }
        before.elapsed()
    }

    pub(crate) fn operator_lives(&mut self) -> bool {
        self.operator.as_mut().is_some_and(|(actors, _)| actors.exited().now_or_never().is_none())
    }

    /// The path of a cluster's object, or of another object in the default namespace.
    fn path(&self, kind: Kind, name: &str) -> String {
        let keys = self.keys.lock().unwrap();
        let key = keys.get(name).or_else(|| keys.get(name.rsplit_once('-')?.0));
        kind.path(key.map_or(NAMESPACE, |key| &key.namespace), name)
    }

    pub(crate) fn get(&self, kind: Kind, name: &str) -> Option<Arc<Value>> {
        self.api.get(&self.path(kind, name))
    }

    /// The objects of a kind in all namespaces.
    pub(crate) fn all(&self, kind: Kind) -> Vec<Arc<Value>> {
        let objects = &self.api.storage().objects;
        let of_kind = objects.iter().filter(|(path, _)| plural_of(path) == kind.plural());
        of_kind.map(|(_, object)| object.clone()).collect()
    }

    /// Creates an object in the default namespace.
    pub(crate) fn create(&self, kind: Kind, name: &str, object: Value) {
        self.create_in(NAMESPACE, kind, name, object);
    }

    fn create_in(&self, namespace: &str, kind: Kind, name: &str, mut object: Value) {
        let (version, kind_name, _) = kind.names();
        (object["apiVersion"], object["kind"]) = (json!(version), json!(kind_name));
        object["metadata"]["name"] = json!(name);
        self.api.write(Method::POST, &kind.collection(namespace), object).unwrap();
    }

    /// Applies a merge patch.
    pub(crate) fn patch(&self, kind: Kind, name: &str, patch: Value) {
        self.api.write(Method::PATCH, &self.path(kind, name), patch).unwrap();
    }

    pub(crate) fn delete(&self, kind: Kind, name: &str) {
        self.api.write(Method::DELETE, &self.path(kind, name), json!({})).unwrap();
    }

    /// How long the watch events of this kind take from now on.
    pub(crate) fn delay_watch(&self, kind: Kind, delay: Duration) {
        self.api.storage().watch_delays.insert(kind.plural(), delay);
    }

    /// The cache of the operator that is started next gets no list of this kind, until this is called with `None`.
    pub(crate) fn withhold_list(&self, kind: Option<Kind>) {
        self.at(|s| s.faults.unlisted = kind.map(Kind::plural));
    }

    pub(crate) fn create_cluster(&self, name: &str, replicas: usize) {
        self.create_cluster_in(NAMESPACE, name, replicas);
    }

    /// The name must be unique across namespaces.
    pub(crate) fn create_cluster_in(&self, namespace: &str, name: &str, replicas: usize) {
        // The volumes have room for etcd's default quota.
        let spec = json!({"version": "3.6.16", "replicas": replicas, "storage": {"size": "10Gi"}});
        self.create_in(namespace, Kind::Cluster, name, json!({"spec": spec}));
        let uid = self.api.get(&Kind::Cluster.path(namespace, name)).unwrap().uid();
        self.at(|s| s.cluster_names.insert(uid.clone(), name.to_owned()));
        let key = ClusterKey { namespace: namespace.to_owned(), name: name.to_owned(), uid };
        self.keys.lock().unwrap().insert(name.to_owned(), key);
    }

    pub(crate) fn key(&self, cluster: &str) -> ClusterKey {
        self.keys.lock().unwrap()[cluster].clone()
    }

    /// Applies a merge patch to the spec of the EtcdCluster.
    pub(crate) fn edit_spec(&self, cluster: &str, patch: Value) {
        self.patch(Kind::Cluster, cluster, json!({"spec": patch}));
    }

    pub(crate) fn annotate(&self, cluster: &str, key: &str, value: &str) {
        self.patch(Kind::Cluster, cluster, json!({"metadata": {"annotations": {key: value}}}));
    }

    pub(crate) fn scale(&self, cluster: &str, replicas: usize) {
        self.edit_spec(cluster, json!({"replicas": replicas}));
    }

    pub(crate) fn pause(&self, cluster: &str, is_paused: bool) {
        self.annotate(cluster, labels::RECONCILE_PAUSED, &is_paused.to_string());
    }

    /// An edit that restarts every member.
    pub(crate) fn limit_memory(&self, cluster: &str, limit: &str) {
        self.edit_spec(cluster, json!({"resources": {"limits": {"memory": limit}}}));
    }

    /// Deletes the EtcdCluster with `--cascade=orphan`, and the Services and the PDB that it leaves.
    pub(crate) fn orphan(&self, cluster: &str) {
        for member in self.members(cluster) {
            self.patch(Kind::Member, &member, json!({"metadata": {"ownerReferences": null}}));
        }
        self.delete(Kind::Cluster, cluster);
    }

    pub(crate) fn delete_member(&self, member: &str) {
        self.delete(Kind::Member, member);
    }

    /// Deletes the member's Pod, if there is one.
    pub(crate) fn delete_pod(&self, member: &str) {
        if self.get(Kind::Pod, member).is_some_and(|pod| !pod.is_deleting()) {
            self.delete(Kind::Pod, member);
        }
    }

    /// Changes what the kubelet reports of the member's Pod.
    pub(crate) fn edit_pod_state(&self, member: &str, change: impl FnOnce(&mut PodState)) {
        self.kubelet.edit(&self.get(Kind::Pod, member).unwrap().uid(), change);
    }

    /// A member's Pod is gone, and an empty volume stands where its own was.
    pub(crate) fn replace_volume(&self, member: &str) {
        let (name, pod) = (names::pvc(member), self.get(Kind::Pod, member).unwrap());
        let pvc = self.get(Kind::Pvc, &name).unwrap();
        self.patch(Kind::Pvc, &name, json!({"metadata": {"finalizers": []}}));
        self.delete(Kind::Pvc, &name);
        self.create(Kind::Pvc, &name, Value::clone(&pvc));
        self.kubelet.remove(&pod.uid());
    }

    /// No node takes this cluster's new Pods.
    pub(crate) fn leave_no_room(&self, cluster: &str) {
        let uid = self.key(cluster).uid;
        self.at(|s| s.roomless.insert(uid));
    }

    /// A member's process ends and does not come back before [`World::release`].
    pub(crate) fn hold(&self, member: &str) {
        self.at(|s| s.held.insert(member.to_owned()));
        if let Some(pod) = self.get(Kind::Pod, member) {
            self.kubelet.crash(&pod.uid());
        }
    }

    pub(crate) fn release(&self, member: &str) {
        self.at(|s| s.held.remove(member));
    }

    /// A cluster's etcd answers nobody any more, or answers again.
    pub(crate) fn mute(&self, cluster: &str, mute: bool) {
        let uid = self.key(cluster).uid;
        self.at(|s| if mute { s.mute.insert(uid) } else { s.mute.remove(&uid) });
        self.shared.settle();
    }

    /// The member's node goes down. Its Pod keeps its last status.
    pub(crate) fn lose_node(&self, member: &str) {
        self.at(|s| s.faults.dead_nodes.push(member.to_owned()));
        self.shared.settle();
    }

    /// The operator alone does not reach a cluster's Pods any more, or reaches them again.
    pub(crate) fn cut_off(&self, cluster: &str, cut_off: bool) {
        let uid = self.key(cluster).uid;
        self.at(|s| if cut_off { s.cut_off.insert(uid) } else { s.cut_off.remove(&uid) });
    }

    /// The packets between these two members are dropped, until [`World::mend_links`].
    pub(crate) fn drop_packets(&self, between: [&str; 2]) {
        let (ends, during) = (between.map(MemberName::from), self.now()..Time(u64::MAX));
        self.at(|s| s.etcd.dead_links.push(etcd::DeadLink { ends, during }));
    }

    pub(crate) fn mend_links(&self) {
        let now = self.now();
        self.at(|s| s.etcd.dead_links.iter_mut().for_each(|link| link.during.end = now));
    }

    /// The Lease of the shard ends then.
    pub(crate) fn lease_ends(&self, after: Duration) {
        let end = self.now() + after;
        self.at(|s| s.leased_until = Some(end));
    }

    /// The Lease is renewed for good.
    pub(crate) fn lease_renewed(&self) {
        self.at(|s| s.leased_until = None);
    }

    pub(crate) fn fault(&self, verbs: &[&'static str], times: u32, fault: Fault) {
        let verbs = verbs.to_vec();
        self.at(|s| s.faults.rules.push(Rule { verbs, cluster: None, member: None, times, fault }));
    }

    pub(crate) fn fault_in(&self, cluster: &str, verbs: &[&'static str], times: u32, fault: Fault) {
        let (verbs, cluster) = (verbs.to_vec(), Some(cluster.to_owned()));
        self.at(|s| s.faults.rules.push(Rule { verbs, cluster, member: None, times, fault }));
    }

    pub(crate) fn clear_faults(&self) {
        self.at(|s| s.faults.rules.clear());
    }

    /// The names of a cluster's EtcdMembers, sorted.
    pub(crate) fn members(&self, cluster: &str) -> Vec<String> {
        self.member_objects(cluster).iter().map(|member| member.name().to_owned()).collect()
    }

    fn member_objects(&self, cluster: &str) -> Vec<Arc<Value>> {
        let key = self.key(cluster);
        let (prefix, objects) = (Kind::Member.path(&key.namespace, cluster), &self.api.storage().objects);
        let named = objects.range(prefix.clone()..).take_while(|(path, _)| path.starts_with(&prefix));
        named
            .map(|(_, member)| member.clone())
            .filter(|member| member.owner().as_ref() == Some(&key.uid))
            .collect()
    }

    /// etcd's own list for a cluster that has formed.
    pub(crate) fn list(&self, cluster: &str) -> Option<MemberList> {
        let cluster = self.get(Kind::Cluster, cluster)?;
        let uid = cluster.uid();
        self.at(|s| {
            let n = s.etcd.instances.iter().position(|i| i.of == uid && !is_set_aside(&cluster, i))?;
            Some(s.etcd.list(n))
        })
    }

    pub(crate) fn standing(&self, cluster: &str) -> Standing {
        let Some(list) = self.list(cluster) else { return Standing { voters: 0, learners: 0, serving: 0 } };
        let serving = self.at(|s| {
            let serves = |id| s.etcd.processes.values().any(|p| p.id == id && s.etcd.serves(p));
            list.voters().filter(|m| serves(m.id)).count()
        });
        Standing { voters: list.voters().count(), learners: list.learners().count(), serving }
    }

    pub(crate) fn leader(&self, cluster: &str) -> String {
        let list = self.list(cluster).unwrap();
        let leader = self.at(|s| s.etcd.instances.iter().find(|i| i.cluster_id == list.cluster_id)?.leader);
        leader.and_then(|id| list.by_id(id)).map(|m| m.name.clone()).unwrap()
    }

    pub(crate) fn status(&self, cluster: &str) -> Option<Status> {
        Status::of(self.get(Kind::Cluster, cluster)?)
    }

    /// Of the cluster's PDB. None if there is no PDB.
    pub(crate) fn min_available(&self, cluster: &str) -> Option<usize> {
        Some(self.get(Kind::Budget, cluster)?["spec"]["minAvailable"].as_u64()? as usize)
    }

    /// The name of Available's reason, empty before the first status.
    pub(crate) fn available(&self, cluster: &str) -> &'static str {
        self.status(cluster).map_or("", |s| s.available.reason.as_str())
    }

    pub(crate) fn degraded(&self, cluster: &str) -> &'static str {
        self.status(cluster).map_or("", |s| s.degraded.reason.as_str())
    }

    pub(crate) fn done(&self) -> Vec<Done> {
        self.at(|s| s.journal.done.clone())
    }

    pub(crate) fn calls(&self) -> Vec<MembershipCall> {
        self.at(|s| s.journal.calls.clone())
    }

    pub(crate) async fn run_for(&self, time: Duration) {
        tokio::time::sleep(time).await;
        self.check();
    }

    /// Waits until `holds`, and fails with the state of the world after `limit`.
    pub(crate) async fn until(
        &self,
        what: &str,
        limit: Duration,
        holds: impl Fn(&World) -> bool,
    ) -> Duration {
        let before = tokio::time::Instant::now();
        loop {
            self.check();
            if holds(self) {
                return before.elapsed();
            }
            if before.elapsed() > limit {
                panic!("seed {}: not within {limit:?}: {what}\n{}", self.seed, self.describe());
            }
            tokio::time::sleep((limit / 5_000).max(millis(20))).await;
        }
    }

    /// Waits until the cluster has so many voters, all serving, with an EtcdMember for each and no
    /// other, and its status says that all is done.
    pub(crate) async fn until_settled(&self, cluster: &str, replicas: usize, limit: Duration) -> Duration {
        let what = format!("{cluster} settles at {replicas}");
        self.until(&what, limit, |w| w.is_settled(cluster, replicas)).await
    }

    pub(crate) fn is_settled(&self, cluster: &str, replicas: usize) -> bool {
        let standing = Standing { voters: replicas, learners: 0, serving: replicas };
        let reconciled = self.status(cluster).is_some_and(|s| {
            s.progressing.reason.as_str() == "Reconciled"
                && s.available.reason.as_str() == "QuorumHealthy"
                && *s.field("readyMembers") == replicas
        });
        if !reconciled {
            return false;
        }
        let members = self.members(cluster);
        self.member_objects(cluster).iter().all(|member| !member.is_deleting())
            && self.standing(cluster) == standing
            && members.len() == replicas
            && self.list(cluster).is_some_and(|list| list.members.iter().all(|m| members.contains(&m.name)))
    }

    /// Fails if something happened that must never happen.
    pub(crate) fn check(&self) {
        let violations = self.at(|s| s.journal.violations.clone());
        assert!(violations.is_empty(), "seed {}: {violations:#?}\n{}", self.seed, self.describe());
    }

    fn describe(&self) -> String {
        let mut text = format!("now {}\n", self.now().0);
        for object in [Kind::Cluster, Kind::Member, Kind::Pod, Kind::Pvc].map(|kind| self.all(kind)).concat()
        {
            let deleting = if object.is_deleting() { " (deleting)" } else { "" };
            text += &format!("{} {}{deleting}: {}\n", object["kind"], object.name(), object["status"]);
        }
        self.at(|s| {
            for i in &s.etcd.instances {
                text += &format!("etcd {} leader {:?} {:#?}\n", i.cluster_id, i.leader, i.members);
            }
            for call in s.journal.calls.iter().rev().take(12).rev() {
                text += &format!("{call:?}\n");
            }
            for done in s.journal.done.iter().rev().take(40).rev() {
                text += &format!("{done:?}\n");
            }
            text
        })
    }

    /// All metrics of the operator that runs now.
    pub(crate) fn metrics(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).unwrap();
        text
    }

    /// The value of a counter of the operator that runs now.
    pub(crate) fn counter(&self, name: &str) -> u64 {
        let text = self.metrics();
        let lines = text.lines().filter(|l| l.starts_with(&format!("etcd_operator_{name}_total")));
        lines.filter_map(|l| l.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }
}

/// Wakes the actors as the binary's manager does, but in a fixed order, and loses some events if the faults say so.
async fn dispatch_watch_events(stores: Stores, actors: WorkSender, shared: Arc<Shared>) {
    loop {
        let mut events = BTreeSet::from_iter(stores.queue().next().await);
        let State { faults, rng, .. } = &mut *shared.lock();
        events.retain(|_| !faults.is_unheard(rng));
        let clusters = Vec::from_iter(events.into_iter().filter_map(|it| Some((it.namespace, it.cluster?))));
        if !clusters.is_empty() {
            actors.enqueue(clusters);
        }
    }
}

/// In a test with many worlds, the operators of the earlier ones would keep running.
impl Drop for World {
    fn drop(&mut self) {
        if let Some((actors, dispatcher)) = self.operator.take() {
            dispatcher.abort();
            actors.kill();
        }
    }
}
