//! Reads etcd's WAL to its end, appends a raft snapshot, and writes a new WAL.
//!
//! A WAL file is a series of frames, followed by zeros. A frame is a length of 8 bytes, a record, and padding to a multiple of 8
//! bytes. Each record has the CRC of all data up to its own, also across files.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufReader, Read, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
};

use crc_fast::{CrcAlgorithm, Digest};
use prost::Message;

use super::{unless_absent, write};

/// The kinds of `walpb.Record`.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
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

/// `etcdserverpb.Metadata`, at the start of each file.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Ids {
    #[prost(uint64, required, tag = "1")]
    pub(super) member: u64,
    #[prost(uint64, required, tag = "2")]
    pub(super) cluster: u64,
}

/// The position of a `raftpb.Entry`.
#[derive(Clone, Copy, Message)]
struct Entry {
    #[prost(uint64, required, tag = "1")]
    kind: u64,
    #[prost(uint64, required, tag = "2")]
    term: u64,
    #[prost(uint64, required, tag = "3")]
    index: u64,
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
    pub(super) conf_state: Option<Vec<u8>>,
}

/// What a WAL ends with.
#[derive(Default)]
pub(super) struct Wal {
    ids: Option<Ids>,
    state: State,
    snapshots: Vec<Snapshot>,
    /// Every entry, also one that a later leader has replaced.
    entries: Vec<Entry>,
    /// The encoded entries that were asked for, by index.
    kept: BTreeMap<u64, Vec<u8>>,
    is_damaged: bool,
    /// Whether a record is damaged since the last entry or hard state.
    ends_in_damage: bool,
    crc: u32,
    /// What the CRC of the last record would be, if the damage is in that field.
    other_crc: Option<u32>,
    /// The last file, and where its last record ends.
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
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        Self::read_entries_after(folder, u64::MAX)
    }

    /// Keeps the entries after `index` for [`Self::rewrite`]. A damaged record is skipped.
    pub(super) fn read_entries_after(folder: &Path, index: u64) -> io::Result<Self> {
        let files = unless_absent(fs::read_dir(folder))?.into_iter().flatten();
        let mut paths = files.map(|file| Ok(file?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
        paths.sort();
        let mut wal = Self::default();
        for path in paths {
            let mut file = BufReader::new(File::open(&path)?);
            let mut left = file.get_ref().metadata()?.len();
            (wal.path, wal.end) = (path, 0);
            while let Some((record, mut bytes)) = next_record(&mut file, left)? {
                if record.is_none() {
                    bytes = skip_damage(&mut file, wal.end)?;
                }
                (left, wal.end) = (left.saturating_sub(bytes), wal.end + bytes);
                if record.and_then(|record| wal.take(record, index)).is_none() {
                    (wal.is_damaged, wal.ends_in_damage) = (true, true);
                }
            }
        }
        Ok(wal)
    }

    /// None if the record is damaged, or the one before it is missing. No CRC covers a record's kind, so its data must fit that.
    fn take(&mut self, record: Record, keep_after: u64) -> Option<()> {
        let before = std::mem::replace(&mut self.crc, record.crc);
        let expected = crc(before, &record.data);
        let fits_other = self.other_crc.take().is_some_and(|other| crc(other, &record.data) == record.crc);
        // The files before the first one have been purged.
        if record.crc != expected && !fits_other && !(record.kind == CRC && before == 0) {
            self.other_crc = Some(expected);
            return None;
        }
        let length = record.data.len();
        match record.kind {
            METADATA => {
                // Each file begins with the same IDs.
                let is_own = |ids: &Ids| self.ids.is_none_or(|first| first == *ids);
                self.ids = Some(Ids::decode(&*record.data).ok().filter(is_own)?);
            }
            ENTRY => {
                // A hard state reads as a change of members without data.
                let is_entry = |entry: &Entry| entry.kind == 0 || length > entry.encoded_len();
                let entry = Entry::decode(&*record.data).ok().filter(is_entry)?;
                self.continue_in(entry.term);
                self.entries.push(entry);
                self.kept.split_off(&entry.index);
                self.kept.extend((entry.index > keep_after).then_some((entry.index, record.data)));
            }
            STATE => {
                // An entry reads as a hard state with further data, or without a term.
                let is_state = |state: &State| state.term > 0 && length <= state.encoded_len();
                let state = State::decode(&*record.data).ok().filter(is_state)?;
                self.continue_in(state.term);
                self.state = state;
            }
            SNAPSHOT => self.snapshots.push(Snapshot::decode(&*record.data).ok()?),
            CRC if length == 0 => {}
            _ => return None,
        }
        Some(())
    }

    /// If the term has changed across a lost record, that record may have replaced the entries that were not committed.
    fn continue_in(&mut self, term: u64) {
        let has_new_leader = self.entries.last().is_some_and(|last| last.term != term);
        if std::mem::take(&mut self.ends_in_damage) && has_new_leader {
            self.kept.split_off(&self.state.commit.saturating_add(1));
        }
    }

    /// Why etcd cannot replay this WAL onto a database that has applied the entry with this index and term.
    pub(super) fn fault(&self, index: u64, term: u64) -> Option<&'static str> {
        if self.is_damaged {
            return Some("has a damaged record");
        }
        let start = self.snapshot();
        // The terms from the raft snapshot on. An entry replaces those from its index on.
        let mut terms = vec![start.term];
        for entry in self.entries.iter().filter(|entry| entry.index > start.index) {
            if entry.index - start.index > terms.len() as u64 {
                return Some("has a gap");
            }
            terms.truncate((entry.index - start.index) as usize);
            terms.push(entry.term);
        }
        let applied = index.checked_sub(start.index).and_then(|at| terms.get(at as usize));
        match applied {
            _ if self.ids.is_none() => Some("is missing"),
            _ if index < start.index => Some("has a raft snapshot that the database lacks"),
            Some(has) if index <= self.state.commit || *has == term => None,
            _ => Some("ends before the database"),
        }
    }

    /// Whether the entries after `index` lead to the last raft snapshot without a gap.
    pub(super) fn reaches_snapshot_from(&self, index: u64) -> bool {
        let last = self.snapshot();
        let term = self.kept.get(&last.index).and_then(|entry| Some(Entry::decode(&**entry).ok()?.term));
        term == Some(last.term) && (index + 1..last.index).all(|index| self.kept.contains_key(&index))
    }

    /// Writes a WAL into `folder` that begins with `snapshot`, and has the committed entries that follow without a gap. Returns its
    /// last index.
    pub(super) fn rewrite(&self, folder: &Path, ids: Ids, snapshot: &Snapshot) -> io::Result<u64> {
        let entries = (snapshot.index + 1..=self.state.commit).map_while(|index| self.kept.get(&index));
        let commit = snapshot.index + entries.clone().count() as u64;
        let state = State { term: self.term().max(snapshot.term), vote: ids.member, commit };
        let head = [(CRC, Vec::new()), (METADATA, ids.encode_to_vec()), (SNAPSHOT, snapshot.encode_to_vec())];
        let records = head.into_iter().chain(entries.map(|entry| (ENTRY, entry.clone())));
        let frames = frames(0, records.chain([(STATE, state.encode_to_vec())]));
        write(folder, &format!("{0:016x}-{0:016x}.wal", 0), &frames).map(|()| commit)
    }

    /// Commits every entry, as an only voter does when it starts. It acknowledges a write before its WAL records the commit.
    pub(super) fn commit_all(&mut self) {
        self.state.commit = self.kept.keys().copied().fold(self.state.commit, u64::max);
    }

    pub(super) fn ids(&self) -> Option<Ids> {
        self.ids
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    pub(super) fn commit(&self) -> u64 {
        self.state.commit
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
        if self.is_damaged {
            return Err(io::Error::other("its WAL has a damaged record"));
        }
        let mut file = File::options().write(true).open(&self.path)?;
        file.seek(SeekFrom::Start(self.end))?;
        let records = [(SNAPSHOT, snapshot.encode_to_vec()), (STATE, state.encode_to_vec())];
        file.write_all(&frames(self.crc, records))?;
        file.sync_all()
    }
}

/// Fewer than `count` at the end of the file.
fn bytes(file: &mut impl Read, count: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(count).read_to_end(&mut bytes).map(|_| bytes)
}

/// A record, unless it is damaged, and the size of its frame. None after the last one. The file has `left` more bytes.
fn next_record(file: &mut impl Read, left: u64) -> io::Result<Option<(Option<Record>, u64)>> {
    let head = bytes(file, left.min(8))?;
    if head.iter().all(|byte| *byte == 0) {
        // A disk loses whole sectors, which then read as zeros.
        return Ok(has_data(file)?.then_some((None, left)));
    }
    let length = head.try_into().map_or(left, u64::from_le_bytes) & ((1 << LENGTH_BITS) - 1);
    let size = 8 + length.next_multiple_of(8);
    // A damaged length must not cost memory.
    let padded = bytes(file, if size <= left { size - 8 } else { 0 })?;
    Ok(Some((padded.get(..length as usize).and_then(|record| Record::decode(record).ok()), size)))
}

/// Moves from the damaged frame at `start` to the next record whose successor continues its CRC. Returns the distance.
fn skip_damage(file: &mut BufReader<File>, start: u64) -> io::Result<u64> {
    file.seek(SeekFrom::Start(start))?;
    let rest = bytes(file, u64::MAX)?;
    let record_at = |at: usize| {
        let mut frame = rest.get(at..).filter(|frame| !frame.starts_with(&[0; 8]))?;
        let (record, size) = next_record(&mut frame, (rest.len() - at) as u64).ok()??;
        Some((record?, at + size as usize))
    };
    let begins_chain = |at: &usize| {
        let Some((first, next)) = record_at(*at) else { return false };
        record_at(next).is_some_and(|(second, _)| second.crc == crc(first.crc, &second.data))
    };
    let distance = (8..rest.len()).step_by(8).find(begins_chain).unwrap_or(rest.len()) as u64;
    file.seek(SeekFrom::Start(start + distance)).map(|_| distance)
}

/// Whether the rest of the file has a byte that is not zero.
fn has_data(file: &mut impl Read) -> io::Result<bool> {
    let (zeros, mut chunk) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(false),
            length if chunk[..length] != zeros[..length] => return Ok(true),
            _ => {}
        }
    }
}

