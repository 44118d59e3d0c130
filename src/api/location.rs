//! Where snapshots are written and read. Shared by EtcdSnapshot and `bootstrap.restore`.

use std::ops::Deref;

use etcd_operator_core::kinds::snapshot::file_name;
use etcd_operator_task::{Azure, Gcs, Packing, S3, Store, Trust, Volume, variables};
use k8s_openapi::{api::core::v1::LocalObjectReference, apimachinery::pkg::apis::meta::v1::Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Initial data of the cluster. Read once, before the cluster forms.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
pub struct BootstrapSpec {
    /// Starts the cluster with the data of a snapshot. Absent means an empty cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSpec>,
}

/// The snapshot that is restored into a new cluster.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("has(self.source.target) || !has(self.source.s3) || (has(self.source.s3.key) && size(self.source.s3.key) > 0)")
        .message("restore.source.s3.key must be the exact key of the snapshot object, not a prefix"),
    validation = Rule::new("has(self.source.target) || !has(self.source.pvc) || (has(self.source.pvc.subPath) && size(self.source.pvc.subPath) > 0)")
        .message("restore.source.pvc.subPath must be the exact path of the snapshot file in the volume"),
    validation = Rule::new("has(self.source.target) || ((!has(self.source.azure) || has(self.source.azure.key)) && (!has(self.source.gcs) || has(self.source.gcs.key)))")
        .message("restore.source needs the key of a snapshot, or a target")
)]
pub struct RestoreSpec {
    /// Where the snapshot is. Without a target, the key or path must be that of the snapshot itself.
    pub source: RestoreSource,
}

/// The file that a cluster is restored from. It may be packed with gzip, zstd, zip or tar, and encrypted with age.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSource {
    /// Where the file is.
    #[serde(flatten)]
    pub location: SnapshotLocation,

    /// Accept a file without etcd's hash, such as a copy of a member's member/snap/db. Its structure is checked, but a damaged
    /// value is not found. A file that has a hash is always verified.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_missing_hash: bool,

    /// Accept the backup of a cluster with client TLS although this cluster has none, the backup of a cluster with mTLS
    /// although this cluster has neither mTLS nor auth, or keys that were written under auth although this cluster has none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_plaintext: bool,

    /// Chooses from all backups in a folder. The key or path is then that of the folder, as in a destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<RestoreTarget>,
}

/// The state to restore. `kubectl etcd backup list` shows what a folder has.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(has(self.latest) && self.latest ? 1 : 0) + (has(self.time) ? 1 : 0) + (has(self.revision) ? 1 : 0) == 1")
        .message("a target needs exactly one of latest: true, time and revision"),
    validation = Rule::new("!has(self.allowEmpty) || !self.allowEmpty || (has(self.latest) && self.latest)")
        .message("target.allowEmpty needs latest: true")
)]
pub struct RestoreTarget {
    /// The newest snapshot, with all revisions that were recorded after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub latest: bool,

    /// The state at this time, or usually a second and at most five before. Needs a continuous backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,

    /// The state at this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,

    /// With latest: start an empty cluster if the folder is empty. A store that cannot be read never counts as empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,

    /// The EtcdCluster that was backed up, as name, namespace/name or cluster ID. Needed if the folder has backups of several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub cluster: Option<String>,
}

impl Deref for RestoreSource {
    type Target = SnapshotLocation;

    fn deref(&self) -> &SnapshotLocation {
        &self.location
    }
}

/// Location of snapshots: an object store or a PVC.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("(has(self.s3) ? 1 : 0) + (has(self.azure) ? 1 : 0) + (has(self.gcs) ? 1 : 0) + (has(self.pvc) ? 1 : 0) == 1")
        .message("a snapshot location needs exactly one of s3, azure, gcs and pvc")
)]
pub struct SnapshotLocation {
    /// An S3-compatible object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3SnapshotLocation>,

    /// Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Box<AzureSnapshotLocation>>,

    /// Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Box<GcsSnapshotLocation>>,

    /// A PersistentVolumeClaim in the same namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pvc: Option<PvcSnapshotLocation>,

    /// Compresses new snapshots, and adds .zst to their names. A restore recognises compression by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,

