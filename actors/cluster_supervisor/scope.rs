//! What every part of a supervisor works with.

use std::{future::Future, sync::Arc};

use etcd_operator_core::{
    api::{ActionResult, Call},
    ids::MemberName,
    kinds::defrag::DefragQueue,
    memory::ClusterMemory,
    observed::ObservedCluster,
    reason::Reason,
    situation::ClusterSituation,
    time::Time,
};
use etcd_operator_etcd::{MemberReader, RootAccess};
use etcd_operator_kubernetes::ports::{ActionFuture, ClusterKey};

use crate::{
    context::Context,
    messages::SupervisorMsg,
    tasks::{Tasks, bounded},
    wake::Waker,
};

/// The cluster's identity, ports and memory, and the supervisor's tasks. Dropping it aborts the calls in flight.
pub(super) struct Scope {
    pub key: ClusterKey,
    pub context: Arc<Context>,
    pub memory: ClusterMemory,
    pub root: Arc<dyn RootAccess>,
    pub reader: MemberReader,
    pub me: Waker<SupervisorMsg>,
    pub tasks: Tasks,
}

/// What one reconcile has read.
pub(super) struct View {
    pub cached: Arc<ObservedCluster>,
    pub defrags: DefragQueue,
    /// None if the cache has no EtcdCluster.
    pub situation: Option<Arc<ClusterSituation>>,
}

impl Scope {
    pub(super) fn now(&self) -> Time {
        self.context.clock.now()
    }

    /// Runs `task` in the background, and sends its result to the supervisor.
    pub(super) fn spawn<T: Send + 'static>(
        &mut self,
        task: impl Future<Output = T> + Send + 'static,
        done: impl FnOnce(T) -> SupervisorMsg + Send + 'static,
    ) {
        self.tasks.run(self.me.actor(), task, done, SupervisorMsg::Panicked);
    }

    /// The same for a write, with a timeout.
    pub(super) fn write(&mut self, effect: ActionFuture, done: fn(ActionResult) -> SupervisorMsg) {
        self.spawn(bounded(Call::Write, effect), done);
    }

    /// Publishes an Event on the EtcdCluster.
    pub(super) fn publish(&self, reason: Reason, about: Option<&MemberName>, message: String) {
        self.context.writes.publish_event(&self.key, reason, about, message);
    }
}
