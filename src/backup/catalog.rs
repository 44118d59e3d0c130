//! What a folder of backups has, read from the folder alone.

pub(crate) mod chains;
pub(crate) mod choice;
pub(crate) mod entry;
pub(crate) mod numbers;
pub(crate) mod plan;
pub(crate) mod protection;
pub(crate) mod search;

use std::sync::Arc;

use etcd_operator_core::{
    ids::ClusterId,
    kinds::windows::{Base, Point, Span, sort_snapshots},
    time::Time,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use self::{
    chains::{Chains, Run},
    entry::Entry,
    protection::Protection,
};
use crate::{
    failure::Failure,
    integrity::PREFIX_MAGIC,
    location::{self, Folder, Listed, PARALLEL},
    settings::Settings,
    time,
};

pub(crate) const EXTENSIONS: [&str; 4] = [".db", ".db.zst", ".db.age", ".db.zst.age"];
/// How other files with these extensions begin: the keys of a prefix, SQLite, and Windows' Thumbs.db.
const OTHER_FILES: [&[u8]; 3] = [PREFIX_MAGIC, b"SQLite format 3", b"\xd0\xcf\x11\xe0"];

/// The snapshot of a whole cluster. Without an entry in the catalog, only its name, size and time are known.
#[derive(Debug, Clone, Default)]
pub struct StoredSnapshot {
    /// Its name in the folder.
    pub file: String,
    /// Its size as stored.
    pub bytes: u64,
    /// When it was taken, or else the time in its name, or else when the file was written.
    pub time: Time,
    /// namespace/name of the EtcdCluster.
    pub cluster: Option<String>,
    /// etcd's ID of that cluster.
    pub cluster_id: Option<ClusterId>,
    /// It has every write up to this revision.
    pub revision: Option<i64>,
    /// The version of etcd that it is from.
    pub etcd_version: Option<String>,
    /// The public keys that it is encrypted for.
    pub recipients: Vec<String>,
    /// Whether it was taken under the CORRUPT alarm. No target chooses such a snapshot.
    pub corrupt: bool,
    /// Its size before compression and encryption. None without them.
    pub unpacked_bytes: Option<u64>,
    /// The revision of users and roles. Only a continuous backup with authentication records it.
    pub auth_revision: Option<u64>,
    /// None without an entry.
    pub(crate) checksum: Option<String>,
    pub(crate) protection: Protection,
    /// When the file was written, by the store's clock.
    stored: Time,
    cluster_created: Option<Time>,
    origin: Option<u32>,
    recovery: u64,
    /// Why its entry is not used.
    doubt: Option<String>,
}

/// The schedule and the time in a name such as nightly-20261218-0300.db.
pub(crate) fn scheduled(file: &str) -> Option<(&str, Time)> {
    let mut parts = file.rsplit_once(".db")?.0.rsplitn(3, '-');
    let (clock, day, schedule) = (parts.next()?, parts.next()?, parts.next()?);
    let due = time::parse_utc("%Y%m%d%H%M%S", &format!("{day}{clock:0<6}"))?;
    (day.len() == 8 && clock.len() >= 4).then_some((schedule, due))
}

/// Whether `wanted` is the name of this cluster, with or without its namespace.
pub(crate) fn is_named(cluster: &str, wanted: &str) -> bool {
    cluster == wanted || cluster.ends_with(&format!("/{wanted}"))
}

impl StoredSnapshot {
    pub(crate) fn base(&self) -> Base {
        let point = Point { revision: self.revision.unwrap_or_default(), time: self.time };
        Base {
            created: self.cluster_created,
            origin: self.origin,
            cluster: self.revision.and(self.cluster_id),
            recovery: self.recovery,
            point,
        }
    }

    /// None if the file is known to be something else.
    async fn read(folder: &dyn Folder, listed: Listed) -> Result<Option<Self>, Failure> {
        // A copy of the folder has other modification times.
        let time = scheduled(&listed.path).map_or(listed.modified, |(_, due)| due);
        let found = Self {
            file: listed.path,
            bytes: listed.size,
            time,
            stored: listed.modified,
            ..Default::default()
        };
        let entry = match Entry::read(folder, &found.file, found.bytes).await {
            Err(Failure::Permanent(doubt)) => {
                return Ok(Some(Self { doubt: Some(doubt), time: listed.modified, ..found }));
            }
            entry => entry?,
        };
        let protection = entry.as_ref().map(Protection::of).unwrap_or_default();
        let Some(Entry {
            cluster, cluster_created_at, origin, recovery, taken_at, recipients, artifact, ..
        }) = entry
        else {
            return match folder.get(&found.file, PREFIX_MAGIC.len()).await {
                // A restore that needs the file names the cause.
                Err(Failure::Permanent(_)) => Ok(Some(found)),
                head => Ok(head?
                    .filter(|head| !OTHER_FILES.iter().any(|magic| head.starts_with(magic)))
                    .map(|_| found)),
            };
        };
        Ok(artifact.keys.is_none().then(|| Self {
            time: time::from_date(taken_at),
            cluster,
            cluster_created: cluster_created_at.map(time::from_date),
            origin,
            recovery,
            protection,
            cluster_id: artifact.cluster_id.and_then(|id| id.parse().ok()),
            revision: artifact.revision,
            etcd_version: artifact.etcd_version,
            recipients,
            corrupt: artifact.corrupt_alarm,
            unpacked_bytes: artifact.unpacked_bytes,
            auth_revision: artifact.auth_revision,
            checksum: Some(artifact.checksum),
            ..found
        }))
    }
}

/// The backups in a folder.
pub struct Catalog {
    pub(crate) folder: Arc<dyn Folder>,
    /// Oldest first.
    pub snapshots: Vec<StoredSnapshot>,
    pub(crate) chains: Chains,
    /// Any file or subfolder, whatever it is.
    pub(crate) anything: Option<String>,
    /// The subfolders that are not its own, each with a slash at its end. They are not searched.
    pub subfolders: Vec<String>,
    /// Whether the backups of other clusters are left out.
    filtered: bool,
    /// Whether later backups are left out.
    rewound: bool,
}

impl Catalog {
    /// Reads the folder that `settings` name, and lists every segment.
    ///
    /// # Errors
    /// If the folder or one of its files cannot be read.
    pub async fn read(settings: &Settings) -> Result<Self, Failure> {
        Self::of(location::folder(settings).await?, settings, u64::MAX).await
    }

    /// Reads enough to plan a restore. Whether the segments are there and can be read shows when they are needed.
    pub(crate) async fn for_restore(folder: Arc<dyn Folder>, settings: &Settings) -> Result<Self, Failure> {
        let mut catalog = Self::of(folder, settings, 0).await?;
        let bases = catalog.bases();
        for run in catalog.chains.runs.iter_mut().filter(|run| run.hides_start) {
            let is_within = |base: &&Base| {
                run.span.shares_history(base) && Some(base.point.time) >= chains::start(&run.chain)
            };
            run.span.from =
                bases.iter().filter(is_within).map(|base| base.point).fold(run.span.from, Point::min);
        }
        Ok(catalog)
    }

    async fn of(folder: Arc<dyn Folder>, settings: &Settings, checked: u64) -> Result<Self, Failure> {
        let mut files = folder.list("").await?;
        // Markers and unfinished files on a volume.
        files.retain(|file| {
            !file.path.starts_with('.') && !file.path.ends_with(".uid") && file.path != "lost+found/"
        });
        let anything = files.iter().map(|file| file.path.clone()).min();
        let is_foreign = |name: &str| name != "catalog" && name != crate::segment::FOLDER;
        let paths = files.iter().map(|file| &file.path);
        let mut subfolders =
            Vec::from_iter(paths.filter(|it| it.strip_suffix('/').is_some_and(is_foreign)).cloned());
        subfolders.sort();
        files.retain(|file| EXTENSIONS.iter().any(|extension| file.path.ends_with(extension)));
        let reads: Vec<_> = files.into_iter().map(|file| StoredSnapshot::read(&*folder, file)).collect();
        let read: Vec<Option<StoredSnapshot>> = stream::iter(reads).buffered(PARALLEL).try_collect().await?;
        let mut snapshots: Vec<StoredSnapshot> = read.into_iter().flatten().collect();
        snapshots.sort_by(|a, b| a.file.cmp(&b.file));
        sort_snapshots(&mut snapshots, time::now(), |found| (found.base(), found.stored));
        let chains = Chains::read(&*folder, &chains::names(&*folder).await?, checked).await?;
        let wanted = settings.wanted_cluster();
        let mut catalog = Self {
            folder,
            snapshots,
            chains,
            anything,
            subfolders,
            filtered: wanted.is_some(),
            rewound: false,
        };
        if let Some(wanted) = &wanted {
            // The plugin puts its namespace before any name.
            let id = wanted.rsplit('/').next().and_then(|last| last.parse::<ClusterId>().ok());
            match id.filter(|id| catalog.has_snapshot_of(*id)) {
                Some(id) => catalog.retain(id),
                None => {
                    let is_wanted = |cluster: &str| is_named(cluster, wanted);
                    catalog.snapshots.retain(|found| found.cluster.as_deref().is_none_or(is_wanted));
                    catalog.chains.retain(|run| is_wanted(&run.cluster));
                }
            }
        }
        Ok(catalog)
    }

    fn has_snapshot_of(&self, id: ClusterId) -> bool {
        self.usable().any(|found| found.cluster_id == Some(id))
    }

    /// Drops the backups of other clusters.
    fn retain(&mut self, id: ClusterId) {
        self.snapshots.retain(|found| found.cluster_id.is_none_or(|own| own == id));
        self.chains.retain(|run| run.span.cluster == id);
    }

    /// One of its files or subfolders, whatever it is.
    pub fn any_entry(&self) -> Option<&str> {
        self.anything.as_deref()
    }

    /// The folder's address.
    pub fn uri(&self) -> String {
        self.folder.uri()
    }

    fn usable(&self) -> impl DoubleEndedIterator<Item = &StoredSnapshot> {
        self.snapshots.iter().filter(|snapshot| !snapshot.corrupt)
    }

    fn bases(&self) -> Vec<Base> {
        self.usable().map(StoredSnapshot::base).collect()
    }

    /// The spans in which any moment can be restored, oldest first, each with the name of its cluster.
    pub fn windows(&self) -> Vec<(&str, Span)> {
        let bases = self.bases();
        self.chains
            .runs
            .iter()
            .filter_map(|run| Some((run.cluster.as_str(), run.span.window(&bases)?)))
            .collect()
    }

    /// The entries that do not fit, the segments that are missing or have a damaged header, and the windows that have no
    /// snapshot, as sentences.
    pub fn problems(&self) -> Vec<String> {
        let breaks = self.chains.breaks.iter().map(|(_, problem)| problem);
        let files = self.snapshots.iter().filter_map(|found| found.doubt.as_ref()).chain(breaks);
        files.cloned().chain(self.windows_without_snapshot()).collect()
    }

    fn windows_without_snapshot(&self) -> impl Iterator<Item = String> {
        let (bases, oldest) = (self.bases(), self.snapshots.first().map(|found| found.time));
        // Retention and lifecycle rules delete a snapshot before the last of its segments.
        let has_expired = move |run: &Run| *run.numbers.start() > 0 && Some(run.span.to.time) < oldest;
        let lost =
            self.chains.runs.iter().filter(move |run| run.span.window(&bases).is_none() && !has_expired(run));
        lost.map(|Run { span, cluster, .. }| {
            format!(
                "{} of {cluster} are recorded, but cannot be restored: no snapshot precedes them",
                plan::describe(span)
            )
        })
    }
}

#[cfg(test)]
mod tests;
