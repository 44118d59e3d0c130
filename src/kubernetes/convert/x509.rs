//! Parses the certificates and CAs of a Secret, and converts them into core's values.

use etcd_operator_api::EtcdCluster;
use etcd_operator_core::{
    certificates::{Ca, Certificates},
    time::Time,
};
use etcd_operator_pki::{self as pki, CA_CRT, Leaf, Purpose, TLS_CRT, TLS_KEY};
use kube::ResourceExt as _;

use crate::access::secret_state::SecretData;

/// The certificate of a TLS Secret that may be in use. See [`pki::parse_mounted_leaf`].
pub(crate) fn leaf(secret: &SecretData, purpose: Purpose, names: &[String]) -> Result<Leaf, Vec<String>> {
    pki::parse_mounted_leaf(secret.get(TLS_CRT).as_deref(), secret.get(TLS_KEY).as_deref(), purpose, names)
}

/// The CAs of a TLS Secret that may be in use. See [`pki::parse_mounted_ca_bundle`].
pub(crate) fn trusted(secret: &SecretData) -> Result<Vec<pki::Ca>, String> {
    pki::parse_mounted_ca_bundle(secret.get(CA_CRT).as_deref())
}

/// The certificate of a Secret that the spec names. See [`pki::parse_leaf`].
pub(crate) fn wanted_leaf(
    secret: &SecretData,
    purpose: Purpose,
    names: &[String],
) -> Result<Leaf, Vec<String>> {
    pki::parse_leaf(secret.get(TLS_CRT).as_deref(), secret.get(TLS_KEY).as_deref(), purpose, names)
}

/// The CAs of a Secret that the spec names. See [`pki::parse_ca_bundle`].
pub(crate) fn wanted_cas(secret: &SecretData) -> Result<Vec<pki::Ca>, String> {
    pki::parse_ca_bundle(secret.get(CA_CRT).as_deref())
}

/// The fingerprints in an annotation, as the status or `openssl x509 -fingerprint -sha256` writes them.
pub(crate) fn fingerprints(cluster: &EtcdCluster, annotation: &str) -> Vec<String> {
    let all = cluster.annotations().get(annotation).into_iter().flat_map(|value| value.split(','));
    let digits = all.filter_map(|one| one.rsplit('=').next());
    digits
        .map(|one| one.trim().to_ascii_lowercase().chars().filter(|c| *c != ':').take(32).collect())
        .collect()
}

/// A certificate with the CAs that its holder trusts. Any of `known` may have signed it.
pub(crate) fn certificates(leaf: &Leaf, known: &[pki::Ca], trusts: &[pki::Ca]) -> Certificates {
    Packed::new(leaf, known, trusts).unpack()
}

/// [`Certificates`] in a third of the memory: a set has room for eleven entries.
pub(crate) struct Packed {
    id: String,
    names: Box<[String]>,
    client_auth: bool,
    valid: pki::Validity,
    signed_by: Box<[Ca]>,
    trusts: Box<[Ca]>,
}

impl Packed {
    /// See [`certificates`].
    pub(crate) fn new(leaf: &Leaf, known: &[pki::Ca], trusts: &[pki::Ca]) -> Self {
        let by = leaf.signed_by(known);
        Self {
            id: leaf.id.clone(),
            names: leaf.names.as_slice().into(),
            client_auth: leaf.allows_client_auth(),
            valid: leaf.valid.clone(),
            signed_by: known.iter().filter(|known| by.contains(&known.id)).map(ca).collect(),
            trusts: trusts.iter().map(ca).collect(),
        }
    }

    pub(crate) fn unpack(&self) -> Certificates {
        Certificates {
            id: self.id.clone(),
            names: self.names.iter().cloned().collect(),
            client_auth: self.client_auth,
            from: seconds(self.valid.start),
            until: seconds(self.valid.end),
            signed_by: self.signed_by.iter().cloned().collect(),
            trusts: self.trusts.iter().cloned().collect(),
        }
    }
}

/// A certificate's time, given in seconds since 1970.
pub(crate) fn seconds(seconds: u64) -> Time {
    Time(seconds.saturating_mul(1000))
}

pub(crate) fn ca(ca: &pki::Ca) -> Ca {
    let (from, until) = (seconds(ca.valid.start), seconds(ca.valid.end));
    Ca { id: ca.id.clone(), subject: ca.subject().to_owned(), from, until }
}
