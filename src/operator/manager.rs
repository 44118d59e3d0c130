//! The manager: starts the actors and controllers of each shard that this process acquires, sends them watch events, and
//! stops them before it releases the shard.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_operator_actors::{
    Clock, Context, LaunchError, Metrics, Queues, Running, StartRateLimit, WorkSender,
};
use etcd_operator_api::names;
use etcd_operator_core::time::timeouts::ACTORS_STOP;
use etcd_operator_etcd::Channels;
use etcd_operator_kubernetes::{
    Kubernetes,
    access::{reader::Reader, scope::Scope, secrets::Secrets, writer::Writer},
    cache::{Caches, Stores, WatchEvent},
    client::{events::Events, limit::CallLimiter},
    controllers::{self, EventHandler, runtime::ControllerContext, shard_label::ShardLabeller},
    leader::{lease::Ownership, shards::Shards},
    resources::PodSettings,
};
use futures::{TryStreamExt as _, stream::FuturesUnordered};
use kube::{Client, core::Selector};

use super::etcd::ProcessEtcd;

/// What all shards of the process share.
pub(super) struct Manager {
    pub(super) api: Client,
    pub(super) calls: CallLimiter,
    pub(super) caches: Arc<Caches>,
    pub(super) events: Events,
    pub(super) namespaces: Vec<String>,
    pub(super) selector: Selector,
    pub(super) shards: Shards,
    pub(super) lease_ownership: Ownership,
    pub(super) settings: PodSettings,
    pub(super) clock: Clock,
    pub(super) metrics: Metrics,
    pub(super) replacements: Queues,
    pub(super) creations: Queues,
    pub(super) creations_in_namespace: Queues,
    pub(super) rollouts: Queues,
    pub(super) rollouts_in_namespace: Queues,
    pub(super) channels: Arc<Channels>,
    pub(super) starts: StartRateLimit,
    pub(super) lost_node_after: Option<Duration>,
    /// By owned shard.
    pub(super) workers: Mutex<BTreeMap<u32, ShardWorkers>>,
}

/// Why the manager did not shut down gracefully.
pub(super) enum ManagerError {
    /// Another process may own the clusters in a moment.
    LeaseLost,
    /// The actors did not stop in time, and may have calls in flight.
    Stuck,
    /// The root actor did not start, which is a bug.
    Launch(LaunchError),
    /// The root actor exited by itself, which is a bug.
    RootExited,
}

/// The work queue of a shard's actors, and the shard's controllers. Dropping it stops the controllers.
pub(super) struct ShardWorkers {
    actors: WorkSender,
    controllers: Vec<EventHandler>,
    labeller: Option<ShardLabeller>,
}

impl Manager {
    /// Runs every shard that this process acquires, until `shutdown` completes and all shards have stopped.
    pub(super) async fn run_until(
        &self,
        shutdown: impl Future<Output = ()> + Clone,
    ) -> Result<(), ManagerError> {
        let secrets = Secrets::new(
            self.api.clone(),
            self.calls.clone(),
            &self.namespaces,
            self.caches.process().clone(),
        );
        let shards = (0..self.shards.count()).map(|index| self.run_shard(index, &secrets, shutdown.clone()));
        tokio::select! {
            result = all_or_first_error(shards) => result,
            never = self.dispatch_watch_events() => match never {},
        }
    }

    async fn run_shard(
        &self,
        index: u32,
        secrets: &Secrets,
        shutdown: impl Future<Output = ()> + Clone,
    ) -> Result<(), ManagerError> {
        loop {
            self.metrics.set_shard_owned(index, false);
            let granted = async {
                loop {
                    let shard = self.shards.take(index, &self.lease_ownership).await;
                    let cache = self.caches.for_shard(index);
                    // Until the cache shows all writes of the previous owner, a cache miss proves nothing.
                    tokio::select! {
                        () = cache.stores().ready() => break (shard, cache),
                        () = shard.revoked() => {
                            shard.release();
                            cache.release();
                        }
                    }
                }
            };
            let (shard, cache) = tokio::select! {
                biased;
                () = shutdown.clone() => return Ok(()),
                () = self.lease_ownership.lost() => return Err(ManagerError::LeaseLost),
                granted = granted => granted,
            };
            tracing::info!(shard = index, "the cache has synced. The operator starts its work");
            let secrets = secrets.for_shard();
            let mut running = self
                .start(index, shard.ownership(), cache.stores(), secrets.clone())
                .await
                .map_err(ManagerError::Launch)?;
            self.metrics.set_shard_owned(index, true);
            tokio::select! {
                () = self.lease_ownership.lost() => {
                    running.kill();
                    return Err(ManagerError::LeaseLost);
                }
                () = running.exited() => return Err(ManagerError::RootExited),
                () = shutdown.clone() => {}
                () = shard.revoked() => tracing::info!(shard = index, "handing this shard to another replica"),
            }
            if !running.stop(ACTORS_STOP).await {
                return Err(ManagerError::Stuck);
            }
            self.workers().remove(&index);
            secrets.forget_all();
            tracing::info!(shard = index, "the actors and controllers of this shard have stopped");
            shard.release();
            cache.release();
        }
    }

