//! Caches the Secrets that clusters reference, and no others: one GET for each, and a watch that reports changes.
//!
//! The watch asks only for metadata and keeps only resourceVersions. Secret data passes through it if client-side `kubectl
//! apply` has copied the data into an annotation. The process has one watch for all its shards. It runs only while a cluster
//! references a Secret, and nothing waits for it.
//!
//! A Secret may have 1 MiB, tenants write them, and all are cached at once. So only the values that the operator uses are
//! kept, and nothing of a Secret in which those values are too large.

mod watch;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use etcd_operator_api::{conditions::cut, names};
use etcd_operator_core::ids::Uid;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt as _};
use tokio::{
    sync::Semaphore,
    task::{self, JoinSet},
    time::Instant,
};

use crate::{
    access::secret_state::{SecretRefusal, SecretState},
    cache::{Key, Stores, WATCH_BACKOFF, jittered_delay},
    client::{
        error::{ApiFailure, Call},
        keys::ClusterKey,
        limit::CallLimiter,
        supervisor::TaskSupervisor,
    },
    util::lock,
};

/// With Secrets of the maximum size, this many GETs take about 40 MiB.
const MAX_CONCURRENT_GETS: usize = 10;

/// How long reads of a Secret may fail before that is reported. An API server restarts in less.
const REPORT_FAILURE_AFTER: Duration = Duration::from_secs(20);

/// The Secrets that the clusters of one shard reference. Clones share the subscriptions, and all shards share the cache.
#[derive(Clone)]
pub struct Secrets {
    shared: Arc<Shared>,
    /// The key in [`State::subscribers`].
    term: u64,
}

struct Shared {
    client: Client,
    calls: CallLimiter,
    /// The namespaces that the operator works in. Empty means all.
    namespaces: Vec<String>,
    /// Wakes the clusters whose Secret has changed.
    stores: Stores,
    /// Each GET holds a slot: until its response is trimmed, the whole Secret is in memory in several forms.
    get_slots: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By term: one acquisition of one shard. A term that has ended has no entry.
    subscribers: HashMap<u64, HashMap<Uid, Subscriber>>,
    last_term: u64,
    /// By namespace and name. No namespace is empty.
    secrets: HashMap<String, HashMap<String, Entry>>,
    /// Empty while no cluster references a Secret.
    watches: JoinSet<()>,
}

struct Subscriber {
    cluster: Arc<ClusterKey>,
    /// Sorted.
    names: Box<[Box<str>]>,
    /// When the cluster first subscribed. None once [`Secrets::is_loading`] has been false.
    loading_since: Option<Instant>,
    /// See [`Secrets::preload`].
    is_partial: bool,
}

#[derive(Default)]
struct Entry {
    now: SecretState,
    /// The resourceVersion of `now`. None if the Secret does not exist or cannot be read.
    version: Option<Box<str>>,
    /// The clusters that reference the Secret.
    clusters: Vec<Arc<ClusterKey>>,
    read: Option<Box<Read>>,
    /// Whether the Secret is presumed absent without a GET.
    presumed: bool,
}

/// A GET that is queued, in flight, or in backoff after a failure.
struct Read {
    /// The task of an entry that was dropped and made again must not store its older response.
    task: task::Id,
    /// Whether the Secret may have changed since the GET was sent.
    changed: bool,
    /// The last resourceVersion from the watch or from the operator's own write. A GET that returns it need not be repeated.
    announced: Option<String>,
    /// Since when every GET has failed.
    failing_since: Option<Instant>,
    /// Whether those failures have been logged.
    logged: bool,
}

impl State {
    fn entry(&self, namespace: &str, name: &str) -> Option<&Entry> {
        self.secrets.get(namespace)?.get(name)
    }

    fn entry_mut(&mut self, (namespace, name): &Key) -> Option<&mut Entry> {
        self.secrets.get_mut(namespace)?.get_mut(name)
    }

