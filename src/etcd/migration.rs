//! Calls that migrate a cluster from another operator.

use std::time::Duration;

use etcd_operator_core::{
    etcd::{AuthCause, EtcdFailure},
    observed::Endpoint,
};

use crate::{classify::classify, etcd::Etcd, rpc::Rpc};

/// The name of etcd's root user and root role.
const ROOT: &str = "root";

impl Etcd {
    /// The revision that a linearizable read through this member reaches.
    pub async fn revision(&self, target: &Endpoint) -> Result<i64, EtcdFailure> {
        self.pooled_call(target, self.deadlines().read, Rpc::revision).await
    }

    /// Recreates the root user with this password, and enables authentication. etcd never sets a password on a user that was
    /// created without one, and deletes root only while authentication is off. So authentication is off for a moment. Safe
    /// to retry after a failure at any step.
    ///
    /// # Errors
    /// Authentication may be off after an error.
    pub async fn renew_root(
        &self,
        target: &Endpoint,
        password: &str,
        limit: Duration,
    ) -> Result<(), EtcdFailure> {
        let call = |rpc: Rpc| {
            let password = password.to_owned();
            async move {
                let mut auth = rpc.client().await?.auth_client();
                auth.auth_disable().await?;
                match auth.user_delete(ROOT).await {
                    Ok(_) => {}
                    Err(error)
                        if matches!(classify(&error), EtcdFailure::Auth(AuthCause::UnknownUser, _)) => {}
                    Err(error) => return Err(error),
                }
                auth.user_add(ROOT, password, None).await?;
                auth.user_grant_role(ROOT, ROOT).await?;
                auth.auth_enable().await.map(drop)
            }
        };
        self.pooled_call(target, limit, call).await
    }
}
