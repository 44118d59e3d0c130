//! Polls objects that are not in the cache. The watches filter by label, so "not in the cache" does not mean "does not
//! exist": a foreign object may have a name that the operator needs, and a user may have removed the labels from one of the
//! operator's.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_operator_api::{EtcdCluster, EtcdMember};
use kube::ResourceExt as _;

use super::Kubernetes;
use crate::cache::{CacheEntry, Kind, Stored, Stores, WatchEvent};
use crate::client::supervisor::TaskSupervisor;
use crate::util::lock;

/// Poll interval for an object that exists. A user who has deleted a conflicting object waits this long.
const POLL_FOUND: Duration = Duration::from_secs(5);

/// Poll interval for an object that does not exist. If it returns with its labels, the watch reports it at once.
const POLL_MISSING: Duration = Duration::from_secs(60);

/// Kind, namespace and name.
type Key = (Kind, String, String);

/// The result of the last GET of an object. One task polls each entry.
pub(super) enum Lookup {
    /// The first GET has not been answered yet.
    Pending,
    Object(CacheEntry),
    Missing,
}

/// The objects that are polled because the cache does not have them.
pub(super) type UncachedObjects = Mutex<BTreeMap<Key, Lookup>>;

/// The name of the cluster or member that needs the object.
#[derive(Clone)]
pub(super) enum ExpectedOwner {
    Cluster(String),
    Member(String),
    /// A cluster that has not formed. The object may be in the cache, without the label that leads to this cluster.
    NewCluster(String),
}

impl ExpectedOwner {
    /// Whether the owner still exists and the object is still not in the cache.
    fn is_still_needed<K: Stored>(&self, stores: &Stores, (_, namespace, name): &Key) -> bool {
        let there = match self {
            ExpectedOwner::Cluster(owner) => stores.get::<EtcdCluster>(namespace, owner).is_some(),
            ExpectedOwner::Member(owner) => stores.get::<EtcdMember>(namespace, owner).is_some(),
            ExpectedOwner::NewCluster(owner) => {
                return stores.get::<EtcdCluster>(namespace, owner).is_some_and(|cluster| {
                    cluster.status.as_ref().is_none_or(|status| status.cluster_id.is_none())
                });
            }
        };
        there && stores.entry::<K>(namespace, name).is_none()
    }

    /// The event that wakes the owner's cluster.
    fn watch_event(&self, stores: &Stores, (kind, namespace, name): &Key) -> WatchEvent {
        let cluster = match self {
            ExpectedOwner::Cluster(owner) | ExpectedOwner::NewCluster(owner) => Some(owner.clone()),
            ExpectedOwner::Member(owner) => {
                stores.get::<EtcdMember>(namespace, owner).map(|member| member.spec.cluster_name.clone())
            }
        };
        WatchEvent { kind: *kind, namespace: namespace.clone(), name: name.clone(), owner_uid: None, cluster }
    }
}

impl Kubernetes {
    /// The object with that name, from the cache or from a live read.
    pub(super) fn find<K: Stored>(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.entry::<K>(namespace, name)?.open()
    }

    /// Like [`Kubernetes::find`], without decoding the object.
    pub(super) fn entry<K: Stored>(&self, namespace: &str, name: &str) -> Option<CacheEntry> {
        self.0.stores.entry::<K>(namespace, name).or_else(|| {
            match lock(&self.0.uncached).get(&(K::KIND, namespace.to_owned(), name.to_owned()))? {
                Lookup::Object(object) => Some(object.clone()),
                Lookup::Pending | Lookup::Missing => None,
            }
        })
    }

    /// The polled objects whose names begin with `prefix`. Empty in the steady state.
    pub(super) fn polled<K: Stored>(&self, namespace: &str, prefix: &str) -> Vec<(String, CacheEntry)> {
        let names: Vec<String> = lock(&self.0.uncached)
            .range((K::KIND, namespace.to_owned(), prefix.to_owned())..)
            .take_while(|((kind, of, name), _)| {
                *kind == K::KIND && of == namespace && name.starts_with(prefix)
            })
            .map(|((.., name), _)| name.clone())
            .collect();
        names
            .into_iter()
            .filter_map(|name| Some((name.clone(), self.entry::<K>(namespace, &name)?)))
            .collect()
    }

    /// Records a live object that has a needed name and is not in the cache. It is polled until it appears in the cache or
    /// its owner is gone.
    pub(super) fn track<K: Stored>(&self, expected: ExpectedOwner, live: K) -> Arc<K> {
        let at = (K::KIND, live.namespace().unwrap_or_default(), live.name_any());
        let live = Arc::new(live);
        self.poll::<K>(expected, at, Lookup::Object(CacheEntry::decoded(live.clone())), POLL_FOUND);
        live
    }

    /// Starts polling an object that is neither in the cache nor polled yet. The first answer wakes the cluster.
    pub(super) fn look_up<K: Stored>(&self, expected: ExpectedOwner, namespace: &str, name: String) {
        if self.0.stores.entry::<K>(namespace, &name).is_some() {
            return;
        }
        let at = (K::KIND, namespace.to_owned(), name);
        if !lock(&self.0.uncached).contains_key(&at) {
            self.poll::<K>(expected, at, Lookup::Pending, Duration::ZERO);
        }
    }

    /// Whether the API server has confirmed that the object does not exist. False until [`Kubernetes::look_up`] has an answer.
    pub(super) fn is_absent<K: Stored>(&self, namespace: &str, name: String) -> bool {
        let at = (K::KIND, namespace.to_owned(), name);
        matches!(lock(&self.0.uncached).get(&at), Some(Lookup::Missing))
    }

    fn poll<K: Stored>(&self, expected: ExpectedOwner, at: Key, found: Lookup, first: Duration) {
        if lock(&self.0.uncached).insert(at.clone(), found).is_some() {
            return;
        }
        let inner = Arc::downgrade(&self.0);
        let task = format!("poll of {:?} {}/{}", at.0, at.1, at.2);
        let start = move || {
            let (expected, at, inner) = (expected.clone(), at.clone(), inner.clone());
            async move {
                let mut delay = first;
                loop {
                    tokio::time::sleep(delay).await;
                    delay = POLL_FOUND;
                    let Some(inner) = inner.upgrade() else { return };
                    if !expected.is_still_needed::<K>(&inner.stores, &at) {
                        lock(&inner.uncached).remove(&at);
                        return;
                    }
                    let found = match inner.reader.get::<K>(&at.1, &at.2).await {
                        Ok(Some(live)) => Lookup::Object(CacheEntry::decoded(Arc::new(live))),
                        Ok(None) => {
                            delay = POLL_MISSING;
                            Lookup::Missing
                        }
                        // Keep the last result.
                        Err(_) => continue,
                    };
                    let before = lock(&inner.uncached).insert(at.clone(), found);
                    if matches!(before, Some(Lookup::Pending)) {
                        inner.stores.queue().push(expected.watch_event(&inner.stores, &at));
                    }
                }
            }
        };
        tokio::spawn(self.0.stores.supervisor().run(TaskSupervisor::CACHE, task, start));
    }
}
