//! Reads every file in a folder of backups, and names what is missing or damaged. Nothing is written.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::{StreamExt as _, stream};
use tokio::task::{JoinError, spawn_blocking};

use crate::{
    catalog::{
        Catalog, EXTENSIONS, StoredSnapshot,
        chains::Run,
        entry::{self, Entry},
        is_named, search,
    },
    failure::Failure,
    inspect::inspect_stored,
    integrity::PREFIX_MAGIC,
    keys::Identities,
    location::PARALLEL,
    segment::{self, Segment},
    settings::Settings,
};

/// Snapshots that are read at once. Each takes two threads, and memory to unpack.
const SNAPSHOTS: usize = 4;

/// Where an audit says how far it is.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// Names the step that begins.
    pub step: fn(String),
    /// The bytes of that step that are done, and those in all.
    pub advance: fn(u64, u64),
}

/// What was found in a folder.
#[derive(Debug, Clone, Default)]
pub struct Audit {
    /// How many snapshots were read.
    pub snapshots: usize,
    /// How many segments were read.
    pub segments: u64,
    /// How many of these files were not checked inside, because no private key was given.
    pub encrypted: u64,
    /// The checksum of each snapshot that is whole, by its file.
    pub checksums: BTreeMap<String, String>,
    /// The snapshots that the catalog has, but the folder does not.
    pub missing: BTreeSet<String>,
    /// The files of the folder whose names are not those of snapshots.
    pub skipped: Vec<String>,
    /// A sentence for each file that is missing or damaged, and for what that keeps from being restored.
    pub problems: Vec<String>,
}

/// Reads all files of the catalog, which must be from [`Catalog::read`].
///
/// # Errors
/// If the store cannot be read. A missing or damaged file is no error.
pub async fn audit(catalog: &Catalog, settings: &Settings, progress: Progress) -> Result<Audit, Failure> {
    let has_keys = settings.private_keys.is_some();
    let mut auditor = Auditor { catalog, settings, has_keys, found: Audit::default() };
    auditor.found.problems = catalog.problems();
    (progress.step)("comparing the catalog with the files".to_owned());
    let mut files = auditor.compare_entries().await?;
    files.extend(catalog.snapshots.iter().cloned());
    (progress.step)("reading the snapshots".to_owned());
    auditor.read_snapshots(files, progress).await?;
    let runs = &catalog.chains.runs;
    for (at, run) in runs.iter().enumerate() {
        let (first, last) = run.numbers.clone().into_inner();
        (progress.step)(format!("reading the segments {first} to {last} of {}", run.chain));
        // The catalog names only the first segment of a hole.
        let before = runs[..at].last().filter(|before| before.chain == run.chain);
        if let Some(start) = before.map(|before| before.numbers.end() + 1).filter(|start| start + 1 < first) {
            let hole =
                format!("the segments {start} to {} of {} are missing or damaged", first - 1, run.chain);
            auditor.found.problems.push(hole);
        }
        auditor.read_segments(run).await?;
    }
    Ok(auditor.found)
}

struct Auditor<'a> {
    catalog: &'a Catalog,
    settings: &'a Settings,
    has_keys: bool,
    found: Audit,
}

fn crashed(error: JoinError) -> Failure {
    Failure::Transient(error.to_string())
}

