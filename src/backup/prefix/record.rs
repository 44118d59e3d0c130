//! The key in etcd that records the progress of a prefix restore.
//!
//! The record is in etcd because only there can it change atomically with the restored keys. Each transaction requires it
//! unchanged, which also fences a Pod on a lost node. The record stays after the restore: the Pod may be lost before the
//! status says Complete.

use etcd_operator_core::kinds::prefix_restore::{Fate, overlap};
use etcd_operator_etcd::{Edit, Entry, Keys, Swap, Swapped};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::etcd_failure;
use crate::{failure::Failure, object::RECORDS};

/// `KeyChanges` in src/api/snapshot.rs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Changes {
    returned: u64,
    changed: u64,
    deleted: u64,
    unchanged: u64,
    written_meanwhile: u64,
    lease_ended: u64,
    pub(super) terminating: u64,
    pub(super) revision_before: i64,
}

impl Changes {
    pub(super) fn count(&mut self, fate: Fate) {
        *match fate {
            Fate::Returns => &mut self.returned,
            Fate::Changes => &mut self.changed,
            Fate::Goes => &mut self.deleted,
            Fate::Stays => &mut self.unchanged,
            Fate::WrittenMeanwhile => &mut self.written_meanwhile,
            Fate::LeaseEnded => &mut self.lease_ended,
        } += 1;
    }
}

/// How far a merge is.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    /// Keys that were written after this revision are left alone.
    pub(super) begun: i64,
    /// The revision that the target has led to. None for a snapshot that is taken as it is.
    pub(super) target: Option<i64>,
    /// A hash of the backup's keys, in their order.
    pub(super) content: String,
    /// This number of them is dealt with.
    pub(super) done: u64,
    pub(super) changes: Changes,
}

/// How far a restore is.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no record.
    New,
    /// The keys that were there are being deleted.
    Clearing,
    /// This number of the file's entries is written.
    Written(u64),
    /// The keys that differ from the backup are being written.
    Merging(Progress),
    /// Finished, with this result.
    Done(Value),
    /// A later restore has taken over the prefix.
    Superseded,
}

pub(super) struct Record {
    key: Vec<u8>,
    revision: i64,
    prefix: String,
    /// Of its EtcdPrefixRestore. None in the record of an earlier release.
    name: Option<String>,
    /// When its EtcdPrefixRestore was created, in seconds.
    created: i64,
    /// The checksum of the file that the restore began with. In a merge, a hash of the source's address and target.
    pub(super) checksum: Value,
    pub(super) stage: Stage,
}

impl Record {
    pub(super) async fn read(
        etcd: &Keys,
        uid: &str,
        name: Option<String>,
        prefix: &str,
        created: i64,
    ) -> Result<Self, Failure> {
        let key = format!("{RECORDS}{uid}").into_bytes();
        Ok(match etcd.get(&key).await.map_err(etcd_failure)? {
            Some((value, revision)) => Self::decode(key, &value, revision),
            None => Self {
                key,
                revision: 0,
                prefix: prefix.to_owned(),
                name,
                created,
                checksum: Value::Null,
                stage: Stage::New,
            },
        })
    }

    fn decode(key: Vec<u8>, value: &[u8], revision: i64) -> Self {
        let all: Value = serde_json::from_slice(value).unwrap_or_default();
        let stage = match (all["stage"].as_str(), all["written"].as_u64()) {
            (Some("clearing"), _) => Stage::Clearing,
            (Some("writing"), Some(written)) => Stage::Written(written),
            (Some("merging"), _) => {
                Progress::deserialize(&all["progress"]).map_or(Stage::Superseded, Stage::Merging)
            }
            (Some("done"), _) => Stage::Done(all["artifact"].clone()),
            // Also one that cannot be read: nothing is written on a guess.
            _ => Stage::Superseded,
        };
        let prefix = all["prefix"].as_str().unwrap_or_default().to_owned();
        let created = all["created"].as_i64().unwrap_or_default();
        let name = all["name"].as_str().map(str::to_owned);
        Self { key, revision, prefix, name, created, checksum: all["checksum"].clone(), stage }
    }

    fn encode(&self, stage: &Stage) -> Entry {
        let mut all = match stage {
            Stage::New | Stage::Clearing => json!({ "stage": "clearing" }),
            Stage::Written(written) => json!({ "stage": "writing", "written": written }),
            Stage::Merging(progress) => json!({ "stage": "merging", "progress": progress }),
            Stage::Done(artifact) => json!({ "stage": "done", "artifact": artifact }),
            Stage::Superseded => json!({ "stage": "superseded" }),
        };
        all["prefix"] = json!(self.prefix);
        all["name"] = json!(self.name);
        all["created"] = json!(self.created);
        all["checksum"] = self.checksum.clone();
        Entry { key: self.key.clone(), value: all.to_string().into_bytes(), ..Entry::default() }
    }

