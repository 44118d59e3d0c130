//! The traits through which the actors use Kubernetes: [`KubeReads`] and [`KubeWrites`]. Both use core's values, so an actor
//! can be tested against a small fake.

use std::sync::Arc;

use etcd_operator_core::{
    action::{Basis, ClusterAction, MemberAction},
    api::ActionResult,
    ids::{MemberName, Uid},
    kinds::defrag::{DefragQueue, Progress},
    login::{Password, StoredPasswords},
    nodes::NodesView,
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    reconcile::Recorded,
    situation::MemberFacts,
    spec::Target,
    status::Report,
    time::Time,
    view::{ClusterView, Presence},
    window::MaintenanceWindow,
};
use futures::future::BoxFuture;

use crate::client::error::ApiFailure;
pub use crate::client::keys::{ClusterKey, MemberKey};

/// Reads from the cache or the API server.
pub trait KubeReads: Send + Sync {
    /// The clusters with this name that need a supervisor: the EtcdCluster's own UID, and the owner UIDs of EtcdMembers that
    /// outlived their cluster. EtcdMembers without an owner share a placeholder UID that no EtcdCluster has.
    fn owners(&self, namespace: &str, name: &str) -> Vec<ClusterKey>;

    /// Whether the cluster was Ready, and its spec, Pods and objects show no change since. It decides only the order in which
    /// clusters start.
    fn looks_settled(&self, key: &ClusterKey) -> bool;

    /// The UID and the endpoint of one member. It subscribes only to the Secrets that a connection to it needs, and is unknown
    /// until they are read.
    fn one_endpoint(&self, key: &ClusterKey) -> Presence<(Uid, Endpoint)>;

    /// Starts the background GETs and watches for what the cluster needs beyond the cache, such as its Secrets, and stops
    /// those that it no longer needs. Never blocks, and is cheap if nothing has changed.
    ///
    /// The supervisor calls it in each reconcile, before [`KubeReads::cluster`]. Without it those objects stay unknown.
    fn subscribe(&self, key: &ClusterKey);

    /// The cached state of one cluster: the same `Arc` until the state changes. Never blocks, starts no request, and may be
    /// stale.
    fn cluster(&self, key: &ClusterKey) -> Arc<ObservedCluster>;

    /// Whether the cached EtcdMember still has this resourceVersion.
    fn has_member_version(&self, key: &MemberKey, resource_version: &str) -> bool;

    /// Frees the state that [`KubeReads::cluster`] keeps. Its next call builds that again.
    fn release(&self, _key: &ClusterKey) {}

    /// The cluster's unfinished EtcdDefrags and its running snapshot, from the cache.
    fn defrag_queue(&self, key: &ClusterKey) -> DefragQueue;

    /// Asks the recorders of the cluster's continuous backups how far they have got. It takes two seconds at most.
    fn recorded(&self, _key: &ClusterKey) -> BoxFuture<'static, Recorded> {
        Box::pin(std::future::ready(Recorded::NotNeeded))
    }

    /// The nodes of the cluster's members, from the cache. `None` while Nodes are not synced or may not be read. After a call,
    /// a Node that changes the result wakes the cluster's supervisor.
    fn nodes(&self, _key: &ClusterKey, _observed: &ObservedCluster) -> Option<NodesView> {
        None
    }

    /// The state of the cluster's maintenance window. Nothing wakes the supervisor when it opens.
    fn maintenance_window(&self, _key: &ClusterKey, _now: Time) -> MaintenanceWindow {
        MaintenanceWindow::Open
    }

    /// Like [`KubeReads::cluster`], but reads what `basis` names from the API server. Subscribes to what the result needs.
    fn live(
        &self,
        key: &ClusterKey,
        basis: Basis,
    ) -> BoxFuture<'static, Result<Arc<ObservedCluster>, ApiFailure>>;
}

/// An action in flight.
pub type ActionFuture = BoxFuture<'static, ActionResult>;

/// Writes to Kubernetes. All of them go through [`crate::access::writer::Writer`].
pub trait KubeWrites: Send + Sync {
    /// Whether writes get the API server's longest timeout, or one that has got it may still land.
    fn has_slow_writes(&self) -> bool;

    /// Carries out a cluster action. `member_name` is the name for a member to be created. `target` is the recorded target
    /// that the action was decided on: `CreateMember` and `UpdateMember` apply no other one.
    fn act(
        &self,
        key: &ClusterKey,
        action: ClusterAction,
        member_name: MemberName,
        target: Option<Target>,
    ) -> ActionFuture;

    /// Writes root's passwords to the operator's own Secret. `accepted` is the password that etcd has accepted, which may no
    /// longer be in any Secret.
    fn keep_passwords(
        &self,
        key: &ClusterKey,
        keep: StoredPasswords,
        accepted: Option<Password>,
    ) -> ActionFuture;

    /// Writes the cluster's status. None if nothing would change. `seen` is what the report was computed from: another
    /// generation or another recorded state is a conflict.
    fn write_status(
        &self,
        key: &ClusterKey,
        seen: &ClusterView,
        report: &Report,
        now: Time,
    ) -> Option<ActionFuture>;

    /// Carries out a member action.
    fn act_member(&self, key: &MemberKey, action: MemberAction) -> ActionFuture;

    /// Writes the member's status. None if nothing would change. `trouble` is what keeps it from
    /// being ready, if that is worth a person's attention.
    fn write_member_status(
        &self,
        key: &MemberKey,
        facts: &MemberFacts,
        trouble: Option<(Reason, String)>,
        now: Time,
    ) -> Option<ActionFuture>;

    /// Writes the status of the EtcdDefrag with this UID. None if nothing would change.
    fn write_defrag_status(
        &self,
        key: &ClusterKey,
        defrag: &Uid,
        progress: &Progress,
        now: Time,
    ) -> Option<ActionFuture>;

    /// Makes the client Service select all voters but this one.
    fn exclude_from_service(&self, key: &ClusterKey, member: Option<MemberName>) -> ActionFuture;

    /// Deletes the Pod of this EtcdSnapshot. Its controller creates another.
    fn interrupt_snapshot(&self, key: &ClusterKey, snapshot: &str) -> ActionFuture;

    /// Publishes an Event on the EtcdCluster, with the member that it is about. Never blocks. The Event may be dropped.
    fn publish_event(&self, key: &ClusterKey, reason: Reason, about: Option<&MemberName>, message: String);
}