    /// The entry, if the current task is the one that reads it.
    fn being_read(&mut self, key: &Key) -> Option<&mut Entry> {
        self.entry_mut(key).filter(|entry| entry.read.as_ref().is_some_and(|read| read.task == task::id()))
    }

    fn keys(&self) -> impl Iterator<Item = Key> {
        self.secrets
            .iter()
            .flat_map(|(namespace, all)| all.keys().map(|name| (namespace.clone(), name.clone())))
    }
}

impl Entry {
    /// Records a failed GET. The caller always retries.
    fn fail(&mut self, (namespace, name): &Key, failure: &ApiFailure) {
        let Some(read) = &mut self.read else { return };
        let forbidden = matches!(failure, ApiFailure::Forbidden(_));
        if !forbidden && read.failing_since.get_or_insert_with(Instant::now).elapsed() < REPORT_FAILURE_AFTER
        {
            return;
        }
        let first = !std::mem::replace(&mut read.logged, true);
        if first {
            tracing::warn!(namespace, name, error = %failure, "cannot read a Secret. Trying again");
        }
        // Cached data outlasts an outage of the API server. The first message stays, because later ones differ in ports and
        // times.
        if forbidden || (first && !matches!(self.now, SecretState::Present(_))) {
            (self.now, self.version) =
                (SecretState::Refused(SecretRefusal::Unreadable(failure.to_string())), None);
        }
    }
}

opaque_debug!(Secrets);

impl Secrets {
    /// An empty cache. `namespaces` are those that the operator works in; empty means all.
    pub fn new(client: Client, calls: CallLimiter, namespaces: &[String], stores: Stores) -> Self {
        let (namespaces, get_slots) = (namespaces.to_vec(), Semaphore::new(MAX_CONCURRENT_GETS));
        Arc::new(Shared { client, calls, namespaces, stores, get_slots, state: Mutex::default() })
            .begin_term()
    }

    /// The same cache and watch, for a shard that this process has just acquired. Call [`Secrets::forget_all`] on the result
    /// when the shard is released.
    #[must_use]
    pub fn for_shard(&self) -> Self {
        self.shared.clone().begin_term()
    }

    /// Sets the Secrets that this cluster references. New ones are fetched, and the cluster is woken when they arrive and
    /// whenever they change. A Secret that no cluster references any more is dropped.
    pub fn subscribe(&self, cluster: &ClusterKey, names: BTreeSet<String>) {
        self.set_names(cluster, names, false);
    }

    /// Subscribes to some of its Secrets, unless the cluster has subscribed to all. When it does, it is loading once more.
    pub(crate) fn preload(&self, cluster: &ClusterKey, names: BTreeSet<String>) {
        self.set_names(cluster, names, true);
    }

    fn set_names(&self, cluster: &ClusterKey, names: BTreeSet<String>, is_partial: bool) {
        let mut state = self.shared.lock();
        let Some(subscribers) = state.subscribers.get_mut(&self.term) else { return };
        if let Some(has) = subscribers.get_mut(&cluster.uid).filter(|has| has.is_partial != is_partial) {
            if is_partial {
                return;
            }
            (has.is_partial, has.loading_since) = (false, Some(Instant::now()));
        }
        let is_same =
            |has: &Subscriber| has.names.iter().map(|name| &**name).eq(names.iter().map(|name| &**name));
        if subscribers.get(&cluster.uid).is_some_and(is_same) {
            return;
        }
        let subscriber = subscribers.entry(cluster.uid.clone()).or_insert_with(|| Subscriber {
            cluster: Arc::new(cluster.clone()),
            names: Box::default(),
            loading_since: Some(Instant::now()),
            is_partial,
        });
        let cluster = subscriber.cluster.clone();
        let before =
            std::mem::replace(&mut subscriber.names, names.iter().map(|name| (**name).into()).collect());
        for name in
            names.iter().filter(|name| before.binary_search_by(|had| (**had).cmp(name.as_str())).is_err())
        {
            let key = (cluster.namespace.clone(), name.clone());
            let is_new = state.entry(&key.0, &key.1).is_none();
            let entry = state.secrets.entry(key.0.clone()).or_default().entry(key.1.clone()).or_default();
            // Nearly every Secret has one cluster.
            entry.clusters.reserve_exact(1);
            entry.clusters.push(cluster.clone());
            if is_new {
                self.shared.refetch(&key, entry, None);
            }
        }
        self.shared.release(&mut state, &cluster, before.iter().filter(|name| !names.contains(&***name)));
        if state.watches.is_empty() && !state.secrets.is_empty() {
            self.shared.watch(&mut state.watches);
        }
    }

