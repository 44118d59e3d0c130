//! Keeps one store in sync with one watch.

use std::{
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
    sync::Arc,
    time::Duration,
};

use etcd_operator_api::{EtcdMember, GROUP, labels};
use etcd_operator_core::{backoff::Backoff, reason::Reason};
use futures::{Stream, StreamExt};
use kube::{Api, Resource, runtime::watcher};
use tokio::time::Instant;

use super::{
    Shared, WatchEvent,
    head::{Head, OwnerKind},
    kinds::{Kind, Stored},
    memory_limit::{OverLimit, cost},
    store::{Key, Relist, Source, Unchanged, key_of},
    watched::prune_metadata,
};
use crate::client::{
    decode::Decoded,
    error::{Call, classify},
};

pub(super) struct Watch<K> {
    pub(super) shared: Arc<Shared>,
    /// The watched namespace. `None` means all.
    pub(super) scope: Option<String>,
    /// Identifies the watch in [`SyncState`].
    pub(super) number: usize,
    pub(super) kind: PhantomData<K>,
}

impl<K: Stored> Watch<K> {
    /// Lists and watches forever. A failing watch is retried with backoff, and the store keeps its objects meanwhile.
    pub(super) async fn run(self, api: Api<Decoded<K>>, config: watcher::Config) {
        let (mut generations, mut freed) = (self.shared.generation.subscribe(), self.shared.memory.freed());
        loop {
            tokio::select! {
                biased;
                // A new watcher begins with a list.
                _ = generations.changed() => {}
                _ = freed.changed() => {}
                () = self.follow(Box::pin(watcher(api.clone(), config.clone()))) => return,
            }
        }
    }

    pub(super) async fn follow(
        &self,
        mut stream: impl Stream<Item = watcher::Result<watcher::Event<Decoded<K>>>> + Unpin,
    ) {
        let generation = *self.shared.generation.borrow();
        let answered = || self.shared.listed.send_modify(|listed| listed.extend([(self.number, generation)]));
        let mut relist = None;
        let (mut backoff, mut has_listed) = (WATCH_BACKOFF, false);
        while let Some(event) = stream.next().await {
            match event {
                // This event comes before the list request, so it is no sign of success.
                Ok(watcher::Event::Init) => relist = Some(self.shared.store::<K>().begin_list()),
                Ok(event) => {
                    backoff = WATCH_BACKOFF;
                    self.shared.set_error(self.number, None);
                    let is_done = matches!(event, watcher::Event::InitDone);
                    self.handle(event, &mut relist);
                    if is_done {
                        has_listed = true;
                        answered();
                    }
                }
                Err(error) => {
                    let unknown_kind = is_list_refused(&error, 404);
                    // A handover often meets a busy API server. That does not mean that a kind is not installed.
                    if unknown_kind || is_list_refused(&error, 403) || self.shared.division.is_none() {
                        self.shared.store::<K>().failed(unknown_kind);
                    }
                    if K::OPTIONAL && self.shared.store::<K>().is_served() == Some(false) {
                        answered();
                    }
                    if let Some(namespace) = &self.scope
                        && !has_listed
                        && is_list_refused(&error, 403)
                    {
                        if !K::OPTIONAL {
                            self.shared.forbidden(self.number, namespace);
                        }
                        answered();
                    }
                    let missing = unknown_kind.then(missing_crd::<K>).flatten();
                    let text = missing.unwrap_or_else(|| error.to_string());
                    // Every Pod can read /readyz, so only the log names the namespace.
                    let shown = text.split(" in the namespace ").next().map(str::to_owned);
                    let is_new = self.shared.set_error(self.number, shown);
                    if is_new && unknown_kind && !K::OWN {
                        tracing::info!(kind = ?K::KIND, "the API server does not serve this optional kind");
                    } else if is_new {
                        tracing::warn!(kind = ?K::KIND, scope = self.scope, error = text, "a watch failed and is retried");
                    }
                    // The stream sends no request while it is not polled.
                    tokio::time::sleep(retry_delay(&mut backoff, &error)).await;
                }
            }
        }
    }

