//! Takes the keys of one prefix out of a backup, and keeps them in a local file. The prefix may not fit into memory.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use etcd_operator_core::kinds::windows::Target;
use etcd_operator_etcd::{Entry, KeyValue};
use etcd_operator_task::Artifact;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;

use super::file::{Reader, Sum, encode};
use crate::{
    bolt,
    catalog::{Catalog, plan::Plan, protection::Protection},
    export,
    failure::{Failure, failure, passing},
    location::{self, Location},
    object::{Pair, RECORDS},
    rebuild::{POSITION, survivors::Survivors},
    restore::remove,
    settings::Settings,
    users,
};

/// Where the keys come from. The settings have its address.
pub(super) enum Source {
    Folder(Target),
    Snapshot,
    /// The file of a prefix, which is restored like a snapshot.
    PrefixFile(Arc<dyn Location>),
    /// The file of a prefix, which the prefix is to match exactly. Its keys get new leases, whose IDs follow from this UID.
    ExactFile(Arc<dyn Location>, String),
}

/// Seconds of the shortest new lease, so that clients have time to start.
const SHORTEST_LEASE: i64 = 30;

/// What is known of a [`Source::ExactFile`].
pub(super) struct Exact {
    pub(super) artifact: Artifact,
    /// Hash of the entries without a lease. The others may expire before they are read back.
    pub(super) lasting: Vec<u8>,
    /// The TTL of each new lease.
    pub(super) ttls: HashMap<i64, i64>,
}

/// The new ID for a saved lease, the same in every attempt. The saved lease may still hold keys of another prefix.
fn renumber_lease(uid: &str, saved: i64) -> i64 {
    let hash = Sha256::digest(format!("{uid}/{saved}"));
    let id = hash.iter().take(8).fold(0_i64, |id, byte| (id << 8) | i64::from(*byte));
    (id & i64::MAX).max(1)
}

/// The keys. Every attempt finds them in the same order.
pub(super) struct Extract {
    path: PathBuf,
    pub(super) uri: String,
    /// The revision that the target has led to. None for a file that is taken as it is.
    pub(super) revision: Option<i64>,
    pub(super) count: u64,
    /// A hash of the keys.
    pub(super) content: String,
    pub(super) exact: Option<Exact>,
}

/// Writes each key after its length.
struct Spool {
    file: BufWriter<File>,
    hash: Sha256,
    count: u64,
}

impl Spool {
    fn add(&mut self, pair: &[u8]) -> io::Result<()> {
        self.count += 1;
        self.hash.update(pair);
        self.file.write_all(&(pair.len() as u64).to_be_bytes())?;
        self.file.write_all(pair)
    }

    /// Adds the last version of each key under `prefix` that the database has not deleted.
    fn add_database(mut self, database: &Path, prefix: &str) -> io::Result<Self> {
        let mut survivors = Survivors::default();
        bolt::walk_back(&File::open(database)?, b"key", &mut |position, pair| {
            let key = KeyValue::decode(pair).map_err(io::Error::other)?.key;
            let is_wanted = key.starts_with(prefix.as_bytes()) && !key.starts_with(RECORDS.as_bytes());
            let lives = is_wanted && survivors.is_last(&key, false) && position.len() == POSITION;
            if lives { self.add(pair) } else { Ok(()) }
        })?;
        Ok(self)
    }
}

