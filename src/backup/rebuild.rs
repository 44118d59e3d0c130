//! Writes the database that a cluster had at a revision, from a snapshot and the segments after it.
//!
//! etcd stores each change under its revision and its position in it. The history is read once, newest change first. The first
//! change that is seen of a key is its last, and is copied unless it is a deletion. The result is what etcd would have after a
//! compaction at that revision.

mod hash;
pub(crate) mod survivors;

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use etcd_operator_core::{time::Time, version::EtcdVersion};
use etcd_operator_etcd::KeyValue;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use tokio::task::{JoinError, spawn_blocking};

use self::{hash::Hash, survivors::Survivors};
use crate::{
    bolt::{self, Bucket, Writer},
    catalog::{chains::Run, entry::HashKv, search},
    failure::{Failure, failure},
    keys::Identities,
    location::{Folder, PARALLEL},
    revision::{self, Revisions},
    segment::{Change, Lease, Segment},
};

/// The newest storage version whose layout is known here.
const NEWEST: (u32, u32) = (3, 7);
/// Seconds for a lease that ended before its TTL was read. Without a lease, etcd would keep its keys for ever.
const UNKNOWN_TTL: i64 = 60;
/// Bytes of a segment that is unpacked ahead. Only one large transaction makes a segment larger.
const UNPACKED_AHEAD: u64 = 8 << 20;
/// The bytes of a position in the history. A deletion has a `t` after them.
pub(crate) const POSITION: usize = 17;

/// Where the revisions after a snapshot are.
pub(crate) struct Recorded<'a> {
    pub(crate) folder: &'a Arc<dyn Folder>,
    pub(crate) run: &'a Run,
    pub(crate) identities: &'a Arc<Identities>,
    /// When the snapshot was taken.
    pub(crate) since: Time,
}

pub(crate) struct Rebuild {
    /// Keys that do not begin with this are left out.
    pub(crate) prefix: Vec<u8>,
    base: File,
    uri: String,
    /// The revision to end at.
    target: i64,
    /// The snapshot is used up to this revision, and segments above it.
    boundary: i64,
    /// The position and value of the snapshot's last change.
    last: Option<(Vec<u8>, Vec<u8>)>,
    survivors: Survivors,
    /// The leases of the keys so far, with their TTLs, or 0 if none is known.
    leases: BTreeMap<i64, i64>,
    hash: Option<Hash>,
    path: PathBuf,
    writer: Writer,
    keys: Bucket,
}

impl Rebuild {
    /// Begins to write `path` on the snapshot in `base`, which came from `uri`.
    pub(crate) fn begin(
        base: &Path,
        uri: &str,
        target: i64,
        hash: Option<HashKv>,
        path: &Path,
    ) -> Result<Self, Failure> {
        let unreadable = |error| Failure::Permanent(format!("{uri} cannot be restored: {error}"));
        let has = Revisions::read(base).map_err(unreadable)?;
        let file = File::open(base).map_err(unreadable)?;
        let version = bolt::value(&file, b"meta", b"storageVersion").map_err(unreadable)?;
        let version = version.and_then(|text| String::from_utf8(text).ok()?.parse::<EtcdVersion>().ok());
        if let Some(version) = version.filter(|of| (of.major, of.minor) > NEWEST) {
            return Err(Failure::Permanent(format!(
                "{uri} is from etcd {version}, whose files this release cannot write"
            )));
        }
        if has.compacted > target.unsigned_abs() {
            return Err(Failure::Permanent(format!(
                "{uri} was compacted beyond revision {target}. Restore revision {} or a later one",
                has.compacted
            )));
        }
        let last = bolt::last_key(&file, b"key").map_err(unreadable)?;
        let value =
            last.as_ref().map(|key| bolt::value(&file, b"key", key)).transpose().map_err(unreadable)?;
        Ok(Self {
            prefix: Vec::new(),
            base: file,
            uri: uri.to_owned(),
            target,
            // A new cluster is at revision 1.
            boundary: i64::try_from(has.current).unwrap_or(target).max(1).min(target),
            last: last.zip(value.flatten()),
            survivors: Survivors::default(),
            leases: BTreeMap::new(),
            hash: hash.map(Hash::new),
            path: path.to_owned(),
            writer: Writer::create(path).map_err(|error| failure("create", path, &error))?,
            keys: Bucket::default(),
        })
    }

