//! Reads the size or a single value of etcd's database file (bbolt). Does I/O: it reads a few pages.
//!
//! A database is a tree of pages. Each begins with 16 bytes: its number (8), its kind (2), how many entries it has (2) and
//! how many more pages it spans (4). Entries are sorted by key. A bucket is a value with the number of its tree's root.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt,
};

const HEADER: usize = 16;
const BRANCH: u64 = 0x01;
const LEAF: u64 = 0x02;
/// No tree is deeper, so a damaged one cannot be followed for ever.
const DEPTH: usize = 64;

/// Bytes at the start of a database that hold both meta pages, also with pages of 64 KiB.
pub(crate) const HEAD: usize = (64 << 10) + HEADER + 64;

/// A state of the database. Each of the first two pages describes one.
struct Meta {
    page_size: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    /// None unless its checksum, an FNV-1a, is right.
    fn parse(page: &[u8]) -> Option<Self> {
        let field = |at, size| number(page, HEADER + at, size).ok();
        let fnv = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let sum = page.get(HEADER..HEADER + 56)?.iter().fold(0xcbf2_9ce4_8422_2325, fnv);
        let meta = Self {
            page_size: field(8, 4)?,
            root: field(16, 8)?,
            pages: field(40, 8)?,
            transaction: field(48, 8)?,
        };
        (field(56, 8)? == sum).then_some(meta)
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
    let mut head = vec![0; file.metadata()?.len().min(HEAD as u64) as usize];
    file.read_exact_at(&mut head, 0)?;
    let meta = Meta::latest(&head).ok_or_else(damaged)?;
    let tree = Tree { file, page_size: meta.page_size };
    let Some(found) = tree.find(tree.page(meta.root)?, bucket)? else { return Ok(None) };
    match number(&found, 0, 8)? {
        // A small bucket is a page within the value.
        0 => tree.find(found.get(HEADER..).unwrap_or_default().to_vec(), key),
        root => tree.find(tree.page(root)?, key),
    }
}

struct Tree<'a> {
    file: &'a File,
    page_size: u64,
}

impl Tree<'_> {
    fn page(&self, id: u64) -> io::Result<Vec<u8>> {
        let mut header = vec![0; HEADER];
        let at = id.checked_mul(self.page_size).ok_or_else(damaged)?;
        self.file.read_exact_at(&mut header, at)?;
        let pages = number(&header, 12, 4)? + 1;
        // A damaged length must not cost memory.
        if at.saturating_add(pages * self.page_size) > self.file.metadata()?.len() {
            return Err(damaged());
        }
        let mut page = vec![0; usize::try_from(pages * self.page_size).map_err(|_| damaged())?];
        self.file.read_exact_at(&mut page, at)?;
        Ok(page)
    }

    fn find(&self, mut page: Vec<u8>, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        for _ in 0..DEPTH {
            let (kind, count) = (number(&page, 8, 2)?, number(&page, 10, 2)?);
            let entry = |n: u64| HEADER + n as usize * 16;
            let mut child = None;
            for at in (0..count).map(entry) {
                if kind == LEAF {
                    let (from, size) = (number(&page, at + 4, 4)?, number(&page, at + 8, 4)?);
                    if slice(&page, at as u64 + from, size)? == key {
                        let value = slice(&page, at as u64 + from + size, number(&page, at + 12, 4)?)?;
                        return Ok(Some(value.to_vec()));
                    }
                } else if kind == BRANCH {
                    let (from, size) = (number(&page, at, 4)?, number(&page, at + 4, 4)?);
                    if slice(&page, at as u64 + from, size)? <= key {
                        child = Some(number(&page, at + 8, 8)?);
                    }
                }
            }
            match child {
                Some(child) => page = self.page(child)?,
                None => return Ok(None),
            }
        }
        Err(damaged())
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