    /// Whether the cluster has only just subscribed, and some of its Secrets have not been read yet. A reconcile would then
    /// drop from the status what those Secrets show, and write it again a moment later.
    ///
    /// It holds for [`REPORT_FAILURE_AFTER`] at most, so that Secrets which cannot be read keep no cluster from being healed.
    pub(crate) fn is_loading(&self, cluster: &ClusterKey) -> bool {
        let mut state = self.shared.lock();
        let State { subscribers, secrets, .. } = &mut *state;
        let Some(subscriber) = subscribers.get_mut(&self.term).and_then(|all| all.get_mut(&cluster.uid))
        else {
            return false;
        };
        let entry = |name: &str| secrets.get(&cluster.namespace)?.get(name);
        let mut entries = subscriber.names.iter().filter_map(|name| entry(name));
        subscriber.loading_since = subscriber.loading_since.filter(|since| {
            since.elapsed() < REPORT_FAILURE_AFTER
                && entries.any(|entry| matches!(entry.now, SecretState::Unknown))
        });
        subscriber.loading_since.is_some()
    }

    /// Drops the cluster's subscription. Starts no request.
    pub(crate) fn unsubscribe(&self, cluster: &ClusterKey) {
        let mut state = self.shared.lock();
        if let Some(gone) = state.subscribers.get_mut(&self.term).and_then(|all| all.remove(&cluster.uid)) {
            self.shared.release(&mut state, &gone.cluster, gone.names.iter());
        }
    }

    /// Saves the GET for a Secret that a cluster is about to reference and that only the operator creates. If the Secret
    /// does exist, the API server refuses the create, so nothing is overwritten.
    pub(crate) fn presume_absent(&self, namespace: &str, name: String) {
        let absent = Entry { now: SecretState::Absent, presumed: true, ..Entry::default() };
        let mut state = self.shared.lock();
        if state.subscribers.contains_key(&self.term) {
            state.secrets.entry(namespace.to_owned()).or_default().entry(name).or_insert(absent);
        }
    }

    /// Reads this Secret if it was only presumed absent.
    pub(crate) fn confirm(&self, namespace: &str, name: String) {
        let (mut state, key) = (self.shared.lock(), (namespace.to_owned(), name));
        if let Some(entry) = state.entry_mut(&key).filter(|entry| entry.presumed) {
            (entry.now, entry.presumed) = (SecretState::Unknown, false);
            self.shared.refetch(&key, entry, None);
        }
    }

    /// Drops the subscriptions of this shard, and ignores those that its last tasks may still make. The next owner in this
    /// process therefore reads the Secrets again: another replica may have written them meanwhile.
    pub fn forget_all(&self) {
        let mut state = self.shared.lock();
        for gone in state.subscribers.remove(&self.term).unwrap_or_default().into_values() {
            self.shared.release(&mut state, &gone.cluster, gone.names.iter());
        }
    }

    /// The cached state of a Secret. Unknown if no cluster has subscribed to it.
    pub fn get(&self, namespace: &str, name: &str) -> SecretState {
        self.shared.lock().entry(namespace, name).map(|entry| entry.now.clone()).unwrap_or_default()
    }