    /// Takes the revisions above the snapshot. Each segment must be the one whose digest its successor names. Returns the last
    /// time at which the cluster is known not to have passed the target.
    pub(crate) async fn apply(
        &mut self,
        Recorded { folder, run, identities, since }: Recorded<'_>,
    ) -> Result<Time, Failure> {
        if self.boundary == self.target {
            return Ok(since);
        }
        let (first, mut time) = (*run.numbers.start(), since);
        let last = run.find(&**folder, since, |end| end.revision >= self.target).await?;
        // Tasks, so that downloads go on while a segment is applied.
        let download = |number: u64| {
            let (folder, chain) = (folder.clone(), run.chain.clone());
            tokio::spawn(async move { search::segment(&*folder, &chain, number).await })
        };
        // The next segment is unpacked meanwhile, unless it is so large that two may not fit into memory.
        let unpack = |downloaded: Result<Result<Segment, Failure>, JoinError>| {
            let identities = identities.clone();
            spawn_blocking(move || {
                let segment = downloaded.map_err(|error| Failure::Transient(error.to_string()))??;
                let opened = (segment.header.bytes <= UNPACKED_AHEAD).then(|| segment.open(&identities));
                Ok::<_, Failure>((segment, opened))
            })
        };
        let segments =
            stream::iter((first..=last).rev()).map(download).buffered(PARALLEL).map(unpack).buffered(2);
        let mut segments = segments.zip(stream::iter((first..=last).rev()));
        let (mut reached, mut expected, mut needed) = (self.target, None, last);
        while reached > self.boundary
            && let Some((segment, number)) = segments.next().await
        {
            let (segment, opened) = match segment.map_err(|error| Failure::Transient(error.to_string()))? {
                _ if number > needed => continue,
                // An idle cluster's segments have no writes, and are not needed.
                Err(lost @ Failure::Permanent(_)) if number > first => {
                    let (before, _) = search::nearest(&**folder, &run.chain, number - 1, first).await?;
                    (needed, expected) =
                        (before.filter(|before| before.last == reached).ok_or(lost)?.number, None);
                    continue;
                }
                segment => segment?,
            };
            let header = &segment.header;
            let refused = |why: &str| search::unusable(&**folder, &run.chain, header.number, why);
            let follows = match &expected {
                Some(digest) => *digest == segment.digest && header.last == reached,
                None => header.last >= reached,
            };
            if !follows {
                return Err(refused(
                    "it is not the segment that the next one follows, so one of the two was replaced",
                ));
            }
            let (changes, ttls) =
                opened.unwrap_or_else(|| segment.open(identities)).map_err(|why| refused(&why))?;
            for change in changes.iter().rev() {
                self.take_change(change, &run.chain)?;
            }
            for (id, ttl) in ttls {
                self.leases.entry(id).and_modify(|known| *known = if *known > 0 { *known } else { ttl });
            }
            let marks = header.marks.iter().filter(|(_, revision)| *revision <= self.target);
            time = marks.map(|(time, _)| Time(*time)).fold(time, Time::max);
            (reached, expected) = (header.after, Some(header.previous.clone()));
        }
        if reached > self.boundary {
            let why =
                format!("it begins after revision {reached}, and {} ends at {}", self.uri, self.boundary);
            return Err(search::unusable(&**folder, &run.chain, first, &why));
        }
        if reached == self.boundary {
            self.compare_last_write(&**folder, run, identities).await?;
        }
        Ok(time)
    }

    /// The snapshot's last write is in a segment that the restore does not need, so it may be deleted or archived.
    async fn compare_last_write(
        &mut self,
        folder: &dyn Folder,
        run: &Run,
        identities: &Identities,
    ) -> Result<(), Failure> {
        let number = run.find(folder, Time(0), |end| end.revision >= self.boundary).await?;
        let changes = match search::segment(folder, &run.chain, number).await {
            Err(Failure::Permanent(_)) => return Ok(()),
            segment => segment?.open(identities).unwrap_or_default().0,
        };
        let boundary = self.boundary;
        let mut earlier = changes.iter().filter(|change| change.pair.mod_revision <= boundary);
        earlier.try_for_each(|change| self.take_change(change, &run.chain))
    }

