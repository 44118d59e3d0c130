//! Reads etcd's database file (bbolt), one page at a time.
//!
//! A database is a tree of pages. Each page begins with 16 bytes: its number (8), its kind (2), its number of entries (2)
//! and how many more pages it spans (4). Entries are sorted by key. A bucket is a value that holds the number of its root
//! page.

mod page;
mod put;
mod write;

use std::{
    cmp::Ordering,
    fs::File,
    io::{self, ErrorKind, Read as _, Seek as _, SeekFrom},
};

pub(crate) use self::{
    put::put,
    write::{Bucket, Writer},
};

/// The first field of a meta page.
pub(crate) const MAGIC: u32 = 0xED0C_DAED;
const HEADER: usize = 16;
const BRANCH: u64 = 0x01;
const LEAF: u64 = 0x02;
/// No tree is deeper, so a damaged one cannot be followed for ever.
const DEPTH: usize = 64;

/// Bytes at the start of a database that hold both meta pages, also with pages of 64 KiB.
pub(crate) const HEAD: usize = (64 << 10) + HEADER + 64;

/// A meta page. Each of the first two pages describes one state of the database.
struct Meta {
    page_size: u64,
    root: u64,
    pages: u64,
    transaction: u64,
    /// The bytes that the checksum covers.
    fields: Vec<u8>,
}

/// FNV-1a.
fn checksum(fields: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    fields.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

impl Meta {
    /// None unless its checksum is right.
    fn parse(page: &[u8]) -> Option<Self> {
        let field = |at, size| number(page, HEADER + at, size).ok();
        let meta = Self {
            page_size: field(8, 4)?,
            root: field(16, 8)?,
            pages: field(40, 8)?,
            transaction: field(48, 8)?,
            fields: page.get(HEADER..HEADER + 56)?.to_vec(),
        };
        (field(56, 8)? == checksum(&meta.fields)).then_some(meta)
    }

    /// The later state counts. A copy of a running member's file may have caught one of the two half written.
    fn latest(head: &[u8]) -> Option<Self> {
        let page_size = number(head, HEADER + 8, 4).ok()? as usize;
        let both = [0, page_size].into_iter().filter_map(|at| Self::parse(head.get(at..)?));
        both.max_by_key(|meta| meta.transaction)
    }
}

/// Bytes that the database needs, as its first bytes say. A member's own file may be longer.
pub(crate) fn size(head: &[u8]) -> Option<u64> {
    Meta::latest(head).map(|meta| meta.pages.saturating_mul(meta.page_size))
}

/// The value of `key` in the top-level `bucket`.
pub(crate) fn value(file: &File, bucket: &[u8], key: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let tree = Tree::open(file)?;
    tree.bucket(bucket)?.map_or(Ok(None), |root| tree.find(root, key))
}

/// The highest key in the top-level `bucket`.
pub(crate) fn last_key(file: &File, bucket: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let tree = Tree::open(file)?;
    let Some(root) = tree.bucket(bucket)? else { return Ok(None) };
    Ok(tree.leaf(root, |_| true)?.pop().map(|entry| entry.key))
}

/// The names of the top-level buckets.
pub(crate) fn buckets(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let tree = Tree::open(file)?;
    Ok(tree.entries(tree.page(tree.meta.root)?)?.into_iter().map(|entry| entry.key).collect())
}

/// Gets a key and its value.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;

/// Visits all of a top-level `bucket`, highest key first. etcd has no buckets within buckets, and none is accepted.
pub(crate) fn walk_back(file: &File, bucket: &[u8], visit: Visit<'_>) -> io::Result<()> {
    walk(file, bucket, Order::Descending, visit)
}

/// The order of a walk.
#[derive(Clone, Copy)]
pub(crate) enum Order<'a> {
    Descending,
    /// Ascending, from this key on.
    From(&'a [u8]),
}

/// Like [`walk_back`], in any order.
pub(crate) fn walk(file: &File, bucket: &[u8], order: Order<'_>, visit: Visit<'_>) -> io::Result<()> {
    let tree = Tree::open(file)?;
    let Some(root) = tree.bucket(bucket)? else { return Ok(()) };
    tree.walk(root, order, &mut |entry| {
        if entry.flags == 0 { visit(&entry.key, &entry.value) } else { Err(damaged()) }
    })
}

/// The file, to be read or written at `offset`.
fn at(mut file: &File, offset: u64) -> io::Result<&File> {
    file.seek(SeekFrom::Start(offset)).map(|_| file)
}

/// An entry of a B+tree page. In a branch page, the value is the ID of a child page, and the key is that child's first key.
struct Entry {
    flags: u64,
    key: Vec<u8>,
    value: Vec<u8>,
}

/// Whether the page is a leaf, and its entries.
fn parse(page: &[u8]) -> io::Result<(bool, Vec<Entry>)> {
    let (kind, count) = (number(page, 8, 2)?, number(page, 10, 2)?);
    let mut left = page.len();
    let entry = |n: u64| {
        let at = HEADER as u64 + n * 16;
        let field = |n: usize| number(page, at as usize + n * 4, 4);
        let (flags, key, value) = match kind {
            LEAF => {
                let (from, size) = (at + field(1)?, field(2)?);
                (field(0)?, slice(page, from, size)?, slice(page, from + size, field(3)?)?)
            }
            BRANCH => (0, slice(page, at + field(0)?, field(1)?)?, slice(page, at + 8, 8)?),
            _ => return Err(damaged()),
        };
        // Entries that overlap must not cost memory.
        left = left.checked_sub(key.len() + value.len()).ok_or_else(damaged)?;
        Ok(Entry { flags, key: key.to_vec(), value: value.to_vec() })
    };
    Ok((kind == LEAF, (0..count).map(entry).collect::<io::Result<_>>()?))
}

struct Tree<'a> {
    file: &'a File,
    length: u64,
    meta: Meta,
}

