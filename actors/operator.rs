//! The root actor, one for each shard that this process owns. It keeps a supervisor running for every owner UID, and writes
//! no objects itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use etcd_operator_core::{backoff::Backoff, ids::Uid};
use etcd_operator_kubernetes::ports::ClusterKey;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::time::Instant;

use crate::{
    children::Exit,
    cluster_supervisor::{ClusterSupervisor, SupervisorArgs},
    context::Context,
    messages::{OperatorMsg, SupervisorMsg},
    wake::{Waker, WakerSlot},
    work_queue::{Batch, ClusterName, WorkQueue},
};

/// The root actor.
pub struct Operator;

/// Arguments of the root actor.
pub struct OperatorArgs {
    pub context: Arc<Context>,
    pub queue: WorkQueue,
    /// Receives the root actor's waker.
    pub slot: WakerSlot<OperatorMsg>,
    /// Whether this shard manages a cluster. Checked again at each watch event of the cluster.
    pub owns: Arc<dyn Fn(&ClusterKey) -> bool + Send + Sync>,
}

/// State of the root actor.
pub struct OperatorState {
    context: Arc<Context>,
    queue: WorkQueue,
    owns: Arc<dyn Fn(&ClusterKey) -> bool + Send + Sync>,
    me: Waker<OperatorMsg>,
    supervisors: BTreeMap<Uid, Slot>,
    by_name: BTreeSet<(ClusterName, Uid)>,
    by_actor: BTreeMap<ActorId, Uid>,
}

struct Slot {
    key: ClusterKey,
    child: Option<Waker<SupervisorMsg>>,
    backoff: Backoff,
    /// Whether a `Respawn` is pending, because of the restart backoff or the start rate limit.
    start_delayed: bool,
    /// The fault that crashed the previous supervisor.
    fault: Option<String>,
}

