//! Writes all keys of a prefix file into a running cluster, in place of those that are there.
//!
//! The file is read twice, once to verify it and once to write it, so the Pod needs no disk. Each attempt continues from its
//! [`Record`].

use std::{slice, sync::Arc};

use etcd_operator_core::kinds::prefix_restore::{Load, TOMBSTONE};
use etcd_operator_etcd::{Edit, Entry, Keys};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{
    etcd_failure,
    file::{Head, Reader, Sum, encode},
    record::{Record, Stage},
    request::{ExistingKeys, Request, connect},
};
use crate::{failure::Failure, location::Location};

/// Seconds of the shortest lease. It must outlast the grants of all other leases of its transaction.
const SHORTEST_LEASE: i64 = 30;

pub(super) struct Replay<'a> {
    pub(super) request: &'a Request,
    pub(super) location: Arc<dyn Location>,
}

/// What the first reading of the file found.
struct Verified {
    head: Head,
    artifact: Value,
    /// Hash of the entries without a lease. The others may expire before they are read back.
    lasting: Vec<u8>,
    /// The entries that are not written yet.
    rest: Load,
}

fn with(load: Load, entry: &Entry) -> Load {
    load.and(entry.key.len(), entry.value.len())
}

impl Replay<'_> {
    /// Returns the file's `SnapshotArtifact`.
    pub(super) async fn run(&self, record: &mut Record) -> Result<Value, Failure> {
        let file = self.verify(record.written()).await?;
        // The earlier login may have expired.
        let etcd = connect().await?;
        if record.stage == Stage::New {
            self.admit(&etcd, file.rest).await?;
            record.checksum = file.artifact["checksum"].clone();
        } else if record.checksum == file.artifact["checksum"] {
            self.request.check_space(&etcd, file.rest.growth(), Failure::Transient).await?;
        } else {
            return Err(self.changed());
        }
        if matches!(record.stage, Stage::New | Stage::Clearing) {
            record.claim(&etcd, Stage::Clearing).await?;
            if self.replaces() {
                self.clear(&etcd, record).await?;
            }
            record.reach(&etcd, Stage::Written(0)).await?;
        }
        self.write(&etcd, record, &file).await?;
        if self.read_back(&etcd).await? != file.lasting {
            return Err(record.disturbed());
        }
        record.reach(&etcd, Stage::Done(file.artifact.clone())).await?;
        Ok(file.artifact)
    }

    fn changed(&self) -> Failure {
        Failure::Permanent(format!("{} has changed since the restore began", self.location.uri()))
    }

    async fn verify(&self, written: u64) -> Result<Verified, Failure> {
        let mut reader = Reader::open(&self.location).await?;
        let (mut lasting, mut rest, mut read, mut too_large) =
            (Sum::default(), Load::default(), 0_u64, 0_usize);
        while let Some(entry) = reader.entry(&self.request.prefix).await? {
            read += 1;
            if read > written {
                rest = with(rest, &entry);
            }
            if !self.request.limits.fits_put(with(Load::default(), &entry)) {
                too_large = too_large.max(entry.key.len() + entry.value.len());
            }
            if entry.lease == 0 {
                lasting.add(encode(slice::from_ref(&entry)));
            }
        }
        let artifact = json!(reader.finish().await?);
        if too_large > 0 {
            return Err(self.request.too_large(too_large));
        }
        Ok(Verified { head: reader.head, artifact, lasting: lasting.hash(), rest })
    }

    /// Refuses a restore that is not allowed or cannot finish.
    async fn admit(&self, etcd: &Keys, all: Load) -> Result<(), Failure> {
        if self.request.limits.operations < 2 {
            return Err(Failure::Permanent("a restore needs options.maxTxnOps of 2 or more".to_owned()));
        }
        let existing = etcd.scan(&self.request.prefix).await.map_err(etcd_failure)?.count;
        self.request.check_existing(existing)?;
        self.request.check_space(etcd, all.growth() + existing * TOMBSTONE, Failure::Permanent).await
    }

    fn replaces(&self) -> bool {
        self.request.existing_keys == ExistingKeys::Replace
    }

    /// Deletes page by page. In one request, etcd would hold up all other writes until the last key is gone.
    async fn clear(&self, etcd: &Keys, record: &mut Record) -> Result<(), Failure> {
        let mut scan = etcd.scan(&self.request.prefix).await.map_err(etcd_failure)?;
        while let Some(page) = etcd.page(&mut scan).await.map_err(etcd_failure)? {
            self.request.check_space(etcd, page.len() as u64 * TOMBSTONE, Failure::Transient).await?;
            record.commit(etcd, Stage::Clearing, Edit::Delete, &page).await?;
        }
        Ok(())
    }

    async fn write(&self, etcd: &Keys, record: &mut Record, file: &Verified) -> Result<(), Failure> {
        let mut reader = Reader::open(&self.location).await?;
        if reader.head != file.head {
            return Err(self.changed());
        }
        for _ in 0..record.written() {
            reader.entry(&self.request.prefix).await?;
        }
        let (mut batch, mut load) = (Vec::<Entry>::new(), Load::default());
        while let Some(mut entry) = reader.entry(&self.request.prefix).await? {
            if entry.lease != 0 {
                entry.lease = self.lease(entry.lease);
                entry.ttl = entry.ttl.max(SHORTEST_LEASE);
            }
            if !self.request.limits.fits_transaction(with(load, &entry)) {
                self.send(etcd, record, &batch, load).await?;
                batch.clear();
                load = Load::default();
            }
            load = with(load, &entry);
            batch.push(entry);
        }
        if json!(reader.finish().await?) != file.artifact {
            return Err(self.changed());
        }
        self.send(etcd, record, &batch, load).await
    }

    /// The new ID for a saved lease, the same in every attempt. The saved lease may still hold keys of another prefix.
    fn lease(&self, saved: i64) -> i64 {
        let hash = Sha256::digest(format!("{}/{saved}", self.request.uid));
        let id = hash.iter().take(8).fold(0_i64, |id, byte| (id << 8) | i64::from(*byte));
        (id & i64::MAX).max(1)
    }

    async fn send(
        &self,
        etcd: &Keys,
        record: &mut Record,
        batch: &[Entry],
        load: Load,
    ) -> Result<(), Failure> {
        // Other clients fill the database too.
        self.request.check_space(etcd, load.growth(), Failure::Transient).await?;
        let before = record.written();
        let after = Stage::Written(before + batch.len() as u64);
        match batch {
            [] => Ok(()),
            // A plain put has no conditions, so they are checked just before it.
            [entry] if !self.request.limits.fits_transaction(load) => {
                let there = etcd.get(&entry.key).await.map_err(etcd_failure)?;
                if there.is_some_and(|(value, _)| value != entry.value) && !self.replaces() {
                    return Err(record.disturbed());
                }
                record.reach(etcd, Stage::Written(before)).await?;
                etcd.put(entry).await.map_err(etcd_failure)?;
                record.reach(etcd, after).await
            }
            _ => {
                record
                    .commit(etcd, after, if self.replaces() { Edit::Put } else { Edit::Create }, batch)
                    .await
            }
        }
    }

    /// Hash of the keys under the prefix that have no lease.
    async fn read_back(&self, etcd: &Keys) -> Result<Vec<u8>, Failure> {
        let (mut sum, mut scan) =
            (Sum::default(), etcd.scan(&self.request.prefix).await.map_err(etcd_failure)?);
        while let Some(mut page) = etcd.page(&mut scan).await.map_err(etcd_failure)? {
            page.retain(|entry| entry.lease == 0);
            sum.add(encode(&page));
        }
        Ok(sum.hash())
    }
}
