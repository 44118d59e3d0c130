//! The login to the fake etcd, and its users and roles.

#[path = "../../../src/core/tests/decisions/user_store.rs"]
mod store;

use std::sync::Arc;

use etcd_operator_core::{
    accounts::{EtcdAccounts, UsersView},
    etcd::EtcdFailure,
    login::{Login, Password, PasswordId},
    time::timeouts,
    topics::auth::{grants::UserChange, open_watches},
};
use etcd_operator_etcd::{EtcdUsers, MayWrite, RootAccess};
use futures::future::BoxFuture;

use super::shared::Shared;

/// Of the one cluster that has authentication.
#[derive(Default)]
pub(crate) struct Auth {
    pub(crate) login: Login,
    pub(crate) store: store::UserStore,
    /// Whether changes time out.
    pub(crate) stuck: bool,
    /// Whether the last change of root's password would have stopped at the end of the Lease.
    pub(crate) writes_need_lease: bool,
    /// The users that etcd had when authentication was turned on.
    pub(crate) first_users: Option<Vec<String>>,
}

pub(super) struct FakeUsers(pub(super) Arc<Shared>);

impl RootAccess for FakeUsers {
    fn login(&self) -> Login {
        self.0.lock().auth.login
    }

    fn accepted(&self) -> Option<Password> {
        None
    }

    fn set_password<'a>(
        &'a self,
        password: PasswordId,
        has_clients: bool,
        may_write: MayWrite<'a>,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        // As if a slow login had used up the Lease.
        let ended = Some(self.0.now());
        let lease = std::mem::replace(&mut self.0.lock().leased_until, ended);
        let needs_lease = !may_write();
        let mut state = self.0.lock();
        (state.leased_until, state.auth.writes_need_lease) = (lease, needs_lease);
        if has_clients && state.auth.first_users.is_none() {
            state.auth.store.change(&UserChange::AddRole(open_watches::PENDING.to_owned()));
        }
        state.auth.login = Login::Accepted(password);
        let users = state.auth.store.users.keys().cloned().collect();
        state.auth.first_users.get_or_insert(users);
        Box::pin(async { Ok(()) })
    }
}

impl EtcdUsers for FakeUsers {
    fn read<'a>(
        &'a self,
        spec: &'a UsersView,
        unless: Option<u64>,
    ) -> BoxFuture<'a, Result<Option<EtcdAccounts>, EtcdFailure>> {
        Box::pin(async move { Ok(self.0.lock().auth.store.read(spec, unless)) })
    }

    fn change<'a>(&'a self, change: &'a UserChange) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        let stuck = self.0.lock().auth.stuck;
        Box::pin(async move {
            if stuck {
                tokio::time::sleep(timeouts::MEMBERSHIP_CALL).await;
                return Err(EtcdFailure::Ambiguous("request timed out".into()));
            }
            self.0.lock().auth.store.change(change);
            Ok(())
        })
    }
}
