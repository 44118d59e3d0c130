//! The cached objects of one kind, with their indexes. No object is encoded or decoded under the store's lock.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet, VecDeque},
    hash::{BuildHasher as _, RandomState},
    ops::Bound,
    sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak},
};

use etcd_operator_core::time::timeouts;
use kube::Resource;
use tokio::time::Instant;

use super::{
    compact::{CacheEntry, Packer},
    head::Head,
    watched::Watched,
};
use crate::util::lock;

/// Namespace and name.
pub(crate) type Key = (String, String);

pub(crate) fn key_of<K: Resource>(object: &K) -> Key {
    let meta = object.meta();
    (meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default())
}

/// A [`Key`] in one allocation, which the indexes share: `namespace/name`.
type Path = Arc<str>;

fn path(namespace: &str, name: &str) -> String {
    [namespace, name].join("/")
}

fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or_default()
}

fn key(path: &str) -> Key {
    let (namespace, name) = split(path);
    (namespace.to_owned(), name.to_owned())
}

#[derive(Debug)]
struct Slot {
    head: Arc<Head>,
    entry: CacheEntry,
}

/// What objects are looked up by, other than their name.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Term {
    Uid(String),
    /// See [`Head::owner_or_orphan`].
    Owner(String),
    /// The path of the EtcdCluster.
    Cluster(String),
}

fn terms(at: &str, head: &Head) -> impl Iterator<Item = Term> + use<> {
    let (namespace, _) = split(at);
    let cluster = head.cluster().map(|cluster| Term::Cluster(path(namespace, cluster)));
    [Term::Uid(head.uid().to_owned()), Term::Owner(head.owner_or_orphan(namespace))]
        .into_iter()
        .chain(cluster)
}

#[derive(Debug, Default)]
struct Inner {
    objects: BTreeMap<Path, Slot>,
    /// The hash of each [`Term`] of each object. The terms themselves would take five times the memory.
    index: BTreeSet<(u64, Path)>,
    hasher: RandomState,
    /// Objects that do not decode, with the error.
    unreadable: BTreeMap<Key, String>,
    gone: Gone,
    /// Whether the API server serves the kind. `None` until it has answered.
    is_served: Option<bool>,
    /// The time of the last complete list. Objects deleted before it are not in [`Inner::gone`].
    listed: Option<Instant>,
    /// [`Relist::written`] of the lists in progress.
    lists: Vec<Weak<Mutex<HashSet<String>>>>,
}

/// The UIDs of recently deleted objects. The response to a write can arrive after the delete event, but not later than the
/// call's timeout.
#[derive(Debug, Default)]
struct Gone {
    since: BTreeMap<String, Instant>,
    /// Oldest first.
    order: VecDeque<(Instant, String)>,
}

impl Gone {
    fn insert(&mut self, uid: &str) {
        self.expire();
        let now = Instant::now();
        self.since.insert(uid.to_owned(), now);
        self.order.push_back((now, uid.to_owned()));
    }

    fn contains(&self, uid: &str) -> bool {
        self.since.get(uid).is_some_and(|since| since.elapsed() <= timeouts::SLOW_WRITE)
    }

    fn expire(&mut self) {
        while let Some((at, uid)) = self.order.pop_front_if(|(at, _)| at.elapsed() > timeouts::SLOW_WRITE) {
            if self.since.get(&uid) == Some(&at) {
                self.since.remove(&uid);
            }
        }
        if self.order.is_empty() {
            self.order.shrink_to_fit();
        }
    }
}

/// A paginated list in progress. All pages show the state at the time of the first.
#[derive(Debug)]
pub(crate) struct Relist {
    newest: u64,
    present: HashSet<String>,
    /// The objects for which the response to one of our writes arrived after this list began. The list may lack those writes.
    written: Arc<Mutex<HashSet<String>>>,
}

impl Relist {
    pub(crate) fn shows<K: Resource>(&mut self, object: &K) {
        let version = object.meta().resource_version.as_ref().and_then(|version| version.parse().ok());
        self.newest = self.newest.max(version.unwrap_or(0));
        let (namespace, name) = key_of(object);
        self.present.insert(path(&namespace, &name));
    }

    fn was_written(&self, path: &str) -> bool {
        lock(&self.written).contains(path)
    }
}

/// Where a version of an object comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Source<'a> {
    List(&'a Relist),
    Watch,
    /// The response to one of our writes, which was sent at this time.
    Write(Instant),
}

/// The store already has this version of the object, or a later one.
#[derive(Debug)]
pub(crate) struct Unchanged;

