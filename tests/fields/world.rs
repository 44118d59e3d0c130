//! The operator's actors, controllers, cache and builders on paused time, between a fake API server and the actors' fake etcd.

use std::{
    num::NonZeroU32,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use etcd_operator_actors::{Clock, Context, Metrics, Queues, Running, StartRateLimit};
use etcd_operator_api::{API_VERSION, labels, names::suffix};
use etcd_operator_kubernetes::{
    Kubernetes,
    access::{reader::Reader, scope::Scope, secrets::Secrets, writer::Writer},
    cache::Stores,
    client::{events::Events, limit::CallLimiter},
    controllers::{
        defrag_policy::DefragPolicyReconciler,
        pre_upgrade_snapshot::PreUpgradeSnapshotReconciler,
        prefix_restore::PrefixRestoreReconciler,
        runtime::{Controller, ControllerContext},
        snapshot::SnapshotReconciler,
        snapshot_schedule::ScheduleReconciler,
    },
    leader::{lease::Ownership, shards::Shards},
    resources::PodSettings,
};
use http::Method;
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use tokio::{runtime::Runtime, task::JoinHandle, time::Instant};

use super::{
    actors_world::{etcd_ports::FakeEtcd, kubelet::Kubelet, objects::Fields as _, shared::Shared},
    api::{Api, NAMESPACE},
    edits::{NAME, manifest},
    outcome::Outcome,
    platform::{Platform, create_secret},
};

/// A Ready cluster is at rest after this long without a write. Repairs of labels back off for 10 s, then 20 s.
const REST: Duration = Duration::from_secs(45);
/// Any other cluster may wait longer than that: two minutes for the kubelet to update a mounted Secret.
const STUCK: Duration = Duration::from_secs(150);
/// No recorder reports here. So one that is replaced stays for ten minutes beside its successor, and goes at the next requeue.
const DRAIN: Duration = Duration::from_secs(720);
/// Far more than the longest change, which is a rotation of both CAs.
const LIMIT: Duration = Duration::from_secs(3_600);

/// Its time passes only during [`World::apply`].
pub(crate) struct World {
    pub(crate) api: Api,
    pub(crate) shared: Arc<Shared>,
    pub(crate) runtime: Runtime,
    kubelet: Kubelet,
    takes_snapshots: bool,
    /// The number of members that have got a name.
    named: Arc<AtomicU64>,
    operator: Mutex<Option<JoinHandle<()>>>,
}

impl World {
    /// A world in which EtcdSnapshots and EtcdPrefixRestores get no Pod and no status.
    pub(crate) fn new(seed: u64) -> Self {
        Self::with(seed, false)
    }

    /// A world with the controllers of those kinds too.
    pub(crate) fn with_snapshots(seed: u64) -> Self {
        Self::with(seed, true)
    }

    fn with(seed: u64, takes_snapshots: bool) -> Self {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let (api, shared, kubelet) = runtime.block_on(async {
            // The operator signs certificates by the system clock.
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
            let shared = Shared::new(seed, Clock::seeded(now, seed));
            let api = Api::new(shared.clone());
            for name in ["a", "b"] {
                create_secret(&api, name, json!({})).await;
            }
            let kubelet = Platform::start(api.clone(), shared.clone());
            (api, shared, kubelet)
        });
        let (named, operator) = (Arc::default(), Mutex::default());
        let world = Self { api, shared, runtime, kubelet, takes_snapshots, named, operator };
        world.start_operator();
        world
    }

    /// Starts the operator unless it runs.
    pub(crate) fn start_operator(&self) {
        let _inside = self.runtime.enter();
        let (shared, named) = (self.shared.clone(), self.named.clone());
        let start = || tokio::spawn(operator(self.api.client(), shared, named, self.takes_snapshots));
        self.operator.lock().unwrap().get_or_insert_with(start);
    }

    /// Ends the operator's process between two instructions.
    pub(crate) fn kill_operator(&self) {
        self.api.state().process += 1;
        self.operator.lock().unwrap().take().inspect(JoinHandle::abort);
    }

    /// The member's process ends, and crashes at each start from now on.
    pub(crate) fn break_machine(&self, member: &str) {
        self.shared.lock().held.insert(member.to_owned());
        let pod = self.api.objects()[&format!("/api/v1/namespaces/{NAMESPACE}/pods/{member}")].uid();
        self.kubelet.crash(&pod);
    }

    /// Creates or edits the objects of the document, and waits until the operator rests. An error is the API server's refusal.
    pub(crate) fn apply(&self, specs: &Value) -> Result<Outcome, String> {
        self.runtime.block_on(async {
            for kind in specs.as_object().unwrap().keys() {
                let plural = format!("{}s", kind.to_lowercase().replace("policy", "policie"));
                let collection = format!("/apis/{API_VERSION}/namespaces/{NAMESPACE}/{plural}");
                let (path, mut wanted) = (format!("{collection}/{NAME}"), manifest(specs, kind));
                let old = self.api.objects().get(&path).cloned();
                let Some(old) = old else {
                    self.api.write(Method::POST, &collection, &wanted).await?;
                    continue;
                };
                let mut new = Value::clone(&old);
                json_patch::merge(&mut new["metadata"], &wanted["metadata"]);
                new["spec"] = wanted["spec"].take();
                self.api.write(Method::PUT, &path, &new).await?;
            }
            Ok(self.rest().await)
        })
    }

    /// Does something to the objects, and waits until the operator rests.
    pub(crate) fn after(&self, action: impl AsyncFnOnce(&Api)) -> Outcome {
        self.runtime.block_on(async {
            action(&self.api).await;
            self.rest().await
        })
    }

    async fn rest(&self) -> Outcome {
        let began = Instant::now();
        let quiet_for = async |time: Duration| loop {
            let until = self.api.state().last_change + time;
            if until <= Instant::now() {
                break self.outcome();
            }
            assert!(began.elapsed() < LIMIT, "the operator keeps writing{}", self.outcome().conditions());
            tokio::time::sleep_until(until).await;
        };
        let mut outcome = quiet_for(REST).await;
        if !outcome.is_ready() {
            outcome = quiet_for(STUCK).await;
        }
        if outcome.is_ready() && self.recorders() > 1 {
            tokio::time::sleep(DRAIN).await;
            outcome = quiet_for(REST).await;
        }
        let faults =
            [self.api.state().crashes.clone(), self.shared.lock().journal.violations.clone()].concat();
        assert!(faults.is_empty(), "{faults:#?}");
        outcome
    }

    fn recorders(&self) -> usize {
        let objects = self.api.objects();
        objects
            .values()
            .filter(|object| object["metadata"]["annotations"].get(labels::RECORDS).is_some())
            .count()
    }

    /// The Kubernetes objects, and etcd's members, users and roles in the same form.
    fn outcome(&self) -> Outcome {
        let (objects, world) = (self.api.objects(), self.shared.lock());
        let object =
            |kind: &str, name: &str, is: String| json!({"kind": kind, "metadata": {"name": name}, "is": is});
        let members = world.etcd.instances.iter().flat_map(|instance| &instance.members);
        let members =
            members.map(|m| object("etcd.member", &m.name, format!("{:?}", (&m.peer_urls, m.is_learner))));
        let users = world.auth.store.users.iter();
        let users = users.map(|(name, (password, roles))| {
            object("etcd.user", name, format!("{:?}", (password.is_some(), roles)))
        });
        let roles =
            world.auth.store.roles.iter().map(|(name, keys)| object("etcd.role", name, format!("{keys:?}")));
        let etcd: Vec<Value> = members.chain(users).chain(roles).collect();
        Outcome::of(&objects.values().map(|object| &**object).chain(&etcd).collect::<Vec<_>>())
    }
}

struct KilledOnDrop(Running);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// As the binary's manager runs a shard.
async fn operator(client: kube::Client, world: Arc<Shared>, named: Arc<AtomicU64>, takes_snapshots: bool) {
    let (namespaces, calls) = ([NAMESPACE.to_owned()], CallLimiter::new(50, || {}));
    let stores = Stores::start(client.clone(), &namespaces);
    stores.ready().await;
    let secrets = Secrets::new(client.clone(), calls.clone(), &namespaces, stores.clone());
    let settings = PodSettings {
        operator_image: Some("etcd-operator".to_owned()),
        allowed_repositories: vec!["mirror/".to_owned()],
        ..PodSettings::default()
    };
    let parts = ControllerContext {
        stores: stores.clone(),
        reader: Reader::new(client.clone(), calls.clone()),
        writer: Writer::new(client.clone(), Ownership::without_lease(), calls).with_cache(stores.clone()),
        events: Events::start(client, "operator".to_owned()),
        image: settings.operator_image.clone(),
        clock: world.clock.wall(),
    };
    let ControllerContext { reader, writer, events, .. } = parts.clone();
    let kubernetes =
        Arc::new(Kubernetes::new(stores.clone(), secrets, reader, writer, events, settings.clone()));
    let context = Context {
        reads: kubernetes.clone(),
        writes: kubernetes,
        etcd: Arc::new(FakeEtcd(world.clone())),
        clock: world.clock.clone(),
        metrics: Metrics::register(&mut Registry::default(), false),
        owns_for: Arc::new(|_| true),
        replacements: Queues::without_timeout(1),
        creations: Queues::new(1, LIMIT),
        creations_in_namespace: Queues::new(1, LIMIT),
        rollouts: Queues::new(1, LIMIT),
        rollouts_in_namespace: Queues::new(1, LIMIT),
        starts: StartRateLimit::new(NonZeroU32::MIN),
        lost_node_after: None,
        names: Arc::new(move |cluster| {
            let number = named.fetch_add(1, Ordering::Relaxed) + 1;
            format!(
                "{cluster}-{}",
                suffix([4, 3, 2, 1, 0].map(|place| (number / 27_u64.pow(place) % 27) as u8))
            )
            .into()
        }),
    };
    let running = KilledOnDrop(Running::launch(Arc::new(context), Arc::new(|_| true)).await.unwrap());
    let actors = running.0.sender();
    let scope =
        Scope { stores: stores.clone(), selector: Default::default(), shards: Shards::default(), shard: 0 };
    let mut schedules = Controller::new(ScheduleReconciler(parts.clone(), settings), scope.clone());
    let mut snapshots = Controller::new(SnapshotReconciler(parts.clone()), scope.clone());
    let mut saves = Controller::new(PreUpgradeSnapshotReconciler(parts.clone()), scope.clone());
    let mut prefixes = Controller::new(PrefixRestoreReconciler(parts.clone()), scope.clone());
    let mut policies = Controller::new(DefragPolicyReconciler(parts), scope);
    loop {
        for event in stores.queue().next().await {
            schedules.on_event(&event);
            policies.on_event(&event);
            if takes_snapshots {
                snapshots.on_event(&event);
                saves.on_event(&event);
                prefixes.on_event(&event);
            }
            actors.enqueue(event.cluster.clone().map(|name| (event.namespace.clone(), name)));
        }
    }
}
