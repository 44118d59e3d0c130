//! The changes that give etcd the users and roles of the spec, and their order.
//!
//! Each user and role of the spec has a mark in etcd: an empty role that is created before it and deleted after it. So the
//! operator can tell what was removed from the spec from what was added by hand, even after a crash or a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    accounts::{Access, EtcdAccounts, Keys, PasswordCheck, Permissions, UserView, UsersView},
    login::{PasswordId, SpecPassword},
    topics::auth::open_watches::PENDING,
};

/// The prefix of every mark's name.
const MARK: &str = "etcd-operator:";
const USER: &str = "user";
const ROLE: &str = "role";

/// One call to etcd. The first name is that of the user or role that changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UserChange {
    /// Creates an empty role.
    AddRole(String),
    /// Sets a role's access to these keys.
    Permit(String, Keys, Access),
    /// Removes every permission of a role for exactly these keys.
    Forbid(String, Keys),
    /// Deletes a role, and takes it from all users.
    DeleteRole(String),
    /// Creates a user, with a password or without one.
    AddUser(String, Option<PasswordId>),
    /// Sets a user's password, which invalidates its tokens.
    SetPassword(String, PasswordId),
    /// Gives a user a role.
    Grant(String, String),
    /// Takes a role from a user.
    Revoke(String, String),
    /// Deletes a user, which invalidates its tokens.
    DeleteUser(String),
}

impl fmt::Display for UserChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddRole(role) => write!(f, "create role {role}"),
            Self::Permit(role, ..) => write!(f, "set a permission of role {role}"),
            Self::Forbid(role, _) => write!(f, "remove a permission of role {role}"),
            Self::DeleteRole(role) => write!(f, "delete role {role}"),
            Self::AddUser(user, _) => write!(f, "create user {user}"),
            Self::SetPassword(user, _) => write!(f, "set the password of user {user}"),
            Self::Grant(user, role) => write!(f, "give role {role} to user {user}"),
            Self::Revoke(user, role) => write!(f, "take role {role} from user {user}"),
            Self::DeleteUser(user) => write!(f, "delete user {user}"),
        }
    }
}

/// Whether the spec may not manage the user or role with this name.
fn is_reserved(name: &str) -> bool {
    name == "root" || name.starts_with(MARK)
}

fn mark(kind: &str, name: &str) -> String {
    format!("{MARK}{kind}:{name}")
}

/// Kind and name of everything that has a mark.
fn marked(found: &EtcdAccounts) -> impl Iterator<Item = (&str, &str)> {
    found.roles.keys().filter_map(|role| role.strip_prefix(MARK)?.split_once(':'))
}

/// The users in etcd that came from a spec.
pub(crate) fn managed_users(found: &EtcdAccounts) -> Vec<String> {
    found.users.keys().filter(|name| found.roles.contains_key(&mark(USER, name))).cloned().collect()
}

/// The changes in their order. Removed users go first, or they would gain what their roles gain. Then access is granted
/// before any is revoked, so a client keeps what both the old and the new spec allow.
pub fn plan(spec: &UsersView, found: &EtcdAccounts) -> Vec<UserChange> {
    let mut plan = Plan { spec, found, give: Vec::new(), take: Vec::new() };
    let removed = found.users.keys().filter(|name| plan.is_removed(USER, name));
    let removed: Vec<_> = removed.cloned().map(UserChange::DeleteUser).collect();
    plan.delete_roles();
    for (name, permissions) in spec.roles.iter().filter(|(name, _)| !is_reserved(name)) {
        plan.role(name, permissions);
    }
    for (name, user) in spec.users.iter().filter(|(name, _)| !is_reserved(name)) {
        plan.user(name, user);
    }
    let mut changes: Vec<_> = removed.into_iter().chain(plan.give).chain(plan.take).collect();
    if !changes.is_empty() && !found.roles.contains_key(PENDING) && takes_reads(spec, found, &changes) {
        changes.insert(0, UserChange::AddRole(PENDING.to_owned()));
    }
    changes
}

/// Whether these changes leave a user without a key that it may read now.
fn takes_reads(spec: &UsersView, found: &EtcdAccounts, changes: &[UserChange]) -> bool {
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
            let mut roles = found.roles.keys().filter(|role| !is_reserved(role));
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

struct Plan<'a> {
    spec: &'a UsersView,
    found: &'a EtcdAccounts,
    give: Vec<UserChange>,
    take: Vec<UserChange>,
}

