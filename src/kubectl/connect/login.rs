//! Logs in to an etcd that has authentication enabled. The password comes from a Secret and is sent only to etcd.

use std::sync::{Mutex, PoisonError};

use etcd_operator_api::EtcdCluster;
use etcd_operator_core::{etcd::EtcdFailure, observed::Endpoint};
use etcd_operator_etcd::{Credentials, Etcd, Token};
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use super::flags::GlobalFlags;
use super::{Kubernetes, request};
use crate::failure::Failure;

pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) password: String,
}

impl User {
    /// From --credentials-secret, else from the Secret that the cluster names. None if neither is set.
    pub(crate) async fn find(
        kubernetes: &Kubernetes,
        cluster: Option<&EtcdCluster>,
    ) -> Result<Option<Self>, Failure> {
        let named = secret(&kubernetes.flags, cluster, &kubernetes.namespace);
        let Some((namespace, name)) = named else { return Ok(None) };
        let found = kubernetes.api::<Secret>(&namespace);
        let found = request(format!("reading Secret {namespace}/{name}"), found.get(&name)).await?;
        Self::of(&found).map(Some).ok_or_else(|| {
            Failure::refused(format!("Secret {namespace}/{name} has no password to log in to etcd with"))
        })
    }

    fn of(secret: &Secret) -> Option<Self> {
        let text = |key: &str| {
            let value = secret.data.as_ref()?.get(key)?;
            String::from_utf8(value.0.clone()).ok().filter(|text| !text.is_empty())
        };
        Some(Self {
            name: text("username").unwrap_or_else(|| "root".to_owned()),
            password: text("password")?,
        })
    }
}

/// Namespace and name of the Secret.
fn secret(flags: &GlobalFlags, cluster: Option<&EtcdCluster>, namespace: &str) -> Option<(String, String)> {
    if let Some(given) = &flags.credentials_secret {
        let (namespace, name) = given.split_once('/').unwrap_or((namespace, given));
        return Some((namespace.to_owned(), name.to_owned()));
    }
    let cluster = cluster?;
    Some((
        cluster.namespace().unwrap_or_default(),
        cluster.spec.auth.as_ref()?.root_secret(&cluster.name_any())?,
    ))
}

/// A user and their auth token. Logs in only after etcd has refused a request: a login needs a quorum, and the plugin is
/// needed most when there is none.
pub(crate) struct Login {
    pub(crate) user: User,
    /// A client without credentials.
    pub(crate) etcd: Etcd,
    /// Any voter among them will do. A learner refuses logins.
    pub(crate) targets: Vec<Endpoint>,
    cached: Mutex<Option<Token>>,
    /// Each login costs etcd a tenth of a second of CPU, so concurrent requests share one.
    login_lock: tokio::sync::Mutex<()>,
}

impl Login {
    pub(crate) fn new(user: User, etcd: Etcd, targets: Vec<Endpoint>) -> Self {
        Self { user, etcd, targets, cached: Mutex::default(), login_lock: tokio::sync::Mutex::default() }
    }

    fn cached(&self) -> Option<Token> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// A token other than the refused one.
    async fn renew(&self, refused: Option<&Token>) -> Result<Option<Token>, EtcdFailure> {
        let _login_lock = self.login_lock.lock().await;
        let cached = self.cached();
        if cached.is_some() && cached.as_ref() != refused {
            return Ok(cached);
        }
        let ask = |target| self.etcd.log_in(target, &self.user.name, &self.user.password);
        let mut last = EtcdFailure::Unreachable("no member to log in to".to_owned());
        // Try one member, then all others concurrently: a partitioned member is slow to fail.
        let (first, others) = self.targets.split_at(self.targets.len().min(1));
        for some in [first, others] {
            for answer in join_all(some.iter().map(ask)).await {
                match answer {
                    Ok(token) => {
                        self.cached.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&token);
                        return Ok(token);
                    }
                    Err(failure) => last = failure,
                }
            }
        }
        Err(last)
    }
}

impl Credentials for Login {
    fn token<'a>(
        &'a self,
        _: &'a Endpoint,
        refused: Option<&'a Token>,
    ) -> BoxFuture<'a, Result<Option<Token>, EtcdFailure>> {
        Box::pin(async move {
            match refused {
                None => Ok(self.cached()),
                refused => self.renew(refused).await,
            }
        })
    }

    fn required(&self) -> BoxFuture<'_, Result<Option<Token>, EtcdFailure>> {
        Box::pin(self.renew(None))
    }
}

#[cfg(test)]
mod tests {
    use etcd_operator_api::EtcdClusterSpec;
    use k8s_openapi::ByteString;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_secret_is_the_given_one_or_that_of_the_cluster() {
        let mut cluster = EtcdCluster::new("db", EtcdClusterSpec::new("3.6.16"));
        cluster.metadata.namespace = Some("demo".to_owned());
        let found = |flags: &GlobalFlags, cluster: &EtcdCluster| {
            secret(flags, Some(cluster), "ns").map(|(namespace, name)| format!("{namespace}/{name}"))
        };
        let flags = |given: &str| GlobalFlags {
            credentials_secret: Some(given.to_owned()),
            ..GlobalFlags::default()
        };
        assert_eq!(found(&GlobalFlags::default(), &cluster), None);
        assert_eq!(found(&flags("a"), &cluster).as_deref(), Some("ns/a"));
        assert_eq!(found(&flags("b/a"), &cluster).as_deref(), Some("b/a"));
        let auth = json!({"enabled": true, "rootCredentialsSecretRef": {"name": "root"}});
        cluster.spec.auth = serde_json::from_value(auth).unwrap();
        assert_eq!(found(&GlobalFlags::default(), &cluster).as_deref(), Some("demo/root"));
        cluster.spec.auth = serde_json::from_value(json!({"enabled": true})).unwrap();
        assert_eq!(found(&GlobalFlags::default(), &cluster).as_deref(), Some("demo/db-root-password"));
    }

    #[test]
    fn the_user_is_root_unless_the_secret_says_otherwise_and_an_empty_password_is_none() {
        let user = |data: &[(&str, &str)]| {
            let data =
                data.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
            User::of(&Secret { data: Some(data.collect()), ..Secret::default() }).map(|user| user.name)
        };
        assert_eq!(user(&[("password", "p")]).as_deref(), Some("root"));
        assert_eq!(user(&[("password", "p"), ("username", "eve")]).as_deref(), Some("eve"));
        assert_eq!(user(&[("password", ""), ("username", "eve")]), None);
    }
}
