//! The cache: one watch and one store for each kind.
//!
//! The cache can be stale: a cached object may have changed, and an absent object may exist. A write that relies on absence
//! therefore confirms it with [`crate::access::reader`] first.

mod caches;
mod catch_up;
mod compact;
mod division;
mod head;
mod kinds;
mod memory_limit;
mod nodes;
mod queue;
mod refusals;
mod store;
mod watch;
pub(crate) mod watched;

use std::{
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
    sync::{Arc, Mutex},
};

use etcd_operator_api::{EtcdCluster, EtcdMember, labels};
use etcd_operator_core::ids::Uid;
use futures::{
    FutureExt as _,
    future::{self, BoxFuture},
};
use head::Head;
use kinds::StoreSet;
use kube::{Api, Client, runtime::watcher};
use store::{Store, open};
use tokio::{sync::watch::Sender, task::JoinSet};
use watch::{SyncState, Watch};

use crate::{
    client::{
        WATCH_SECONDS,
        decode::{Decoded, LARGEST_PAGE},
        events::Events,
        keys::ClusterKey,
        supervisor::TaskSupervisor,
    },
    util::lock,
};

pub use caches::{Caches, ShardCache};
pub use kinds::{Kind, Stored};
pub use queue::WatchQueue;
pub use watched::Watched;

pub(crate) use compact::CacheEntry;
pub(crate) use memory_limit::{ENTRY, MemoryLimit, decoded_size};
pub(crate) use nodes::Search;
pub(crate) use store::{Key, key_of};
pub(crate) use watch::{WATCH_BACKOFF, is_list_refused, jittered_delay, retry_delay};

/// An object was created, changed or deleted, so its cluster needs a reconcile.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WatchEvent {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
    /// The UID of the object's controller.
    pub owner_uid: Option<Uid>,
    /// The name of the object's EtcdCluster, from its owner or else from its label.
    pub cluster: Option<String>,
}

impl WatchEvent {
    fn of_cluster(namespace: String, name: String) -> Self {
        Self { kind: Kind::Cluster, namespace, cluster: Some(name.clone()), name, owner_uid: None }
    }
}

/// The watched namespaces. `None` means all.
type Scopes = BTreeSet<Option<String>>;

fn scopes(namespaces: &[String]) -> Scopes {
    if namespaces.is_empty() {
        BTreeSet::from([None])
    } else {
        namespaces.iter().cloned().map(Some).collect()
    }
}

/// The kinds that one cache watches. See [`caches`].
#[derive(Debug, Clone, Copy)]
enum Kinds {
    All,
    Own,
    Other,
}

