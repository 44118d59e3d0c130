//! The keys in etcd that record the progress of a prefix restore.
//!
//! They are in etcd because only there can they change atomically with the restored keys. Each transaction requires the record
//! unchanged, which fences a Pod on a lost node, and writes the key of its [`Lane`]. All these keys have one lease, so they go even if no Pod
//! finishes the restore.

use etcd_operator_core::kinds::prefix_restore::{Fate, overlap};
use etcd_operator_etcd::{Entry, Keys};
use etcd_operator_task::{Artifact, Changes};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{extract::derive_lease, receipt::refuse_copy};
use crate::{
    failure::{Failure, etcd_failure},
    selection::RECORDS,
};

/// Transactions in flight side by side. Stored progress depends on this number.
pub(super) const LANES: usize = 128;

/// Seconds for which a record outlasts the expiry of its request. No attempt begins anew after that expiry.
pub(super) const LIFETIME: i64 = 24 * 3_600;

/// The arithmetic of [`Changes`].
pub(super) trait Tally {
    fn count(&mut self, fate: Fate);

    fn add(&mut self, other: Self);
}

impl Tally for Changes {
    fn count(&mut self, fate: Fate) {
        *match fate {
            Fate::Returns => &mut self.returned,
            Fate::Changes => &mut self.changed,
            Fate::Goes => &mut self.deleted,
            Fate::Stays => &mut self.unchanged,
            Fate::WrittenMeanwhile => &mut self.written_meanwhile,
            Fate::LeaseEnded => &mut self.lease_ended,
        } += 1;
    }

    fn add(&mut self, mut other: Self) {
        counters(self).into_iter().zip(counters(&mut other)).for_each(|(own, more)| *own += *more);
    }
}

/// In the order in which a [`Lane`] stores them.
fn counters(changes: &mut Changes) -> [&mut u64; 7] {
    let Changes {
        returned,
        changed,
        deleted,
        unchanged,
        written_meanwhile,
        lease_ended,
        terminating,
        revision_before: _,
    } = changes;
    [returned, changed, deleted, unchanged, written_meanwhile, lease_ended, terminating]
}

/// The progress with those keys of the backup whose index leaves one remainder when divided by [`LANES`]. They are written one
/// after the other.
#[derive(Clone, Copy, Default)]
pub(super) struct Lane {
    /// Its keys below this index are dealt with.
    pub(super) done: u64,
    pub(super) changes: Changes,
    /// The revision of its key, as last read. 0 without a key.
    revision: i64,
}

impl Lane {
    /// The number of the lane for the key with this index.
    pub(super) fn number(index: u64) -> usize {
        (index % LANES as u64) as usize
    }

    /// Only numbers, because etcd's history keeps a version for each restored key.
    fn encode(mut self) -> Vec<u8> {
        json!([self.done, counters(&mut self.changes).map(|counter| *counter)]).to_string().into_bytes()
    }

    fn decode(entry: &Entry) -> Option<Self> {
        let (done, numbers): (u64, [u64; 7]) = serde_json::from_slice(&entry.value).ok()?;
        let mut changes = Changes::default();
        counters(&mut changes).into_iter().zip(numbers).for_each(|(own, stored)| *own = stored);
        Some(Self { done, changes, revision: entry.revision })
    }
}

/// The moment at which a restore began.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Start {
    /// Keys that were written after this revision are left alone.
    pub(super) begun: i64,
    /// The number of keys under the prefix at that revision. While as many of them exist, no client has deleted one.
    #[serde(default)]
    pub(super) existing: Option<u64>,
}

/// What every attempt of a merge must agree on.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    #[serde(flatten)]
    pub(super) start: Start,
    /// The revision that the target has led to. None for a snapshot that is taken as it is.
    pub(super) target: Option<i64>,
    /// A hash of the backup's keys, in their order.
    pub(super) content: String,
    /// This number of them was dealt with by an earlier release, which had no lanes.
    pub(super) done: u64,
    pub(super) changes: Changes,
    /// False if an earlier release began the restore. It did not count the existing keys, so its restore is finished after a
    /// compaction even without proof that clients have deleted none.
    #[serde(default)]
    pub(super) needs_proof: bool,
    /// Whether indices count the keys in the order of their creation. An earlier release took them as the backup has them.
    #[serde(default)]
    pub(super) is_by_creation: bool,
}

