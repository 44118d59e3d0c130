//! Reads etcd's WAL to its end, and appends a raft snapshot.
//!
//! A WAL file is a series of frames, followed by zeros. A frame is a length of 8 bytes, a record, and padding to a multiple of 8
//! bytes. Each record has the CRC of all data up to its own, also across files.

use std::{
    fs::{self, File},
    io::{self, BufReader, Read, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
};

use crc_fast::{CrcAlgorithm, Digest};
use prost::Message;

/// The kinds of `walpb.Record`.
const STATE: i64 = 3;
const CRC: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The bits of a frame's length that count the record's bytes. The top byte counts the padding.
const LENGTH_BITS: u32 = 56;

#[derive(Message)]
struct Record {
    #[prost(int64, required, tag = "1")]
    kind: i64,
    #[prost(uint32, required, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

/// `raftpb.HardState`.
#[derive(Clone, Copy, Message)]
struct State {
    #[prost(uint64, required, tag = "1")]
    term: u64,
    #[prost(uint64, required, tag = "2")]
    vote: u64,
    #[prost(uint64, required, tag = "3")]
    commit: u64,
}

/// `walpb.Snapshot`.
#[derive(Clone, Message)]
pub(super) struct Snapshot {
    #[prost(uint64, required, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, required, tag = "2")]
    pub(super) term: u64,
    #[prost(bytes = "vec", optional, tag = "3")]
    conf_state: Option<Vec<u8>>,
}

/// What a WAL ends with.
#[derive(Default)]
pub(super) struct Wal {
    state: State,
    snapshots: Vec<Snapshot>,
    crc: u32,
    /// The last file, and where its last whole record ends.
    path: PathBuf,
    end: u64,
}

/// Go's `crc32.Update` with the Castagnoli polynomial.
pub(super) fn crc(before: u32, data: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!before));
    digest.update(data);
    digest.finalize() as u32
}

impl Wal {
    /// Stops at a torn record, as etcd does.
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        let mut paths = fs::read_dir(folder)?.map(|file| Ok(file?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
        paths.sort();
        let mut wal = Self::default();
        for path in paths {
            let mut file = BufReader::new(File::open(&path)?);
            (wal.path, wal.end) = (path, 0);
            while let Some((record, bytes)) = next_record(&mut file)? {
                if record.kind != CRC && record.crc != crc(wal.crc, &record.data) {
                    break;
                }
                match record.kind {
                    STATE => wal.state = State::decode(&*record.data)?,
                    SNAPSHOT => wal.snapshots.push(Snapshot::decode(&*record.data)?),
                    _ => {}
                }
                (wal.crc, wal.end) = (record.crc, wal.end + bytes);
            }
        }
        Ok(wal)
    }

    pub(super) fn term(&self) -> u64 {
        self.state.term
    }

    /// The raft snapshot that etcd starts from: the last one that is committed.
    pub(super) fn snapshot(&self) -> Snapshot {
        self.snapshots
            .iter()
            .rfind(|snapshot| snapshot.index <= self.state.commit)
            .cloned()
            .unwrap_or_default()
    }

    /// Appends the last raft snapshot once more, at this index, and commits it.
    pub(super) fn commit_snapshot(self, index: u64) -> io::Result<()> {
        let snapshot = Snapshot { index, term: self.term(), ..self.snapshot() };
        let state = State { commit: index, ..self.state };
        let (mut frames, mut sum) = (Vec::new(), self.crc);
        for (kind, data) in [(SNAPSHOT, snapshot.encode_to_vec()), (STATE, state.encode_to_vec())] {
            sum = crc(sum, &data);
            frames.extend(frame(&Record { kind, crc: sum, data }));
        }
        let mut file = File::options().read(true).write(true).open(&self.path)?;
        // The records that follow a damaged one must not be overwritten.
        file.seek(SeekFrom::Start(self.end))?;
        if bytes(&mut file, 8)?.iter().any(|byte| *byte != 0) {
            return Err(io::Error::other(format!("{} has a damaged record", self.path.display())));
        }
        file.seek(SeekFrom::Start(self.end))?;
        file.write_all(&frames)?;
        file.sync_all()
    }
}

/// Fewer than `count` at the end of the file.
fn bytes(file: &mut impl Read, count: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(count).read_to_end(&mut bytes).map(|_| bytes)
}

/// A record and the size of its frame. None after the last one.
fn next_record(file: &mut impl Read) -> io::Result<Option<(Record, u64)>> {
    let length = bytes(file, 8)?.try_into().map_or(0, u64::from_le_bytes) & ((1 << LENGTH_BITS) - 1);
    let padded = bytes(file, length.next_multiple_of(8))?;
    let record = padded.get(..length as usize).filter(|_| length > 0).and_then(|it| Record::decode(it).ok());
    Ok(record.map(|record| (record, 8 + padded.len() as u64)))
}

fn frame(record: &Record) -> Vec<u8> {
    let record = record.encode_to_vec();
    let padding = record.len().next_multiple_of(8) - record.len();
    let top = if padding == 0 { 0 } else { 0x80 | padding as u64 };
    [&(top << LENGTH_BITS | record.len() as u64).to_le_bytes()[..], &record, &vec![0; padding]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_crc_is_castagnolis_and_goes_on_from_record_to_record() {
        assert_eq!((crc(0, b"123456789"), crc(crc(0, b"1234"), b"56789")), (0xe306_9283, 0xe306_9283));
    }

    #[test]
    fn a_snapshot_counts_only_once_it_is_committed_and_a_torn_record_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let (path, read) = (folder.path().join("0-0.wal"), || Wal::read(folder.path()).unwrap());
        fs::write(&path, [0; 512]).unwrap();
        read().commit_snapshot(7).unwrap();
        let before = read().end as usize;
        read().commit_snapshot(1 << 50).unwrap();
        let (whole, end) = (fs::read(&path).unwrap(), read().end as usize);
        assert_eq!(read().snapshot().index, 1 << 50);
        for torn in (before..end).step_by(8) {
            fs::write(&path, [&whole[..torn], &vec![0; 512 - torn]].concat()).unwrap();
            assert_eq!(read().snapshot().index, 7, "{torn}");
            let is_whole = read().end as usize == torn;
            assert_eq!(read().commit_snapshot(1 << 51).is_ok(), is_whole, "{torn}");
        }
    }
}