/// The objects of one kind. The cost of a lookup follows the size of its result. Results are sorted by namespace and name.
pub struct Store<K> {
    inner: RwLock<Inner>,
    packer: Arc<Packer<K>>,
}

impl<K> Default for Store<K> {
    fn default() -> Self {
        Self { inner: RwLock::default(), packer: Arc::default() }
    }
}

impl<K> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

/// Decodes these entries.
pub(super) fn open<K: Watched>(entries: &[(String, CacheEntry)]) -> Vec<Arc<K>> {
    entries.iter().filter_map(|(_, entry)| entry.open()).collect()
}

fn named_entry((path, slot): (&Path, &Slot)) -> (String, CacheEntry) {
    (split(path).1.to_owned(), slot.entry.clone())
}

impl<K: Watched> Store<K> {
    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn entry(&self, namespace: &str, name: &str) -> Option<CacheEntry> {
        Some(self.read().objects.get(path(namespace, name).as_str())?.entry.clone())
    }

    pub(crate) fn head(&self, namespace: &str, name: &str) -> Option<Arc<Head>> {
        Some(self.read().objects.get(path(namespace, name).as_str())?.head.clone())
    }

    pub(crate) fn has_uid(&self, uid: &str) -> bool {
        self.read().find(Term::Uid(uid.to_owned())).next().is_some()
    }

    /// Whether the object of this UID was deleted a moment ago.
    pub(crate) fn is_gone(&self, uid: &str) -> bool {
        self.read().gone.contains(uid)
    }

    pub(crate) fn entries(&self) -> Vec<(String, CacheEntry)> {
        self.read().objects.iter().map(named_entry).collect()
    }

    pub(crate) fn heads(&self) -> Vec<(Key, Arc<Head>)> {
        self.read().objects.iter().map(|(path, slot)| (key(path), slot.head.clone())).collect()
    }

    /// Kubernetes stores an owner reference into another namespace, but it makes no owner.
    pub(crate) fn entries_owned_by(&self, namespace: &str, uid: &str) -> Vec<(String, CacheEntry)> {
        let is_beside = |(path, _): &(&Path, &Slot)| split(path).0 == namespace;
        self.read().find(Term::Owner(uid.to_owned())).filter(is_beside).map(named_entry).collect()
    }

    pub(crate) fn entries_in_namespace(&self, namespace: &str) -> Vec<(String, CacheEntry)> {
        self.read().in_scope(Some(namespace)).map(named_entry).collect()
    }

    pub(crate) fn entries_of_cluster(&self, namespace: &str, cluster: &str) -> Vec<(String, CacheEntry)> {
        self.read().find(Term::Cluster(path(namespace, cluster))).map(named_entry).collect()
    }

    /// [`Head::owner_or_orphan`] of the objects that name this cluster.
    pub(crate) fn owners_in_cluster(&self, namespace: &str, cluster: &str) -> BTreeSet<String> {
        let term = Term::Cluster(path(namespace, cluster));
        self.read().find(term).map(|(_, slot)| slot.head.owner_or_orphan(namespace)).collect()
    }

    #[cfg(test)]
    pub(crate) fn unreadable(&self) -> Vec<(Key, String)> {
        self.read().unreadable.iter().map(|(key, why)| (key.clone(), why.clone())).collect()
    }

    /// Call this before the list request is sent.
    pub(crate) fn begin_list(&self) -> Relist {
        let (mut inner, written) = (self.write(), Arc::default());
        inner.lists.retain(|list| list.strong_count() > 0);
        inner.lists.push(Arc::downgrade(&written));
        Relist { newest: 0, present: HashSet::new(), written }
    }

    /// Stores an object, unless the store has that version or a later one. Returns the heads of the object and of the one
    /// that it replaces.
    pub(crate) fn insert(&self, object: &K, source: Source<'_>) -> Result<Vec<Arc<Head>>, Unchanged> {
        let (key, head) = (key_of(object), Arc::new(Head::of(object)));
        // Checked twice, so that what is unchanged is not packed: most of a relist, and the event for each of our writes.
        self.write().admit(&key, &head, source)?;
        let entry = self.packer.pack(object);
        let mut inner = self.write();
        inner.admit(&key, &head, source)?;
        let path = Path::from(path(&key.0, &key.1));
        let old = inner.remove(&path);
        for term in terms(&path, &head) {
            let hash = inner.hasher.hash_one(term);
            inner.index.insert((hash, path.clone()));
        }
        inner.objects.insert(path, Slot { head: head.clone(), entry });
        Ok(old.into_iter().chain([head]).collect())
    }

