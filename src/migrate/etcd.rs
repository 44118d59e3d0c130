//! Probes and backs up a cluster's etcd through a port-forward, as `kubectl etcd` does.

use std::{collections::BTreeMap, path::Path, time::Duration};

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec};
use etcd_operator_core::{
    etcd::{AuthCause, EtcdFailure},
    observed::Endpoint,
};
use etcd_operator_etcd::EtcdReads as _;
use etcd_operator_kubectl::connect::{EtcdConnection, Kubernetes};
use etcd_operator_kubectl::{Failure, save_snapshot};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;

use crate::api_client::{Api, password};
use crate::observed::{EtcdState, Observed, RootAuth};
use crate::{args::Overrides, sources::statefulset, translate::tls};

/// Recreating root takes a few Raft entries.
const RENEW_ROOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The etcd operations of a migration. Tests use a fake.
pub(crate) trait EtcdClient {
    /// `secret` names the Secret with root's password.
    async fn probe(&self, observed: &Observed, secret: &str) -> Result<EtcdState, Failure>;
    /// Gives etcd's user root the password of this Secret.
    async fn renew_root(&self, observed: &Observed, secret: &str) -> Result<(), Failure>;
    /// Saves a snapshot to a file. Returns the size of the database.
    async fn save(&self, observed: &Observed, path: &Path) -> Result<u64, Failure>;
}

pub(crate) struct PortForwarded {
    pub(crate) kubernetes: Kubernetes,
    pub(crate) api: Api,
    pub(crate) overrides: Overrides,
}

impl PortForwarded {
    async fn connect(&self, observed: &Observed) -> Result<(EtcdConnection, Vec<Endpoint>), Failure> {
        // Only its client TLS settings are used.
        let mut spec = EtcdClusterSpec::new("");
        spec.tls = match observed.successor() {
            Some(cluster) => cluster.spec.tls.clone(),
            None => tls(&observed.legacy.security()),
        };
        let cluster = EtcdCluster::new(observed.name(), spec);
        let mut names = observed.ordinals();
        names.extend(observed.own_members().map(|m| m.name_any()));
        let pods: Vec<Pod> =
            observed.pods.iter().filter(|pod| names.contains(&pod.name_any())).cloned().collect();
        // The old operator's client certificate authenticates as root. Standalone clusters need the password.
        let mut kubernetes = self.kubernetes.clone();
        kubernetes.flags.credentials_secret = (observed.legacy.standalone
            && observed.legacy.security().enable_auth)
            .then(|| format!("{}/{}", observed.namespace(), observed.root_secret(&self.overrides)));
        let connection = EtcdConnection::open(&kubernetes, Some(&cluster), &[], &pods).await?;
        let targets: Vec<Endpoint> = connection.targets.values().cloned().collect();
        if targets.is_empty() {
            return Err(Failure::refused("no Pod is running"));
        }
        Ok((connection, targets))
    }

    async fn password(&self, observed: &Observed, secret: &str) -> Result<Option<String>, Failure> {
        let secret: Option<Secret> = self.api.get(observed.namespace(), secret).await?;
        Ok(secret.as_ref().and_then(password))
    }
}

impl EtcdClient for PortForwarded {
    async fn probe(&self, observed: &Observed, secret: &str) -> Result<EtcdState, Failure> {
        let (connection, targets) = self.connect(observed).await?;
        // A login with any password reveals whether authentication is enabled.
        let password = self.password(observed, secret).await?.unwrap_or_else(|| "none".to_owned());
        let root = match connection.etcd.log_in(&targets[0], "root", &password).await {
            Ok(None) => Ok(RootAuth::AuthDisabled),
            Ok(Some(_)) => Ok(RootAuth::Accepted),
            Err(failure) => root_auth(failure),
        };
        // Without the login, etcd would answer the requests below with no more than "permission denied".
        if let Ok(root @ (RootAuth::NoPassword | RootAuth::WrongPassword)) = &root
            && observed.legacy.standalone
            && let Some(why) = statefulset::check_root(observed, *root, &self.overrides)
        {
            return Err(Failure::Refused(why));
        }
        let list = connection.etcd.list(&targets).await?;
        let ask = async |(name, target): (&String, &Endpoint)| {
            let status = connection.etcd.status(target).await.map_err(|failure| failure.to_string());
            (name.clone(), status)
        };
        let statuses: BTreeMap<_, _> =
            join_all(connection.targets.iter().map(ask)).await.into_iter().collect();
        let revision = connection.etcd.revision(&targets[0]).await?;
        Ok(EtcdState { list, statuses, revision, root: root? })
    }

    async fn renew_root(&self, observed: &Observed, secret: &str) -> Result<(), Failure> {
        let Some(password) = self.password(observed, secret).await? else {
            return Err(Failure::Refused(format!(
                "Secret {secret} has no password. Put one under the key password"
            )));
        };
        let (connection, targets) = self.connect(observed).await?;
        connection.etcd.renew_root(&targets[0], &password, RENEW_ROOT_TIMEOUT).await.map_err(|failure| {
            Failure::Refused(format!(
                "cannot set root's password: {failure}. etcd may accept unauthenticated clients until you run this again, or roll back with --rollback"
            ))
        })
    }

    async fn save(&self, observed: &Observed, path: &Path) -> Result<u64, Failure> {
        let (connection, targets) = self.connect(observed).await?;
        // A follower, to keep the load off the leader.
        let mut best = &targets[0];
        for target in &targets {
            if connection
                .etcd
                .status(target)
                .await
                .is_ok_and(|status| status.leader != Some(status.member_id))
            {
                best = target;
                break;
            }
        }
        save_snapshot(&connection.etcd, best, path).await
    }
}

/// What a failed login says about root.
fn root_auth(failure: EtcdFailure) -> Result<RootAuth, EtcdFailure> {
    match failure {
        EtcdFailure::Auth(AuthCause::NoPassword, _) => Ok(RootAuth::NoPassword),
        EtcdFailure::Auth(..) => Ok(RootAuth::WrongPassword),
        _ => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_with_another_password_is_not_taken_for_one_without() {
        let auth = |cause| root_auth(EtcdFailure::Auth(cause, String::new()));
        assert_eq!(auth(AuthCause::NoPassword), Ok(RootAuth::NoPassword));
        assert_eq!(auth(AuthCause::WrongPassword), Ok(RootAuth::WrongPassword));
        assert!(root_auth(EtcdFailure::Unreachable("no route".to_owned())).is_err());
    }
}