    fn handle(&self, event: watcher::Event<Decoded<K>>, relist: &mut Option<Relist>) {
        match event {
            watcher::Event::Init => {}
            watcher::Event::InitApply(object) => {
                relist.iter_mut().for_each(|relist| relist.shows(&object));
                self.put(object, relist.as_ref());
            }
            watcher::Event::InitDone => {
                let store = self.shared.store::<K>();
                store.listed();
                for key in
                    relist.take().iter().flat_map(|list| store.missing_from(self.scope.as_deref(), list))
                {
                    self.shared.removed::<K>(&key, None);
                }
                self.shared.synced(self.number);
            }
            watcher::Event::Apply(object) => self.put(object, None),
            watcher::Event::Delete(object) => {
                self.shared.removed::<K>(&key_of(&object), object.meta().uid.as_deref());
            }
        }
    }

    fn put(&self, Decoded(object): Decoded<K>, list: Option<&Relist>) {
        let store = self.shared.store::<K>();
        match object {
            Ok(object) => {
                let object = pruned(object);
                let stored = self.shared.keep(&object, list.map_or(Source::Watch, Source::List));
                // An Event for each object of a list would crowd out those of other namespaces.
                if let (Err(OverLimit { why, first }), Some(events)) = (stored, &self.shared.events)
                    && (first || (K::OWN && list.is_none()))
                {
                    events.publish(&object, Reason::UnreadableObject, why);
                }
            }
            // Affects only this object. It is reported once, and decoded again when it changes.
            Err(invalid) => {
                let meta = &invalid.metadata;
                let key = (meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default());
                if store.note_unreadable(key.clone(), invalid.error.clone()) {
                    tracing::error!(kind = ?K::KIND, namespace = key.0, name = key.1, error = invalid.error,
                        "the object cannot be read as this version of the API. The operator skips only this object"
                    );
                    if let Some(events) = &self.shared.events {
                        let object = Decoded::<K>(Err(invalid.clone()));
                        events.publish(&object, Reason::UnreadableObject, invalid.error.clone());
                    }
                    let (namespace, name) = key;
                    let event = WatchEvent { kind: K::KIND, namespace, name, owner_uid: None, cluster: None };
                    self.shared.queue.push(event);
                }
            }
        }
    }
}

fn pruned<K: Stored>(mut object: K) -> K {
    prune_metadata(object.meta_mut());
    object.prune();
    object
}

impl Shared {
    /// Stores the response to one of our writes, so that the next reconcile sees the write. An object that the watch does
    /// not select is skipped, because no event would ever remove it.
    pub(crate) fn answered<K: Stored>(&self, object: K, sent: Instant) {
        let ours =
            |(key, value): (&String, &String)| key == labels::MANAGED_BY && value == labels::MANAGED_BY_VALUE;
        if K::OWN || object.meta().labels.iter().flatten().any(ours) {
            let object = pruned(object);
            // The watch delivers the object too, and reports it if the memory limit is exceeded.
            let _ = self.keep(&object, Source::Write(sent));
        }
    }

    pub(crate) fn removed<K: Stored>(&self, key: &Key, uid: Option<&str>) {
        if let Some(old) = self.store::<K>().remove(key, uid) {
            self.memory.release(Some(K::KIND), key);
            self.queue.push(self.event_for(K::KIND, key.clone(), &old));
        }
    }