    /// Removes the object, unless it has another UID.
    pub(crate) fn remove(&self, key: &Key, uid: Option<&str>) -> Option<Arc<Head>> {
        let (mut inner, path) = (self.write(), path(&key.0, &key.1));
        inner.unreadable.remove(key);
        if let Some(uid) = uid {
            inner.gone.insert(uid);
            inner.objects.get(path.as_str()).filter(|old| old.head.uid() == uid)?;
        }
        inner.remove(&path)
    }

    /// Records that a list is complete.
    pub(crate) fn listed(&self) {
        let mut inner = self.write();
        (inner.listed, inner.is_served) = (Some(Instant::now()), Some(true));
    }

    /// Records that the watch failed. `unknown_kind` means that the API server does not serve the kind.
    pub(crate) fn failed(&self, unknown_kind: bool) {
        let mut inner = self.write();
        inner.is_served = Some(inner.is_served == Some(true) && !unknown_kind);
    }

    pub(crate) fn is_served(&self) -> Option<bool> {
        self.read().is_served
    }

    /// Records that the object does not decode, and returns whether the error is new. The last readable version stays,
    /// because the object exists and must not look deleted.
    pub(crate) fn note_unreadable(&self, key: Key, why: String) -> bool {
        self.write().unreadable.insert(key, why.clone()).is_none_or(|before| before != why)
    }

    /// The objects in scope (one namespace, or all) that existed when the list began and are not in it.
    pub(crate) fn missing_from(&self, scope: Option<&str>, list: &Relist) -> Vec<Key> {
        let inner = self.read();
        let is_missing = |path: &str| {
            // A terminating object that the list lacks is gone.
            let is_later = |slot: &Slot| !slot.head.is_terminating && slot.head.version() > Some(list.newest);
            !(list.present.contains(path)
                || (list.was_written(path) && inner.objects.get(path).is_some_and(is_later)))
        };
        let unreadable = inner.unreadable.keys().filter(|(namespace, name)| {
            scope.is_none_or(|scope| scope == namespace.as_str()) && is_missing(&path(namespace, name))
        });
        let objects = inner.in_scope(scope).filter(|(path, _)| is_missing(path));
        objects.map(|(path, _)| key(path)).chain(unreadable.cloned()).collect()
    }
}

impl Inner {
    fn find(&self, term: Term) -> impl Iterator<Item = (&Path, &Slot)> {
        let hash = self.hasher.hash_one(&term);
        let paths = self.index.range((hash, Path::default())..).take_while(move |(of, _)| *of == hash);
        let found = paths.filter_map(|(_, path)| self.objects.get_key_value(path));
        found.filter(move |(path, slot)| terms(path, &slot.head).any(|has| has == term))
    }

    fn in_scope(&self, namespace: Option<&str>) -> impl Iterator<Item = (&Path, &Slot)> {
        let prefix = namespace.map(|namespace| path(namespace, "")).unwrap_or_default();
        let from = self.objects.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        from.take_while(move |(path, _)| path.starts_with(&prefix))
    }

    /// Decides whether this version replaces the stored one.
    fn admit(&mut self, key: &Key, new: &Head, source: Source<'_>) -> Result<(), Unchanged> {
        let path = path(&key.0, &key.1);
        self.gone.expire();
        if let Source::Write(sent) = source {
            if self.gone.contains(new.uid()) || self.listed.is_some_and(|listed| listed >= sent) {
                return Err(Unchanged);
            }
            for written in self.lists.iter().filter_map(Weak::upgrade) {
                lock(&written).insert(path.clone());
            }
        }
        self.unreadable.remove(key);
        self.gone.since.remove(new.uid());
        let old = self.objects.get(path.as_str()).filter(|old| old.head.uid() == new.uid());
        let is_new = old.is_none_or(|Slot { head: old, .. }| match source {
            // A list may show an earlier resourceVersion than before: they go back when the API server's data is restored.
            Source::List(list) if !list.was_written(&path) => {
                new.resource_version() != old.resource_version()
            }
            _ => new.is_later_than(old),
        });
        is_new.then_some(()).ok_or(Unchanged)
    }

    fn remove(&mut self, path: &str) -> Option<Arc<Head>> {
        let (path, Slot { head, .. }) = self.objects.remove_entry(path)?;
        for term in terms(&path, &head) {
            self.index.remove(&(self.hasher.hash_one(term), path.clone()));
        }
        Some(head)
    }
}