/// The frames of records, each a kind and its data, that follow a record with the CRC `sum`.
fn frames(mut sum: u32, records: impl IntoIterator<Item = (i64, Vec<u8>)>) -> Vec<u8> {
    let encode = |(kind, data): (i64, Vec<u8>)| {
        sum = crc(sum, &data);
        frame(&Record { kind, crc: sum, data })
    };
    records.into_iter().flat_map(encode).collect()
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

    /// A WAL of a new member, with these entries as term and index. An entry with the term 0 is a hard state that commits the index.
    fn log(entries: &[(u64, u64)]) -> Vec<u8> {
        let head = [(CRC, Vec::new()), (METADATA, Ids { member: 1, cluster: 2 }.encode_to_vec())];
        let record = |&(term, index): &(u64, u64)| match term {
            0 => (STATE, State { term: 3, vote: 0, commit: index }.encode_to_vec()),
            _ => (ENTRY, Entry { kind: 0, term, index }.encode_to_vec()),
        };
        frames(0, head.into_iter().chain(entries.iter().map(record)))
    }

    fn parse(file: &[u8], applied: u64) -> Wal {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("0-0.wal"), file).unwrap();
        Wal::read_entries_after(folder.path(), applied).unwrap()
    }

    #[test]
    fn a_wal_must_have_the_last_entry_that_the_database_has_applied_but_need_not_commit_it() {
        let fault = |entries: &[(u64, u64)]| parse(&log(entries), 2).fault(2, 3);
        assert_eq!(fault(&[(1, 1), (0, 1), (3, 2)]), None);
        assert_eq!(fault(&[(1, 1), (2, 2), (2, 3), (3, 2)]), None);
        assert_eq!(fault(&[(1, 1), (0, 1)]), Some("ends before the database"));
        assert_eq!(fault(&[(1, 1), (2, 2)]), Some("ends before the database"), "another leader's entry");
        assert_eq!(fault(&[(1, 1), (1, 3)]), Some("has a gap"));
        assert_eq!(parse(&[], 2).fault(2, 3), Some("is missing"));
    }

    #[test]
    fn zeros_end_a_wal_only_if_no_record_follows_them() {
        let (start, whole) = (log(&[(1, 1)]).len(), log(&[(1, 1), (1, 2), (1, 3), (0, 3)]));
        let mut file = [whole, vec![0; 4_096]].concat();
        assert_eq!(parse(&file, 1).fault(1, 1), None);
        file[start..start + 16].fill(0);
        assert_eq!(parse(&file, 1).fault(1, 1), Some("has a damaged record"));
    }

    #[test]
    fn the_entries_after_a_sector_of_zeros_are_kept_and_an_only_voter_commits_the_last_one() {
        let entries = Vec::from_iter((1..=100).flat_map(|index| [(0, index - 1), (1, index)]));
        let (folder, mut file) = (tempfile::tempdir().unwrap(), log(&entries));
        file[512..1_024].fill(0);
        // A torn record.
        file.extend([0xff; 8]);
        let (mut wal, start) = (parse(&file, 50), Snapshot { index: 50, term: 1, conf_state: None });
        assert_eq!(wal.rewrite(folder.path(), Ids::default(), &start).unwrap(), 99);
        wal.commit_all();
        assert_eq!(wal.rewrite(folder.path(), Ids::default(), &start).unwrap(), 100);
    }

    #[test]
    fn a_bit_that_flips_in_a_hard_state_is_noticed_and_costs_no_entry_within_one_term() {
        let (folder, start) =
            (tempfile::tempdir().unwrap(), Snapshot { index: 1, term: 3, conf_state: None });
        let entries = [(3, 1), (0, 1), (3, 2), (0, 2), (3, 3), (3, 4), (0, 4)];
        let (whole, frame) = (log(&entries), log(&entries[..3]).len());
        let data = State { term: 3, vote: 0, commit: 2 }.encode_to_vec();
        let data = whole.windows(data.len()).position(|bytes| bytes == data).unwrap();
        let (kind, crc) = (frame + 9, frame + 11);
        for (at, bit) in [kind, crc, data + 1].into_iter().flat_map(|at| (0..7).map(move |bit| (at, bit))) {
            let mut file = whole.clone();
            file[at] ^= 1 << bit;
            let wal = parse(&file, 1);
            assert_eq!(wal.fault(1, 3), Some("has a damaged record"), "{at}, {bit}");
            assert_eq!(wal.rewrite(folder.path(), Ids::default(), &start).unwrap(), 4, "{at}, {bit}");
        }
    }

    #[test]
    fn no_damaged_byte_makes_a_new_wal_commit_an_entry_that_a_later_leader_has_replaced() {
        let whole = log(&[(1, 1), (1, 2), (0, 2), (2, 3), (2, 4), (3, 3), (3, 4), (3, 5), (0, 4)]);
        let (folder, mut lengths) = (tempfile::tempdir().unwrap(), Vec::new());
        for at in 0..whole.len() {
            let mut file = whole.clone();
            file[at] ^= 0x55;
            let start = Snapshot { index: 1, term: 1, conf_state: None };
            parse(&file, 1).rewrite(folder.path(), Ids::default(), &start).unwrap();
            let new = Wal::read(folder.path()).unwrap();
            let has = Vec::from_iter(new.entries.iter().map(|entry| (entry.term, entry.index)));
            assert!([(1, 2), (3, 3), (3, 4)].starts_with(&has) && new.fault(1, 1).is_none(), "{at}: {has:?}");
            lengths.push(has.len());
        }
        let ids = log(&[]).windows(4).position(|data| data == [8, 1, 16, 2]).unwrap();
        assert_eq!(lengths[ids + 1], 3, "damage before the database's index costs no entry");
    }

    #[test]
    fn a_snapshot_counts_only_once_it_is_committed_and_a_torn_record_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let (path, read) = (folder.path().join("0-0.wal"), || Wal::read(folder.path()).unwrap());
        let mut file = log(&[(0, 0)]);
        file.resize(512, 0);
        fs::write(&path, file).unwrap();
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