impl Plan<'_> {
    fn is_marked(&self, kind: &str, name: &str) -> bool {
        self.found.roles.contains_key(&mark(kind, name))
    }

    fn set_mark(&mut self, kind: &str, name: &str) {
        if !self.is_marked(kind, name) {
            self.give.push(UserChange::AddRole(mark(kind, name)));
        }
    }

    /// Whether this user or role is to be deleted.
    fn is_removed(&self, kind: &str, name: &str) -> bool {
        let stays = match kind {
            USER => self.spec.users.contains_key(name),
            ROLE => self.spec.roles.contains_key(name),
            _ => true,
        };
        !stays && !is_reserved(name) && (self.spec.prune || self.is_marked(kind, name))
    }

    fn delete_roles(&mut self) {
        let roles = self.found.roles.keys().filter(|name| self.is_removed(ROLE, name)).cloned();
        let marks = marked(self.found).filter(|(kind, name)| self.is_removed(kind, name));
        let roles = roles.chain(marks.map(|(kind, name)| mark(kind, name)));
        let all: Vec<_> = roles.map(UserChange::DeleteRole).collect();
        self.take.extend(all);
    }

    fn role(&mut self, name: &str, permissions: &[(Keys, Access)]) {
        self.set_mark(ROLE, name);
        let found = self.found.roles.get(name);
        if found.is_none() {
            self.give.push(UserChange::AddRole(name.to_owned()));
        }
        let entries = found.map(Vec::as_slice).unwrap_or_default();
        let (has, wanted) = (added_up(entries), added_up(permissions));
        for (keys, &access) in &wanted {
            let had = has.get(keys).copied();
            let both = had.map_or(access, |had| had.with(access));
            if had != Some(both) {
                self.give.push(UserChange::Permit(name.to_owned(), keys.clone(), both));
            }
            if both != access {
                // etcd replaces only the first permission with that first key. For a later one it adds an entry, and the wider
                // entry stays in force. The next plan sees both, and they can only be removed together.
                if entries.iter().filter(|(other, _)| other == keys).count() > 1 {
                    self.take.push(UserChange::Forbid(name.to_owned(), keys.clone()));
                }
                self.take.push(UserChange::Permit(name.to_owned(), keys.clone(), access));
            }
        }
        let others = has.into_keys().filter(|keys| !wanted.contains_key(keys));
        self.take.extend(others.map(|keys| UserChange::Forbid(name.to_owned(), keys)));
    }

    fn user(&mut self, name: &str, user: &UserView) {
        let found = self.found.users.get(name);
        let is_new = match user.password {
            None => self.password(name, None),
            Some(SpecPassword::Usable(password)) => self.password(name, Some(password)),
            // A lost Secret must not keep a role from being revoked.
            Some(_) if found.is_some() && self.is_marked(USER, name) => false,
            // An existing user of that name has a password that the spec does not know, so it gets no role.
            Some(_) => return,
        };
        let had = found.map(|found| &found.roles).into_iter().flatten();
        let had: BTreeSet<String> = had.filter(|role| !self.is_removed(ROLE, role)).cloned().collect();
        let in_spec = |role: &str| self.spec.roles.contains_key(role) && !is_reserved(role);
        let by_hand = had.iter().filter(|role| !in_spec(role) && !self.spec.prune);
        let wanted: BTreeSet<String> =
            user.roles.iter().filter(|role| in_spec(role)).chain(by_hand).cloned().collect();
        let has = if is_new { BTreeSet::new() } else { had };
        self.give
            .extend(wanted.difference(&has).map(|role| UserChange::Grant(name.to_owned(), role.clone())));
        self.take
            .extend(has.difference(&wanted).map(|role| UserChange::Revoke(name.to_owned(), role.clone())));
    }

    /// Makes the user exist with this password, or without one. Returns whether it is created for that.
    fn password(&mut self, name: &str, wanted: Option<PasswordId>) -> bool {
        self.set_mark(USER, name);
        match (self.found.users.get(name).map(|found| found.password), wanted) {
            (None, _) => {}
            // etcd fixes at creation whether a user has a password.
            (Some(PasswordCheck::NoPassword), Some(_))
            | (Some(PasswordCheck::Accepted | PasswordCheck::Refused), None) => {
                self.give.push(UserChange::DeleteUser(name.to_owned()));
            }
            (Some(PasswordCheck::Refused), Some(password)) => {
                self.give.push(UserChange::SetPassword(name.to_owned(), password));
                return false;
            }
            (Some(_), _) => return false,
        }
        self.give.push(UserChange::AddUser(name.to_owned(), wanted));
        true
    }
}

fn added_up(permissions: &[(Keys, Access)]) -> BTreeMap<Keys, Access> {
    let mut all = BTreeMap::new();
    for (keys, access) in permissions {
        let sum: &mut Access = all.entry(keys.clone()).or_insert(*access);
        *sum = sum.with(*access);
    }
    all
}
