//! Owns how a cluster's etcd is asked and saved: through the port-forward, as `kubectl etcd` does it. Does I/O.

use std::{collections::BTreeMap, path::Path, time::Duration};

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec};
use etcd_operator_core::{etcd::EtcdFailure, seen::Endpoint};
use etcd_operator_etcd::EtcdReads as _;
use etcd_operator_kubectl::{Failure, Kubernetes, Place, Reach, store};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;

use crate::{
    Wishes,
    api::{Api, password},
    found::{Found, Live, Root},
    translate::{root_secret, tls},
};

/// For the few entries in etcd's log that a new root costs.
const RENEW: Duration = Duration::from_secs(30);

/// The etcd of the clusters, as a migration needs it.
pub(crate) trait Members {
    /// What the cluster's etcd says. `secret` is the one with the password of root.
    async fn look(&self, found: &Found, secret: &str) -> Result<Live, Failure>;
    /// Gives etcd's user root the password of this Secret.
    async fn renew_root(&self, found: &Found, secret: &str) -> Result<(), Failure>;
    /// Saves the data to a file. Returns the size of the database.
    async fn save(&self, found: &Found, path: &Path) -> Result<u64, Failure>;
}

/// The real one.
pub(crate) struct Forwarded {
    pub(crate) kubernetes: Kubernetes,
    pub(crate) api: Api,
    pub(crate) wishes: Wishes,
}

impl Forwarded {
    async fn reach(&self, found: &Found) -> Result<(Reach, Vec<Endpoint>), Failure> {
        // Only how clients connect is taken from it.
        let mut spec = EtcdClusterSpec::new("");
        spec.tls = match found.successor() {
            Some(cluster) => cluster.spec.tls.clone(),
            None => tls(&found.legacy.security()),
        };
        let cluster = EtcdCluster::new(found.name(), spec);
        let names = found.ordinals();
        let members = found.members.iter().filter(|m| m.spec.cluster_name == found.name());
        let names: Vec<String> = names.into_iter().chain(members.map(|m| m.name_any())).collect();
        let pods: Vec<Pod> =
            found.pods.iter().filter(|pod| names.contains(&pod.name_any())).cloned().collect();
        // The old operator's certificate is root's. Other clusters want the password.
        let credentials_secret = (found.legacy.standalone && found.legacy.security().enable_auth)
            .then(|| format!("{}/{}", found.namespace(), root_secret(found, &self.wishes)));
        let place = Place { credentials_secret, ..Place::default() };
        let reach = Reach::open(&self.kubernetes, &place, Some(&cluster), &[], &pods).await?;
        let targets: Vec<Endpoint> = reach.targets.values().cloned().collect();
        if targets.is_empty() {
            return Err(Failure::Refused("none of its Pods runs".to_owned()));
        }
        Ok((reach, targets))
    }

    async fn password(&self, found: &Found, secret: &str) -> Result<Option<String>, Failure> {
        let secret: Option<Secret> = self.api.get(found.namespace(), secret).await?;
        Ok(secret.as_ref().and_then(password))
    }
}

impl Members for Forwarded {
    async fn look(&self, found: &Found, secret: &str) -> Result<Live, Failure> {
        let (reach, targets) = self.reach(found).await?;
        let list = reach.etcd.list(&targets).await?;
        let ask = async |(name, target): (&String, &Endpoint)| {
            let status = reach.etcd.status(target).await.map_err(|failure| failure.to_string());
            (name.clone(), status)
        };
        let statuses: BTreeMap<_, _> = join_all(reach.targets.iter().map(ask)).await.into_iter().collect();
        let revision = reach.etcd.revision(&targets[0]).await?;
        // Without a password of its own etcd still tells whether it wants one.
        let password = self.password(found, secret).await?.unwrap_or_else(|| "none".to_owned());
        let root = match reach.etcd.log_in(&targets[0], "root", &password).await {
            Ok(None) => Root::Unasked,
            Ok(Some(_)) => Root::Welcome,
            Err(failure) => refused(failure)?,
        };
        Ok(Live { list, statuses, revision, root })
    }

    async fn renew_root(&self, found: &Found, secret: &str) -> Result<(), Failure> {
        let Some(password) = self.password(found, secret).await? else {
            return Err(Failure::Refused(format!(
                "Secret {secret} has no password. Put one under the key password"
            )));
        };
        let (reach, targets) = self.reach(found).await?;
        reach.etcd.renew_root(&targets[0], &password, RENEW).await.map_err(|failure| {
            Failure::Refused(format!(
                "root got no password: {failure}. etcd may let everybody in until you run this again, or take it back with --rollback"
            ))
        })
    }

    async fn save(&self, found: &Found, path: &Path) -> Result<u64, Failure> {
        let (reach, targets) = self.reach(found).await?;
        // A follower, so that the leader's work goes on.
        let mut best = &targets[0];
        for target in &targets {
            if reach.etcd.status(target).await.is_ok_and(|status| status.leader != Some(status.member_id)) {
                best = target;
                break;
            }
        }
        store(&reach.etcd, best, path).await
    }
}

/// What a failed login says about root.
fn refused(failure: EtcdFailure) -> Result<Root, EtcdFailure> {
    match failure.to_string() {
        why if why.contains("password was given for no password user") => Ok(Root::Passwordless),
        why if why.contains("authentication failed") => Ok(Root::Refused),
        _ => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_with_another_password_is_not_taken_for_one_without() {
        let auth = |why: &str| refused(EtcdFailure::Auth(why.to_owned()));
        let none = "authentication failed, password was given for no password user";
        assert_eq!(auth(none), Ok(Root::Passwordless));
        assert_eq!(auth("authentication failed, invalid user ID or password"), Ok(Root::Refused));
        assert!(refused(EtcdFailure::Unreachable("no route".to_owned())).is_err());
    }
}