impl Kinds {
    fn has<K: Stored>(self) -> bool {
        match self {
            Self::All => true,
            Self::Own => K::OWN,
            Self::Other => !K::OWN,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Shared {
    stores: StoreSet,
    /// In the cache of some shards: the cache with the operator's own kinds.
    process: Option<Arc<Shared>>,
    division: Option<Arc<division::Division>>,
    memory: Arc<MemoryLimit>,
    nodes: Arc<Mutex<nodes::Nodes>>,
    queue: Arc<WatchQueue>,
    events: Option<Events>,
    supervisor: TaskSupervisor,
    sync: Mutex<SyncState>,
    refusals: refusals::Refusals,
    ready: Sender<bool>,
    /// Counts the calls of [`Stores::relist`].
    generation: Sender<u64>,
    /// The last generation that each watch has listed.
    listed: Sender<BTreeMap<usize, u64>>,
}

impl Shared {
    fn of_process(events: Option<Events>, memory_limit: Option<usize>, supervisor: TaskSupervisor) -> Self {
        Self { events, memory: Arc::new(MemoryLimit::new(memory_limit)), supervisor, ..Self::default() }
    }

    /// Sets the number of required watches, and of the namespaces that they cover.
    fn expecting(self, watches: usize, namespaces: usize) -> Self {
        let sync = SyncState { unsynced: (0..watches).collect(), namespaces, ..SyncState::default() };
        Self { sync: Mutex::new(sync), ..self }
    }

    fn store<K: Stored>(&self) -> &Store<K> {
        K::store(&self.process.as_deref().filter(|_| K::OWN).unwrap_or(self).stores)
    }

    /// The errors that keep this cache from getting ready.
    fn list_errors(&self) -> Option<String> {
        let sync = lock(&self.sync);
        let errors = sync.unsynced.iter().filter_map(|watch| sync.errors.get(watch));
        // Each namespace has its own watch, and they all report the same error.
        let errors: BTreeSet<&str> = errors.map(String::as_str).collect();
        (!errors.is_empty() && !*self.ready.borrow()).then(|| Vec::from_iter(errors).join("; "))
    }

    fn synced(&self, watch: usize) {
        let mut sync = lock(&self.sync);
        sync.unsynced.remove(&watch);
        let opened = sync.forbidden.remove(&watch).filter(|namespace| !sync.forbids(namespace));
        self.note_ready(&sync);
        drop(sync);
        if let Some(namespace) = opened {
            tracing::info!(
                namespace,
                "the operator now has its RBAC permissions in this namespace, and manages the clusters there"
            );
            let events = self.resync_events().into_iter().filter(|event| event.namespace == namespace);
            events.for_each(|event| self.queue.push(event));
        }
    }

    /// Records that RBAC forbids a required watch to list this namespace. Deleting a namespace deletes its Role, and that
    /// must not stop the work in other namespaces.
    fn forbidden(&self, watch: usize, namespace: &str) {
        let mut sync = lock(&self.sync);
        if !sync.forbids(namespace) {
            tracing::warn!(
                namespace,
                "RBAC forbids the operator to list objects in this namespace, so it manages no cluster there. Create the namespace if it is missing, then run helm upgrade or apply the roles of this release"
            );
        }
        sync.forbidden.insert(watch, namespace.to_owned());
        self.note_ready(&sync);
    }

    fn note_ready(&self, sync: &SyncState) {
        if sync.is_ready() {
            self.ready.send_if_modified(|ready| !std::mem::replace(ready, true));
        }
    }

    /// Sets or clears the error of a watch. Returns whether the error changed.
    fn set_error(&self, watch: usize, why: Option<String>) -> bool {
        let mut sync = lock(&self.sync);
        match why {
            Some(why) => sync.errors.insert(watch, why.clone()).is_none_or(|before| before != why),
            None => sync.errors.remove(&watch).is_some(),
        }
    }
}

/// The cache of the whole process, or of some shards. Clones share it, and the watches stop when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Stores {
    shared: Arc<Shared>,
    watches: Arc<JoinSet<()>>,
}

impl Stores {
    /// Starts one watch for each kind. If namespaces are given, starts one for each kind and namespace, and sends no request
    /// to other namespaces.
    ///
    /// An object that does not decode is logged once, and reported as an Event if `events` is given. One namespace may use
    /// half of `memory_limit`, which is in bytes.
    pub fn start_with(
        client: Client,
        namespaces: &[String],
        events: Option<Events>,
        memory_limit: Option<usize>,
        supervisor: TaskSupervisor,
    ) -> Self {
        let shared = Shared::of_process(events, memory_limit, supervisor);
        Self::launch(client, &scopes(namespaces), shared, Kinds::All, async {}.boxed())
    }

    /// Starts the watches of these kinds, which first wait for `first`.
    fn launch(
        client: Client,
        scopes: &Scopes,
        shared: Shared,
        kinds: Kinds,
        first: BoxFuture<'static, ()>,
    ) -> Self {
        let shared = Arc::new(shared.expecting(scopes.len() * StoreSet::needed(kinds), scopes.len()));
        let mut starter = WatchStarter {
            client,
            shared: shared.clone(),
            kinds,
            first: first.shared(),
            watches: JoinSet::new(),
            needed: 0,
            optional: usize::MAX,
        };
        for scope in scopes {
            starter.watch_all(scope.as_deref());
        }
        Self { shared, watches: Arc::new(starter.watches) }
    }

    /// [`Stores::start_with`] without Events and without a memory limit.
    pub fn start(client: Client, namespaces: &[String]) -> Self {
        Self::start_with(client, namespaces, None, None, TaskSupervisor::default())
    }

    /// Restarts the watches of this cache, and the tasks that work from it.
    pub(crate) fn supervisor(&self) -> TaskSupervisor {
        self.shared.supervisor.clone()
    }

    /// Waits until every required store has synced once. Before that, absence from the cache means nothing. The same holds
    /// in a namespace that [`Stores::is_forbidden`], which is not waited for.
    pub async fn ready(&self) {
        // The sender lives in `shared`, so this never fails.
        let _ = self.shared.ready.subscribe().wait_for(|ready| *ready).await;
    }

    /// Lists everything again, and returns when the cache has all writes from before this call. The cache stays usable
    /// meanwhile.
    pub async fn relist(&self) {
        self.shared.generation.send_modify(|generation| *generation += 1);
        let generation = *self.shared.generation.borrow();
        let all = |listed: &BTreeMap<usize, u64>| {
            listed.values().filter(|of| **of >= generation).count() == self.watches.len()
        };
        let _ = self.shared.listed.subscribe().wait_for(all).await;
    }

    /// An event for each object of the operator's own kinds, for a consumer that has missed the queue so far.
    pub fn resync_events(&self) -> Vec<WatchEvent> {
        self.shared.resync_events()
    }

    /// Whether every required store has synced once.
    pub fn is_ready(&self) -> bool {
        *self.shared.ready.borrow()
    }

    /// Whether RBAC forbids a required list in this namespace, so that the cache has only a part of it.
    pub fn is_forbidden(&self, namespace: &str) -> bool {
        self.shared.process.iter().chain([&self.shared]).any(|shared| lock(&shared.sync).forbids(namespace))
    }

    /// A message that says what [`Stores::ready`] waits for. `None` if the cache is ready.
    pub fn waits_for(&self) -> Option<String> {
        let reading = || "the operator is still reading the first lists of objects".to_owned();
        (!self.is_ready()).then(|| self.shared.list_errors().unwrap_or_else(reading))
    }

    pub(crate) fn memory_limit(&self) -> &MemoryLimit {
        &self.shared.memory
    }

    /// The queue of watch events. It supports one consumer.
    pub fn queue(&self) -> &WatchQueue {
        &self.shared.queue
    }

    /// Queues an event for a cluster, after a change that none of these watches shows.
    pub(crate) fn notify(&self, cluster: &ClusterKey) {
        self.shared.queue.push(WatchEvent::of_cluster(cluster.namespace.clone(), cluster.name.clone()));
    }

    /// The pruned object. Objects of built-in kinds are cached only if they have the operator's label.
    pub fn get<K: Stored>(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.entry::<K>(namespace, name)?.open()
    }

    /// Like [`Stores::get`], but without decoding, for a caller that first checks for a change.
    pub(crate) fn entry<K: Stored>(&self, namespace: &str, name: &str) -> Option<CacheEntry> {
        self.shared.store::<K>().entry(namespace, name)
    }

    /// The object's UID and cluster, without decoding.
    pub(crate) fn head<K: Stored>(&self, namespace: &str, name: &str) -> Option<Arc<Head>> {
        self.shared.store::<K>().head(namespace, name)
    }

    /// Whether the API server serves the kind. An optional kind may not be installed. `None` until the API server has
    /// answered.
    pub(crate) fn is_served<K: Stored>(&self) -> Option<bool> {
        if K::OPTIONAL { self.shared.store::<K>().is_served() } else { Some(true) }
    }

    /// Stores the API server's response to a write that was sent at `sent`.
    pub(crate) fn record_write<K: Stored>(&self, object: K, sent: tokio::time::Instant) {
        self.shared.answered(object, sent);
    }

    /// Removes an object that the operator has deleted.
    pub(crate) fn record_delete<K: Stored>(&self, namespace: &str, name: &str, uid: &str) {
        self.shared.removed::<K>(&(namespace.to_owned(), name.to_owned()), Some(uid));
    }

    /// The objects of a kind that this object controls, sorted by name.
    pub(crate) fn owned_by<K: Stored>(&self, owner: &impl kube::Resource) -> Vec<Arc<K>> {
        let (namespace, uid) = (owner.meta().namespace.as_deref(), owner.meta().uid.as_deref());
        open(
            &self
                .shared
                .store::<K>()
                .entries_owned_by(namespace.unwrap_or_default(), uid.unwrap_or_default()),
        )
    }

    /// The objects of a kind that belong to the cluster of that name, sorted by name.
    pub(crate) fn of_cluster<K: Stored>(&self, namespace: &str, cluster: &str) -> Vec<Arc<K>> {
        open(&self.entries_of_cluster::<K>(namespace, cluster))
    }

    /// Like [`Stores::of_cluster`], but with names and without decoding.
    pub(crate) fn entries_of_cluster<K: Stored>(
        &self,
        namespace: &str,
        cluster: &str,
    ) -> Vec<(String, CacheEntry)> {
        self.shared.store::<K>().entries_of_cluster(namespace, cluster)
    }

    /// Decodes all objects of a kind, one at a time.
    pub(crate) fn all<K: Stored>(&self) -> impl Iterator<Item = Arc<K>> + use<K> {
        self.shared.store::<K>().entries().into_iter().filter_map(|(_, entry)| entry.open())
    }

    /// The objects of a kind in that namespace, sorted by name.
    pub(crate) fn in_namespace<K: Stored>(&self, namespace: &str) -> Vec<Arc<K>> {
        open(&self.shared.store::<K>().entries_in_namespace(namespace))
    }

    /// The EtcdMembers of an owner from [`Stores::owners`], sorted by name.
    pub fn members_of(&self, namespace: &str, owner: &Uid) -> Vec<Arc<EtcdMember>> {
        open(&self.shared.store::<EtcdMember>().entries_owned_by(namespace, owner.as_str()))
    }

    /// The UIDs that need a supervisor under this name: the EtcdCluster's, and those of deleted EtcdClusters whose
    /// EtcdMembers remain. EtcdMembers without an owner share a synthetic UID, so that they are handled like the members of
    /// a deleted cluster.
    pub fn owners(&self, namespace: &str, cluster: &str) -> BTreeSet<Uid> {
        let own = self.head::<EtcdCluster>(namespace, cluster).map(|head| head.uid().to_owned());
        let mut outlived = self.shared.store::<EtcdMember>().owners_in_cluster(namespace, cluster);
        // A member may name a cluster other than its owner. Under that name the owner would look deleted, and belong to
        // another shard.
        let clusters = self.shared.store::<EtcdCluster>();
        outlived.retain(|uid| own.as_ref() != Some(uid) && !clusters.has_uid(uid));
        own.into_iter().chain(outlived).map(Uid).collect()
    }
}

struct WatchStarter {
    client: Client,
    shared: Arc<Shared>,
    kinds: Kinds,
    first: future::Shared<BoxFuture<'static, ()>>,
    watches: JoinSet<()>,
    /// The number of the next required watch. Counts up.
    needed: usize,
    /// The number of the next optional watch. Counts down.
    optional: usize,
}

impl WatchStarter {
    fn watch<K: Stored>(&mut self, scope: Option<&str>) {
        if !self.kinds.has::<K>() {
            return;
        }
        let api: Api<Decoded<K>> = match scope {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        };
        let mut config = watcher::Config::default().timeout(WATCH_SECONDS).page_size(LARGEST_PAGE);
        if !K::OWN {
            config = config.labels(&format!("{}={}", labels::MANAGED_BY, labels::MANAGED_BY_VALUE));
        }
        let number = if K::OPTIONAL {
            self.optional -= 1;
            self.optional
        } else {
            self.needed += 1;
            self.needed - 1
        };
        let (shared, scope) = (self.shared.clone(), scope.map(str::to_owned));
        let start = move || {
            Watch { shared: shared.clone(), scope: scope.clone(), number, kind: PhantomData }
                .run(api.clone(), config.clone())
        };
        let task = format!("watch of {}", K::plural(&()));
        let watch = self.shared.supervisor.clone().run(TaskSupervisor::CACHE, task, start);
        let (watch, division) = (self.first.clone().then(|()| watch), self.shared.division.clone());
        self.watches.spawn(async move {
            let Some(division) = division else { return watch.await };
            tokio::select! {
                () = watch => {}
                () = division.released() => {}
            }
        });
    }
}

#[cfg(test)]
mod tests;
