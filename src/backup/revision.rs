//! Reads and raises the revision in etcd's database file.

use std::{fs::File, io, path::Path};

use etcd_operator_core::{patches::STARTS_AT_SCHEDULED_COMPACTION, revision::above, version::EtcdVersion};

use crate::{bolt, time};

/// The compaction that etcd resumes when it starts. From 3.5.14 on, its revision is then at least this one.
pub(crate) const SCHEDULED: &[u8] = b"scheduledCompactRev";
pub(crate) const FINISHED: &[u8] = b"finishedCompactRev";

/// How etcd stores a revision and the position of a change within it.
pub(crate) fn position(revision: u64, sub: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat()
}

pub(crate) struct Revisions {
    /// The revision of the last write that is still stored.
    pub(crate) written: u64,
    /// What etcd would report. It is higher if a compaction has removed the last writes.
    pub(crate) current: u64,
    /// The lowest revision that can still be read.
    pub(crate) compacted: u64,
}

impl Revisions {
    pub(crate) fn read(database: &Path) -> io::Result<Self> {
        let file = File::open(database)?;
        let main = |bytes: Option<Vec<u8>>| {
            bytes.and_then(|bytes| bytes.first_chunk().copied()).map_or(0, u64::from_be_bytes)
        };
        let written = main(bolt::last_key(&file, b"key")?);
        let compacted = |key| bolt::value(&file, b"meta", key).map(main);
        let compacted = compacted(SCHEDULED)?.max(compacted(FINISHED)?);
        Ok(Self { written, current: written.max(compacted), compacted })
    }

    /// A revision that no client has seen.
    pub(crate) fn next(&self) -> io::Result<u64> {
        let next = above(self.current, time::now());
        i64::try_from(next)
            .map(|_| next)
            .map_err(|_| io::Error::other("its revision is too high to be raised"))
    }
}

/// Raises the revision of a stopped member's database, with all below it compacted. Returns the new one.
///
/// An older etcd needs the compaction marked as finished. Its history then stays in the file until the next one.
pub(crate) fn raise(database: &Path, etcd: EtcdVersion) -> io::Result<u64> {
    let next = Revisions::read(database)?.next()?;
    if STARTS_AT_SCHEDULED_COMPACTION.missing_in(etcd).is_some() {
        bolt::put(database, b"meta", FINISHED, &position(next, 0))?;
    }
    bolt::put(database, b"meta", SCHEDULED, &position(next, 0))?;
    Ok(next)
}
