//! Sets one value in a database that no process has open.
//!
//! The commit works like bbolt's: new pages are appended after the last page in use, and then the older meta page is
//! replaced. So a crash leaves either the old or the new state. No freelist is written. etcd writes none either, and bbolt
//! rebuilds it when it opens the file.

use std::{
    fs::File,
    io::{self, Write as _},
    path::Path,
};

use super::{
    Entry, LEAF, Tree, at, damaged,
    page::{self, NO_FREELIST},
};

/// Sets `key` in the top-level `bucket`, which must be small: it is written again as one page.
pub(crate) fn put(path: &Path, bucket: &[u8], key: &[u8], value: &[u8]) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    // The lock that bbolt takes.
    file.try_lock()?;
    let tree = Tree::open(&file)?;
    let (meta, mut end) = (&tree.meta, tree.meta.pages);
    let mut append = |entries: &[Entry]| {
        let (id, page) = (end, page::encode(end, LEAF, entries, meta.page_size)?);
        at(&file, id * meta.page_size)?.write_all(&page)?;
        end += page.len() as u64 / meta.page_size;
        io::Result::Ok(id)
    };
    let mut buckets = tree.entries(tree.page(meta.root)?)?;
    let changed = buckets.iter_mut().find(|entry| entry.key == bucket).ok_or_else(damaged)?;
    let mut entries = tree.entries(tree.root(&changed.value)?)?;
    entries.retain(|entry| entry.key != key);
    entries.push(Entry { flags: 0, key: key.to_vec(), value: value.to_vec() });
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    // A bucket's value is the number of its root, a counter, and the page itself if that number is 0.
    let counter = changed.value.get(8..16).ok_or_else(damaged)?;
    changed.value = [&append(&entries)?.to_le_bytes()[..], counter].concat();
    let root = append(&buckets)?;
    file.sync_all()?;

    let transaction = meta.transaction + 1;
    let mut fields = meta.fields.clone();
    for (from, value) in [(16, root), (32, NO_FREELIST), (40, end), (48, transaction)] {
        fields[from..from + 8].copy_from_slice(&value.to_le_bytes());
    }
    let id = transaction % 2;
    at(&file, id * meta.page_size)?.write_all(&page::meta(id, fields))?;
    file.sync_all()
}