impl Actor for Operator {
    type Msg = OperatorMsg;
    type State = OperatorState;
    type Arguments = OperatorArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<OperatorMsg>,
        args: OperatorArgs,
    ) -> Result<OperatorState, ActorProcessingErr> {
        let me = Waker::new(myself, || OperatorMsg::Wake);
        args.slot.set(me.clone());
        me.wake();
        Ok(OperatorState {
            context: args.context,
            queue: args.queue,
            owns: args.owns,
            me,
            supervisors: BTreeMap::new(),
            by_name: BTreeSet::new(),
            by_actor: BTreeMap::new(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<OperatorMsg>,
        message: OperatorMsg,
        state: &mut OperatorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            OperatorMsg::Wake => {
                state.context.metrics.observe_queue_time("operator", state.me.acknowledge());
                let Batch { mut changed, due, has_more } = state.queue.next_batch();
                // Starting a large fleet takes a minute, and clusters that need the operator must not wait for that.
                changed.sort_by_cached_key(|cluster| (state.can_wait(cluster), cluster.clone()));
                for cluster in changed {
                    state.start_supervisors(&myself, cluster).await?;
                }
                for (cluster, since) in due {
                    state.wake_supervisors(cluster, since);
                }
                if has_more {
                    tokio::task::yield_now().await;
                    state.me.wake();
                }
            }
            OperatorMsg::Respawn(uid) => match state.supervisors.get_mut(&uid) {
                Some(slot) if (state.owns)(&slot.key) => {
                    slot.start_delayed = false;
                    state.start(&myself, &uid).await?;
                }
                _ => state.stop_supervisor(&uid),
            },
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<OperatorMsg>,
        event: SupervisionEvent,
        state: &mut OperatorState,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(Exit { id, fault }) = Exit::of(event) {
            state.on_exit(&myself, id, fault);
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        myself: ActorRef<OperatorMsg>,
        state: &mut OperatorState,
    ) -> Result<(), ActorProcessingErr> {
        // The manager releases the Lease once this actor has exited, and limits the wait to `ACTORS_STOP`. ractor's
        // `stop_children_and_wait` would not wait for a supervisor that is already stopping.
        let supervisors = myself.get_children();
        myself.stop_children(Some("the operator ends".into()));
        for supervisor in supervisors {
            supervisor.wait(None).await?;
        }
        state.supervisors.values().for_each(|slot| state.context.metrics.cluster_removed(&slot.key));
        Ok(())
    }
}

impl OperatorState {
    fn can_wait(&self, (namespace, name): &ClusterName) -> bool {
        let reads = &self.context.reads;
        let can_wait = |key: &ClusterKey| self.supervisors.contains_key(&key.uid) || reads.looks_settled(key);
        reads.owners(namespace, name).iter().all(can_wait)
    }

    /// Makes sure that each owner UID with this name has a supervisor, if this shard owns it.
    async fn start_supervisors(
        &mut self,
        myself: &ActorRef<OperatorMsg>,
        (namespace, name): ClusterName,
    ) -> Result<(), ActorProcessingErr> {
        for key in self.context.reads.owners(&namespace, &name) {
            if !(self.owns)(&key) {
                self.stop_supervisor(&key.uid);
                continue;
            }
            let uid = key.uid.clone();
            if !self.supervisors.contains_key(&uid) {
                self.context.metrics.cluster_added();
                let delay = self.context.starts.reserve();
                if !delay.is_zero() {
                    self.context.metrics.start_delayed();
                    let uid = uid.clone();
                    myself.send_after(delay, move || OperatorMsg::Respawn(uid));
                }
                self.by_name.insert(((namespace.clone(), name.clone()), uid.clone()));
                self.supervisors.insert(
                    uid.clone(),
                    Slot {
                        key,
                        child: None,
                        backoff: Backoff::for_actors(),
                        start_delayed: !delay.is_zero(),
                        fault: None,
                    },
                );
            }
            self.start(myself, &uid).await?;
        }
        Ok(())
    }

    /// Includes those whose objects have left the cache, so that they notice the deletion.
    fn wake_supervisors(&self, cluster: ClusterName, since: Instant) {
        let first = (cluster, Uid::from(""));
        let named = self.by_name.range(&first..).take_while(|(name, _)| *name == first.0);
        named
            .filter_map(|(_, uid)| self.supervisors.get(uid)?.child.as_ref())
            .for_each(|it| it.wake_for(since));
    }

    /// Starts the supervisor, unless it is running or its start is delayed.
    async fn start(&mut self, myself: &ActorRef<OperatorMsg>, uid: &Uid) -> Result<(), ActorProcessingErr> {
        let Some(slot) = self.supervisors.get_mut(uid) else { return Ok(()) };
        if slot.child.is_some() || slot.start_delayed {
            return Ok(());
        }
        let waker = WakerSlot::default();
        let args = SupervisorArgs {
            key: slot.key.clone(),
            context: self.context.clone(),
            slot: waker.clone(),
            fault: slot.fault.take(),
        };
        let (actor, _) =
            ClusterSupervisor::spawn_linked(None, ClusterSupervisor, args, myself.get_cell()).await?;
        slot.child = waker.get();
        self.by_actor.insert(actor.get_id(), uid.clone());
        Ok(())
    }

    /// Stops the supervisor gracefully. Its slot stays until it has exited, so that no second supervisor starts meanwhile.
    fn stop_supervisor(&mut self, uid: &Uid) {
        match self.supervisors.get(uid).and_then(|slot| slot.child.as_ref()) {
            Some(child) => child.actor().stop(Some("the cluster is no longer selected".into())),
            None => self.forget(uid),
        }
    }

    fn forget(&mut self, uid: &Uid) {
        let Some(Slot { key, .. }) = self.supervisors.remove(uid) else { return };
        self.context.metrics.cluster_removed(&key);
        self.by_name.remove(&((key.namespace, key.name), key.uid));
    }

    fn on_exit(&mut self, myself: &ActorRef<OperatorMsg>, id: ActorId, fault: Option<String>) {
        let now = self.context.clock.now();
        let Some(uid) = self.by_actor.remove(&id) else { return };
        let Some(slot) = self.supervisors.get_mut(&uid) else { return };
        slot.child = None;
        let name = (slot.key.namespace.clone(), slot.key.name.clone());
        match fault {
            Some(fault) => {
                let delay = slot.backoff.failed(now);
                slot.start_delayed = true;
                tracing::error!(namespace = name.0, cluster = name.1, fault, pause = ?delay, "a supervisor failed");
                slot.fault = Some(fault);
                self.context.metrics.restarted("supervisor");
                myself.send_after(delay, move || OperatorMsg::Respawn(uid));
            }
            None => {
                self.forget(&uid);
                // The supervisor may have exited just before a member appeared in the cache again.
                self.queue.push([name], &self.me);
            }
        }
    }
}