    /// The Secrets of both sets. A `mounted` Secret that is only presumed absent is unknown: the member that mounts it may
    /// have appeared since the last subscription.
    pub(crate) fn get_all(
        &self,
        namespace: &str,
        referenced: &BTreeSet<String>,
        mounted: &BTreeSet<String>,
    ) -> BTreeMap<String, SecretState> {
        let state = self.shared.lock();
        let get = |name: &String| {
            let entry =
                state.entry(namespace, name).filter(|entry| !(entry.presumed && mounted.contains(name)));
            (name.clone(), entry.map(|entry| entry.now.clone()).unwrap_or_default())
        };
        referenced.union(mounted).map(get).collect()
    }

    /// Reads a Secret again that the operator has deleted. A finalizer may keep it.
    pub(crate) fn record_delete(&self, namespace: &str, name: &str) {
        let (mut state, key) = (self.shared.lock(), (namespace.to_owned(), name.to_owned()));
        if let Some(entry) = state.entry_mut(&key) {
            entry.now = SecretState::Unknown;
            self.shared.refetch(&key, entry, None);
        }
    }

    /// Stores the API server's response to the operator's own write, so that the next decision sees it.
    pub(crate) fn record_write(&self, secret: Secret) {
        let key = (secret.namespace().unwrap_or_default(), secret.name_any());
        let (version, now) = (secret.resource_version(), SecretState::of(secret));
        let mut state = self.shared.lock();
        let Some(entry) = state.entry_mut(&key) else { return };
        // A GET in flight may return an older version.
        if let Some(read) = &mut entry.read {
            (read.changed, read.announced) = (true, version.clone());
        }
        self.shared.take(&key, entry, (version, now), true);
        self.shared.notify(entry);
    }
}

/// A Secret's resourceVersion and state, as the API server has returned it.
type Found = (Option<String>, SecretState);

impl Shared {
    // Only whole values are assigned, so a panic cannot leave the state half updated.
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn begin_term(self: Arc<Self>) -> Secrets {
        let mut state = self.lock();
        state.last_term += 1;
        let term = state.last_term;
        state.subscribers.insert(term, HashMap::new());
        drop(state);
        Secrets { shared: self, term }
    }

    /// Ends the cluster's references to these Secrets, and drops those that have no other. The last one stops the watches.
    fn release(&self, state: &mut State, cluster: &Arc<ClusterKey>, names: impl Iterator<Item: AsRef<str>>) {
        let Some(secrets) = state.secrets.get_mut(&cluster.namespace) else { return };
        for name in names {
            let name = name.as_ref();
            let Some(entry) = secrets.get_mut(name) else { continue };
            entry.clusters.retain(|other| !Arc::ptr_eq(other, cluster));
            if entry.clusters.is_empty() {
                secrets.remove(name);
                self.stores.memory_limit().release(None, &(cluster.namespace.clone(), name.to_owned()));
            }
        }
        if secrets.is_empty() {
            state.secrets.remove(&cluster.namespace);
        }
        if state.secrets.is_empty() {
            state.watches = JoinSet::new();
        }
    }

    /// Starts a GET of this Secret. If one is in flight and does not return the `announced` version, another follows it.
    fn refetch(self: &Arc<Self>, key: &Key, entry: &mut Entry, announced: Option<String>) {
        if !names::is_subdomain(&key.1) {
            let why = match key.1.as_str() {
                "" => "its name is empty",
                _ => "its name is not valid. A name has at most 253 characters of a-z, 0-9, '-' and '.'",
            };
            tracing::warn!(
                namespace = key.0,
                name = cut(key.1.clone(), 256),
                error = why,
                "cannot read a Secret"
            );
            entry.now = SecretState::Refused(SecretRefusal::Unreadable(why.to_owned()));
            return;
        }
        if let Some(read) = &mut entry.read {
            (read.changed, read.announced) = (true, announced);
            return;
        }
        let (shared, key, name) = (self.clone(), key.clone(), format!("read of Secret {}/{}", key.0, key.1));
        let start = move || shared.clone().read(key.clone());
        let task = tokio::spawn(self.stores.supervisor().run(TaskSupervisor::CACHE, name, start)).id();
        entry.read =
            Some(Box::new(Read { task, changed: true, announced, failing_since: None, logged: false }));
    }

