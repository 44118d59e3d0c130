//! What all actors of a shard share: the ports, the clock, the metrics and the rate limits.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{ids::MemberName, time::timeouts};
use etcd_operator_etcd::{EtcdMaintenance, EtcdUsers, MemberReader, MembershipWriter, RootAccess};
use etcd_operator_kubernetes::ports::{ClusterKey, KubeReads, KubeWrites};

use crate::{clock::Clock, metrics::Metrics, queues::Queues, start_limit::StartRateLimit};

/// Creates the ports to a cluster's etcd, with that cluster's certificates.
pub trait EtcdPorts: Send + Sync {
    /// The reader and the membership writer, for one guard.
    fn ports(&self, cluster: &ClusterKey) -> (MemberReader, MembershipWriter);
    /// The reader alone.
    fn reader(&self, cluster: &ClusterKey) -> MemberReader;
    /// etcd's maintenance API, for the guard and the supervisor.
    fn maintenance(&self, cluster: &ClusterKey) -> Arc<dyn EtcdMaintenance>;
    /// The operator's login as root, which all ports use.
    fn root(&self, cluster: &ClusterKey) -> Arc<dyn RootAccess>;
    /// The other users and their roles, for the supervisor.
    fn users(&self, cluster: &ClusterKey) -> Arc<dyn EtcdUsers>;
}

/// The dependencies of the actors.
pub struct Context {
    /// Reads from Kubernetes.
    pub reads: Arc<dyn KubeReads>,
    /// Writes to Kubernetes.
    pub writes: Arc<dyn KubeWrites>,
    pub etcd: Arc<dyn EtcdPorts>,
    pub clock: Clock,
    pub metrics: Metrics,
    /// Whether this process owns the shard for longer than the given time. Checked right before a change of members, users or
    /// passwords. The Kubernetes writer has its own check.
    pub owns_for: Arc<dyn Fn(Duration) -> bool + Send + Sync>,
    /// One queue for the process, so that the loss of many nodes does not cause a storm of snapshot transfers.
    pub replacements: Queues,
    /// One queue for the process.
    pub creations: Queues,
    /// One queue for each namespace. A new cluster passes it before it joins [`Self::creations`].
    pub creations_in_namespace: Queues,
    /// One queue for the process.
    pub rollouts: Queues,
    /// One queue for each namespace. A rollout passes it before it joins [`Self::rollouts`].
    pub rollouts_in_namespace: Queues,
    pub starts: StartRateLimit,
    /// `--replace-lost-node-after`. None if it is not set, and zero means never.
    pub lost_node_after: Option<Duration>,
    /// Generates a unique member name from the cluster's name.
    pub names: Arc<dyn Fn(&str) -> MemberName + Send + Sync>,
}

impl Context {
    /// Whether the Lease outlasts one more write to etcd. A write that outlives it could overlap one of the next owner.
    pub(crate) fn may_change_etcd(&self) -> bool {
        (self.owns_for)(timeouts::MEMBERSHIP_CALL + Duration::from_millis(500))
    }
}
