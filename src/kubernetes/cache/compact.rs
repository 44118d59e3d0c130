//! The compact form in which the cache holds an object: its JSON, compressed with another object of its kind as the
//! dictionary. A decoded object has room for every field of its type, and takes about twenty times as much.

use std::{
    any::Any,
    collections::{HashMap, VecDeque},
    marker::PhantomData,
    sync::{Arc, Mutex, Weak},
};

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};

use super::watched::Watched;
use crate::util::lock;

/// How many objects of a kind stay decoded, beside those that a view holds. A reconcile reads the same few objects again and
/// again.
const RECENT: usize = 16;

/// Bytes of JSON above which an object neither stays decoded nor becomes the dictionary. A typical object has a quarter.
const LARGE: usize = 12 << 10;

type Object = Arc<dyn Any + Send + Sync>;

/// A cached object of any kind. It is never changed, only replaced. Clones share the object.
#[derive(Clone)]
pub(crate) struct CacheEntry(Object);

opaque_debug!(CacheEntry);

struct Packed<K> {
    bytes: Box<[u8]>,
    dictionary: Arc<[u8]>,
    packer: Arc<Packer<K>>,
}

/// What the entries of one kind share.
pub(super) struct Packer<K> {
    dictionary: Mutex<Arc<[u8]>>,
    decoded: Mutex<Decoded>,
    kind: PhantomData<K>,
}

/// The objects that need no decoding. An entry is known by its address, which the `Weak` keeps from being reused.
#[derive(Default)]
struct Decoded {
    by_entry: HashMap<usize, (Weak<dyn Any + Send + Sync>, Object)>,
    /// Keeps the objects in use that were decoded last.
    recent: VecDeque<Object>,
    /// Insertions since the objects that nothing else holds were dropped.
    inserted: usize,
}

impl<K> Default for Packer<K> {
    fn default() -> Self {
        Self { dictionary: Mutex::default(), decoded: Mutex::default(), kind: PhantomData }
    }
}

impl<K: Watched> Packer<K> {
    pub(super) fn pack(self: &Arc<Self>, object: &K) -> CacheEntry {
        // The cache must return exactly what it was given.
        let Some((json, copy)) = serde_json::to_vec(object).ok().and_then(|json| {
            let copy = from_json::<K>(&json).filter(|copy| copy == object)?;
            Some((json, copy))
        }) else {
            return CacheEntry::decoded(Arc::new(object.clone()));
        };
        let dictionary = self.dictionary_for(&json);
        // Copied, because shrinking a buffer in place leaves a hole behind each lasting object.
        let bytes = compress_prepend_size_with_dict(&json, &dictionary).as_slice().into();
        let entry = CacheEntry(Arc::new(Packed { bytes, dictionary, packer: self.clone() }));
        self.remember(&entry, Arc::new(copy), json.len());
        entry
    }

    /// The longest object so far, which has most of the fields that others have. Entries keep their dictionary alive, so it
    /// is replaced only by a clearly longer one.
    fn dictionary_for(&self, json: &[u8]) -> Arc<[u8]> {
        let mut dictionary = lock(&self.dictionary);
        if json.len() > dictionary.len() + dictionary.len() / 8 && json.len() <= LARGE {
            *dictionary = json.into();
        }
        dictionary.clone()
    }

    fn recall(&self, entry: &CacheEntry) -> Option<Object> {
        lock(&self.decoded).by_entry.get(&entry.address()).map(|(_, object)| object.clone())
    }

    fn remember(&self, entry: &CacheEntry, object: Arc<K>, length: usize) {
        if length > LARGE {
            return;
        }
        let mut decoded = lock(&self.decoded);
        decoded.recent.truncate(RECENT - 1);
        decoded.recent.push_front(object.clone());
        decoded.by_entry.insert(entry.address(), (Arc::downgrade(&entry.0), object));
        decoded.inserted += 1;
        // Less often while many are in use, so that an insertion costs the same in any fleet.
        if decoded.inserted >= RECENT.max(decoded.by_entry.len() / 8) {
            decoded.inserted = 0;
            decoded.by_entry.retain(|_, (_, object)| Arc::strong_count(object) > 1);
        }
    }
}