    /// Repeats the GET until the Secret is up to date or no longer referenced.
    async fn read(self: Arc<Self>, key: Key) {
        let mut backoff = WATCH_BACKOFF;
        loop {
            let slot = self.get_slots.acquire().await;
            match self.lock().being_read(&key).and_then(|entry| entry.read.as_mut()) {
                Some(read) => read.changed = false,
                None => return,
            }
            // Boxed, because thousands of these tasks wait for a slot when the operator starts.
            let answer = Box::pin(self.fetch(&key)).await;
            let failed = answer.as_ref().err().map(ApiFailure::retry_after);
            let done = self.record_get(&key, answer);
            drop(slot);
            if done {
                return;
            }
            if let Some(retry_after) = failed {
                tokio::time::sleep(jittered_delay(&mut backoff).max(retry_after)).await;
            }
        }
    }

    async fn fetch(&self, (namespace, name): &Key) -> Result<Found, ApiFailure> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), namespace);
        let found = self.calls.acquire().await?.run(Call::Read, api.get_opt(name)).await?;
        Ok(found
            .map_or((None, SecretState::Absent), |found| (found.resource_version(), SecretState::of(found))))
    }

    /// Stores the result of a GET. Returns whether no further GET is needed.
    fn record_get(&self, key: &Key, answer: Result<Found, ApiFailure>) -> bool {
        let mut state = self.lock();
        let Some(entry) = state.being_read(key) else { return true };
        match answer {
            Ok((version, now)) => {
                entry.read.take_if(|read| !read.changed || (version.is_some() && version == read.announced));
                self.take(key, entry, (version, now), false);
            }
            Err(failure) => entry.fail(key, &failure),
        }
        self.notify(entry);
        entry.read.is_none()
    }

    /// Stores a Secret from the API server, if the namespace's memory limit allows it.
    fn take(&self, key: &Key, entry: &mut Entry, (version, now): Found, written: bool) {
        if let Some(read) = &mut entry.read {
            (read.failing_since, read.logged) = (None, false);
        }
        (entry.now, entry.version, entry.presumed) = (now, version.map(Into::into), false);
        let limit = self.stores.memory_limit();
        let SecretState::Present(content) = &entry.now else { return limit.release(None, key) };
        if let Err(full) = limit.charge(None, key, written, || content.size()) {
            // Without a version, the next relist triggers another GET.
            (entry.now, entry.version) = (SecretState::Refused(SecretRefusal::Unreadable(full.why)), None);
        }
    }

    /// Wakes the clusters that reference this Secret.
    fn notify(&self, entry: &Entry) {
        entry.clusters.iter().for_each(|cluster| self.stores.notify(cluster));
    }

    fn watch(self: &Arc<Self>, watches: &mut JoinSet<()>) {
        let everywhere = self.namespaces.is_empty().then(|| Api::all(self.client.clone()));
        let some = self.namespaces.iter().map(|namespace| Api::namespaced(self.client.clone(), namespace));
        for (n, api) in everywhere.into_iter().chain(some).enumerate() {
            let (shared, scope) = (Arc::downgrade(self), self.namespaces.get(n).cloned());
            let start = move || watch::run(shared.clone(), api.clone(), scope.clone());
            let task = "watch of secrets".to_owned();
            watches.spawn(self.stores.supervisor().run(TaskSupervisor::CACHE, task, start));
        }
    }

    /// Takes a resourceVersion from the watch, and refetches the Secret if the cached one differs. None means deleted.
    fn record_version(self: &Arc<Self>, key: &Key, version: Option<String>) {
        let mut state = self.lock();
        let Some(entry) = state.entry_mut(key) else { return };
        // A GET in flight may have found a Secret that is deleted by now.
        if entry.version.as_deref() != version.as_deref() || entry.read.is_some() {
            self.refetch(key, entry, version);
        }
    }
}

#[cfg(test)]
mod tests;
