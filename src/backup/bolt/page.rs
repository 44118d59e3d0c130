//! Encodes pages.

use std::io;

use super::{Entry, HEADER, LEAF, checksum, damaged};

const META: u16 = 0x04;
/// In a meta page: bbolt finds the free pages itself when it opens the file.
pub(super) const NO_FREELIST: u64 = u64::MAX;

fn header(id: u64, kind: u16, count: u16, more_pages: u32) -> Vec<u8> {
    [&id.to_le_bytes()[..], &kind.to_le_bytes(), &count.to_le_bytes(), &more_pages.to_le_bytes()].concat()
}

/// The start of a meta page with these fields.
pub(super) fn meta(id: u64, fields: Vec<u8>) -> Vec<u8> {
    let sum = checksum(&fields).to_le_bytes().to_vec();
    [header(id, META, 0, 0), fields, sum].concat()
}

/// A leaf or a branch that spans as many pages as its entries need.
pub(super) fn encode(id: u64, kind: u64, entries: &[Entry], page_size: u64) -> io::Result<Vec<u8>> {
    let (mut index, mut data) = (Vec::new(), Vec::new());
    for (n, Entry { flags, key, value }) in entries.iter().enumerate() {
        let distance = (entries.len() - n) * 16 + data.len();
        let fields = [*flags as usize, distance, key.len(), value.len()];
        for field in if kind == LEAF { &fields[..] } else { &fields[1..3] } {
            index.extend(u32::try_from(*field).map_err(|_| damaged())?.to_le_bytes());
        }
        data.extend_from_slice(key);
        if kind == LEAF { &mut data } else { &mut index }.extend_from_slice(value);
    }
    let pages = (HEADER + index.len() + data.len()).div_ceil(page_size as usize);
    let count = u16::try_from(entries.len()).map_err(|_| damaged())?;
    let mut page = [header(id, kind as u16, count, pages as u32 - 1), index, data].concat();
    page.resize(pages * page_size as usize, 0);
    Ok(page)
}
