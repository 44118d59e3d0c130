//! The keys of the operator's Secrets, and the Secret with root's password.

use etcd_operator_api::{EtcdCluster, labels, names};
use k8s_openapi::{ByteString, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta};

use super::{BuildError, Owner};

/// The key of root's password, as in Secrets of type kubernetes.io/basic-auth.
pub(crate) const PASSWORD: &str = "password";

/// The URL in a client's Secret.
pub(crate) const ENDPOINTS: &str = "endpoints";

/// Only in the Secrets that the operator writes.
pub(crate) const USERNAME: &str = "username";

/// The new password during a password change.
pub(crate) const NEXT_PASSWORD: &str = "next-password";

/// The Secret with the password that root is to have. `None` if authentication is off.
pub(crate) fn root_secret_name(cluster: &EtcdCluster) -> Option<String> {
    cluster.spec.auth.as_ref()?.root_secret(cluster.metadata.name.as_deref().unwrap_or_default())
}

/// That Secret, if the operator generates it.
pub(crate) fn generated_root_secret(cluster: &EtcdCluster) -> Option<String> {
    let is_named = cluster.spec.auth.as_ref()?.root_credentials_secret_ref.is_some();
    root_secret_name(cluster).filter(|_| !is_named)
}

/// The keys of the next CA in a CA's Secret, during a CA rotation.
pub(crate) const NEXT_CA: [&str; 2] = ["next.crt", "next.key"];

/// The key of the CRL that members read.
pub(crate) const CRL: &str = "crl.der";

/// The key of the record of clients' certificates, beside the CRL.
pub(crate) const CRL_RECORD: &str = "certificates.json";

type Entry = (&'static str, Vec<u8>);

/// The metadata of a Secret that the operator writes for `cluster`. Only the Secret of a client gets the user's annotations:
/// that of a replicator would export the cluster's own keys.
pub(crate) fn metadata(cluster: &EtcdCluster, name: String) -> Result<ObjectMeta, BuildError> {
    let (owner, mut extra) = (Owner::of(cluster)?, cluster.spec.additional_metadata.clone());
    let client =
        cluster.spec.clients.iter().find(|client| names::client_secret(owner.name, &client.name) == name);
    if let Some(extra) = extra.as_mut().filter(|_| client.is_none()) {
        extra.annotations.clear();
    }
    if let Some(own) = client.and_then(|client| client.additional_metadata.clone()) {
        let all = extra.get_or_insert_default();
        all.labels.extend(own.labels);
        all.annotations.extend(own.annotations);
    }
    Ok(owner.meta(name, labels::for_cluster(owner.name), Default::default(), extra.as_ref()))
}

/// A Secret that the operator writes for `cluster`.
pub(crate) fn opaque(cluster: &EtcdCluster, name: String, data: Vec<Entry>) -> Result<Secret, BuildError> {
    let metadata = metadata(cluster, name)?;
    let data = data.into_iter().map(|(key, value)| (key.to_owned(), ByteString(value)));
    Ok(Secret { metadata, data: Some(data.collect()), ..Secret::default() })
}

/// Like [`opaque`], with the type `kubernetes.io/tls`.
pub(crate) fn tls(cluster: &EtcdCluster, name: String, data: Vec<Entry>) -> Result<Secret, BuildError> {
    Ok(Secret { type_: Some("kubernetes.io/tls".to_owned()), ..opaque(cluster, name, data)? })
}
