//! Looks for files that a lifecycle rule or a user has deleted from the recorder's folder.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_core::kinds::file_check::Listing;

use crate::{
    catalog::{EXTENSIONS, chains::Run, entry, numbers, scheduled},
    failure::Failure,
    location::{Folder, PAGE},
    time,
};

/// How many snapshots are reported. The operator reads an answer of 128 KiB, and a name has up to 90 bytes.
const REPORTED: usize = 1_000;

/// The schedule's snapshots that a restore can begin with, and how many pages the folder's listing has.
pub(super) async fn list_snapshots(folder: &dyn Folder, schedule: &str) -> Result<(Listing, usize), Failure> {
    let at = time::now();
    let (listed, entries) = futures::try_join!(folder.list(""), entry::files(folder))?;
    let pages = listed.len().div_ceil(PAGE).max(1);
    let is_own = |file: &String| {
        scheduled(file).is_some_and(|(of, _)| of == schedule)
            && EXTENSIONS.iter().any(|end| file.ends_with(end))
    };
    let own = listed.into_iter().filter(|file| is_own(&file.path) && entries.contains(&file.path));
    let mut files: BTreeMap<String, u64> = own.map(|file| (file.path, file.size)).collect();
    let first = files.keys().nth_back(REPORTED - 1).filter(|_| files.len() > REPORTED);
    let from = first.cloned().unwrap_or_default();
    Ok((Listing { at, files: files.split_off(&from), from }, pages))
}

/// The segments that are missing from the last page of a run.
#[derive(Default)]
pub(super) struct Holes(BTreeSet<u64>);

impl Holes {
    /// Whether a segment has gone since the last call. A run outlasts the loss of a segment without writes.
    pub(super) async fn have_grown(&mut self, folder: &dyn Folder, run: &Run) -> Result<bool, Failure> {
        let (first, last) = run.numbers.clone().into_inner();
        let from = first.max((last + 1).saturating_sub(PAGE as u64));
        let page = numbers::page(folder, &run.chain, from).await?;
        let present: BTreeSet<u64> = page.iter().map(|(number, _)| *number).collect();
        let missing: BTreeSet<u64> = (from..=last).filter(|number| !present.contains(number)).collect();
        let have_grown = !missing.is_subset(&self.0);
        // A hole at the end shows in a listing of the chain only when a segment follows, so it counts again next time.
        self.0 = missing.into_iter().filter(|number| Some(number) < present.last()).collect();
        Ok(have_grown)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        location,
        segment::{self, Header},
        settings::Settings,
    };

    #[tokio::test]
    async fn a_deleted_snapshot_entry_or_segment_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let settings = Settings::of_directory(directory.path());
        let folder = location::folder(&settings).await.unwrap();
        let files = ["db-20270101-0300.db.zst", "db-20270101-030005.db.zst", "db-2-20270101-0300.db"];
        let entries = files.map(|file| format!("catalog/{file}.json"));
        let segments = [0, 1, 2].map(|number| segment::path("c", number));
        for path in files.into_iter().chain(entries.iter().chain(&segments).map(String::as_str)) {
            folder.put(path, Bytes::from("abc")).await.unwrap();
        }
        let listed = async || list_snapshots(&*folder, "db").await.unwrap().0.files;
        assert_eq!(listed().await, [(files[0].to_owned(), 3), (files[1].to_owned(), 3)].into());
        folder.remove(files[0]).await.unwrap();
        folder.remove(&entries[1]).await.unwrap();
        assert_eq!(listed().await, BTreeMap::new());

        let span = Header::default().span();
        let run = Run { chain: "c".into(), numbers: 0..=2, cluster: String::new(), span, hides_start: false };
        let mut holes = Holes::default();
        for (deleted, expected) in
            [(None, false), (Some(1), true), (None, false), (Some(2), true), (None, true)]
        {
            if let Some(number) = deleted {
                folder.remove(&segment::path("c", number)).await.unwrap();
            }
            assert_eq!(holes.have_grown(&*folder, &run).await.unwrap(), expected, "{deleted:?}");
        }
    }
}
