//! Writes a new database from entries that come in descending order, and ends it with etcd's hash, as a snapshot.
//!
//! Leaves are written as they fill, and the branches above them at the end. No freelist is written. etcd writes none either.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufWriter, Read as _, Seek as _, Write as _},
    mem,
    path::Path,
};

use ring::digest::{Context, SHA256};

use super::{
    BRANCH, Entry, LEAF, MAGIC,
    page::{self, NO_FREELIST},
};

const PAGE: u64 = 4096;
/// Bytes at which a leaf is full. A leaf of one page would stay half empty with values of 2 kB. bbolt splits larger ones when
/// it changes them.
const LEAF_BYTES: usize = 32 << 10;
/// The most children of a branch. With revisions as keys, they fit into one page.
const CHILDREN: usize = 100;
/// Marks an entry whose value is a bucket.
const IS_BUCKET: u64 = 1;
const FORMAT: u32 = 2;

/// A bucket that is being written.
#[derive(Default)]
pub(crate) struct Bucket {
    /// The entries of the next leaf, descending.
    pending: Vec<Entry>,
    bytes: usize,
    /// The first key and the number of each leaf so far, descending.
    leaves: Vec<Entry>,
}

pub(crate) struct Writer {
    file: BufWriter<File>,
    /// The number of the next page.
    next: u64,
}

impl Writer {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        let mut file = BufWriter::with_capacity(1 << 20, file);
        // Room for the two meta pages.
        file.write_all(&[0; 2 * PAGE as usize])?;
        Ok(Self { file, next: 2 })
    }

    /// `key` must be below all earlier keys of the bucket.
    pub(crate) fn prepend(&mut self, bucket: &mut Bucket, key: &[u8], value: &[u8]) -> io::Result<()> {
        if bucket.bytes >= LEAF_BYTES {
            self.flush(bucket)?;
        }
        bucket.bytes += 16 + key.len() + value.len();
        bucket.pending.push(Entry { flags: 0, key: key.to_vec(), value: value.to_vec() });
        Ok(())
    }

    fn flush(&mut self, bucket: &mut Bucket) -> io::Result<()> {
        let mut entries = mem::take(&mut bucket.pending);
        entries.reverse();
        bucket.bytes = 0;
        bucket.leaves.push(self.append(LEAF, &entries)?);
        Ok(())
    }

    /// Writes a page, and returns its entry for a branch.
    fn append(&mut self, kind: u64, entries: &[Entry]) -> io::Result<Entry> {
        let (id, page) = (self.next, page::encode(self.next, kind, entries, PAGE)?);
        self.file.write_all(&page)?;
        self.next += page.len() as u64 / PAGE;
        let key = entries.first().map(|first| first.key.clone()).unwrap_or_default();
        Ok(Entry { flags: 0, key, value: id.to_le_bytes().to_vec() })
    }

    /// Returns the bucket's value: the number of its root, and a counter that etcd does not use.
    fn close(&mut self, mut bucket: Bucket) -> io::Result<Vec<u8>> {
        self.flush(&mut bucket)?;
        let mut level = bucket.leaves;
        level.reverse();
        while level.len() > 1 {
            // Evenly, because bbolt panics when it rebalances below a branch with one child.
            let branches = level.len().div_ceil(CHILDREN);
            let children = |n: usize| &level[n * level.len() / branches..(n + 1) * level.len() / branches];
            level = (0..branches).map(|n| self.append(BRANCH, children(n))).collect::<io::Result<_>>()?;
        }
        Ok(level.into_iter().flat_map(|root| root.value).chain([0; 8]).collect())
    }

    pub(crate) fn finish(mut self, buckets: BTreeMap<Vec<u8>, Bucket>) -> io::Result<()> {
        let close = |(key, bucket)| Ok(Entry { flags: IS_BUCKET, key, value: self.close(bucket)? });
        let buckets = buckets.into_iter().map(close).collect::<io::Result<Vec<_>>>()?;
        let root = self.append(LEAF, &buckets)?.value;
        self.file.rewind()?;
        for transaction in [0_u64, 1] {
            let start = [MAGIC, FORMAT, PAGE as u32, 0].map(u32::to_le_bytes).concat();
            let end = [0, NO_FREELIST, self.next, transaction].map(u64::to_le_bytes).concat();
            let mut meta = page::meta(transaction, [start, root.clone(), end].concat());
            meta.resize(PAGE as usize, 0);
            self.file.write_all(&meta)?;
        }
        let mut file = self.file.into_inner()?;
        file.rewind()?;
        let (mut hash, mut block) = (Context::new(&SHA256), vec![0; 1 << 20]);
        while let read @ 1.. = file.read(&mut block)? {
            hash.update(&block[..read]);
        }
        file.write_all(hash.finish().as_ref())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bolt;

    fn written(entries: &BTreeMap<Vec<u8>, Vec<u8>>) -> File {
        let path = std::env::temp_dir().join(format!("etcd-operator-bolt-{}", rand::random::<u64>()));
        let (mut writer, mut bucket) = (Writer::create(&path).unwrap(), Bucket::default());
        entries.iter().rev().for_each(|(key, value)| writer.prepend(&mut bucket, key, value).unwrap());
        writer.finish([(b"a".to_vec(), Bucket::default()), (b"key".to_vec(), bucket)].into()).unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        file
    }

    fn read(file: &File) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut all = BTreeMap::new();
        bolt::walk_back(file, b"key", &mut |key, value| {
            all.insert(key.to_vec(), value.to_vec());
            Ok(())
        })?;
        Ok(all)
    }

    #[test]
    fn a_tree_of_three_levels_is_read_as_written() {
        let entries =
            (0..=CHILDREN as u64).map(|n| (n.to_be_bytes().to_vec(), vec![7; LEAF_BYTES])).collect();
        let file = written(&entries);
        assert!(read(&file).unwrap() == entries);
        assert_eq!(bolt::buckets(&file).unwrap(), [&b"a"[..], b"key"]);
        assert_eq!(bolt::last_key(&file, b"a").unwrap(), None);
    }

    proptest! {
        #[test]
        fn any_entries_are_read_as_written_and_no_damage_makes_the_reader_panic(
            sizes in prop::collection::btree_map(prop::collection::vec(any::<u8>(), 1..20), 0..9_000_usize, 0..30),
            page: prop::sample::Index, at in 0..64_u64, byte: u8,
        ) {
            let entries = sizes.into_iter().map(|(key, size)| (key, vec![7; size])).collect();
            let mut file = written(&entries);
            prop_assert!(read(&file).unwrap() == entries);
            let pages = file.metadata().unwrap().len() / PAGE;
            file.seek(io::SeekFrom::Start(page.index(pages as usize) as u64 * PAGE + at)).unwrap();
            file.write_all(&[byte]).unwrap();
            let _ = (read(&file), bolt::last_key(&file, b"key"), bolt::buckets(&file));
        }
    }
}
