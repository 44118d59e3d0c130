//! The queue of segments that wait for their upload. It is on disk, and outlasts a restart of the container.

use std::{cell::RefCell, collections::VecDeque, fs, path::PathBuf};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::{
    failure::{Failure, failure},
    segment::Segment,
};

/// Bytes at which the recorder stops watching. etcd then holds the history, until it compacts.
const LIMIT: u64 = 512 << 20;
/// The file with the name of the last chain that this Pod has begun.
const OWN_CHAIN: &str = "chain";

pub(super) struct Spool {
    folder: PathBuf,
    /// The number and size of each file, oldest first.
    files: RefCell<VecDeque<(u64, u64)>>,
    changed: Notify,
}

impl Spool {
    pub(super) fn open(folder: PathBuf) -> Result<Self, Failure> {
        let listed = fs::read_dir(&folder).map_err(|error| failure("list", &folder, &error))?;
        let file = |file: fs::DirEntry| {
            Some((file.file_name().to_str()?.parse().ok()?, file.metadata().ok()?.len()))
        };
        let mut files: Vec<(u64, u64)> = listed.flatten().filter_map(file).collect();
        files.sort_unstable();
        let spool =
            Self { folder, files: RefCell::new(files.iter().copied().collect()), changed: Notify::new() };
        // The files are not synced, so a crash of the node may have cut any of them. etcd may still have those revisions.
        if !files
            .iter()
            .all(|(number, _)| spool.read(*number).is_ok_and(|file| Segment::parse(&file).is_ok()))
        {
            spool.clear()?;
        }
        Ok(spool)
    }

    fn read(&self, number: u64) -> Result<Bytes, Failure> {
        let path = self.folder.join(number.to_string());
        fs::read(&path).map(Bytes::from).map_err(|error| failure("read", &path, &error))
    }

    pub(super) fn push(&self, content: &[u8]) -> Result<(), Failure> {
        let number = self.files.borrow().back().map_or(0, |(number, _)| number + 1);
        let (part, path) = (self.folder.join("part"), self.folder.join(number.to_string()));
        let written = fs::write(&part, content).and_then(|()| fs::rename(&part, &path));
        written.map_err(|error| failure("write", &path, &error))?;
        self.files.borrow_mut().push_back((number, content.len() as u64));
        self.changed.notify_waiters();
        Ok(())
    }

    pub(super) fn first(&self) -> Result<Option<Bytes>, Failure> {
        self.files.borrow().front().map(|(number, _)| self.read(*number)).transpose()
    }

    pub(super) fn last(&self) -> Result<Option<Segment>, Failure> {
        let file = self.files.borrow().back().map(|(number, _)| self.read(*number)).transpose()?;
        Ok(file.and_then(|file| Segment::parse(&file).ok()))
    }

    /// Removes the first.
    pub(super) fn pop(&self) -> Result<(), Failure> {
        let first = self.files.borrow_mut().pop_front();
        self.changed.notify_waiters();
        first.map_or(Ok(()), |(number, _)| self.remove(number))
    }

    /// Last first: if the process ends meanwhile, what is left must not lack its start.
    pub(super) fn clear(&self) -> Result<(), Failure> {
        self.files.take().into_iter().rev().try_for_each(|(number, _)| self.remove(number))
    }

    fn remove(&self, number: u64) -> Result<(), Failure> {
        let path = self.folder.join(number.to_string());
        fs::remove_file(&path).map_err(|error| failure("remove", &path, &error))
    }

    /// Whether this Pod has begun the chain, in any of its containers.
    pub(super) fn owns(&self, chain: &str) -> bool {
        fs::read(self.folder.join(OWN_CHAIN)).is_ok_and(|own| own == chain.as_bytes())
    }

    /// Notes that it has.
    pub(super) fn own(&self, chain: &str) -> Result<(), Failure> {
        let path = self.folder.join(OWN_CHAIN);
        fs::write(&path, chain).map_err(|error| failure("write", &path, &error))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.borrow().is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.files.borrow().iter().map(|(_, size)| size).sum::<u64>() >= LIMIT
    }

    /// Returns as soon as `test` holds.
    pub(super) async fn until(&self, test: impl Fn(&Self) -> bool) {
        while !test(self) {
            self.changed.notified().await;
        }
    }
}
