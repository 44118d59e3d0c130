//! Reads and changes etcd's users and roles, other than root.
//!
//! Reads also use a verified connection, because they send passwords.

use std::sync::Arc;

use etcd_client::{Permission, PermissionType, RoleRevokePermissionOptions, UserAddOptions};
use etcd_operator_core::{
    accounts::{Access, EtcdAccounts, EtcdUser, Keys, PasswordCheck, Permissions, UsersView},
    etcd::{AuthCause, EtcdFailure},
    login::{PasswordId, SpecPassword},
    observed::Endpoint,
    topics::auth::grants::UserChange,
};
use etcd_operator_failpoints::{self as failpoints, Failpoint};
use futures::future::BoxFuture;
use tokio::time::timeout;

use crate::{
    classify::AUTH_IS_OFF,
    etcd::{Call, Etcd},
    ports::{EtcdUsers, RootAccess as _},
    rpc::{Channel, Rpc},
    session::Session,
};

/// The users and roles of one cluster.
#[derive(Debug)]
pub struct Users {
    etcd: Etcd,
    session: Arc<Session>,
}

impl Users {
    /// Calls are made with the login of `session`.
    pub fn new(etcd: Etcd, session: Arc<Session>) -> Self {
        Self { etcd: etcd.with_credentials(session.clone()), session }
    }

    /// A connection to the first voter whose identity can be verified.
    async fn connect(&self) -> Result<(Channel, Endpoint), EtcdFailure> {
        let mut last = EtcdFailure::Unreachable("there is no member to ask".to_owned());
        for target in self.session.root().members() {
            match self.etcd.connect_verified(&target, self.etcd.deadlines().read).await {
                Ok(channel) => return Ok((channel, target)),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    fn password(&self, user: &str, id: PasswordId) -> Result<String, EtcdFailure> {
        let password = self.session.root().password_of(user).filter(|password| password.id == id);
        let changed = || {
            EtcdFailure::Auth(AuthCause::Other, format!("the password of user {user} has changed meanwhile"))
        };
        password.map(|password| password.text).ok_or_else(changed)
    }

    /// etcd returns no passwords, so only a login can check one. A login invalidates no token and does not change the auth
    /// revision.
    async fn try_login(
        &self,
        call: &Call<'_>,
        user: &str,
        password: &str,
    ) -> Result<PasswordCheck, EtcdFailure> {
        let anonymous = self.etcd.with_token(None);
        match anonymous.timed_call(call, |rpc| rpc.authenticate(user, password)).await {
            Ok(_) => Ok(PasswordCheck::Accepted),
            Err(EtcdFailure::Auth(AuthCause::WrongPassword, _)) => Ok(PasswordCheck::Refused),
            Err(EtcdFailure::Auth(AuthCause::NoPassword, _)) => Ok(PasswordCheck::NoPassword),
            Err(failure) => Err(failure),
        }
    }

    async fn find(&self, spec: &UsersView, unless: Option<u64>) -> Result<Option<EtcdAccounts>, EtcdFailure> {
        let (channel, target) = self.connect().await?;
        let call = Call { channel, target: &target, limit: self.etcd.deadlines().membership };
        let revision = self.etcd.timed_call(&call, Rpc::auth_revision).await?;
        if revision.is_none() && self.session.accepted().is_some() {
            self.session.note_auth_disabled();
            return Err(EtcdFailure::Auth(AuthCause::Disabled, AUTH_IS_OFF.to_owned()));
        }
        if revision.is_some() && unless == revision {
            return Ok(None);
        }
        let mut found = EtcdAccounts { revision: revision.unwrap_or_default(), ..EtcdAccounts::default() };
        for name in self.etcd.timed_call(&call, role_names).await? {
            let permissions = if spec.roles.contains_key(&name) {
                self.etcd.timed_call(&call, |rpc| permissions_of(rpc, &name)).await?
            } else {
                Vec::new()
            };
            found.roles.insert(name, permissions);
        }
        for name in self.etcd.timed_call(&call, user_names).await? {
            let mut user = EtcdUser::default();
            if let Some(wanted) = spec.users.get(&name) {
                let roles = self.etcd.timed_call(&call, |rpc| roles_of(rpc, &name)).await?;
                user.roles.extend(roles);
                user.password = match wanted.password {
                    // etcd checks no password while authentication is off.
                    _ if revision.is_none() => PasswordCheck::Unknown,
                    Some(SpecPassword::Usable(id)) => {
                        self.try_login(&call, &name, &self.password(&name, id)?).await?
                    }
                    Some(_) => PasswordCheck::Unknown,
                    None => self.try_login(&call, &name, "").await?,
                };
            }
            found.users.insert(name, user);
        }
        Ok(Some(found))
    }

    async fn make(&self, change: &UserChange) -> Result<(), EtcdFailure> {
        let password = match change {
            UserChange::AddUser(user, Some(id)) | UserChange::SetPassword(user, id) => {
                self.password(user, *id)?
            }
            _ => String::new(),
        };
        let (channel, target) = self.connect().await?;
        let call = Call { channel, target: &target, limit: self.etcd.deadlines().membership };
        let _sent = failpoints::before(Failpoint::ChangeAuth).await;
        self.etcd.timed_call(&call, |rpc| apply(rpc, change, &password)).await?;
        if failpoints::after(Failpoint::ChangeAuth) {
            return Err(EtcdFailure::Ambiguous("failpoint: reply lost".to_owned()));
        }
        Ok(())
    }
}

impl EtcdUsers for Users {
    fn read<'a>(
        &'a self,
        spec: &'a UsersView,
        unless: Option<u64>,
    ) -> BoxFuture<'a, Result<Option<EtcdAccounts>, EtcdFailure>> {
        Box::pin(self.find(spec, unless))
    }

    fn change<'a>(&'a self, change: &'a UserChange) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let limit = self.etcd.deadlines().membership;
            let slow = |_| {
                Err(EtcdFailure::Ambiguous(format!("the change of a user or role timed out after {limit:?}")))
            };
            timeout(limit, self.make(change)).await.unwrap_or_else(slow)
        })
    }
}

