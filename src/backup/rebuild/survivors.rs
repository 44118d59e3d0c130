//! Tells the last change of each key from earlier ones, while a history is read backwards.

use std::{
    collections::HashSet,
    hash::{BuildHasher as _, RandomState},
};

/// The keys that were seen. Each is held as 128 bits of a keyed hash, so memory does not depend on their length.
#[derive(Default)]
pub(crate) struct Survivors {
    seen: HashSet<[u64; 2]>,
    hashers: [RandomState; 2],
}

impl Survivors {
    /// Whether this is the first change of `key` that is seen. A key is forgotten at the change that `created` it: if it
    /// existed before, a deletion comes next. So only keys that exist at the current revision take memory.
    pub(crate) fn is_last(&mut self, key: &[u8], created: bool) -> bool {
        let id = self.hashers.each_ref().map(|hasher| hasher.hash_one(key));
        if created { !self.seen.remove(&id) } else { self.seen.insert(id) }
    }
}
