//! Makes a prefix what it is in a backup while its clients go on, by writing only the keys that differ.
//!
//! The cluster's keys are read once, at the revision at which the restore began. Each write requires that its key is still as it
//! was read, so no client's write is lost. A first pass only counts. It is the dry run, and refuses what could not finish.

use std::{
    collections::{HashMap, HashSet},
    fs,
    hash::{BuildHasher as _, RandomState},
    path::{Path, PathBuf},
};

use etcd_operator_core::{
    etcd::{EtcdFailure, Refusal},
    kinds::{
        prefix_restore::{Fate, Live, Load, Saved, TOMBSTONE, fate},
        windows::Target,
    },
};
use etcd_operator_etcd::{Entry, Keys, Swap, Swapped};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{
    etcd_failure,
    extract::{Extract, Source},
    record::{Changes, Progress, Record, Stage},
    request::{ExistingKeys, Request, connect},
};
use crate::{
    failure::{Failure, failure},
    object::{Pair, RECORDS, is_terminating},
    settings::{optional, required},
};

/// Returns a `SnapshotArtifact` with the changes.
pub(super) async fn run(
    request: &Request,
    mut source: Source,
    record: &mut Record,
) -> Result<Value, Failure> {
    let (etcd, scratch) = (connect().await?, PathBuf::from(required("SCRATCH_DIR")?));
    let earlier = if let Stage::Merging(progress) = &record.stage { Some(progress.clone()) } else { None };
    let begun = match &earlier {
        Some(earlier) => earlier.begun,
        None => begin(request, &etcd, &scratch).await?,
    };
    // Before the backup, which may take longer than etcd keeps that revision.
    let mut cluster = Cluster::read(request, &etcd, begun).await?;
    if earlier.is_none() {
        request.check_existing(cluster.keys.len() as u64)?;
    }
    if let (Source::Folder(target @ Target::Latest), Some(Progress { target: Some(revision), .. })) =
        (&mut source, &earlier)
    {
        *target = Target::Revision(*revision);
    }
    let extract = Extract::take(source, &request.prefix, &scratch).await?;
    if earlier.as_ref().is_some_and(|earlier| earlier.content != extract.content) {
        return Err(Failure::Permanent(format!("{} has changed since the restore began", extract.uri)));
    }
    // A member may have gone meanwhile.
    let etcd = connect().await?;
    cluster.leases = etcd.leases().await.map_err(etcd_failure)?;
    let (counted, growth) = cluster.count(request, &extract)?;
    let artifact = |changes: Changes| json!({"uri": extract.uri, "revision": extract.revision, "keys": extract.count, "changes": changes});
    let progress = match earlier {
        Some(earlier) => earlier,
        None => {
            request.check_space(&etcd, growth, Failure::Permanent).await?;
            if request.is_dry_run {
                return Ok(artifact(counted));
            }
            let address = format!("{} {}", extract.uri, optional("RESTORE_TARGET").unwrap_or_default());
            record.checksum = json!(format!("{:x}", Sha256::digest(address)));
            let mut progress = Progress {
                begun,
                target: extract.revision,
                content: extract.content.clone(),
                ..Progress::default()
            };
            progress.changes.revision_before = etcd.revision().await.map_err(etcd_failure)?;
            progress
        }
    };
    record.claim(&etcd, Stage::Merging(progress.clone())).await?;
    let mut writer =
        Writer { request, etcd: &etcd, record, cluster, progress, batch: Vec::new(), load: Load::default() };
    writer.put(&extract).await?;
    let artifact = artifact(writer.delete().await?);
    record.reach(&etcd, Stage::Done(artifact.clone())).await?;
    Ok(artifact)
}

/// The revision after which clients' writes are kept. Until there is a record, a file tells it to the Pod's next attempt.
async fn begin(request: &Request, etcd: &Keys, scratch: &Path) -> Result<i64, Failure> {
    let (path, now) = (scratch.join("begun"), etcd.revision().await.map_err(etcd_failure)?);
    let noted = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
    let begun = request.keep_writes_after.or(noted).map_or(now, |begun| now.min(begun));
    if noted.is_none() {
        fs::write(&path, begun.to_string()).map_err(|error| failure("write", &path, &error))?;
    }
    Ok(begun)
}

