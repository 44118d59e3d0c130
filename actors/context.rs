//! Owns what all actors of a process share: the ports, the clock, the counters. Does no I/O itself.

use std::{fmt, sync::Arc, time::Duration};

use etcd_operator_core::ids::MemberName;
use etcd_operator_etcd::{EtcdUpkeep, EtcdUsers, MemberReader, MembershipWriter, RootAccess};
use etcd_operator_kubernetes::ports::{ClusterKey, KubeReads, KubeWrites};

use crate::{
    clock::Clock,
    limits::{Replacements, Starts},
    metrics::Metrics,
};

/// Makes the two ports to a cluster's etcd, each with the certificates of that cluster. A writer goes into one guard's life.
pub trait EtcdPorts: Send + Sync {
    /// Both ports to this cluster, for a guard.
    fn ports(&self, cluster: &ClusterKey) -> (MemberReader, MembershipWriter);
    /// Reading alone.
    fn reader(&self, cluster: &ClusterKey) -> MemberReader;
    /// Looking after the databases, for a guard and its supervisor.
    fn upkeep(&self, cluster: &ClusterKey) -> Arc<dyn EtcdUpkeep>;
    /// The operator's login to this cluster, which both use.
    fn root(&self, cluster: &ClusterKey) -> Arc<dyn RootAccess>;
    /// Its other users and their roles, for a supervisor.
    fn users(&self, cluster: &ClusterKey) -> Arc<dyn EtcdUsers>;
}

/// See the module.
pub struct Context {
    /// What is seen of Kubernetes.
    pub reads: Arc<dyn KubeReads>,
    /// The effects on it.
    pub writes: Arc<dyn KubeWrites>,
    /// etcd.
    pub etcd: Arc<dyn EtcdPorts>,
    /// The time.
    pub clock: Clock,
    /// Counters.
    pub metrics: Metrics,
    /// Whether this process owns the cluster's shard for longer than this. Asked right before each
    /// membership call; writes to the API server ask at their own gate.
    pub owns_for: Arc<dyn Fn(Duration) -> bool + Send + Sync>,
    /// How many clusters may be replacing a lost member at once.
    pub replacements: Replacements,
    /// How fast the work on clusters begins.
    pub starts: Starts,
    /// How long a member may be held by a node that is gone before it is replaced. None for ever.
    pub lost_node_after: Option<Duration>,
    /// Makes a name for a member to be created, never the same twice.
    pub names: Arc<dyn Fn(&str) -> MemberName + Send + Sync>,
}

impl Context {
    /// A name for a new member of this cluster.
    pub fn fresh_name(&self, key: &ClusterKey) -> MemberName {
        (self.names)(&key.name)
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Context")
    }
}
