//! The cluster actions that call etcd instead of the API server. A failed call counts as outdated, so it is retried soon and is
//! not reported as a refusal by Kubernetes.

use etcd_operator_core::{
    api::{ApiFailure, Outcome},
    endpoint::endpoints,
    etcd::Downgrade,
    login::PasswordId,
    observed::Endpoint,
    reason::Reason,
    situation::ClusterSituation,
    topics::rollout::log_padding,
};
use etcd_operator_kubernetes::ports::ActionFuture;

use super::scope::Scope;

pub(super) fn set_password(scope: &Scope, password: PasswordId, s: &ClusterSituation) -> ActionFuture {
    let has_clients = !s.cluster.recorded.auth_pending;
    let (root, context) = (scope.root.clone(), scope.context.clone());
    Box::pin(async move {
        let may_write = || context.may_change_etcd();
        if !may_write() {
            return Err(ApiFailure::NotOwner);
        }
        let Err(failure) = root.set_password(password, has_clients, &may_write).await else {
            return Ok(Outcome::Done);
        };
        tracing::warn!(%failure, "cannot set the password of etcd's user root. Trying again");
        Ok(Outcome::Outdated)
    })
}

/// Writes one batch of [`log_padding`].
pub(super) fn pad_log(scope: &Scope) -> ActionFuture {
    let etcd = scope.context.etcd.maintenance(&scope.key);
    let voters = endpoints(&scope.context.reads.cluster(&scope.key));
    Box::pin(async move {
        let Err(failure) = etcd.pad_log(&voters, log_padding::BATCH).await else { return Ok(Outcome::Done) };
        tracing::warn!(%failure, "cannot pad etcd's raft log. The rollout waits. Trying again");
        Ok(Outcome::Outdated)
    })
}

/// Sends a call of etcd's downgrade API to a serving voter.
pub(super) fn downgrade(scope: &Scope, call: Downgrade, s: &ClusterSituation) -> ActionFuture {
    let (key, writes) = (scope.key.clone(), scope.context.writes.clone());
    let etcd = scope.context.etcd.maintenance(&key);
    let serves = |voter: &Endpoint| s.member(&voter.member).is_some_and(|m| m.probe.serves());
    let voter = endpoints(&scope.context.reads.cluster(&key)).into_iter().find(serves);
    Box::pin(async move {
        let Some(voter) = voter else { return Ok(Outcome::Outdated) };
        let Err(failure) = etcd.downgrade(&voter, call).await else {
            tracing::info!(?call, "etcd accepted a call of its downgrade API");
            return Ok(Outcome::Done);
        };
        let message = match call {
            Downgrade::Enable(to) => {
                format!("cannot enable the downgrade to 3.{}: {failure}. Trying again", to.minor)
            }
            Downgrade::Cancel => format!("cannot cancel etcd's downgrade: {failure}. Trying again"),
        };
        tracing::warn!(words = message, "a call of etcd's downgrade API failed");
        writes.publish_event(&key, Reason::DowngradeCallFailed, None, message);
        Ok(Outcome::Outdated)
    })
}