/// How far a restore is.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no record.
    New,
    /// No key is written yet.
    Begun(Start),
    /// An earlier release was deleting the keys that were there.
    Clearing,
    /// An earlier release has written this number of the file's entries.
    Written(u64),
    /// The keys that differ from the backup are being written.
    Merging(Progress),
    /// Finished, with this result.
    Done(Box<Artifact>),
    /// A later restore has taken over the prefix.
    Superseded,
}

pub(super) struct Record {
    key: Vec<u8>,
    pub(super) revision: i64,
    /// 0 in the record of an earlier release.
    lease: i64,
    /// The TTL that its lease gets.
    ttl: i64,
    prefix: String,
    /// Of its EtcdPrefixRestore. None in the record of an earlier release.
    name: Option<String>,
    /// When its EtcdPrefixRestore was created, in seconds.
    created: i64,
    /// The checksum of the file that the prefix is to match exactly, or else a hash of the source's address and target.
    pub(super) checksum: Value,
    pub(super) stage: Stage,
}

impl Record {
    /// `patience` is the seconds until the request expires.
    pub(super) async fn read(
        etcd: &Keys,
        uid: &str,
        name: String,
        prefix: String,
        (created, patience): (i64, i64),
    ) -> Result<Self, Failure> {
        let (key, lease, ttl) =
            (format!("{RECORDS}{uid}").into_bytes(), derive_lease(uid), patience + LIFETIME);
        Ok(match etcd.get(&key).await.map_err(etcd_failure)? {
            Some(entry) => Self { lease, ttl, ..Self::decode(entry) },
            None => {
                let (name, checksum, stage) = (Some(name), Value::Null, Stage::New);
                Self { key, revision: 0, lease, ttl, prefix, name, created, checksum, stage }
            }
        })
    }

    fn decode(Entry { key, value, revision, lease, .. }: Entry) -> Self {
        let all: Value = serde_json::from_slice(&value).unwrap_or_default();
        let stage = match (all["stage"].as_str(), all["written"].as_u64()) {
            (Some("begun"), _) => Start::deserialize(&all["start"]).map_or(Stage::Superseded, Stage::Begun),
            (Some("clearing"), _) => Stage::Clearing,
            (Some("writing"), Some(written)) => Stage::Written(written),
            (Some("merging"), _) => {
                Progress::deserialize(&all["progress"]).map_or(Stage::Superseded, Stage::Merging)
            }
            (Some("done"), _) => {
                Deserialize::deserialize(&all["artifact"]).map_or(Stage::Superseded, Stage::Done)
            }
            // Also one that cannot be read: nothing is written on a guess.
            _ => Stage::Superseded,
        };
        let prefix = all["prefix"].as_str().unwrap_or_default().to_owned();
        let created = all["created"].as_i64().unwrap_or_default();
        let name = all["name"].as_str().map(str::to_owned);
        Self { key, revision, lease, ttl: 0, prefix, name, created, checksum: all["checksum"].clone(), stage }
    }

    fn encode(&self, stage: &Stage) -> Entry {
        let mut all = match stage {
            Stage::Begun(start) => json!({ "stage": "begun", "start": start }),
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
        Entry { value: all.to_string().into_bytes(), ..self.fence() }
    }

    /// Whether the restore has not claimed the prefix, and so has changed no key.
    pub(super) fn is_unclaimed(&self) -> bool {
        matches!(self.stage, Stage::New | Stage::Begun(_))
    }

    /// The record's key, with the revision that it has unless another Pod has taken over.
    pub(super) fn fence(&self) -> Entry {
        Entry { key: self.key.clone(), revision: self.revision, lease: self.lease, ..Entry::default() }
    }

    /// What the keys of its lanes begin with, before their number. A UID has no dot.
    fn lane_prefix(&self) -> String {
        format!("{}.", String::from_utf8_lossy(&self.key))
    }

    pub(super) fn encode_lane(&self, number: usize, lane: Lane) -> Entry {
        let key = format!("{}{number}", self.lane_prefix()).into_bytes();
        Entry { key, value: lane.encode(), lease: self.lease, ..Entry::default() }
    }

    pub(super) async fn read_lanes(&self, etcd: &Keys) -> Result<Vec<Lane>, Failure> {
        let (prefix, mut lanes) = (self.lane_prefix(), vec![Lane::default(); LANES]);
        let mut scan = etcd.scan(&prefix).await.map_err(etcd_failure)?;
        while let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
            for entry in page {
                let number = String::from_utf8_lossy(&entry.key[prefix.len()..]).parse::<usize>();
                let found = number.ok().and_then(|number| lanes.get_mut(number)).zip(Lane::decode(&entry));
                let (own, stored) = found.ok_or_else(|| {
                    let key = String::from_utf8_lossy(&entry.key);
                    Failure::Permanent(format!("the progress in the key {key} cannot be read"))
                })?;
                *own = stored;
            }
        }
        Ok(lanes)
    }

