//! The caches of a process. With one shard, one cache has everything. With several:
//!
//! - The process's cache has the operator's own kinds, of all shards. No label may hide these, and policies, restores and
//!   owner references reach across shards.
//! - Shards that are acquired together get a new cache for the other kinds, which shares the process's queue, memory limit and
//!   own kinds. It lists only these shards, and the watches of other shards go on.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use kube::Client;
use tokio::{sync::watch::Sender, task::JoinSet};

use super::{
    Kinds, Scopes, Shared, Stores,
    catch_up::CatchUp,
    division::{Division, Held},
    scopes,
};
use crate::{
    client::{events::Events, supervisor::TaskSupervisor},
    leader::shards::Shards,
    util::lock,
};

/// How long a new cache waits for further shards. One renewal of the Lease grants them all at once.
const GATHER: Duration = Duration::from_millis(100);

/// A [`Stores`] that does not keep its watches running.
type WeakStores = (Weak<Shared>, Weak<JoinSet<()>>);

/// The process's cache, and those of its shards.
pub struct Caches {
    process: Stores,
    client: Client,
    scopes: Scopes,
    shards: Shards,
    /// Oldest first.
    of_shards: Mutex<Vec<WeakStores>>,
}

opaque_debug!(Caches);

/// The cache of one shard.
#[derive(Debug)]
pub struct ShardCache {
    stores: Stores,
    shard: u32,
}

impl ShardCache {
    /// When this is ready, it shows all writes of the shard's previous owner.
    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Removes the shard's objects. The watches stop with the last of their shards. Call it only after the shard's actors
    /// have stopped, or they would see their Pods as gone.
    pub fn release(self) {
        if let Some(division) = &self.stores.shared.division {
            division.held.send_if_modified(|held| held.shards.remove(&self.shard));
            self.stores.shared.evict_all();
        }
    }
}

impl Caches {
    /// Starts the process's cache. See [`Stores::start_with`].
    pub fn start(
        client: Client,
        namespaces: &[String],
        events: Option<Events>,
        memory_limit: Option<usize>,
        supervisor: TaskSupervisor,
        shards: Shards,
    ) -> Self {
        let (scopes, kinds) = (scopes(namespaces), if shards.are_shared() { Kinds::Own } else { Kinds::All });
        let shared = Shared::of_process(events, memory_limit, supervisor);
        let process = Stores::launch(client.clone(), &scopes, shared, kinds, async {}.boxed());
        Self { process, client, scopes, shards, of_shards: Mutex::default() }
    }

    /// The watch of Nodes for all caches. It never ends.
    pub fn watch_nodes(&self) -> BoxFuture<'static, ()> {
        let (stores, client) = (self.process.clone(), self.client.clone());
        let start = move || stores.clone().watch_nodes(client.clone());
        self.process.supervisor().run(TaskSupervisor::CACHE, "watch of nodes".to_owned(), start).boxed()
    }

    /// The process's cache. Its queue has the events of all caches.
    pub fn process(&self) -> &Stores {
        &self.process
    }

    /// Like [`Stores::waits_for`]. A shard's cache counts only while its first lists fail: a handover is no fault.
    pub fn waits_for(&self) -> Option<String> {
        let of_shards =
            || lock(&self.of_shards).iter().find_map(|(shared, _)| shared.upgrade()?.list_errors());
        self.process.waits_for().or_else(of_shards)
    }

    /// The cache for a shard that this process has just acquired.
    pub fn for_shard(&self, shard: u32) -> ShardCache {
        if !self.shards.are_shared() {
            return ShardCache { stores: self.process.clone(), shard };
        }
        let mut all = lock(&self.of_shards);
        all.retain(|(_, watches)| watches.strong_count() > 0);
        let stores = all.last().and_then(|last| join(last, shard)).unwrap_or_else(|| {
            let stores = self.launch(shard);
            all.push((Arc::downgrade(&stores.shared), Arc::downgrade(&stores.watches)));
            stores
        });
        ShardCache { stores, shard }
    }

    fn launch(&self, shard: u32) -> Stores {
        let held = Sender::new(Held { shards: BTreeSet::from([shard]), is_open: true });
        let (division, process) =
            (Arc::new(Division { shards: self.shards.clone(), held }), &self.process.shared);
        let shared = Shared {
            process: Some(process.clone()),
            division: Some(division.clone()),
            memory: process.memory.clone(),
            nodes: process.nodes.clone(),
            queue: process.queue.clone(),
            events: process.events.clone(),
            supervisor: process.supervisor.clone(),
            ..Shared::default()
        };
        let catch_up = CatchUp {
            process: self.process.clone(),
            client: self.client.clone(),
            scopes: self.scopes.clone(),
            division: division.clone(),
        };
        let first = async move {
            tokio::time::sleep(GATHER).await;
            catch_up.division.held.send_modify(|held| held.is_open = false);
            let task = "check of the cache for a new shard".to_owned();
            catch_up.process.supervisor().run(TaskSupervisor::CACHE, task, || catch_up.run()).await;
        };
        Stores::launch(
            division.narrow(self.client.clone()),
            &self.scopes,
            shared,
            Kinds::Other,
            first.boxed(),
        )
    }
}

/// Adds the shard to this cache, unless the cache has begun to list or has stopped.
fn join((shared, watches): &WeakStores, shard: u32) -> Option<Stores> {
    let stores = Stores { shared: shared.upgrade()?, watches: watches.upgrade()? };
    let add = |held: &mut Held| held.is_open && !held.shards.is_empty() && held.shards.insert(shard);
    stores.shared.division.as_ref()?.held.send_if_modified(add).then_some(stores)
}