/// A key of the cluster, without its bytes.
struct Known {
    revision: i64,
    content: u64,
    is_in_backup: bool,
}

/// The prefix as it was when the restore began. Each key is held as 128 bits of a keyed hash.
struct Cluster {
    keys: HashMap<[u64; 2], Known>,
    hashers: [RandomState; 2],
    leases: HashSet<i64>,
    begun: i64,
    replaces: bool,
}

impl Cluster {
    /// After a compaction, it reads the present. A key that a client has deleted meanwhile then counts as absent.
    async fn read(request: &Request, etcd: &Keys, begun: i64) -> Result<Self, Failure> {
        let scan = match etcd.scan_at(&request.prefix, begun).await {
            Err(EtcdFailure::Refused(Refusal::Compacted)) => etcd.scan(&request.prefix).await,
            scan => scan,
        };
        let mut scan = scan.map_err(etcd_failure)?;
        let mut cluster = Self {
            keys: HashMap::with_capacity(scan.count as usize),
            hashers: Default::default(),
            leases: HashSet::new(),
            begun,
            replaces: request.existing_keys == ExistingKeys::Replace,
        };
        while let Some(page) = etcd.page(&mut scan).await.map_err(etcd_failure)? {
            for entry in page.iter().filter(|entry| !entry.key.starts_with(RECORDS.as_bytes())) {
                let content = cluster.hash_content(&entry.value, entry.lease);
                let known = Known { revision: entry.revision, content, is_in_backup: false };
                cluster.keys.insert(cluster.hash_key(&entry.key), known);
            }
        }
        Ok(cluster)
    }

    fn hash_key(&self, key: &[u8]) -> [u64; 2] {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(key))
    }

    fn hash_content(&self, value: &[u8], lease: i64) -> u64 {
        self.hashers[0].hash_one((value, lease))
    }

    fn has_ended(&self, lease: i64) -> bool {
        lease != 0 && !self.leases.contains(&lease)
    }

    fn judge(&self, pair: Option<&Pair>, known: Option<&Known>) -> Fate {
        let saved = pair.map(|pair| Saved {
            content: self.hash_content(&pair.value, pair.lease),
            lease_has_ended: self.has_ended(pair.lease),
        });
        let live = known.map(|known| Live { content: known.content, is_newer: known.revision > self.begun });
        fate(saved, live, self.replaces)
    }

    /// The fates of the keys that the backup lacks. Comes after [`Self::count`].
    fn judge_the_rest(&self) -> impl Iterator<Item = Fate> {
        self.keys.values().filter(|known| !known.is_in_backup).map(|known| self.judge(None, Some(known)))
    }

    /// What the restore would change, and the bytes by which the database may grow.
    fn count(&mut self, request: &Request, extract: &Extract) -> Result<(Changes, u64), Failure> {
        let (mut changes, mut load) = (Changes::default(), Load::default());
        changes.revision_before = self.begun;
        for pair in extract.read()? {
            let pair = pair?;
            let (id, key, value) = (self.hash_key(&pair.key), pair.key.len(), pair.value.len());
            self.keys.entry(id).and_modify(|known| known.is_in_backup = true);
            let fate = self.judge(Some(&pair), self.keys.get(&id));
            changes.count(fate);
            if matches!(fate, Fate::Returns | Fate::Changes) {
                if !request.limits.fits_swap(Load::default().and(key, value)) {
                    return Err(request.too_large(key + value));
                }
                load = load.and(key, value);
                changes.terminating += u64::from(is_terminating(&pair.value));
            }
        }
        self.judge_the_rest().for_each(|fate| changes.count(fate));
        let deleted = self.judge_the_rest().filter(|fate| *fate == Fate::Goes).count() as u64;
        Ok((changes, load.growth() + deleted * TOMBSTONE))
    }
}

/// Collects writes into transactions, each of which also records the progress.
struct Writer<'a> {
    request: &'a Request,
    etcd: &'a Keys,
    record: &'a mut Record,
    cluster: Cluster,
    /// It includes the keys of the batch in `done`, and not yet in `changes`.
    progress: Progress,
    batch: Vec<Swap>,
    load: Load,
}