impl Extract {
    /// Nothing of a damaged backup is returned. The folder `scratch` holds the unpacked snapshot meanwhile.
    pub(super) async fn take(
        source: Source,
        settings: &Settings,
        prefix: &str,
        scratch: &Path,
    ) -> Result<Self, Failure> {
        let (path, database) = (scratch.join("keys"), scratch.join("snapshot.db"));
        [&database, &export::scratch(&database)].into_iter().try_for_each(|earlier| remove(earlier))?;
        let unwritable = |error| failure("write", &path, &error);
        let file = BufWriter::new(File::create(&path).map_err(unwritable)?);
        let mut spool = Spool { file, hash: Sha256::new(), count: 0 };
        if let Source::PrefixFile(location) | Source::ExactFile(location, _) = &source {
            Protection::of_source(&**location, settings).await?.check(&location.uri(), settings)?;
        }
        let (mut exact, mut protection) = (None, Protection::default());
        let (uri, revision, fetched) = match source {
            Source::Folder(target) => {
                let mut catalog =
                    Catalog::for_restore(location::folder(settings).await.map_err(passing)?, settings)
                        .await?;
                catalog.choose_cluster(target)?;
                let plan = Plan { prefix: prefix.into(), ..catalog.plan(target).await? };
                let fetched = export::write(&catalog, &plan, settings, None, &database).await?;
                protection.cluster_id =
                    plan.bases.first().and_then(|base| base.protection.cluster_id.clone());
                (catalog.uri(), plan.revision, Some(fetched))
            }
            Source::Snapshot => {
                let fetched;
                (fetched, protection) = export::fetch_source(settings, &database).await?;
                (fetched.source.clone(), None, Some(fetched))
            }
            Source::PrefixFile(location) => {
                let mut reader = Reader::open(&location, settings).await?;
                while let Some(Entry { key, value, lease, .. }) = reader.entry(prefix).await? {
                    let pair = Pair { key: key.into(), value: value.into(), lease };
                    spool.add(&pair.encode_to_vec()).map_err(unwritable)?;
                }
                (reader.finish().await?.uri, None, None)
            }
            Source::ExactFile(location, uid) => {
                let mut reader = Reader::open(&location, settings).await?;
                let (mut lasting, mut ttls) = (Sum::default(), HashMap::new());
                while let Some(mut entry) = reader.entry(prefix).await? {
                    if entry.lease == 0 {
                        lasting.add(encode(std::slice::from_ref(&entry)));
                    } else {
                        entry.lease = renumber_lease(&uid, entry.lease);
                        ttls.insert(entry.lease, entry.ttl.max(SHORTEST_LEASE));
                    }
                    let pair = Pair { key: entry.key.into(), value: entry.value.into(), lease: entry.lease };
                    spool.add(&pair.encode_to_vec()).map_err(unwritable)?;
                }
                let artifact = reader.finish().await?;
                let uri = artifact.uri.clone();
                exact = Some(Exact { artifact, lasting: lasting.hash(), ttls });
                (uri, None, None)
            }
        };
        if let Some(mut fetched) = fetched {
            let (file, prefix) = (database.clone(), prefix.to_owned());
            let added = spawn_blocking(move || spool.add_database(&file, &prefix)).await;
            // Damage is the cause of any other failure.
            fetched.check().await?;
            // The keys leave the database, and so its users and roles.
            protection.has_auth = users::revision(&database) > 0;
            protection.check(&fetched.source, settings)?;
            spool = added
                .map_err(io::Error::other)
                .flatten()
                .map_err(|error| failure("read", &database, &error))?;
            let _ = fs::remove_file(&database);
        }
        spool.file.flush().map_err(unwritable)?;
        let content = format!("{:x}", spool.hash.finalize());
        Ok(Self { uri, revision, count: spool.count, content, exact, path })
    }

    pub(super) fn read(&self) -> Result<impl Iterator<Item = Result<Pair, Failure>>, Failure> {
        let unreadable = |error| failure("read", &self.path, &error);
        let mut file = BufReader::new(File::open(&self.path).map_err(unreadable)?);
        let mut next = move || -> io::Result<Pair> {
            let mut length = [0; 8];
            file.read_exact(&mut length)?;
            let mut pair = vec![0; u64::from_be_bytes(length) as usize];
            file.read_exact(&mut pair)?;
            Pair::decode(bytes::Bytes::from(pair)).map_err(io::Error::other)
        };
        Ok((0..self.count).map(move |_| next().map_err(unreadable)))
    }
}