    /// Stores an object if its namespace has room. Queues an event only for a change, because a relist delivers every object
    /// again.
    fn keep<K: Stored>(&self, object: &K, source: Source<'_>) -> Result<(), OverLimit> {
        let (key, store) = (key_of(object), self.store::<K>());
        let is_held = || self.division.is_none() || self.holds::<K>(&key.0, &Head::of(object));
        if !is_held() {
            // The response to a write may be older than what the watch has stored.
            if !matches!(source, Source::Write(_)) {
                self.removed::<K>(&key, None);
            }
            return Ok(());
        }
        self.memory.charge(Some(K::KIND), &key, matches!(source, Source::Write(_)), || cost(object))?;
        match store.insert(object, source) {
            // Its shard was released meanwhile.
            Ok(_) if !is_held() => self.removed::<K>(&key, None),
            Ok(heads) => {
                heads.iter().for_each(|head| self.queue.push(self.event_for(K::KIND, key.clone(), head)))
            }
            Err(Unchanged) if store.entry(&key.0, &key.1).is_none() => {
                self.memory.release(Some(K::KIND), &key)
            }
            Err(Unchanged) => {}
        }
        Ok(())
    }

    pub(super) fn event_for(&self, kind: Kind, (namespace, name): Key, head: &Head) -> WatchEvent {
        // Anyone can write a label, so the label counts only when the object has no owner.
        let by_owner = head.owner().and_then(|owner| match owner {
            (OwnerKind::Cluster, cluster) => Some(cluster.to_owned()),
            (OwnerKind::Member, member) => {
                self.store::<EtcdMember>().head(&namespace, member)?.cluster().map(str::to_owned)
            }
            (OwnerKind::Other, _) => None,
        });
        let cluster = by_owner.or_else(|| head.cluster().map(str::to_owned));
        WatchEvent { kind, namespace, name, owner_uid: head.owner_uid().map(Into::into), cluster }
    }
}

/// Whether a list failed with this HTTP status code.
pub(crate) fn is_list_refused(error: &watcher::Error, code: u16) -> bool {
    matches!(error, watcher::Error::InitialListFailed(kube::Error::Api(status)) if status.code == code)
}

/// The message for a missing CRD of the operator.
fn missing_crd<K: Resource<DynamicType = ()>>() -> Option<String> {
    (K::group(&()) == GROUP).then(|| {
        let plural = K::plural(&());
        format!(
            "CustomResourceDefinition {plural}.{GROUP} is not installed. Install it with `kubectl apply --server-side -f deploy/crds`"
        )
    })
}

/// Backoff for a failing watch or read: 0.8 s doubling to 30 s, as in client-go.
///
/// kube's own backoff is not used. It resets at `Event::Init`, which comes before each list, so a refused list would be
/// retried every second forever.
pub(crate) const WATCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(800), Duration::from_secs(30));

/// The next delay with up to 100% of jitter, so that watches spread out.
pub(crate) fn jittered_delay(backoff: &mut Backoff) -> Duration {
    backoff.next_delay().mul_f64(1.0 + rand::random::<f64>())
}

/// The delay after a watch error. It is at least the API server's Retry-After.
pub(crate) fn retry_delay(backoff: &mut Backoff, error: &watcher::Error) -> Duration {
    match error {
        watcher::Error::InitialListFailed(error) | watcher::Error::WatchStartFailed(error) => {
            jittered_delay(backoff).max(classify(error, Call::Read).retry_after())
        }
        _ => jittered_delay(backoff),
    }
}

/// Which watches have synced, and the errors of those that fail.
#[derive(Debug, Default)]
pub(super) struct SyncState {
    pub(super) unsynced: BTreeSet<usize>,
    pub(super) errors: BTreeMap<usize, String>,
    /// The namespace of each required watch that RBAC forbids to list.
    pub(super) forbidden: BTreeMap<usize, String>,
    /// The number of watched namespaces. A watch of all namespaces counts as one.
    pub(super) namespaces: usize,
}

impl SyncState {
    pub(super) fn forbids(&self, namespace: &str) -> bool {
        self.forbidden.values().any(|forbidden| forbidden == namespace)
    }

    /// Whether each namespace is either synced or forbidden, and at least one is synced.
    pub(super) fn is_ready(&self) -> bool {
        self.unsynced.iter().all(|watch| self.forbidden.contains_key(watch))
            && BTreeSet::from_iter(self.forbidden.values()).len() < self.namespaces
    }
}