    async fn start(
        &self,
        shard: u32,
        ownership: &Ownership,
        stores: &Stores,
        secrets: Secrets,
    ) -> Result<Running, LaunchError> {
        let Self { api, calls, events, settings, clock, metrics, .. } = self;
        let writer = Writer::new(api.clone(), ownership.clone(), calls.clone()).with_cache(stores.clone());
        let reader = Reader::new(api.clone(), calls.clone());
        let controller_context = ControllerContext {
            stores: stores.clone(),
            reader: reader.clone(),
            writer: writer.clone(),
            events: events.clone(),
            image: settings.operator_image.clone(),
            clock: clock.wall(),
        };
        let kubernetes =
            Kubernetes::new(stores.clone(), secrets, reader, writer, events.clone(), settings.clone());
        let ownership = ownership.clone();
        let etcd = ProcessEtcd {
            channels: self.channels.clone(),
            kubernetes: kubernetes.clone(),
            clock: clock.clone(),
            metrics: metrics.clone(),
            sessions: Mutex::default(),
        };
        let context = Arc::new(Context {
            etcd: Arc::new(etcd),
            reads: Arc::new(kubernetes.clone()),
            writes: Arc::new(kubernetes),
            clock: clock.clone(),
            metrics: metrics.clone(),
            owns_for: Arc::new(move |needed| ownership.valid_for(needed)),
            replacements: self.replacements.clone(),
            creations: self.creations.clone(),
            creations_in_namespace: self.creations_in_namespace.clone(),
            rollouts: self.rollouts.clone(),
            rollouts_in_namespace: self.rollouts_in_namespace.clone(),
            starts: self.starts.clone(),
            lost_node_after: self.lost_node_after,
            names: Arc::new(|cluster| format!("{cluster}-{}", names::suffix(rand::random())).into()),
        });
        let scope = Scope {
            stores: stores.clone(),
            selector: self.selector.clone(),
            shards: self.shards.clone(),
            shard,
        };
        let ours = scope.clone();
        let running =
            Running::launch(context, Arc::new(move |key| ours.has_cluster(&key.namespace, &key.name)))
                .await?;
        metrics.register_schedules(shard, Arc::new(scope.clone()), clock.clone());
        let mut workers = ShardWorkers {
            labeller: ShardLabeller::start(scope.clone(), controller_context.writer.clone()),
            actors: running.sender(),
            controllers: controllers::all(controller_context, settings.clone(), &scope),
        };
        // Lock first, so that every change after this replay arrives as a watch event.
        let mut all = self.workers();
        self.dispatch(shard, &mut workers, &stores.resync_events());
        all.insert(shard, workers);
        Ok(running)
    }

    async fn dispatch_watch_events(&self) -> Infallible {
        loop {
            let events = self.caches.process().queue().next().await;
            for (shard, workers) in self.workers().iter_mut() {
                self.dispatch(*shard, workers, &events);
            }
            // A queue that is never empty must not keep the shards from stopping.
            tokio::task::yield_now().await;
        }
    }

    fn dispatch<'a>(
        &self,
        shard: u32,
        workers: &mut ShardWorkers,
        events: impl IntoIterator<Item = &'a WatchEvent>,
    ) {
        let mut clusters = Vec::new();
        for event in events {
            workers.controllers.iter_mut().for_each(|on_event| on_event(event));
            workers.labeller.iter().for_each(|labeller| labeller.on_event(event));
            let own = event.cluster.as_ref().filter(|name| self.shards.of(&event.namespace, name) == shard);
            clusters.extend(own.map(|name| (event.namespace.clone(), name.clone())));
        }
        if !clusters.is_empty() {
            workers.actors.enqueue(clusters);
        }
    }

    // A panic under this lock exits the process.
    fn workers(&self) -> MutexGuard<'_, BTreeMap<u32, ShardWorkers>> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Not `try_join_all`: with more than 30 futures it holds an error back until all earlier futures have finished.
async fn all_or_first_error<F: Future<Output = Result<(), ManagerError>>>(
    shards: impl Iterator<Item = F>,
) -> Result<(), ManagerError> {
    shards.collect::<FuturesUnordered<F>>().try_collect::<()>().await
}

#[cfg(test)]
mod tests {
    use etcd_operator_kubernetes::leader::settings::LEASE_CALL;

    use super::*;

    #[test]
    fn the_pods_grace_period_is_longer_than_stopping_the_actors_and_releasing_the_lease() {
        let manifest = include_str!("../../deploy/kustomize/base/operator.yaml");
        let seconds =
            manifest.lines().find_map(|line| line.trim().strip_prefix("terminationGracePeriodSeconds: "));
        assert!(ACTORS_STOP + LEASE_CALL < Duration::from_secs(seconds.unwrap().parse().unwrap()));
    }

    #[tokio::test]
    async fn the_last_of_32_shards_stops_the_manager_while_the_others_still_run() {
        let shards = (0..32).map(|index| async move {
            if index < 31 {
                std::future::pending::<()>().await;
            }
            Err(ManagerError::Stuck)
        });
        let result = tokio::time::timeout(ACTORS_STOP, all_or_first_error(shards)).await;
        assert!(matches!(result, Ok(Err(ManagerError::Stuck))));
    }
}