    /// Encrypts new backups with age before they leave the Pod, and adds .age to the names of snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<Encryption>>,
}

/// A variable of the agent that comes from the store's Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Credential {
    /// Name of the variable.
    pub variable: &'static str,
    /// Key of the Secret.
    pub key: &'static str,
    /// Whether the Secret may lack the key.
    pub optional: bool,
}

impl SnapshotLocation {
    /// The name of the store's Secret, and what the agent takes from it. None for a PVC, and with workload identity.
    #[must_use]
    pub fn credentials(&self) -> Option<(&str, Vec<Credential>)> {
        let required = |variable, key| Credential { variable, key, optional: false };
        let optional = |variable, key| Credential { variable, key, optional: true };
        let (secret, all) = if let Some(s3) = &self.s3 {
            let all = vec![
                required(variables::AWS_KEY_ID, "AWS_ACCESS_KEY_ID"),
                required(variables::AWS_SECRET_KEY, "AWS_SECRET_ACCESS_KEY"),
                optional(variables::AWS_SESSION_TOKEN, "AWS_SESSION_TOKEN"),
                optional(variables::STORE_CA, "ca.crt"),
            ];
            (&s3.credentials_secret_ref, all)
        } else if let Some(azure) = &self.azure {
            let all = vec![
                optional(variables::AZURE_KEY, "AZURE_STORAGE_KEY"),
                optional(variables::AZURE_TOKEN, "AZURE_STORAGE_SAS_TOKEN"),
                optional(variables::STORE_CA, "ca.crt"),
            ];
            (azure.credentials_secret_ref.as_ref()?, all)
        } else {
            let all = vec![
                required(variables::GCS_KEY, "credentials.json"),
                optional(variables::GCS_ENDPOINT, "endpoint"),
                optional(variables::STORE_CA, "ca.crt"),
            ];
            (self.gcs.as_ref()?.credentials_secret_ref.as_ref()?, all)
        };
        (!secret.name.is_empty()).then_some((secret.name.as_str(), all))
    }

    /// The Secret with the CAs of an S3 store.
    #[must_use]
    pub fn ca(&self) -> Option<&CaSecretRef> {
        self.s3.as_ref()?.ca_secret_ref.as_deref()
    }

    /// Has an object store read with this Secret.
    pub fn set_credentials(&mut self, secret: &str) {
        let reference = LocalObjectReference { name: secret.to_owned() };
        self.s3.iter_mut().for_each(|s3| s3.credentials_secret_ref = reference.clone());
        self.azure.iter_mut().for_each(|azure| azure.credentials_secret_ref = Some(reference.clone()));
        self.gcs.iter_mut().for_each(|gcs| gcs.credentials_secret_ref = Some(reference.clone()));
    }

    /// The name of the file of the EtcdSnapshot `name`.
    #[must_use]
    pub fn file_name(&self, name: &str) -> String {
        file_name(name, self.compression == Some(Compression::Zstd), self.encryption.is_some())
    }

    /// This location for the agent, with a PVC at `mount`. The caller adds the CA of [`Self::ca`], and a workload identity.
    #[must_use]
    pub fn store(&self, mount: &str) -> Store {
        let Self { s3, azure, gcs, pvc, .. } = self.clone();
        if let Some(s3) = s3 {
            let S3SnapshotLocation { endpoint, bucket, key, region, force_path_style, .. } = s3;
            let trust = if s3.insecure_skip_tls_verify { Trust::AnyCertificate } else { Trust::Usual };
            Store::S3(S3 { endpoint, bucket, key: key.unwrap_or_default(), region, force_path_style, trust })
        } else if let Some(azure) = azure {
            let AzureSnapshotLocation { account, container, key, endpoint, .. } = *azure;
            Store::Azure(Azure { account, container, endpoint, key: key.unwrap_or_default() })
        } else if let Some(gcs) = gcs {
            Store::Gcs(Gcs {
                bucket: gcs.bucket,
                key: gcs.key.unwrap_or_default(),
                has_workload_identity: false,
            })
        } else {
            Store::Volume(Volume {
                mount: mount.into(),
                path: pvc.and_then(|pvc| pvc.sub_path).unwrap_or_default(),
            })
        }
    }