    pub(super) async fn delete_lanes(&self, etcd: &Keys) -> Result<(), Failure> {
        etcd.delete_prefix(&self.lane_prefix()).await.map_err(etcd_failure)
    }

    pub(super) async fn reach(&mut self, etcd: &Keys, stage: Stage) -> Result<(), Failure> {
        etcd.grant(self.lease, self.ttl).await.map_err(etcd_failure)?;
        self.commit(etcd, stage, &[]).await
    }

    /// Deletes the record with its lanes.
    pub(super) async fn delete(&self, etcd: &Keys) -> Result<(), Failure> {
        etcd.revoke(self.lease).await.map_err(etcd_failure)
    }

    /// Writes `entries` and reaches `stage`, both or neither.
    async fn commit(&mut self, etcd: &Keys, stage: Stage, entries: &[Entry]) -> Result<(), Failure> {
        let revision = etcd.commit(&self.encode(&stage), entries).await.map_err(etcd_failure)?;
        self.revision = revision.ok_or_else(|| self.taken_over())?;
        self.stage = stage;
        Ok(())
    }

    pub(super) fn taken_over(&self) -> Failure {
        Failure::Transient(format!("another Pod has taken over the restore of {}", self.prefix))
    }

    /// The other restores that have claimed keys in common with this one.
    async fn overlapping(&self, etcd: &Keys) -> Result<Vec<Self>, Failure> {
        let (mut overlapping, mut scan) = (Vec::new(), etcd.scan(RECORDS).await.map_err(etcd_failure)?);
        while let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
            let records = page.into_iter().filter(|entry| !entry.key[RECORDS.len()..].contains(&b'.'));
            let all = records.map(Self::decode);
            overlapping.extend(all.filter(|other| {
                other.key != self.key && !other.is_unclaimed() && overlap(&other.prefix, &self.prefix)
            }));
        }
        Ok(overlapping)
    }

    /// Writes the record, which fences the Pod of an earlier attempt, and supersedes every unfinished overlapping restore. If two restores do so at the same time, one
    /// wins.
    ///
    /// Fails if an overlapping restore is newer, or if this one has run before under another UID: clients may be writing again
    /// by now. It also fails if another restore has written since it began, because it would take those writes for a client's.
    pub(super) async fn claim(&mut self, etcd: &Keys, progress: &Progress) -> Result<(), Failure> {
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
            return Err(refuse_copy(name));
        }
        let (stage, begun) = (Stage::Merging(progress.clone()), progress.start.begun);
        self.reach(etcd, stage.clone()).await?;
        let mut has_written = None;
        for other in self.overlapping(etcd).await? {
            let mut last = other.revision;
            if matches!(other.stage, Stage::Clearing | Stage::Written(_) | Stage::Merging(_)) {
                self.commit(etcd, stage.clone(), &[other.encode(&Stage::Superseded)]).await?;
                last = other.read_lanes(etcd).await?.iter().map(|lane| lane.revision).fold(last, i64::max);
                other.delete_lanes(etcd).await?;
            }
            if last > begun && other.stage != Stage::Superseded {
                has_written = Some(other.prefix);
            }
        }
        has_written.map_or(Ok(()), |prefix| {
            Err(Failure::Permanent(format!(
                "another EtcdPrefixRestore has written under {prefix} since revision {begun}, at which this one began. That one has ended now"
            )))
        })
    }
}
