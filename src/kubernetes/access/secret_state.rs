//! What the operator keeps of a Secret that a cluster references.

use std::{borrow::Cow, fmt, sync::Arc};

use etcd_operator_api::labels::{CA_ADDED_AT, CLUSTER, INSTANCE, MANAGED_BY, NAME, PASSWORD_FOR};
use etcd_operator_api::{EtcdCluster, Jwt};
use etcd_operator_pki::{CA_CRT, PackedFile, TLS_CRT, TLS_KEY};
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::ResourceExt as _;

use crate::{
    access::writer::Target,
    cache::ENTRY,
    client::{decode::identity, error::ApiFailure},
    resources::{
        additional_metadata,
        owners::{NOT_PRUNED, is_of_cluster},
        secret::{CRL, CRL_RECORD, ENDPOINTS, NEXT_CA, NEXT_PASSWORD, PASSWORD, USERNAME},
    },
};

/// The keys whose values are used.
const USED_KEYS: [&str; 12] = [
    CRL,
    CRL_RECORD,
    ENDPOINTS,
    USERNAME,
    CA_CRT,
    TLS_CRT,
    TLS_KEY,
    PASSWORD,
    NEXT_PASSWORD,
    NEXT_CA[0],
    NEXT_CA[1],
    Jwt::KEY,
];

/// Maximum total size of these values. A bundle of all public CAs fits.
const MAX_USED_BYTES: usize = 256 << 10;

/// Why a Secret is unusable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretRefusal {
    /// The Secret is too large. Holds the key of its largest value.
    #[error("it has more than {} KiB of certificates, keys and passwords, most of them under {}", MAX_USED_BYTES >> 10, .0)]
    TooLarge(String),
    /// The name is invalid, GETs are forbidden or keep failing, or the cache is full.
    #[error("{0}")]
    Unreadable(String),
}

/// What is known about a Secret that a cluster references.
#[derive(Clone, Debug, Default)]
pub enum SecretState {
    /// The first GET has not been answered yet.
    #[default]
    Unknown,
    /// The Secret is unusable.
    Refused(SecretRefusal),
    /// The Secret does not exist.
    Absent,
    /// The Secret exists. The `Arc` stays the same until the Secret changes.
    Present(Arc<SecretData>),
}

/// Looks up a Secret of the cluster's namespace by name.
pub trait GetSecret: Fn(&str) -> SecretState {}
impl<F: Fn(&str) -> SecretState> GetSecret for F {}

impl SecretState {
    /// The content, if the Secret has been read.
    pub(crate) fn present(self) -> Option<Arc<SecretData>> {
        if let SecretState::Present(content) = self { Some(content) } else { None }
    }

    /// The content, if the Secret has been read and belongs to `cluster`.
    pub(crate) fn owned_by(self, cluster: &EtcdCluster) -> Option<Arc<SecretData>> {
        self.present().filter(|content| is_of_cluster(&content.metadata(), cluster))
    }

    /// The state of a Secret that the API server has returned.
    pub(crate) fn of(secret: Secret) -> Self {
        match too_large(&secret) {
            Some(why) => SecretState::Refused(why),
            None => SecretState::Present(Arc::new(SecretData::of(secret))),
        }
    }

    /// Whether both are the same state. Data is compared by pointer.
    pub(crate) fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (SecretState::Present(a), SecretState::Present(b)) => Arc::ptr_eq(a, b),
            (SecretState::Refused(a), SecretState::Refused(b)) => a == b,
            (SecretState::Unknown, SecretState::Unknown) | (SecretState::Absent, SecretState::Absent) => true,
            _ => false,
        }
    }
}

/// None if the Secret is small enough to use.
pub(crate) fn too_large(secret: &Secret) -> Option<SecretRefusal> {
    let values = || secret.data.iter().flatten().filter(|(key, _)| is_used(key));
    let size: usize = values().map(|(_, value)| value.0.len()).sum();
    let (key, _) = values().max_by_key(|(_, value)| value.0.len()).filter(|_| size > MAX_USED_BYTES)?;
    Some(SecretRefusal::TooLarge(key.clone()))
}

