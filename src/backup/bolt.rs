//! Reads a single value of etcd's database file (bbolt). Does I/O: it reads a few pages.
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

/// The value of `key` in the top-level `bucket`.
pub(crate) fn value(file: &File, bucket: &[u8], key: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut meta = vec![0; HEADER + 64];
    file.read_exact_at(&mut meta, 0)?;
    let page_size = number(&meta, HEADER + 8, 4)?;
    let first = (number(&meta, HEADER + 48, 8)?, number(&meta, HEADER + 16, 8)?);
    file.read_exact_at(&mut meta, page_size)?;
    // The first two pages describe the two last states. The later one counts.
    let second = (number(&meta, HEADER + 48, 8)?, number(&meta, HEADER + 16, 8)?);
    let tree = Tree { file, page_size };
    let Some(found) = tree.find(tree.page(first.max(second).1)?, bucket)? else { return Ok(None) };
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
        if at + pages * self.page_size > self.file.metadata()?.len() {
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
