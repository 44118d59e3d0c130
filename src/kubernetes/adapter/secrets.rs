//! Writes the operator's own Secrets: certificate copies, self-signed CAs and certificates, root's password and the JWT key.

use std::time::SystemTime;

use etcd_operator_core::{
    api::{ActionResult, Outcome},
    certificates::{Copy, IssuanceStep, Port},
    login::{Password, PasswordId, StoredPasswords},
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use super::{Kubernetes, build_failure};
use crate::{
    access::{
        secret_state::{SecretRefusal, SecretState, too_large},
        writer::Created,
    },
    client::error::ApiFailure,
    convert::{
        jwt, root_password,
        self_signed::{self, BACKDATED},
        tls::copy,
    },
    ports::ClusterKey,
    resources::owners,
};

impl Kubernetes {
    /// Writes a certificate copy from the current Secrets, if they still hold what the decision was based on.
    pub(super) async fn put_certificates(&self, key: &ClusterKey, wanted: &Copy) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        self.put_secret(key, copy(&cluster, wanted, get).map_err(build_failure)?).await
    }

    /// The API server's time, in seconds since 1970. Certificates issued by a wrong clock would make members refuse each other.
    pub(super) async fn signing_time(&self, key: &ClusterKey) -> Result<u64, ApiFailure> {
        let now = self.0.reader.clock(&key.namespace, &key.name).await?;
        let own = SystemTime::now();
        let apart = own.duration_since(now).or_else(|_| now.duration_since(own)).unwrap_or_default();
        if apart >= BACKDATED {
            return Err(ApiFailure::Invalid(format!(
                "the clocks of the operator and the API server are {} minutes apart, so the operator signs no certificate. Correct the clock of the node that is wrong",
                apart.as_secs() / 60
            )));
        }
        Ok(now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs())
    }

    /// Issues a certificate or rotates the CA.
    pub(super) async fn sign(&self, key: &ClusterKey, port: Port, signature: IssuanceStep) -> ActionResult {
        let at = self.signing_time(key).await?;
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        let secret = self_signed::sign(&cluster, port, signature, &self.0.settings, at, get);
        self.put_secret(key, secret.map_err(build_failure)?).await
    }

    pub(super) async fn put_jwt_key(&self, key: &ClusterKey, id: PasswordId) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        self.put_secret(key, jwt::secret(&cluster, id, get).map_err(build_failure)?).await
    }

    pub(super) async fn generate_root_secret(
        &self,
        key: &ClusterKey,
        kept: Option<PasswordId>,
    ) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        self.put_secret(key, root_password::generated(&cluster, kept, get).map_err(build_failure)?).await
    }

    /// Writes the passwords of root to the operator's own Secret.
    pub(super) async fn put_passwords(
        &self,
        key: &ClusterKey,
        keep: StoredPasswords,
        accepted: Option<Password>,
    ) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        self.put_secret(key, root_password::secret(&cluster, keep, accepted, get).map_err(build_failure)?)
            .await
    }

    /// Writes one of the operator's own Secrets. `secret` is None if its sources have changed.
    pub(super) async fn put_secret(&self, key: &ClusterKey, secret: Option<Secret>) -> ActionResult {
        let (Some(mut secret), Some(cluster)) = (secret, self.stored_cluster(key)) else {
            return Ok(Outcome::Outdated);
        };
        owners::set_or_retain(
            &mut secret.metadata,
            owners::of_secret(&cluster, self.0.settings.when_deleted),
        );
        let name = secret.name_any();
        // The operator must be able to read the Secret back, or it would disagree with the members about the content.
        if let Some(why) = too_large(&secret) {
            return Err(ApiFailure::Invalid(format!(
                "Secret {name} is not written, because {why}. Put fewer CAs into ca.crt"
            )));
        }
        let there = match self.0.secrets.get(&key.namespace, &name) {
            SecretState::Present(there) => Some(there),
            SecretState::Refused(SecretRefusal::Unreadable(why)) => {
                return Err(ApiFailure::Invalid(format!("Secret {name} cannot be read: {why}")));
            }
            SecretState::Refused(why) => {
                return Err(ApiFailure::Invalid(format!(
                    "Secret {name} cannot be read: {why}. Save a copy and delete it. The operator creates it again, without the keys that it has now"
                )));
            }
            SecretState::Unknown | SecretState::Absent => None,
        };
        if there.as_ref().is_some_and(|there| !owners::is_of_cluster(&there.metadata(), &cluster)) {
            return Err(ApiFailure::Invalid(format!(
                "Secret {name} exists and does not belong to this cluster. Copy it to another name, then delete it. Deleting it destroys the keys in it"
            )));
        }
        let target = there.map(|there| there.target()).transpose()?;
        match self.0.writer.put_secret(target.as_ref(), &secret).await? {
            Created::New(now) => {
                self.0.secrets.record_write(now);
                Ok(Outcome::Done)
            }
            Created::Exists => {
                self.0.secrets.confirm(&key.namespace, name);
                Ok(Outcome::Outdated)
            }
        }
    }
}
