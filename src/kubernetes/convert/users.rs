//! Converts the spec's users and roles, with their Secrets, into core's values.
//!
//! A password that reaches etcd can be guessed there, and its hash is in every snapshot. So referencing a Secret in the spec
//! is not enough: the Secret's label must name the cluster too.

use std::sync::Arc;

use etcd_operator_api::{AuthAccess, AuthPermission, AuthSpec, EtcdCluster, labels};
use etcd_operator_core::{
    accounts::{Access, Keys, UserView, UsersView},
    login::{Password, SpecPassword},
};
use kube::ResourceExt as _;

use crate::{
    access::secret_state::{GetSecret, SecretState},
    convert::root_password,
};

fn auth(cluster: &EtcdCluster) -> Option<&AuthSpec> {
    cluster.spec.auth.as_ref().filter(|auth| auth.enabled)
}

/// The Secrets with the passwords of users.
pub(crate) fn secret_names(cluster: &EtcdCluster) -> Vec<String> {
    cluster
        .spec
        .users()
        .iter()
        .filter_map(|user| Some(user.password_secret_ref.as_ref()?.name.clone()))
        .collect()
}

fn usable(cluster: &str, name: &str, secret: &SecretState) -> Result<Password, String> {
    match secret {
        SecretState::Present(content) if content.is_password_for(cluster) => {
            root_password::usable(name, content)
        }
        // One message for all cases, so that it reveals nothing about another tenant's Secret.
        _ => Err(format!(
            "Secret {name} is missing, cannot be read, or lacks the label {}={cluster}",
            labels::PASSWORD_FOR
        )),
    }
}

/// The password that this user is to have. None if there is no usable one.
pub(crate) fn password(cluster: &EtcdCluster, user: &str, get: impl GetSecret) -> Option<Password> {
    let secret =
        cluster.spec.users().iter().find(|listed| listed.name == user)?.password_secret_ref.as_ref()?;
    usable(&cluster.name_any(), &secret.name, &get(&secret.name)).ok()
}

fn permission(permission: &AuthPermission) -> Option<(Keys, Access)> {
    let keys = match &permission.key {
        Some(key) => Keys {
            from: key.clone().into_bytes(),
            to: permission.range_end.clone().unwrap_or_default().into_bytes(),
        },
        None => Keys::prefix(permission.prefix.as_deref()?),
    };
    let access = match permission.access {
        AuthAccess::Read => Access::Read,
        AuthAccess::Write => Access::Write,
        AuthAccess::ReadWrite => Access::ReadWrite,
    };
    Some((keys, access))
}

/// The desired users and roles. None if the spec has no such fields. That differs from empty lists, because an older CRD
/// prunes these fields.
pub(crate) fn view(cluster: &EtcdCluster, get: impl GetSecret) -> Option<Arc<UsersView>> {
    let auth = auth(cluster).filter(|auth| auth.users.is_some() || auth.roles.is_some() || auth.prune)?;
    let name = cluster.name_any();
    let mutual = cluster.spec.tls.as_ref().is_some_and(|tls| tls.operator_secret(&name).is_some());
    let mut view = UsersView { prune: auth.prune, mutual, ..UsersView::default() };
    for user in cluster.spec.users() {
        let password = user.password_secret_ref.as_ref().map(|secret| match get(&secret.name) {
            SecretState::Unknown => SpecPassword::Unknown,
            known => usable(&name, &secret.name, &known)
                .map_or_else(SpecPassword::Unusable, |password| SpecPassword::Usable(password.id)),
        });
        view.users
            .insert(user.name.clone(), UserView { password, roles: user.roles.iter().cloned().collect() });
    }
    for role in auth.roles.iter().flatten() {
        view.roles.insert(role.name.clone(), role.permissions.iter().filter_map(permission).collect());
    }
    Some(Arc::new(view))
}

#[cfg(test)]
mod tests;
