//! Takes some keys out of a backup, a file or an earlier revision of etcd.

use std::{
    collections::{BTreeMap, HashMap},
    fs::{self, File},
    io,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use etcd_operator_core::kinds::windows::Target;
use etcd_operator_etcd::{Entry, Keys};
use etcd_operator_task::Artifact;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::{
    file::{Reader, Sum, encode},
    spool::Spool,
};
use crate::{
    bolt,
    catalog::{Catalog, plan::Plan, protection::Protection},
    database::Database,
    export,
    failure::{Failure, etcd_failure, failure, passing},
    fetch::Fetched,
    location::{self, Location},
    object::{Pair, may_be_object},
    rebuild::{POSITION, survivors::Survivors},
    revision::position,
    selection::Selection,
    settings::Settings,
    users,
};

/// A state of the keys.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// etcd at a revision that it has.
    Etcd(&'a Keys, i64),
    /// A local snapshot, at a revision that it has.
    File(&'a Database, i64),
    /// A folder of backups.
    Folder(&'a Settings, Target),
    /// A stored snapshot.
    Snapshot(&'a Settings),
    /// The stored file of a prefix, whose keys get this prefix instead. With a UID, the prefix is to match the file exactly, and its
    /// keys get new leases, whose IDs follow from the UID.
    PrefixFile(&'a Settings, &'a str, Option<&'a str>),
}

/// So many keys are written in strict order within seconds.
const SMALL: usize = 2_000;
/// Seconds of the shortest new lease, so that clients have time to start.
const SHORTEST_LEASE: i64 = 30;

/// What is known of a file that a prefix is to match exactly.
pub(super) struct Exact {
    pub(super) artifact: Artifact,
    /// Hash of the entries without a lease. The others may expire before they are read back.
    pub(super) lasting: Vec<u8>,
    /// The TTL of each new lease.
    pub(super) ttls: HashMap<i64, i64>,
}

/// An ID of a lease that is the same in every attempt.
pub(super) fn derive_lease(text: &str) -> i64 {
    let id = Sha256::digest(text).iter().take(8).fold(0_i64, |id, byte| (id << 8) | i64::from(*byte));
    (id & i64::MAX).max(1)
}

/// Where a pair is in the spool.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    created: i64,
    offset: u64,
}

/// Keys with their values. Every attempt finds them in the same order.
pub struct Extract {
    spool: Spool,
    slots: Vec<Slot>,
    hash: Sha256,
    pub(super) uri: String,
    /// The revision of the state. None for a file that is taken as it is.
    pub(super) revision: Option<i64>,
    pub(super) has_leases: bool,
    /// Whether it is of an undo, or has a Kubernetes object.
    pub(super) needs_order: bool,
    pub(super) exact: Option<Exact>,
}

/// Decides which keys are taken.
pub(super) type Filter<'a> = &'a dyn Fn(&[u8]) -> bool;

impl Extract {
    pub(super) fn new(file: &Path) -> Result<Self, Failure> {
        let (spool, uri) = (Spool::create(file.to_owned())?, "etcd".to_owned());
        Ok(Self {
            spool,
            slots: Vec::new(),
            hash: Sha256::new(),
            uri,
            revision: None,
            has_leases: false,
            needs_order: false,
            exact: None,
        })
    }

    /// Keeps the keys in `file`, and an unpacked snapshot beside it meanwhile.
    ///
    /// # Errors
    /// If the source cannot be read. Nothing of a damaged backup is returned.
    pub async fn take(source: Source<'_>, selection: &Selection, file: &Path) -> Result<Self, Failure> {
        let mut extract = Self::new(file)?;
        extract.add_source(source, selection, &|key| selection.allows(key), file).await?;
        extract.flush()?;
        Ok(extract)
    }

    /// Stores a pair that may be selected later.
    pub(super) fn stash(&mut self, pair: &Pair) -> Result<Slot, Failure> {
        self.stash_encoded(pair, &pair.encode_to_vec())
    }

    fn stash_encoded(&mut self, pair: &Pair, encoded: &[u8]) -> Result<Slot, Failure> {
        self.has_leases |= pair.lease != 0;
        Ok(Slot { created: pair.created, offset: self.spool.add(encoded)? })
    }

    pub(super) fn select(&mut self, slot: Slot) {
        self.slots.push(slot);
    }

    pub(super) fn add(&mut self, pair: &Pair) -> Result<(), Failure> {
        self.add_encoded(pair, &pair.encode_to_vec())
    }

    fn add_encoded(&mut self, pair: &Pair, encoded: &[u8]) -> Result<(), Failure> {
        self.hash.update(encoded);
        self.needs_order |= may_be_object(&pair.value);
        let slot = self.stash_encoded(pair, encoded)?;
        self.select(slot);
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.spool.flush()
    }

    /// Adds the keys that pass `filter`, which are all in `selection`. A stored snapshot is unpacked beside `file`.
    pub(super) async fn add_source(
        &mut self,
        source: Source<'_>,
        selection: &Selection,
        filter: Filter<'_>,
        file: &Path,
    ) -> Result<(), Failure> {
        let database = file.with_file_name("snapshot.db");
        // An earlier attempt may have left a link to the source.
        [&database, &export::scratch(&database)].into_iter().for_each(|earlier| _ = fs::remove_file(earlier));
        match source {
            Source::Etcd(etcd, revision) => {
                self.revision = Some(revision);
                for stem in selection.list_stems() {
                    let mut scan = etcd.scan_at(&stem, revision).await.map_err(etcd_failure)?;
                    while let Some(page) = etcd.page(&mut scan).await.map_err(etcd_failure)? {
                        page.into_iter()
                            .filter(|entry| filter(&entry.key))
                            .try_for_each(|entry| self.add(&entry.into()))?;
                    }
                }
                Ok(())
            }
            Source::File(file, revision) => {
                self.revision = Some(revision);
                self.add_database(&file.path, revision, filter)
            }
            Source::Folder(settings, target) => {
                let mut catalog =
                    Catalog::for_restore(location::folder(settings).await.map_err(passing)?, settings)
                        .await?;
                catalog.choose_cluster(target)?;
                let plan = Plan { prefix: selection.find_stem().into(), ..catalog.plan(target).await? };
                let fetched = export::write(&catalog, &plan, settings, None, &database).await?;
                let cluster_id = plan.bases.first().and_then(|base| base.protection.cluster_id.clone());
                (self.uri, self.revision) = (catalog.uri(), plan.revision);
                self.add_fetched(
                    fetched,
                    Protection { cluster_id, ..Protection::default() },
                    settings,
                    &database,
                    filter,
                )
                .await
            }
            Source::Snapshot(settings) => {
                let (fetched, protection) = export::fetch_source(settings, &database).await?;
                self.uri.clone_from(&fetched.source);
                self.add_fetched(fetched, protection, settings, &database, filter).await
            }
            Source::PrefixFile(settings, prefix, uid) => {
                self.add_prefix_file(&location::source(settings)?, settings, (prefix, uid), filter).await
            }
        }
    }

    async fn add_fetched(
        &mut self,
        mut fetched: Fetched,
        protection: Protection,
        settings: &Settings,
        database: &Path,
        filter: Filter<'_>,
    ) -> Result<(), Failure> {
        let added = self.add_database(database, i64::MAX, filter);
        // Damage is the cause of any other failure.
        fetched.check().await?;
        // The keys leave the database, and so its users and roles.
        Protection { has_auth: users::revision(database) > 0, ..protection }
            .check(&fetched.source, settings)?;
        let _ = fs::remove_file(database);
        added
    }

    fn add_database(&mut self, database: &Path, revision: i64, filter: Filter<'_>) -> Result<(), Failure> {
        walk_state(database, revision, filter, |pair, encoded| self.add_encoded(&pair, encoded))
    }

    async fn add_prefix_file(
        &mut self,
        location: &Arc<dyn Location>,
        settings: &Settings,
        (prefix, uid): (&str, Option<&str>),
        filter: Filter<'_>,
    ) -> Result<(), Failure> {
        Protection::of_source(&**location, settings).await?.check(&location.uri(), settings)?;
        let mut reader = Reader::open(location, settings).await?;
        let (mut lasting, mut ttls) = (Sum::default(), HashMap::new());
        while let Some(mut entry) = reader.entry(prefix).await? {
            match (uid, entry.lease) {
                (None, _) => {}
                (Some(_), 0) => _ = lasting.add(encode(std::slice::from_ref(&entry))),
                // The saved lease may still hold keys of another prefix.
                (Some(uid), saved) => {
                    entry.lease = derive_lease(&format!("{uid}/{saved}"));
                    ttls.insert(entry.lease, entry.ttl.max(SHORTEST_LEASE));
                }
            }
            if filter(&entry.key) {
                self.add(&Entry::into(entry))?;
            }
        }
        let artifact = reader.finish().await?;
        self.uri.clone_from(&artifact.uri);
        self.exact = uid.map(|_| Exact { artifact, lasting: lasting.hash(), ttls });
        Ok(())
    }

    /// So a Kubernetes namespace precedes its objects, and an owner its dependents.
    pub(super) fn sort_by_creation(&mut self) {
        self.slots.sort_by_key(|slot| slot.created);
    }

    /// Whether no write may overtake another. That is several times slower, so a large restore of other data does without.
    pub(super) fn is_strictly_ordered(&self) -> bool {
        self.needs_order || self.slots.len() <= SMALL
    }

    pub(super) fn count(&self) -> u64 {
        self.slots.len() as u64
    }

    /// A hash of the keys, in the order of the source.
    pub(super) fn hash(&self) -> String {
        format!("{:x}", self.hash.clone().finalize())
    }

    /// All its pairs.
    ///
    /// # Errors
    /// If its file cannot be read.
    pub fn read(&self) -> Result<impl Iterator<Item = Result<Pair, Failure>>, Failure> {
        let mut reader = self.spool.open()?;
        Ok(self.slots.iter().map(move |slot| reader.read(slot.offset)))
    }

    /// Visits each key whose value differs in `later`, in the order of the keys, with both values. Returns the number of the other keys.
    ///
    /// # Errors
    /// If a file cannot be read, or `visit` fails.
    pub fn compare<E: From<Failure>>(
        &self,
        later: &Self,
        mut visit: impl FnMut(&[u8], Option<Bytes>, Option<Bytes>) -> Result<(), E>,
    ) -> Result<u64, E> {
        let (mut offsets, mut equal) = (BTreeMap::<Vec<u8>, [Option<u64>; 2]>::new(), 0);
        for (side, extract) in [self, later].into_iter().enumerate() {
            for (slot, pair) in extract.slots.iter().zip(extract.read()?) {
                offsets.entry(pair?.key.to_vec()).or_default()[side] = Some(slot.offset);
            }
        }
        let (mut own, mut other) = (self.spool.open()?, later.spool.open()?);
        for (key, [before, after]) in offsets {
            let before = before.map(|offset| own.read(offset)).transpose()?.map(|pair| pair.value);
            let after = after.map(|offset| other.read(offset)).transpose()?.map(|pair| pair.value);
            if before == after { equal += 1 } else { visit(&key, before, after)? }
        }
        Ok(equal)
    }
}

/// Visits the last version up to `revision` of each key that was not deleted by then, also as it is encoded.
pub(super) fn walk_state(
    database: &Path,
    revision: i64,
    filter: Filter<'_>,
    mut visit: impl FnMut(Pair, &[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut survivors, end) = (Survivors::default(), position(revision.cast_unsigned() + 1, 0));
    let mut step = |position: &[u8], encoded: &[u8]| {
        let pair = Pair::decode(encoded).map_err(io::Error::other)?;
        let is_last = *position < *end && filter(&pair.key) && survivors.is_last(&pair.key, false);
        if is_last && position.len() == POSITION {
            visit(pair, encoded).map_err(io::Error::other)
        } else {
            Ok(())
        }
    };
    let walked = File::open(database).and_then(|file| bolt::walk_back(&file, b"key", &mut step));
    walked.map_err(|error| failure("read", database, &error))
}
