//! Ends the watches of a user that has lost the permission to read.
//!
//! etcd authorizes a watch only at its start, and has no call that cancels another client's watch. So each member restarts once.
//! The intent survives a crash at any point:
//!
//! 1. The role [`PENDING`] is created in etcd before any permission to read is taken away.
//! 2. When etcd has all changes, the status records the Pods that exist. Each of those Pods is restarted.
//! 3. The role is deleted.

use std::collections::BTreeSet;

use crate::{
    condition::ReasonMessage, evidence::revoked, ids::Uid, reason::Reason, situation::ClusterSituation,
    view::Presence,
};

/// The empty role that says that a restart is due, and that the status may not know of it yet.
pub const PENDING: &str = "etcd-operator:restart-pending";

/// The members' Pods. None while the cache does not know one of them.
pub(super) fn pods(s: &ClusterSituation) -> Option<BTreeSet<Uid>> {
    let is_known = s.members.iter().all(|m| m.pod != Presence::Unknown);
    is_known.then(|| s.members.iter().filter_map(|m| Some(m.pod.present()?.uid.clone())).collect())
}

/// Those of these Pods that may still exist.
pub(super) fn remaining(s: &ClusterSituation, all: &BTreeSet<Uid>) -> BTreeSet<Uid> {
    if all.is_empty() {
        return BTreeSet::new();
    }
    pods(s).map_or_else(|| all.clone(), |present| &present & all)
}

/// The message while a member may serve a watch that is no longer permitted.
pub(super) fn pending(s: &ClusterSituation, pods: &BTreeSet<Uid>) -> Option<ReasonMessage> {
    let members = s.members.iter().filter(|m| m.pod.present().is_some_and(|pod| pods.contains(&pod.uid)));
    let names: Vec<&str> = members.map(|m| m.member.name.as_str()).collect();
    let message = || {
        format!(
            "a permission to read was taken away, and these members keep its open watches: {}. {}",
            names.join(" "),
            revoked::next_step(s)
        )
    };
    (!names.is_empty()).then(|| (Reason::PermissionRevoked, message()))
}