impl<'a> Tree<'a> {
    fn open(file: &'a File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        let mut head = vec![0; length.min(HEAD as u64) as usize];
        at(file, 0)?.read_exact(&mut head)?;
        let meta = Meta::latest(&head).filter(|meta| meta.page_size >= 512).ok_or_else(damaged)?;
        Ok(Self { file, length, meta })
    }

    fn page(&self, id: u64) -> io::Result<Vec<u8>> {
        let (mut page, page_size) = (vec![0; HEADER], self.meta.page_size);
        let offset = id.checked_mul(page_size).ok_or_else(damaged)?;
        let mut file = at(self.file, offset)?;
        file.read_exact(&mut page)?;
        let size = (number(&page, 12, 4)? + 1) * page_size;
        // A damaged length must not cost memory.
        if offset.saturating_add(size) > self.length {
            return Err(damaged());
        }
        page.resize(usize::try_from(size).map_err(|_| damaged())?, 0);
        file.read_exact(&mut page[HEADER..])?;
        Ok(page)
    }

    /// The root page of the top-level bucket of this name.
    fn bucket(&self, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.find(self.page(self.meta.root)?, name)?.map(|value| self.root(&value)).transpose()
    }

    /// The root page of the bucket with this value.
    fn root(&self, value: &[u8]) -> io::Result<Vec<u8>> {
        match number(value, 0, 8)? {
            // A small bucket is a page within the value.
            0 => Ok(value.get(HEADER..).unwrap_or_default().to_vec()),
            root => self.page(root),
        }
    }

    fn find(&self, root: Vec<u8>, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let entries = self.leaf(root, |first| first <= key)?;
        Ok(entries.into_iter().find(|entry| entry.key == key).map(|entry| entry.value))
    }

    /// The entries of the last leaf whose first key passes `test`.
    fn leaf(&self, mut page: Vec<u8>, test: impl Fn(&[u8]) -> bool) -> io::Result<Vec<Entry>> {
        for _ in 0..DEPTH {
            let (is_leaf, entries) = parse(&page)?;
            if is_leaf {
                return Ok(entries);
            }
            let Some(child) = entries.iter().rfind(|entry| test(&entry.key)) else { return Ok(Vec::new()) };
            page = self.page(number(&child.value, 0, 8)?)?;
        }
        Err(damaged())
    }

    /// Visits the entries of the leaves below `root`.
    fn walk(
        &self,
        root: Vec<u8>,
        order: Order<'_>,
        visit: &mut dyn FnMut(Entry) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut page, mut open, mut previous) = (root, Vec::<u64>::new(), None::<Vec<u8>>);
        // In a damaged tree, a page may be its own child.
        let mut unread = self.length;
        let step = if let Order::From(_) = order { Ordering::Less } else { Ordering::Greater };
        loop {
            unread = unread.checked_sub(page.len() as u64).ok_or_else(damaged)?;
            // The last entry comes first.
            let (is_leaf, mut entries) = parse(&page)?;
            if let Order::From(first) = order {
                let before = entries.partition_point(|entry| *entry.key < *first);
                entries.drain(..if is_leaf { before } else { before.saturating_sub(1) });
                entries.reverse();
            }
            if is_leaf {
                for entry in entries.into_iter().rev() {
                    if previous.replace(entry.key.clone()).is_some_and(|key| key.cmp(&entry.key) != step) {
                        return Err(damaged());
                    }
                    visit(entry)?;
                }
            } else {
                let children: Vec<u64> =
                    entries.iter().map(|child| number(&child.value, 0, 8)).collect::<io::Result<_>>()?;
                open.extend(&children);
                #[cfg(target_os = "linux")]
                self.read_ahead(children);
            }
            let Some(next) = open.pop() else { return Ok(()) };
            page = self.page(next)?;
        }
    }

    /// The kernel does not read ahead of a reader that goes backwards, so each page would wait for the disk.
    #[cfg(target_os = "linux")]
    fn read_ahead(&self, mut pages: Vec<u64>) {
        /// Pages this close are read together. Those between them may be the rest of a large value.
        const NEAR: u64 = 16;
        /// The kernel cuts a longer request short.
        const PIECE: u64 = 128 << 10;
        pages.sort_unstable();
        for run in pages.chunk_by(|a, b| b - a <= NEAR) {
            let offset = |page: u64| page.saturating_mul(self.meta.page_size).min(self.length);
            let end = offset(run[run.len() - 1]) + self.meta.page_size;
            for from in (offset(run[0])..end).step_by(PIECE as usize) {
                let length = PIECE.min(end - from).try_into().ok();
                let _ = rustix::fs::fadvise(self.file, from, length, rustix::fs::Advice::WillNeed);
            }
        }
    }

    /// The entries of all leaves below `root`, in order.
    fn entries(&self, root: Vec<u8>) -> io::Result<Vec<Entry>> {
        let mut all = Vec::new();
        self.walk(root, Order::From(&[]), &mut |entry| {
            all.push(entry);
            Ok(())
        })?;
        Ok(all)
    }
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "its database pages are inconsistent")
}

fn slice(page: &[u8], from: u64, size: u64) -> io::Result<&[u8]> {
    let (from, size) = (from as usize, size as usize);
    page.get(from..from.saturating_add(size)).ok_or_else(damaged)
}

/// A little-endian number of up to eight bytes.
fn number(page: &[u8], at: usize, size: usize) -> io::Result<u64> {
    let bytes = page.get(at..at + size).ok_or_else(damaged)?;
    Ok(bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}