/// From a `str`, as kube decodes responses, so that both share their code.
#[inline(never)]
fn from_json<K: Watched>(json: &[u8]) -> Option<K> {
    serde_json::from_str(str::from_utf8(json).ok()?).ok()
}

impl CacheEntry {
    fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// An entry that holds the object decoded.
    pub(crate) fn decoded<K: Watched>(object: Arc<K>) -> Self {
        Self(object)
    }

    /// The decoded object. `None` if it is of another kind, which is a bug in the caller. Two calls may return different
    /// `Arc`s, so compare entries to detect a change.
    pub(crate) fn open<K: Watched>(&self) -> Option<Arc<K>> {
        let object = match self.0.downcast_ref::<Packed<K>>() {
            Some(packed) => packed.packer.recall(self).or_else(|| self.unpack(packed)),
            None => Some(self.0.clone()),
        };
        let object = object.and_then(|object| object.downcast().ok());
        debug_assert!(object.is_some(), "the entry is not a {}", K::kind(&()));
        object
    }

    fn unpack<K: Watched>(&self, packed: &Packed<K>) -> Option<Object> {
        let json = decompress_size_prepended_with_dict(&packed.bytes, &packed.dictionary).ok()?;
        let object = Arc::new(from_json::<K>(&json)?);
        packed.packer.remember(self, object.clone(), json.len());
        Some(object)
    }
}

impl PartialEq for CacheEntry {
    /// Whether both are clones of one entry. Decodes neither.
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;

    fn pod(n: usize, message: &str) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": format!("db-{n}"), "labels": {}, "deletionTimestamp": "2026-01-02T03:04:05Z"},
            "spec": {"containers": [{"name": "etcd", "args": []}]},
            "status": {"message": message, "containerStatuses": [{"name": "etcd", "state": {"running": {}}}]},
        }))
        .unwrap()
    }

    #[test]
    fn every_object_comes_back_as_it_was_while_the_dictionary_changes() {
        let packer = Arc::<Packer<Pod>>::default();
        let pods: Vec<Pod> = (0..4 * RECENT).map(|n| pod(n, &"\"\u{0}\nä".repeat(n * n / 8))).collect();
        let entries: Vec<CacheEntry> = pods.iter().map(|pod| packer.pack(pod)).collect();
        for (entry, pod) in entries.iter().zip(&pods) {
            assert!(entry.0.is::<Packed<Pod>>());
            assert_eq!(entry.open::<Pod>().as_deref(), Some(pod));
        }
    }

    #[test]
    fn an_object_like_the_others_takes_a_fraction_of_its_json() {
        let packer = Arc::<Packer<Pod>>::default();
        packer.pack(&pod(0, "first"));
        let (entry, json) = (packer.pack(&pod(1, "other")), json!(pod(1, "other")).to_string());
        let bytes = entry.0.downcast_ref::<Packed<Pod>>().unwrap().bytes.len();
        assert!(bytes < json.len() / 4, "{bytes} of {}", json.len());
    }

    #[test]
    fn only_the_objects_in_use_stay_decoded() {
        let packer = Arc::<Packer<Pod>>::default();
        let entries = [packer.pack(&pod(0, "")), packer.pack(&pod(1, ""))];
        let busy = entries[0].open::<Pod>().unwrap();
        let resting = Arc::downgrade(&entries[1].open::<Pod>().unwrap());
        for n in 0..2 * RECENT {
            packer.pack(&pod(n, ""));
        }
        assert!(Arc::ptr_eq(&busy, &entries[0].open().unwrap()));
        assert!(resting.upgrade().is_none());
    }
}
