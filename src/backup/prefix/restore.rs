//! Restores the keys of a file into a running cluster.
//!
//! The file is read twice, once to verify it and once to write it, so the Pod needs no disk. Each attempt continues from its
//! [`Record`].

use std::{slice, sync::Arc};

use etcd_operator_core::kinds::prefix_restore::{EXPIRED, Limits, Load, TOMBSTONE, unfinished};
use etcd_operator_etcd::{Edit, Entry, Keys};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{
    etcd_failure,
    file::{Head, Reader, Sum, encode},
    key_prefix,
    record::{Record, Stage},
};
use crate::{
    failure::Failure,
    location::{self, Location},
    settings::{access, env, number, optional, required},
};

/// Seconds of the shortest lease. It must outlast the grants of all other leases of its transaction.
const SHORTEST_LEASE: i64 = 30;

/// The restore that the environment describes.
struct Restore {
    uid: String,
    prefix: String,
    replace: bool,
    limits: Limits,
    location: Arc<dyn Location>,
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

async fn connect() -> Result<Keys, Failure> {
    access()?.keys().await.map_err(etcd_failure)
}

/// Restores the prefix, unless the record says that it is done. Returns the file's `SnapshotArtifact`.
pub(crate) async fn restore() -> Result<Value, Failure> {
    let restore = Restore {
        uid: required("RESTORE_UID")?,
        prefix: key_prefix()?,
        replace: optional("EXISTING_KEYS").is_some_and(|word| word == "Replace"),
        limits: Limits {
            database: number("MAX_DATABASE_BYTES")?,
            request: number("MAX_REQUEST_BYTES")?,
            operations: number("MAX_TXN_OPS")?,
        },
        location: location::source(env())?,
    };
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let is_late = optional("RESTORE_EXPIRES").is_some() && now >= number::<u64>("RESTORE_EXPIRES")?;
    let mut record = Record::read(
        &connect().await?,
        &restore.uid,
        optional("RESTORE_NAME"),
        &restore.prefix,
        number("RESTORE_CREATED")?,
    )
    .await?;
    match record.stage {
        Stage::Done(artifact) => Ok(artifact),
        Stage::Superseded => Err(Failure::Permanent(format!(
            "another EtcdPrefixRestore has taken over keys under {}, so this one was left unfinished",
            restore.prefix
        ))),
        // The kubelet starts a Pod whenever it can, also while no operator runs.
        Stage::New if is_late => Err(Failure::Permanent(format!(
            "{EXPIRED}, because it could not begin in time. Nothing was changed. If you still want it, create another EtcdPrefixRestore"
        ))),
        Stage::Clearing if is_late => Err(Failure::Permanent(unfinished(EXPIRED))),
        _ => {
            let outcome = restore.run(&mut record).await;
            outcome.map_err(|failure| match failure {
                Failure::Permanent(why) if record.stage == Stage::New => {
                    Failure::Permanent(format!("{why}. Nothing was changed"))
                }
                Failure::Permanent(why) => Failure::Permanent(unfinished(&why)),
                passing => passing,
            })
        }
    }
}

impl Restore {
    async fn run(&self, record: &mut Record) -> Result<Value, Failure> {
        let file = self.verify(record.written()).await?;
        // The earlier login may have expired.
        let etcd = connect().await?;
        if record.stage == Stage::New {
            self.admit(&etcd, file.rest).await?;
            record.checksum = file.artifact["checksum"].clone();
        } else if record.checksum == file.artifact["checksum"] {
            self.check_space(&etcd, file.rest.growth(), Failure::Transient).await?;
        } else {
            return Err(self.changed());
        }
        if matches!(record.stage, Stage::New | Stage::Clearing) {
            record.claim(&etcd).await?;
            if self.replace {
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
        while let Some(entry) = reader.entry(&self.prefix).await? {
            read += 1;
            if read > written {
                rest = with(rest, &entry);
            }
            if !self.limits.fits_put(with(Load::default(), &entry)) {
                too_large = too_large.max(entry.key.len() + entry.value.len());
            }
            if entry.lease == 0 {
                lasting.add(encode(slice::from_ref(&entry)));
            }
        }
        let artifact = json!(reader.finish().await?);
        if too_large > 0 {
            return Err(Failure::Permanent(format!(
                "a key with its value has {too_large} bytes and does not fit into a request of {} bytes. Raise \
                 options.maxRequestBytes",
                self.limits.request
            )));
        }
        Ok(Verified { head: reader.head, artifact, lasting: lasting.hash(), rest })
    }

    /// Refuses a restore that is not allowed or cannot finish.
    async fn admit(&self, etcd: &Keys, all: Load) -> Result<(), Failure> {
        if self.limits.operations < 2 {
            return Err(Failure::Permanent("a restore needs options.maxTxnOps of 2 or more".to_owned()));
        }
        let existing = etcd.scan(&self.prefix).await.map_err(etcd_failure)?.count;
        if existing > 0 && !self.replace {
            return Err(Failure::Permanent(format!(
                "there are {existing} keys under {}. Create the EtcdPrefixRestore again with another prefix, or with \
                 existingKeys: Replace to delete them",
                self.prefix
            )));
        }
        self.check_space(etcd, all.growth() + existing * TOMBSTONE, Failure::Permanent).await
    }

    async fn check_space(
        &self,
        etcd: &Keys,
        growth: u64,
        failure: fn(String) -> Failure,
    ) -> Result<(), Failure> {
        let size = etcd.largest_file().await.map_err(etcd_failure)?;
        self.limits.lacks_room(size, growth).map_or(Ok(()), |why| Err(failure(why)))
    }

    /// Deletes page by page. In one request, etcd would hold up all other writes until the last key is gone.
    async fn clear(&self, etcd: &Keys, record: &mut Record) -> Result<(), Failure> {
        let mut scan = etcd.scan(&self.prefix).await.map_err(etcd_failure)?;
        while let Some(page) = etcd.page(&mut scan).await.map_err(etcd_failure)? {
            self.check_space(etcd, page.len() as u64 * TOMBSTONE, Failure::Transient).await?;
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
            reader.entry(&self.prefix).await?;
        }
        let (mut batch, mut load) = (Vec::<Entry>::new(), Load::default());
        while let Some(mut entry) = reader.entry(&self.prefix).await? {
            if entry.lease != 0 {
                entry.lease = self.lease(entry.lease);
                entry.ttl = entry.ttl.max(SHORTEST_LEASE);
            }
            if !self.limits.fits_transaction(with(load, &entry)) {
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
        let hash = Sha256::digest(format!("{}/{saved}", self.uid));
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
        self.check_space(etcd, load.growth(), Failure::Transient).await?;
        let before = record.written();
        let after = Stage::Written(before + batch.len() as u64);
        match batch {
            [] => Ok(()),
            // A plain put has no conditions, so they are checked just before it.
            [entry] if !self.limits.fits_transaction(load) => {
                let there = etcd.get(&entry.key).await.map_err(etcd_failure)?;
                if there.is_some_and(|(value, _)| value != entry.value) && !self.replace {
                    return Err(record.disturbed());
                }
                record.reach(etcd, Stage::Written(before)).await?;
                etcd.put(entry).await.map_err(etcd_failure)?;
                record.reach(etcd, after).await
            }
            _ => record.commit(etcd, after, if self.replace { Edit::Put } else { Edit::Create }, batch).await,
        }
    }

    /// Hash of the keys under the prefix that have no lease.
    async fn read_back(&self, etcd: &Keys) -> Result<Vec<u8>, Failure> {
        let (mut sum, mut scan) = (Sum::default(), etcd.scan(&self.prefix).await.map_err(etcd_failure)?);
        while let Some(mut page) = etcd.page(&mut scan).await.map_err(etcd_failure)? {
            page.retain(|entry| entry.lease == 0);
            sum.add(encode(&page));
        }
        Ok(sum.hash())
    }
}
