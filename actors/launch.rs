//! Starts and stops the actors of a shard.

use std::{sync::Arc, time::Duration};

use etcd_operator_kubernetes::ports::ClusterKey;
use ractor::{Actor, ActorRef};
use tokio::task::JoinHandle;

use crate::{
    context::Context,
    messages::OperatorMsg,
    operator::{Operator, OperatorArgs},
    wake::{Waker, WakerSlot},
    work_queue::WorkQueue,
};

/// The root actor did not start, which is a bug.
#[derive(Debug, thiserror::Error)]
#[error("the root actor did not start: {0}")]
pub struct LaunchError(String);

/// The running actors of a shard. Dropping it does not stop them.
#[derive(Debug)]
pub struct Running {
    root: ActorRef<OperatorMsg>,
    handle: JoinHandle<()>,
    sender: WorkSender,
}

/// The sending side of the work queue.
#[derive(Debug, Clone)]
pub struct WorkSender {
    waker: Waker<OperatorMsg>,
    queue: WorkQueue,
}

impl WorkSender {
    /// Queues a reconcile of each cluster, by namespace and name, because one of its objects has changed.
    pub fn enqueue(&self, clusters: impl IntoIterator<Item = (String, String)>) {
        self.queue.push(clusters, &self.waker);
    }
}

impl Running {
    /// Starts the root actor for the clusters that `owns` accepts.
    ///
    /// # Errors
    /// The root actor did not start, which is a bug.
    pub async fn launch(
        context: Arc<Context>,
        owns: Arc<dyn Fn(&ClusterKey) -> bool + Send + Sync>,
    ) -> Result<Self, LaunchError> {
        let (slot, queue) = (WakerSlot::default(), WorkQueue::default());
        let args = OperatorArgs { context, queue: queue.clone(), slot: slot.clone(), owns };
        let (root, handle) =
            Operator::spawn(None, Operator, args).await.map_err(|e| LaunchError(e.to_string()))?;
        let waker = slot.get().ok_or_else(|| LaunchError("it did not register its waker".into()))?;
        Ok(Self { root, handle, sender: WorkSender { waker, queue } })
    }

    pub fn sender(&self) -> WorkSender {
        self.sender.clone()
    }

    /// Returns when the root actor exits by itself, which is a bug.
    pub async fn exited(&mut self) {
        let _ = (&mut self.handle).await;
    }

    /// Stops all actors gracefully: each guard finishes its reconcile. Returns whether all stopped within `limit`.
    pub async fn stop(self, limit: Duration) -> bool {
        self.root.stop(Some("the process was asked to stop".into()));
        tokio::time::timeout(limit, self.handle).await.is_ok()
    }

    /// Kills all actors at once, even in the middle of a call.
    pub fn kill(&self) {
        self.root.kill();
    }
}