async fn role_names(rpc: Rpc) -> Result<Vec<String>, etcd_client::Error> {
    Ok(rpc.client().await?.role_list().await?.roles().to_vec())
}

async fn user_names(rpc: Rpc) -> Result<Vec<String>, etcd_client::Error> {
    Ok(rpc.client().await?.user_list().await?.users().to_vec())
}

async fn roles_of(rpc: Rpc, user: &str) -> Result<Vec<String>, etcd_client::Error> {
    Ok(rpc.client().await?.user_get(user.to_owned()).await?.roles().to_vec())
}

async fn permissions_of(rpc: Rpc, role: &str) -> Result<Permissions, etcd_client::Error> {
    let all = rpc.client().await?.role_get(role.to_owned()).await?.permissions();
    let entry = |permission: &Permission| {
        let access = match PermissionType::try_from(permission.get_type()) {
            Ok(PermissionType::Read) => Access::Read,
            Ok(PermissionType::Write) => Access::Write,
            _ => Access::ReadWrite,
        };
        (Keys { from: permission.key().to_vec(), to: permission.range_end().to_vec() }, access)
    };
    Ok(all.iter().map(entry).collect())
}

async fn apply(rpc: Rpc, change: &UserChange, password: &str) -> Result<(), etcd_client::Error> {
    let mut etcd = rpc.client().await?;
    match change.clone() {
        UserChange::AddRole(role) => etcd.role_add(role).await.map(drop),
        UserChange::Permit(role, keys, access) => {
            let permission = match access {
                Access::Read => Permission::read(keys.from),
                Access::Write => Permission::write(keys.from),
                Access::ReadWrite => Permission::read_write(keys.from),
            };
            etcd.role_grant_permission(role, permission.with_range_end(keys.to)).await.map(drop)
        }
        UserChange::Forbid(role, keys) => {
            let range = RoleRevokePermissionOptions::new().with_range_end(keys.to);
            etcd.role_revoke_permission(role, keys.from, Some(range)).await.map(drop)
        }
        UserChange::DeleteRole(role) => etcd.role_delete(role).await.map(drop),
        UserChange::AddUser(user, id) => {
            let options = if id.is_some() { None } else { Some(UserAddOptions::new().with_no_pwd()) };
            etcd.user_add(user, password.to_owned(), options).await.map(drop)
        }
        UserChange::SetPassword(user, _) => {
            etcd.user_change_password(user, password.to_owned()).await.map(drop)
        }
        UserChange::Grant(user, role) => etcd.user_grant_role(user, role).await.map(drop),
        UserChange::Revoke(user, role) => etcd.user_revoke_role(user, role).await.map(drop),
        UserChange::DeleteUser(user) => etcd.user_delete(user).await.map(drop),
    }
}