    /// How new files are packed.
    #[must_use]
    pub fn packing(&self) -> Packing {
        let keys = |age: &Encryption| {
            age.recipients.iter().flat_map(|key| key.split_whitespace()).map(str::to_owned).collect()
        };
        Packing {
            compressed: self.compression == Some(Compression::Zstd),
            recipients: self.encryption.as_deref().map(keys),
        }
    }
}

/// How snapshots are compressed.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Not at all. The default.
    None,
    /// With zstd.
    Zstd,
}

/// Keys in the format of age, as `age-keygen` makes them.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// Public keys, each beginning with age1. The private key of any one decrypts. Required in a destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 4096), regex(pattern = crate::patterns::AGE_RECIPIENT)))]
    pub recipients: Vec<String>,

    /// Secret with private keys, under any names. Only restores and sample restores mount it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::named_reference")]
    pub secret_ref: Option<LocalObjectReference>,
}

/// Location in Azure Blob Storage.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct AzureSnapshotLocation {
    /// Name of the storage account.
    #[schemars(length(min = 1))]
    pub account: String,

    /// Name of the container.
    #[schemars(length(min = 1))]
    pub container: String,

    /// For a destination: the folder. For a restore: the exact name of the blob.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,

    /// URL of the account's blob service. Absent means `https://<account>.blob.core.windows.net`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,

    /// Secret with AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN. Absent means the workload identity of the ServiceAccount
    /// etcd-operator-backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub credentials_secret_ref: Option<LocalObjectReference>,
}

/// Location in Google Cloud Storage.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct GcsSnapshotLocation {
    /// Name of the bucket.
    #[schemars(length(min = 1))]
    pub bucket: String,

    /// For a destination: the folder. For a restore: the exact name of the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,

    /// Secret with the key of a service account in credentials.json. Absent means the workload identity of the
    /// ServiceAccount etcd-operator-backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub credentials_secret_ref: Option<LocalObjectReference>,
}

/// Location in an S3-compatible object store.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.caSecretRef) || !has(self.insecureSkipTLSVerify) || !self.insecureSkipTLSVerify")
        .message("s3 takes caSecretRef or insecureSkipTLSVerify: true, not both")
)]
pub struct S3SnapshotLocation {
    /// URL of the object store. Without a scheme it is HTTPS.
    #[schemars(length(min = 1))]
    pub endpoint: String,

    /// Name of the bucket.
    #[schemars(length(min = 1))]
    pub bucket: String,

    /// For a destination: the key prefix, to which `/<snapshot>.db` is added. For a restore: the exact key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,

    /// Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Without a name, the workload identity of the ServiceAccount
    /// etcd-operator-backup is used.
    #[schemars(schema_with = "crate::schema::local_object_reference")]
    pub credentials_secret_ref: LocalObjectReference,

    /// Region, where the object store has regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,

    /// Puts the bucket into the URL's path instead of its host name. MinIO and Ceph usually need this. Path style is always
    /// used for an IP address, a Service, and a bucket name that is not valid in a host name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force_path_style: bool,

    /// CAs in PEM that are trusted for the endpoint, beside the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<Box<CaSecretRef>>,

    /// Accepts any certificate of the endpoint. Whoever intercepts the connection can then read and replace backups.
    #[serde(default, rename = "insecureSkipTLSVerify", skip_serializing_if = "std::ops::Not::not")]
    pub insecure_skip_tls_verify: bool,
}

/// A key of a Secret in the same namespace.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.optional) || !self.optional").message("caSecretRef cannot be optional")
)]
pub struct CaSecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1))]
    pub name: String,

    /// Key in the Secret, such as ca.crt.
    #[schemars(length(min = 1))]
    pub key: String,

    /// Must be false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// Location on a PersistentVolumeClaim.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PvcSnapshotLocation {
    /// Name of the PersistentVolumeClaim.
    #[schemars(length(min = 1))]
    pub claim_name: String,

    /// For a destination: the directory. For a restore: the exact file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sub_path: Option<String>,
}