    /// Number of the file's entries that are written.
    pub(super) fn written(&self) -> u64 {
        if let Stage::Written(written) = self.stage { written } else { 0 }
    }

    pub(super) async fn reach(&mut self, etcd: &Keys, stage: Stage) -> Result<(), Failure> {
        self.commit(etcd, stage, Edit::Put, &[]).await
    }

    /// Edits `entries` and reaches `stage`, both or neither.
    pub(super) async fn commit(
        &mut self,
        etcd: &Keys,
        stage: Stage,
        edit: Edit,
        entries: &[Entry],
    ) -> Result<(), Failure> {
        let fence = self.encode(&stage);
        if let Some(revision) =
            etcd.commit(&fence, self.revision, edit, entries).await.map_err(etcd_failure)?
        {
            self.revision = revision;
            self.stage = stage;
            return Ok(());
        }
        Err(match etcd.get(&self.key).await.map_err(etcd_failure)? {
            Some((_, revision)) if revision == self.revision => self.disturbed(),
            _ => self.taken_over(),
        })
    }

    /// Applies `swaps` and reaches `stage`, all or nothing.
    pub(super) async fn swap(
        &mut self,
        etcd: &Keys,
        stage: Stage,
        swaps: &[Swap],
    ) -> Result<Swapped, Failure> {
        let fence = Swap::Put(Entry { revision: self.revision, ..self.encode(&stage) });
        let swapped = etcd.swap(&[swaps, &[fence]].concat()).await.map_err(etcd_failure)?;
        match &swapped {
            Swapped::Done(revision) => (self.revision, self.stage) = (*revision, stage),
            Swapped::Conflicts(changed) if changed.last() == Some(&true) => return Err(self.taken_over()),
            Swapped::Conflicts(_) | Swapped::LeaseMissing => {}
        }
        Ok(swapped)
    }

    fn taken_over(&self) -> Failure {
        Failure::Transient(format!("another Pod has taken over the restore of {}", self.prefix))
    }

    pub(super) fn disturbed(&self) -> Failure {
        Failure::Permanent(format!("a client changed keys under {} during the restore", self.prefix))
    }

    /// The other restores that have keys in common with this one.
    async fn overlapping(&self, etcd: &Keys) -> Result<Vec<Self>, Failure> {
        let (mut overlapping, mut scan) = (Vec::new(), etcd.scan(RECORDS).await.map_err(etcd_failure)?);
        while let Some(page) = etcd.page(&mut scan).await.map_err(etcd_failure)? {
            let all = page.into_iter().map(|entry| Self::decode(entry.key, &entry.value, entry.revision));
            overlapping
                .extend(all.filter(|other| other.key != self.key && overlap(&other.prefix, &self.prefix)));
        }
        Ok(overlapping)
    }

    /// Writes the record with its first `stage`, and supersedes every unfinished overlapping restore. If two restores do so at the same time, one
    /// wins.
    ///
    /// Fails if an overlapping restore is newer, or if this one has run before under another UID: clients may be writing again
    /// by now. A merge also fails if another restore has written since it began, because it would take those writes for a client's.
    pub(super) async fn claim(&mut self, etcd: &Keys, stage: Stage) -> Result<(), Failure> {
        let overlapping = self.overlapping(etcd).await?;
        if let Some(newer) = overlapping.iter().find(|other| other.created > self.created) {
            return Err(Failure::Permanent(format!(
                "a newer EtcdPrefixRestore has written under {}, as the key {} records. Create this one again under another name if you still want it",
                newer.prefix,
                String::from_utf8_lossy(&newer.key)
            )));
        }
        let is_repeated = |other: &&Self| {
            let is_same =
                (&other.name, &other.prefix, &other.checksum) == (&self.name, &self.prefix, &self.checksum);
            is_same && matches!(other.stage, Stage::Done(_))
        };
        if let Some(name) = overlapping.iter().find(is_repeated).and_then(|other| other.name.as_ref()) {
            return Err(Failure::Permanent(format!(
                "an EtcdPrefixRestore named {name} has restored this source under {} before, and this one may only be its copy from Git. To restore it again, choose another name",
                self.prefix
            )));
        }
        self.reach(etcd, stage.clone()).await?;
        let overlapping = self.overlapping(etcd).await?;
        for other in &overlapping {
            if matches!(other.stage, Stage::Clearing | Stage::Written(_) | Stage::Merging(_)) {
                self.commit(etcd, stage.clone(), Edit::Put, &[other.encode(&Stage::Superseded)]).await?;
            }
        }
        if let Stage::Merging(Progress { begun, .. }) = stage
            && let Some(other) =
                overlapping.iter().find(|other| other.revision > begun && other.stage != Stage::Superseded)
        {
            return Err(Failure::Permanent(format!(
                "another EtcdPrefixRestore has written under {} since revision {begun}, at which this one began. That one has ended now",
                other.prefix
            )));
        }
        Ok(())
    }
}
