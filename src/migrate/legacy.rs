//! The EtcdCluster of the old API, as far as a migration needs it. No I/O.

use etcd_operator_api::AdditionalMetadata;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde::Deserialize;
use serde_json::{Map, Value};

/// API group of the old API.
pub const GROUP: &str = "etcd.aenix.io";
/// Its version.
pub const VERSION: &str = "v1alpha1";

/// One cluster of the old API.
#[derive(Deserialize, Clone, Debug, Default)]
#[serde(default)]
pub struct LegacyCluster {
    /// Its metadata.
    pub metadata: ObjectMeta,
    /// What its user has written.
    pub spec: LegacySpec,
    /// Whether it is only a StatefulSet. Then name and UID are the StatefulSet's, and the spec is read off it.
    #[serde(skip)]
    pub standalone: bool,
}

/// What its user has written. Most of it is read off the StatefulSet, where the defaults are in.
#[derive(Deserialize, Clone, Debug, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct LegacySpec {
    /// How many members.
    pub replicas: Option<i64>,
    /// What is laid over the Pods that the old operator makes.
    pub pod_template: PodTemplate,
    /// TLS and authentication.
    pub security: Option<Security>,
    /// Options, storage, templates and whatever else there is.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// What is laid over the Pods that the old operator makes.
#[derive(Deserialize, Clone, Debug, Default)]
#[serde(default)]
pub struct PodTemplate {
    /// Labels and annotations.
    pub metadata: AdditionalMetadata,
    /// Parts of a PodSpec.
    pub spec: Map<String, Value>,
}

/// TLS and authentication.
#[derive(Deserialize, Clone, Debug, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct Security {
    /// The Secrets.
    pub tls: Tls,
    /// Whether etcd asks who its clients are.
    pub enable_auth: bool,
}

/// Names of Secrets. Empty means none.
#[derive(Deserialize, Clone, Debug, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct Tls {
    /// Certificate of members for each other.
    pub peer_secret: String,
    /// What members trust each other by.
    #[serde(rename = "peerTrustedCASecret")]
    pub peer_trusted_ca: String,
    /// Certificate of the client port.
    pub server_secret: String,
    /// What the old operator trusts the client port by.
    #[serde(rename = "serverTrustedCASecret")]
    pub server_trusted_ca: String,
    /// Certificate of the old operator.
    pub client_secret: String,
    /// What members trust their clients by.
    #[serde(rename = "clientTrustedCASecret")]
    pub client_trusted_ca: String,
}

impl LegacyCluster {
    /// The reference that its objects have to it.
    pub(crate) fn owner(&self) -> OwnerReference {
        OwnerReference {
            api_version: format!("{GROUP}/{VERSION}"),
            kind: "EtcdCluster".to_owned(),
            name: self.metadata.name.clone().unwrap_or_default(),
            uid: self.metadata.uid.clone().unwrap_or_default(),
            controller: Some(true),
            block_owner_deletion: Some(true),
        }
    }

    /// TLS and authentication, all off if nothing is said.
    pub(crate) fn security(&self) -> Security {
        self.spec.security.clone().unwrap_or_default()
    }
}
