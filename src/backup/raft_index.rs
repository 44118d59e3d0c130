//! Raises the raft index of a stopped member that has applied its whole log.
//!
//! A simple token names the raft index of its login, and etcd waits for that index before it looks the token up. So a client
//! with a token of a lost cluster would hang, and never learn that it must log in again.
//!
//! The member gets what a follower stores when its leader sends a raft snapshot: a `.snap` file, a snapshot and a state in the
//! WAL, and a database at that index. Only the index differs from the member's last raft snapshot.

mod members;
mod repair;
mod wal;

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use etcd_operator_core::revision::above;
use prost::Message;

pub(crate) use self::repair::{Identity, end_repair, repair, was_repaired};
use self::wal::{Wal, crc};
use crate::{bolt, time};

const APPLIED: &[u8] = b"consistent_index";
/// Holds the name of the new `.snap` file until the database has that index. etcd ignores other files in the member's folder.
const UNFINISHED: &str = "raising-index";

/// etcd's `snappb.Snapshot`: the content of a `.snap` file.
#[derive(Message)]
struct SnapFile {
    #[prost(uint32, required, tag = "1")]
    crc: u32,
    #[prost(bytes = "vec", tag = "2")]
    snapshot: Vec<u8>,
}

/// `raftpb.Snapshot`.
#[derive(Message)]
struct Snapshot {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(message, required, tag = "2")]
    metadata: Metadata,
}

#[derive(Message)]
struct Metadata {
    #[prost(bytes = "vec", required, tag = "1")]
    conf_state: Vec<u8>,
    #[prost(uint64, required, tag = "2")]
    index: u64,
    #[prost(uint64, required, tag = "3")]
    term: u64,
}

/// The raft index that a database has applied. 0 if it has none.
pub(crate) fn applied(database: &Path) -> io::Result<u64> {
    meta_number(database, APPLIED)
}

fn meta_number(database: &Path, key: &[u8]) -> io::Result<u64> {
    let value = bolt::value(&File::open(database)?, b"meta", key)?;
    Ok(value.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes))
}

/// The index of the raft snapshot that etcd starts from. A newer `.snap` file may be left from before a repair.
pub(crate) fn last_snapshot(member: &Path) -> io::Result<u64> {
    Ok(Wal::read(&member.join("wal"))?.snapshot().index)
}

/// The index for data that had reached `known`, and continues at `revision`. That revision comes from the clock, which is ahead
/// of every raft index for the same reason as it is ahead of every revision.
pub(crate) fn next(known: u64, revision: u64) -> u64 {
    if known < revision { revision } else { above(known, time::now()) }
}

/// Raises the index of the data in the folder `member`. Its last change of the membership is at `changed` or before.
pub(crate) fn raise(member: &Path, changed: u64, index: u64) -> io::Result<()> {
    let wal = Wal::read(&member.join("wal"))?;
    let (last, term) = (wal.snapshot(), wal.term());
    if last.index < changed {
        return Err(io::Error::other("its last raft snapshot may lack a change of the membership"));
    }
    let file = SnapFile::decode(&*fs::read(snap(member, &snap_name(last.term, last.index)))?)?;
    let mut snapshot = Snapshot::decode(&*file.snapshot)?;
    (snapshot.metadata.index, snapshot.metadata.term) = (index, term);
    write(member, UNFINISHED, snap_name(term, index).as_bytes())?;
    write_snap(member, &snapshot)?;
    wal.commit_snapshot(index)?;
    finish(member)
}

/// Completes or undoes a [`raise`] that was interrupted. etcd does not start on a WAL that is ahead of its database.
fn finish(member: &Path) -> io::Result<()> {
    let Some(name) = unless_absent(fs::read_to_string(member.join(UNFINISHED)))? else { return Ok(()) };
    let wal = Wal::read(&member.join("wal"))?;
    let (last, database) = (wal.snapshot(), snap(member, "db"));
    if name == snap_name(last.term, last.index) {
        if applied(&database)? < last.index {
            bolt::put(&database, b"meta", b"term", &last.term.to_be_bytes())?;
            bolt::put(&database, b"meta", APPLIED, &last.index.to_be_bytes())?;
        }
    } else if name.ends_with(".snap") {
        unless_absent(fs::remove_file(snap(member, &name)))?;
    }
    fs::remove_file(member.join(UNFINISHED))
}

fn snap(member: &Path, name: &str) -> PathBuf {
    member.join("snap").join(name)
}

fn snap_name(term: u64, index: u64) -> String {
    format!("{term:016x}-{index:016x}.snap")
}

/// A crash leaves the whole file or none. etcd deletes a file whose name begins with `tmp`.
fn write_snap(member: &Path, snapshot: &Snapshot) -> io::Result<()> {
    let (folder, name) = (member.join("snap"), snap_name(snapshot.metadata.term, snapshot.metadata.index));
    let snapshot = snapshot.encode_to_vec();
    write(&folder, "tmp-snap", &SnapFile { crc: crc(0, &snapshot), snapshot }.encode_to_vec())?;
    fs::rename(folder.join("tmp-snap"), folder.join(name))?;
    File::open(folder)?.sync_all()
}

fn write(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(folder.join(name))?;
    file.write_all(content)?;
    file.sync_all()?;
    File::open(folder)?.sync_all()
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
