//! Reconciles etcd's users and roles as core decides. One step runs at a time, independent of the actions.

use std::time::Duration;

use etcd_operator_core::{
    login::PasswordId, situation::ClusterSituation, time::timeouts, topics::auth::users::UsersStep,
};
use etcd_operator_kubernetes::{
    client::error::ApiFailure,
    ports::{ActionFuture, Outcome},
};
use futures::FutureExt as _;
use ractor::ActorRef;

use super::SupervisorState;
use crate::messages::SupervisorMsg;

impl SupervisorState {
    /// Sets root's password. Unlike the other steps, this one runs as an action.
    pub(super) fn set_password(&self, password: PasswordId) -> ActionFuture {
        let (root, owns_for) = (self.root.clone(), self.context.owns_for.clone());
        async move {
            // No write may outlive the Lease: the next leader may set another password.
            let may_write = || owns_for(timeouts::MEMBERSHIP_CALL + Duration::from_millis(500));
            if !may_write() {
                return Err(ApiFailure::NotOwner);
            }
            match root.set_password(password, &may_write).await {
                Ok(()) => Ok(Outcome::Done),
                Err(failure) => {
                    tracing::warn!(%failure, "cannot set the password of etcd's user root. Trying again");
                    Ok(Outcome::Outdated)
                }
            }
        }
        .boxed()
    }

    /// Starts the next step, if one is due. Returns whether that had to wait for the Lease. The resync is soon enough for a
    /// retry.
    pub(super) fn reconcile_users(&mut self, myself: &ActorRef<SupervisorMsg>, s: &ClusterSituation) -> bool {
        let longest = timeouts::MEMBERSHIP_CALL + Duration::from_millis(500);
        if s.cluster.root.is_none() || !(self.context.owns_for)(longest) {
            return s.cluster.root.is_some();
        }
        let Some(step) = self.users.begin(s) else { return false };
        let etcd = self.context.etcd.users(&self.key);
        let task = async move {
            let result = match step {
                UsersStep::Read(spec, unless) => etcd.read(&spec, unless).await,
                UsersStep::Change(change) => {
                    tracing::info!(%change, "changing etcd's users and roles");
                    etcd.change(&change).await.map(|()| None)
                }
            };
            if let Err(failure) = &result {
                tracing::warn!(%failure, "cannot read or change etcd's users and roles. Trying again");
            }
            result
        };
        self.tasks.run(myself, task, SupervisorMsg::Users, SupervisorMsg::Panicked);
        false
    }
}