    fn take_change(&mut self, Change { event, pair, sub }: &Change, chain: &str) -> Result<(), Failure> {
        let mut position = revision::position(pair.mod_revision.unsigned_abs(), *sub);
        let tombstone =
            event.deleted.then(|| KeyValue { key: pair.key.clone(), ..Default::default() }.encode_to_vec());
        position.extend(event.deleted.then_some(b't'));
        let value = tombstone.as_deref().unwrap_or(&event.pair);
        if let Some((key, stored)) =
            self.last.as_ref().filter(|(key, _)| key.get(..POSITION) == position.get(..POSITION))
            && (*key != position || stored != value)
        {
            return Err(Failure::Permanent(format!(
                "{} and the chain {chain} have different writes at revision {}, so the cluster was rolled back between them. \
                 Name the snapshot without a target, or use a later one",
                self.uri, pair.mod_revision
            )));
        }
        if (self.boundary + 1..=self.target).contains(&pair.mod_revision)
            && pair.key.starts_with(&self.prefix)
        {
            let is_last = self.survivors.is_last(&pair.key, pair.version == 1);
            self.take(&position, value, pair, is_last)
                .map_err(|error| failure("write", &self.path, &error))?;
        }
        Ok(())
    }

    /// `is_last` says that no later change of this key was seen.
    fn take(&mut self, position: &[u8], value: &[u8], pair: &KeyValue, is_last: bool) -> io::Result<()> {
        let lives = is_last && position.len() == POSITION;
        if let Some(hash) = &mut self.hash {
            hash.prepend(position, value, lives);
        }
        if !lives {
            return Ok(());
        }
        if pair.lease != 0 {
            self.leases.entry(pair.lease).or_default();
        }
        self.writer.prepend(&mut self.keys, position, value)
    }

    /// Takes the snapshot's own keys and its other buckets, and ends the file with its hash.
    pub(crate) async fn finish(mut self) -> Result<(), Failure> {
        let finished = spawn_blocking(move || {
            let (path, uri) = (self.path.clone(), self.uri.clone());
            let failed =
                |error| Failure::Transient(format!("cannot write {} from {uri}: {error}", path.display()));
            let base = self.base.try_clone().map_err(failed)?;
            self.take_base(&base).map_err(failed)?;
            if self.hash.take().is_some_and(|hash| !hash.matches()) {
                return Err(Failure::Permanent(format!(
                    "{uri} and the segments up to revision {} do not give the hash that the cluster computed. Later \
                     snapshots are not affected",
                    self.target
                )));
            }
            drop(base);
            self.write_buckets().map_err(failed)
        });
        finished.await.map_err(|error| Failure::Transient(error.to_string()))?
    }

    fn take_base(&mut self, base: &File) -> io::Result<()> {
        let end = revision::position(self.boundary.unsigned_abs() + 1, 0);
        bolt::walk_back(base, b"key", &mut |position, value| {
            if position >= &end[..] {
                return Ok(());
            }
            let pair =
                KeyValue::decode(value).map_err(|_| io::Error::other("one of its records is damaged"))?;
            if !pair.key.starts_with(&self.prefix) {
                return Ok(());
            }
            // A compaction may have removed the deletion before a key was created again.
            let is_last = self.survivors.is_last(&pair.key, false);
            self.take(position, value, &pair, is_last)
        })
    }

    fn write_buckets(mut self) -> io::Result<()> {
        let base = &self.base;
        let mut buckets = BTreeMap::from([(b"key".to_vec(), self.keys)]);
        for name in bolt::buckets(base)?.into_iter().filter(|name| name != b"key") {
            let mut entries = BTreeMap::new();
            bolt::walk_back(base, &name, &mut |key, value| {
                entries.insert(key.to_vec(), value.to_vec());
                Ok(())
            })?;
            match &name[..] {
                b"meta" => entries.extend(
                    [revision::SCHEDULED, revision::FINISHED]
                        .map(|key| (key.to_vec(), revision::position(self.target.unsigned_abs(), 0))),
                ),
                b"lease" => {
                    for (&id, &known) in &self.leases {
                        let key = id.to_be_bytes().to_vec();
                        if known > 0 || !entries.contains_key(&key) {
                            let ttl = if known > 0 { known } else { UNKNOWN_TTL };
                            entries.insert(key, Lease { id, ttl }.encode_to_vec());
                        }
                    }
                }
                _ => {}
            }
            let bucket = buckets.entry(name).or_default();
            entries.iter().rev().try_for_each(|(key, value)| self.writer.prepend(bucket, key, value))?;
        }
        // Closing a large file that is deleted frees its blocks, which takes seconds.
        std::thread::scope(|scope| {
            scope.spawn(|| drop(self.base));
            self.writer.finish(buckets)
        })
    }
}
