//! The catalog's entry for one snapshot: a small JSON file. docs/backup-formats.md describes it.

use std::{collections::BTreeSet, io};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use etcd_operator_task::{Artifact, ClientTlsMode, Packing};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{failure::Failure, keys::Identities, location::Folder, pack::Packer, time};

const VERSION: u32 = 1;
/// Sixteen post-quantum keys and the largest spec take half of it.
const LARGEST: usize = 512 << 10;

/// What etcd's HashKV has answered.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HashKv {
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    pub(crate) hash: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    version: u32,
    /// Of the EtcdSnapshot.
    pub(crate) uid: String,
    /// namespace/name of the EtcdCluster.
    pub(crate) cluster: Option<String>,
    /// When that was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_created_at: Option<Timestamp>,
    /// A hash of the CA of its Kubernetes cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<u32>,
    /// As in the header of a segment.
    pub(crate) recovery: u64,
    /// The cluster had reached the artifact's revision by then.
    pub(crate) taken_at: Timestamp,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) recipients: Vec<String>,
    #[serde(rename = "hashKV", skip_serializing_if = "Option::is_none")]
    pub(crate) hash_kv: Option<HashKv>,
    /// What the cluster's client port asked for. Absent if that is not known.
    #[serde(rename = "clientTLS", skip_serializing_if = "Option::is_none")]
    pub(crate) client_tls: Option<ClientTlsMode>,
    /// Whether the cluster had authentication. Only for the file of a prefix: a database says so itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) auth: bool,
    /// The EtcdCluster's spec. See src/api/recorded_spec.rs.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_spec: Option<Value>,
    /// The same for an encrypted snapshot: the JSON, encrypted for the same recipients, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    encrypted_cluster_spec: Option<String>,
    #[serde(flatten)]
    pub(crate) artifact: Artifact,
}

pub(super) fn path(file: &str) -> String {
    format!("catalog/{file}.json")
}

/// The files that have an entry.
pub(crate) async fn files(folder: &dyn Folder) -> Result<BTreeSet<String>, Failure> {
    let listed = folder.list("catalog").await?;
    Ok(listed.iter().filter_map(|entry| entry.path.strip_suffix(".json")).map(str::to_owned).collect())
}

impl Entry {
    /// For a snapshot that begins now.
    pub(crate) fn new(uid: String, cluster: Option<String>, recipients: Vec<String>) -> Self {
        let (taken_at, artifact) = (time::to_date(time::now()), Artifact::default());
        Self {
            version: VERSION,
            uid,
            cluster,
            cluster_created_at: None,
            origin: None,
            recovery: 0,
            taken_at,
            recipients,
            hash_kv: None,
            client_tls: None,
            auth: false,
            cluster_spec: None,
            encrypted_cluster_spec: None,
            artifact,
        }
    }

    /// Records the spec, which is JSON. The spec names users and key prefixes, so it is as secret as the snapshot.
    pub(crate) fn set_spec(&mut self, spec: &str, packing: &Packing) -> Result<(), Failure> {
        if packing.recipients.is_none() {
            self.cluster_spec = serde_json::from_str(spec).ok();
            return Ok(());
        }
        let mut packer = Packer::begin(&Packing { compressed: false, ..packing.clone() })?;
        packer.write(spec.as_bytes())?;
        self.encrypted_cluster_spec = Some(STANDARD.encode(packer.finish()?));
        Ok(())
    }

    /// The spec that it has recorded.
    pub(crate) fn spec(self, identities: &Identities) -> io::Result<Option<Value>> {
        let Some(encrypted) = self.encrypted_cluster_spec else { return Ok(self.cluster_spec) };
        let encrypted = STANDARD.decode(encrypted).map_err(io::Error::other)?;
        Ok(Some(serde_json::from_reader(identities.decrypt(&encrypted[..])?)?))
    }

    /// The entry of `file`, which has `size` bytes. None if it has none. The failure is permanent if it does not fit.
    pub(crate) async fn read(folder: &dyn Folder, file: &str, size: u64) -> Result<Option<Self>, Failure> {
        let Some(content) = folder.get(&path(file), LARGEST).await? else { return Ok(None) };
        let why = match serde_json::from_slice::<Self>(&content).ok().filter(|entry| entry.version == VERSION)
        {
            Some(entry) if entry.artifact.size_bytes == size => return Ok(Some(entry)),
            Some(_) => "names another size, so the snapshot was cut short or replaced",
            None => "is damaged, or has a newer format",
        };
        Err(Failure::Permanent(format!("{}{} {why}", folder.uri(), path(file))))
    }

    /// Like [`Self::read`], but the file may be gone. None also if the entry is damaged or withheld.
    pub(crate) async fn find(folder: &dyn Folder, file: &str) -> Result<Option<Self>, Failure> {
        let content = match folder.get(&path(file), LARGEST).await {
            Err(Failure::Permanent(_)) => None,
            content => content?,
        };
        Ok(content.and_then(|content| serde_json::from_slice(&content).ok()))
    }

    /// The timeline of the segments that `schedule` recorded when the snapshot was taken.
    pub(crate) fn timeline(&self, schedule: &str) -> Option<String> {
        Some(format!("{}.{}_{schedule}", self.artifact.cluster_id.as_ref()?, self.recovery))
    }

    pub(crate) async fn write(&self, folder: &dyn Folder, file: &str) -> Result<(), Failure> {
        let content = serde_json::to_string_pretty(self).unwrap_or_default() + "\n";
        folder.put(&path(file), content.into()).await
    }

    pub(crate) async fn remove(folder: &dyn Folder, file: &str) -> Result<(), Failure> {
        folder.remove(&path(file)).await
    }
}
