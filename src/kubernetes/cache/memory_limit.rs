//! Limits the memory that the cached objects and Secrets of one namespace may take.
//!
//! The share follows the operator's memory limit, so a larger fleet needs no other setting. Without a limit nothing is
//! counted.

use std::{collections::HashMap, io, sync::Mutex};

use serde::Serialize;
use tokio::sync::watch::{Receiver, Sender};

use super::{Key, Kind, Stored};
use crate::util::lock;

/// Bytes that an entry takes in addition to its content: keys, indexes, a task.
pub(crate) const ENTRY: usize = 2 << 10;

/// Bytes of a decoded value in addition to its text. A label takes about that much, and most fields take less.
const VALUE: usize = 128;

/// Estimated bytes of a cached object, including the actors that it starts. The numbers add up to the 0.1 MB that a cluster
/// takes. The JSON counts in full: it may not compress, and the cluster's view holds a part of it.
pub(crate) fn cost<K: Stored>(object: &K) -> usize {
    let actors = match K::KIND {
        Kind::Cluster => 32 << 10,
        Kind::Member => 8 << 10,
        _ => 0,
    };
    ENTRY + actors + size(object, 0)
}

/// Estimated bytes of a decoded object.
pub(crate) fn decoded_size(object: &impl Serialize) -> usize {
    size(object, VALUE)
}

/// Bytes of its JSON, and `each` more for each value.
fn size(object: &impl Serialize, each: usize) -> usize {
    struct Counter {
        bytes: usize,
        each: usize,
    }
    impl io::Write for Counter {
        // serde_json writes each punctuation mark by itself.
        fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
            self.bytes += piece.len() + if matches!(piece, b"," | b"{" | b"[") { self.each } else { 0 };
            Ok(piece.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter { bytes: 0, each };
    // Cannot fail: the counter accepts everything, and the object came from JSON.
    let _ = serde_json::to_writer(&mut counter, object);
    counter.bytes
}

/// The memory that each namespace uses.
#[derive(Debug, Default)]
pub(crate) struct MemoryLimit {
    /// Bytes for each namespace.
    share: Option<usize>,
    accounts: Mutex<HashMap<String, Account>>,
    freed: Sender<()>,
}

#[derive(Debug, Default)]
struct Account {
    used: usize,
    /// By kind and name. A Secret has no kind.
    costs: HashMap<(Option<Kind>, String), usize>,
    /// Whether something was refused since the namespace last had room.
    refused: bool,
}

/// An object does not fit into the share of its namespace.
#[derive(Debug)]
pub(crate) struct OverLimit {
    pub(crate) why: String,
    /// Whether this is the first refused object of the namespace.
    pub(crate) first: bool,
}

impl MemoryLimit {
    /// Gives each namespace half of `memory_limit`. A fleet that takes more while idle would not survive the operator's next
    /// start.
    pub(crate) fn new(memory_limit: Option<usize>) -> Self {
        Self { share: memory_limit.map(|limit| limit / 2), ..Self::default() }
    }

    /// Counts an object in place of its previous version. An object that is already counted, or that the operator has
    /// `written`, may use a reserve, so that the clusters of a full namespace are still repaired.
    pub(crate) fn charge(
        &self,
        kind: Option<Kind>,
        (namespace, name): &Key,
        written: bool,
        cost: impl FnOnce() -> usize,
    ) -> Result<(), OverLimit> {
        let Some(share) = self.share else { return Ok(()) };
        let (cost, entry) = (cost(), (kind, name.clone()));
        let mut accounts = lock(&self.accounts);
        let account = accounts.entry(namespace.clone()).or_default();
        let before = account.costs.get(&entry).copied();
        let used = account.used - before.unwrap_or(0) + cost;
        let reserve = if written || before.is_some() { share / 8 } else { 0 };
        if used <= share + reserve {
            account.used = used;
            account.costs.insert(entry, cost);
            return Ok(());
        }
        let why = format!(
            "the objects of namespace {namespace} take {} MiB, which is half of the operator's memory limit. Delete those that are not needed, or raise the limit",
            share >> 20
        );
        let first = !std::mem::replace(&mut account.refused, true);
        drop(accounts);
        if first {
            tracing::error!(namespace, error = why, "the operator ignores further objects in this namespace");
        }
        Err(OverLimit { why, first })
    }

    pub(crate) fn release(&self, kind: Option<Kind>, (namespace, name): &Key) {
        let Some(share) = self.share else { return };
        let mut accounts = lock(&self.accounts);
        let Some(account) = accounts.get_mut(namespace) else { return };
        account.used -= account.costs.remove(&(kind, name.clone())).unwrap_or(0);
        // Not at the first free byte: each signal causes a full relist.
        if account.refused && account.used <= share - share / 8 {
            account.refused = false;
            self.freed.send_replace(());
        }
        if account.costs.is_empty() {
            accounts.remove(namespace);
        }
    }

    /// Changes when a full namespace has room again. The refused objects must then be read again.
    pub(crate) fn freed(&self) -> Receiver<()> {
        self.freed.subscribe()
    }
}