impl Auditor<'_> {
    /// Finds the entries whose snapshot is gone. Returns the files of prefixes, which a catalog leaves out.
    async fn compare_entries(&mut self) -> Result<Vec<StoredSnapshot>, Failure> {
        let folder = &*self.catalog.folder;
        let (listed, entries) = futures::try_join!(folder.list(""), entry::files(folder))?;
        let present: BTreeSet<&str> = listed.iter().map(|file| file.path.as_str()).collect();
        let wanted = self.settings.wanted_cluster();
        for file in entries.iter().filter(|file| !file.starts_with('.') && !present.contains(file.as_str())) {
            let is_other = |entry: Entry, wanted: &str| {
                entry.cluster.is_some_and(|cluster| !is_named(&cluster, wanted))
                    && entry.artifact.cluster_id.as_deref() != wanted.rsplit('/').next()
            };
            if let Some(wanted) = &wanted
                && Entry::find(folder, file).await?.is_some_and(|entry| is_other(entry, wanted))
            {
                continue;
            }
            self.found.problems.push(format!(
                "{}{file} is missing: it was deleted, or its upload has not ended. If it is gone for good, delete its entry, catalog/{file}.json",
                folder.uri()
            ));
            self.found.missing.insert(file.clone());
        }
        let known: BTreeSet<&str> = self.catalog.snapshots.iter().map(|found| found.file.as_str()).collect();
        let mut prefixes = Vec::new();
        // On a volume, each snapshot has a file with the UID of its EtcdSnapshot.
        let is_visible =
            |path: &str| !path.starts_with('.') && !path.ends_with('/') && !path.ends_with(".uid");
        for file in listed.iter().filter(|file| is_visible(&file.path) && !known.contains(file.path.as_str()))
        {
            if !EXTENSIONS.iter().any(|extension| file.path.ends_with(extension)) {
                self.found.skipped.push(file.path.clone());
                continue;
            }
            let is_prefix = match Entry::find(folder, &file.path).await? {
                Some(Entry { artifact, cluster, .. }) => {
                    let is_wanted = wanted
                        .as_ref()
                        .zip(cluster)
                        .is_none_or(|(wanted, cluster)| is_named(&cluster, wanted));
                    artifact.keys.is_some() && is_wanted
                }
                None => folder
                    .get(&file.path, PREFIX_MAGIC.len())
                    .await?
                    .is_some_and(|head| head.starts_with(PREFIX_MAGIC)),
            };
            if is_prefix {
                let mut prefix = StoredSnapshot::default();
                (prefix.file, prefix.bytes) = (file.path.clone(), file.size);
                prefixes.push(prefix);
            }
        }
        Ok(prefixes)
    }

    async fn read_snapshots(
        &mut self,
        files: Vec<StoredSnapshot>,
        progress: Progress,
    ) -> Result<(), Failure> {
        let (folder, settings) = (self.catalog.folder.clone(), Arc::new(self.settings.clone()));
        let (mut done, total) = (0, files.iter().map(|file| file.bytes).sum());
        let read = move |file: StoredSnapshot| {
            let (folder, settings) = (folder.clone(), settings.clone());
            tokio::spawn(async move {
                let inspected = match folder.file(&file.file) {
                    Ok(location) => {
                        inspect_stored(&location, &settings, file.checksum.as_deref(), |_, _| ()).await
                    }
                    Err(failure) => Err(failure),
                };
                (file, inspected)
            })
        };
        let mut reads = stream::iter(files).map(read).buffered(SNAPSHOTS);
        while let Some(read) = reads.next().await {
            let (file, inspected) = read.map_err(crashed)?;
            match inspected {
                Ok(inspected) => drop(self.found.checksums.insert(file.file, inspected.checksum)),
                Err(Failure::NoKey { .. }) if !self.has_keys => self.found.encrypted += 1,
                Err(_) if self.has_expired(&file.file).await? => continue,
                // One archived file does not end the audit.
                Err(failure) => self.found.problems.push(failure.to_string()),
            }
            self.found.snapshots += 1;
            done += file.bytes;
            (progress.advance)(done, total);
        }
        Ok(())
    }

    /// Whether retention has deleted this file since the listing. It begins with the oldest snapshot, and keeps the newest.
    async fn has_expired(&self, path: &str) -> Result<bool, Failure> {
        let Catalog { folder, snapshots, .. } = self.catalog;
        let [oldest, .., newest] = &snapshots[..] else { return Ok(false) };
        let is_gone = async |path: &str| Ok::<_, Failure>(folder.file(path)?.find().await?.is_none());
        Ok(is_gone(&oldest.file).await? && is_gone(path).await? && !is_gone(&newest.file).await?)
    }

    /// Each segment must match its own hash, and be the one whose hash its successor names.
    async fn read_segments(&mut self, run: &Run) -> Result<(), Failure> {
        let (folder, has_keys) = (self.catalog.folder.clone(), self.has_keys);
        let (identities, chain) = (Arc::new(Identities::read(self.settings)), run.chain.clone());
        let read = move |number: u64| {
            let (folder, chain, identities) = (folder.clone(), chain.clone(), identities.clone());
            tokio::spawn(async move {
                let segment = search::segment(&*folder, &chain, number).await?;
                let opened = spawn_blocking(move || {
                    let is_locked = is_encrypted(&segment) && !has_keys;
                    let damage = if is_locked { None } else { segment.open(&identities).err() };
                    (segment, damage)
                });
                opened.await.map_err(crashed)
            })
        };
        let mut reads = stream::iter(run.numbers.clone()).map(read).buffered(PARALLEL);
        let mut before: Option<(String, i64)> = None;
        for number in run.numbers.clone() {
            let Some(read) = reads.next().await else { break };
            self.found.segments += 1;
            let (segment, damage) = match read.map_err(crashed)? {
                Err(Failure::Permanent(problem)) => {
                    if !self.has_expired(&segment::path(&run.chain, number)).await? {
                        self.found.problems.push(problem);
                    }
                    before = None;
                    continue;
                }
                read => read?,
            };
            let header = &segment.header;
            let follows =
                before.is_none_or(|(digest, last)| digest == header.previous && last == header.after);
            let replaced =
                || "it does not follow the segment before it, so one of the two was replaced".to_owned();
            if let Some(why) = damage.or_else(|| (!follows).then(replaced)) {
                let problem = search::unusable(&*self.catalog.folder, &run.chain, header.number, &why);
                self.found.problems.push(problem.to_string());
            }
            self.found.encrypted += u64::from(is_encrypted(&segment) && !has_keys);
            before = Some((segment.digest.clone(), header.last));
        }
        Ok(())
    }
}

/// A segment without writes has nothing to decrypt.
fn is_encrypted(segment: &Segment) -> bool {
    segment.header.encrypted && segment.header.bytes > 0
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_snapshot_that_retention_deletes_during_the_audit_is_no_problem() {
        let sample =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/stored/809b855/backups/whole.db");
        let names = ["db-20270101-0100.db", "db-20270101-0200.db", "db-20270101-0300.db"];
        for (deleted, problems) in [(&names[..1], 0), (&names[..2], 0), (&names[1..2], 1), (&names[..], 3)] {
            let folder = tempfile::tempdir().unwrap();
            let settings = Settings::of_directory(folder.path());
            for name in names {
                fs::copy(sample, folder.path().join(name)).unwrap();
            }
            let catalog = Catalog::read(&settings).await.unwrap();
            deleted.iter().for_each(|name| fs::remove_file(folder.path().join(name)).unwrap());
            let found =
                audit(&catalog, &settings, Progress { step: drop, advance: |_, _| () }).await.unwrap();
            assert_eq!(found.problems.len(), problems, "{deleted:?}: {:?}", found.problems);
        }
    }
}
