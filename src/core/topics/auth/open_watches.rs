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
    accounts::{Access, EtcdAccounts, Keys, Permissions, UsersView},
    condition::ReasonMessage,
    evidence::revoked,
    ids::Uid,
    reason::Reason,
    situation::ClusterSituation,
    topics::auth::grants::UserChange,
    view::Presence,
};

/// The empty role that says that a restart is due, and that the status may not know of it yet.
pub const PENDING: &str = "etcd-operator:restart-pending";

/// Whether these changes leave a user without a key that it may read now.
pub(super) fn takes_reads(spec: &UsersView, found: &EtcdAccounts, changes: &[UserChange]) -> bool {
    let is_deleted = |role: &String| changes.contains(&UserChange::DeleteRole(role.clone()));
    // Whether the roles that a user keeps cover a role that it has. Only the permissions of the spec's roles are known.
    let is_covered = |role: &String, kept: &BTreeSet<&String>| match spec.roles.contains_key(role) {
        true => {
            let after: Vec<&Keys> =
                kept.iter().filter_map(|role| spec.roles.get(*role)).flat_map(readable).collect();
            found.roles.get(role).into_iter().flat_map(readable).all(|keys| keys.is_within(&after))
        }
        false => kept.contains(role) && !is_deleted(role),
    };
    found.users.iter().filter(|(name, _)| *name != "root").any(|(name, user)| {
        if !spec.users.contains_key(name) {
            // The roles of an unlisted user are not read, so it may have any one of them.
            let mut roles = found.roles.keys().filter(|role| !super::grants::is_reserved(role));
            return changes.contains(&UserChange::DeleteUser(name.clone()))
                || roles.any(|role| !is_covered(role, &[role].into()));
        }
        let mut kept: BTreeSet<&String> = user.roles.iter().collect();
        for change in changes {
            match change {
                UserChange::DeleteUser(user) if user == name => kept.clear(),
                UserChange::Grant(user, role) if user == name => kept.extend([role]),
                UserChange::Revoke(user, role) if user == name => kept.retain(|other| *other != role),
                _ => {}
            }
        }
        user.roles.iter().any(|role| !is_covered(role, &kept))
    })
}

fn readable(permissions: &Permissions) -> impl Iterator<Item = &Keys> {
    permissions.iter().filter(|(_, access)| *access != Access::Write).map(|(keys, _)| keys)
}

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