impl Writer<'_> {
    /// Writes the backup's keys, after those that an earlier attempt has dealt with.
    async fn put(&mut self, extract: &Extract) -> Result<(), Failure> {
        for pair in extract.read()?.skip(self.progress.done as usize) {
            let pair = pair?;
            let known = self.cluster.keys.get(&self.cluster.hash_key(&pair.key));
            match self.cluster.judge(Some(&pair), known) {
                Fate::Returns | Fate::Changes => {
                    let (revision, Pair { key, value, lease }) =
                        (known.map_or(0, |known| known.revision), pair);
                    self.add(Swap::Put(Entry {
                        key: key.into(),
                        value: value.into(),
                        lease,
                        ttl: 0,
                        revision,
                    }))
                    .await?;
                }
                fate => self.progress.changes.count(fate),
            }
            self.progress.done += 1;
        }
        self.send().await
    }

    /// Deletes the keys that the backup lacks, and returns all changes. An earlier attempt's deletions are simply not found again.
    async fn delete(mut self) -> Result<Changes, Failure> {
        let (going, mut left_alone): (Vec<Fate>, Vec<Fate>) =
            self.cluster.judge_the_rest().partition(|fate| *fate == Fate::Goes);
        if !going.is_empty() {
            // Only their hashes are known.
            let mut scan = self.etcd.scan(&self.request.prefix).await.map_err(etcd_failure)?;
            while let Some(page) = self.etcd.page(&mut scan).await.map_err(etcd_failure)? {
                for Entry { key, revision, .. } in page {
                    let known = self.cluster.keys.get(&self.cluster.hash_key(&key));
                    match known
                        .filter(|it| !it.is_in_backup && self.cluster.judge(None, Some(it)) == Fate::Goes)
                    {
                        Some(known) if known.revision == revision => {
                            self.add(Swap::Delete(Entry { key, revision, ..Entry::default() })).await?;
                        }
                        Some(_) => left_alone.push(Fate::WrittenMeanwhile),
                        None => {}
                    }
                }
            }
            self.send().await?;
        }
        left_alone.into_iter().for_each(|fate| self.progress.changes.count(fate));
        Ok(self.progress.changes)
    }

    async fn add(&mut self, swap: Swap) -> Result<(), Failure> {
        let (key, value) = (swap.entry().key.len(), swap.entry().value.len());
        if !self.request.limits.fits_transaction(self.load.and(key, value)) {
            self.send().await?;
        }
        self.load = self.load.and(key, value);
        self.batch.push(swap);
        Ok(())
    }

    /// Sends the batch, each time without the keys that clients have written and those whose lease has ended.
    async fn send(&mut self) -> Result<(), Failure> {
        let (mut batch, load) = (std::mem::take(&mut self.batch), std::mem::take(&mut self.load));
        // Other clients fill the database too.
        self.request.check_space(self.etcd, load.growth(), Failure::Transient).await?;
        while !batch.is_empty() {
            let mut next = self.progress.clone();
            for swap in &batch {
                next.changes.terminating += u64::from(is_terminating(&swap.entry().value));
                next.changes.count(match swap {
                    Swap::Put(entry) if entry.revision == 0 => Fate::Returns,
                    Swap::Put(_) => Fate::Changes,
                    Swap::Delete(_) => Fate::Goes,
                });
            }
            let swapped = if self.request.limits.fits_transaction(load) {
                self.record.swap(self.etcd, Stage::Merging(next.clone()), &batch).await?
            } else {
                // One key that leaves no room for the record. It fences this Pod just before.
                self.record.reach(self.etcd, self.record.stage.clone()).await?;
                self.etcd.swap(&batch).await.map_err(etcd_failure)?
            };
            let (fate, is_dropped) = match swapped {
                Swapped::Done(_) => {
                    self.progress = next;
                    break;
                }
                Swapped::Conflicts(changed) => (Fate::WrittenMeanwhile, changed),
                Swapped::LeaseMissing => {
                    self.cluster.leases = self.etcd.leases().await.map_err(etcd_failure)?;
                    (
                        Fate::LeaseEnded,
                        batch.iter().map(|swap| self.cluster.has_ended(swap.entry().lease)).collect(),
                    )
                }
            };
            let mut is_dropped = is_dropped.into_iter();
            batch
                .extract_if(.., |_| is_dropped.next() == Some(true))
                .for_each(|_| self.progress.changes.count(fate));
        }
        Ok(())
    }
}
