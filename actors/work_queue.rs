//! The work queue from the cache to the actors. However many objects change, it holds one entry for each cluster, and at
//! most one wake is pending.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use crate::{messages::OperatorMsg, wake::Waker};

/// Namespace and name of a cluster.
pub(crate) type ClusterName = (String, String);

/// Clusters that need a reconcile. Watch events add them, and the root actor drains them.
#[derive(Debug, Clone, Default)]
pub struct WorkQueue {
    pending: Arc<Mutex<BTreeSet<ClusterName>>>,
}

impl WorkQueue {
    /// Queues the cluster and wakes the root actor.
    pub fn push(&self, namespace: &str, cluster: &str, operator: &Waker<OperatorMsg>) {
        self.extend([(namespace.to_owned(), cluster.to_owned())], operator);
    }

    /// Queues the clusters at once, so that the root actor can choose their order.
    pub(crate) fn extend(
        &self,
        clusters: impl IntoIterator<Item = ClusterName>,
        operator: &Waker<OperatorMsg>,
    ) {
        self.lock().extend(clusters);
        operator.wake();
    }

    pub fn drain(&self) -> BTreeSet<ClusterName> {
        std::mem::take(&mut *self.lock())
    }

    // The set stays valid after a panic under the lock.
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeSet<ClusterName>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