fn is_used(key: &str) -> bool {
    USED_KEYS.contains(&key)
}

/// The parts of a Secret that the operator uses. Neither `Debug` nor any message shows the data.
pub struct SecretData {
    /// An `ObjectMeta` as JSON, in a fifth of the memory.
    metadata: Box<str>,
    /// The bytes of `additionalMetadata` in it.
    tracked: usize,
    password_for: Option<Box<str>>,
    /// Whether cert-manager may overwrite the Secret: it is empty, or was issued for the Certificate that its name belongs
    /// to.
    pub(crate) is_issuable: bool,
    /// The annotation `ca-added-at` of a client's Secret, or 0.
    pub(crate) ca_added_at: u64,
    /// Without empty values.
    data: Box<[(&'static str, PackedFile)]>,
}

impl SecretData {
    /// The value of this key. None if it is missing or empty.
    pub fn get(&self, key: &str) -> Option<Cow<'_, [u8]>> {
        self.data.iter().find(|(has, _)| *has == key).map(|(_, value)| value.bytes())
    }

    /// The value of this key, if it is UTF-8.
    pub fn text(&self, key: &str) -> Option<String> {
        String::from_utf8(self.get(key)?.into_owned()).ok()
    }

    pub(crate) fn of(secret: Secret) -> Self {
        let password_for = secret.labels().get(PASSWORD_FOR).map(|cluster| cluster.as_str().into());
        let is_issuable = crate::resources::certificate::may_overwrite(&secret);
        let ca_added_at =
            secret.annotations().get(CA_ADDED_AT).and_then(|at| at.parse().ok()).unwrap_or_default();
        let [mut labels, mut annotations] = additional_metadata::tracked(&secret.metadata);
        let tracked = labels.iter().chain(&annotations).map(|(key, value)| key.len() + value.len()).sum();
        let own = secret
            .labels()
            .iter()
            .filter(|(key, _)| [CLUSTER, INSTANCE, MANAGED_BY, NAME].contains(&key.as_str()));
        labels.extend(own.map(|(key, value)| (key.clone(), value.clone())));
        // Only the presence of these annotations matters.
        for (key, _) in NOT_PRUNED.iter().filter(|(key, _)| secret.annotations().contains_key(*key)) {
            annotations.entry((*key).to_owned()).or_default();
        }
        let data = secret.data.unwrap_or_default();
        let packed = |key: &'static str| {
            data.get(key).filter(|value| !value.0.is_empty()).map(|value| (key, PackedFile::new(&value.0)))
        };
        let metadata =
            ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..identity(secret.metadata) };
        Self {
            // Cannot fail: it has only strings and booleans.
            metadata: serde_json::to_string(&metadata).unwrap_or_default().as_str().into(),
            tracked,
            password_for,
            is_issuable,
            ca_added_at,
            data: USED_KEYS.into_iter().filter_map(packed).collect(),
        }
    }

    /// Approximate memory use in bytes.
    pub(super) fn size(&self) -> usize {
        ENTRY + self.tracked + self.data.iter().map(|(_, value)| value.size()).sum::<usize>()
    }

    /// Whether the Secret's label allows this cluster to give the password to a user.
    pub(crate) fn is_password_for(&self, cluster: &str) -> bool {
        self.password_for.as_deref() == Some(cluster)
    }

    /// The metadata that identifies the Secret and its owner, and what it has of `additionalMetadata`.
    pub(crate) fn metadata(&self) -> ObjectMeta {
        serde_json::from_str(&self.metadata).unwrap_or_default()
    }

    /// This version of the Secret, as the target of a write.
    pub(crate) fn target(&self) -> Result<Target, ApiFailure> {
        Target::of(&Secret { metadata: self.metadata(), ..Secret::default() })
    }
}

impl fmt::Debug for SecretData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.metadata().name.unwrap_or_default())
    }
}
