//! What fills a database: live keys and their history, by prefix.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, HashSet},
    fs::File,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState},
    io,
};

use etcd_operator_etcd::KeyValue;
use prost::Message as _;
use serde::Serialize;

use crate::{bolt, rebuild::POSITION};

/// What is held in memory. More keys or prefixes take more passes over the file.
#[derive(Clone, Copy)]
struct Limits {
    keys_per_pass: u64,
    prefixes_per_pass: usize,
    /// Smaller prefixes are summed up as [`OTHER`].
    listed_prefixes: usize,
}

/// Each pass takes about 20 MB.
const LIMITS: Limits =
    Limits { keys_per_pass: 1_700_000, prefixes_per_pass: 700_000, listed_prefixes: 100_000 };
const MAX_PREFIX_BYTES: usize = 100;
const OTHER: &str = "(other)";

/// What the keys of one prefix take. Bytes are those of keys, values and etcd's record of each revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PrefixUsage {
    /// The prefix. Bytes that cannot be printed are escaped.
    pub prefix: String,
    /// The number of keys that exist.
    pub keys: u64,
    /// Their current revisions.
    pub live_bytes: u64,
    /// The number of earlier revisions and deletions, which a compaction removes.
    pub old_revisions: u64,
    /// Those revisions.
    pub history_bytes: u64,
}

/// The usage of each prefix of `depth` path segments in a database or snapshot, largest first.
///
/// # Errors
/// If the file cannot be read, or is no database of etcd.
pub fn usage(file: &File, depth: usize) -> io::Result<Vec<PrefixUsage>> {
    usage_within(file, depth, LIMITS)
}

/// Each pass takes a share of the keys.
fn usage_within(file: &File, depth: usize, limits: Limits) -> io::Result<Vec<PrefixUsage>> {
    let (listed, revisions) = find_largest(file, depth, limits)?;
    let passes = revisions.div_ceil(limits.keys_per_pass);
    let (hasher, mut all) = (RandomState::new(), BTreeMap::<Vec<u8>, PrefixUsage>::new());
    for pass in 0..passes {
        let mut seen = HashSet::new();
        walk(file, |key, is_write, size| {
            let (id, prefix) = (hasher.hash_one(key), prefix(key, depth));
            if id % passes != pass {
                return;
            }
            let row = if listed.contains(&hash(prefix)) { prefix } else { OTHER.as_bytes() };
            let usage = all.entry(row.to_vec()).or_default();
            let (count, bytes) = match seen.insert(id) && is_write {
                true => (&mut usage.keys, &mut usage.live_bytes),
                false => (&mut usage.old_revisions, &mut usage.history_bytes),
            };
            *count += 1;
            *bytes += size;
        })?;
    }
    let mut all = Vec::from_iter(
        all.into_iter().map(|(prefix, usage)| PrefixUsage { prefix: escaped(&prefix), ..usage }),
    );
    all.sort_by_key(|usage| Reverse(usage.live_bytes + usage.history_bytes));
    Ok(all)
}

/// The hashes of the largest prefixes, and the number of revisions. Each pass sums up the prefixes in one range of hashes, and
/// shortens that range whenever it holds too many.
fn find_largest(file: &File, depth: usize, limits: Limits) -> io::Result<(HashSet<u64>, u64)> {
    let (mut largest, mut next, mut revisions) = (BinaryHeap::new(), Some(0), 0);
    while let Some(from) = next.take() {
        let mut sizes = BTreeMap::<u64, u64>::new();
        revisions = 0;
        walk(file, |key, _, size| {
            revisions += 1;
            let id = hash(prefix(key, depth));
            if id >= from && next.is_none_or(|next| id < next) {
                *sizes.entry(id).or_default() += size;
            }
            if sizes.len() > limits.prefixes_per_pass {
                next = sizes.pop_last().map(|(id, _)| id);
            }
        })?;
        for (id, size) in sizes {
            largest.push(Reverse((size, id)));
            if largest.len() > limits.listed_prefixes {
                largest.pop();
            }
        }
    }
    Ok((largest.into_iter().map(|Reverse((_, id))| id).collect(), revisions))
}

/// Visits each revision, newest first, with its key, whether it is a write and not a deletion, and its size in bytes.
fn walk(file: &File, mut visit: impl FnMut(&[u8], bool, u64)) -> io::Result<()> {
    bolt::walk_back(file, b"key", &mut |position, value| {
        let pair = KeyValue::decode(value).map_err(|_| io::Error::other("one of its records is damaged"))?;
        visit(&pair.key, position.len() == POSITION, (position.len() + value.len()) as u64);
        Ok(())
    })
}

/// It has no random seed, so that every run lists the same of equally large prefixes.
fn hash(prefix: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(prefix)
}

/// The key up to the slash after its first `depth` segments, or else up to its last slash. All of a key with one segment.
fn prefix(key: &[u8], depth: usize) -> &[u8] {
    let ends = (1..key.len()).filter(|at| key[*at] == b'/').map(|at| at + 1);
    &key[..ends.take(depth).last().unwrap_or(key.len()).min(MAX_PREFIX_BYTES)]
}

fn escaped(prefix: &[u8]) -> String {
    str::from_utf8(prefix)
        .map_or_else(|_| prefix.escape_ascii().to_string(), |text| text.escape_debug().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::revision;

    /// A database with these changes, oldest first. A change that begins with `-` is a deletion.
    fn database(history: &[impl AsRef<str>]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (mut writer, mut bucket) = (bolt::Writer::create(file.path()).unwrap(), bolt::Bucket::default());
        for (revision, change) in history.iter().map(AsRef::as_ref).enumerate().rev() {
            let mut position = revision::position(revision as u64, 0);
            position.extend(change.starts_with('-').then_some(b't'));
            let pair =
                KeyValue { key: change.trim_start_matches('-').to_owned().into(), ..KeyValue::default() };
            writer.prepend(&mut bucket, &position, &pair.encode_to_vec()).unwrap();
        }
        writer.finish([(b"key".to_vec(), bucket)].into()).unwrap();
        file
    }

    #[test]
    fn a_large_prefix_is_listed_although_more_prefixes_are_newer_than_the_list_holds() {
        let blobs = (0..100).map(|n| format!("/app/blobs/{n}"));
        let file =
            database(&Vec::from_iter(blobs.chain((0..110_000).map(|n| format!("/sessions/{n}/token")))));
        let found = usage(file.as_file(), 2).unwrap();
        let rows = Vec::from_iter(found.iter().take(2).map(|usage| (&*usage.prefix, usage.keys)));
        assert_eq!((rows, found.len()), (vec![(OTHER, 10_001), ("/app/blobs/", 100)], 100_001));
    }

    #[test]
    fn exactly_the_largest_prefixes_are_listed_in_any_number_of_passes() {
        // The prefix `/N/` has N keys, which are spread over the history.
        let history = (0..40).flat_map(|key| (key + 1..=40).map(move |n| format!("/{n:02}/{key:02}")));
        let file = database(&Vec::from_iter(history));
        for prefixes_per_pass in [1, 7, 40] {
            let limits = Limits { keys_per_pass: 300, prefixes_per_pass, listed_prefixes: 3 };
            let found = usage_within(file.as_file(), 1, limits).unwrap();
            let rows = Vec::from_iter(found.iter().map(|usage| (&*usage.prefix, usage.keys)));
            assert_eq!(rows, [(OTHER, 703), ("/40/", 40), ("/39/", 39), ("/38/", 38)]);
        }
    }

    #[test]
    fn only_the_last_write_of_a_key_that_exists_is_live_in_any_number_of_passes() {
        let file = database(&["/a/b/1", "/a/b/1", "/a/b/c/2", "/a/3", "-/a/3", "\x1b"]);
        let found = usage(file.as_file(), 2).unwrap();
        let rows = Vec::from_iter(
            found.iter().map(|u| (&*u.prefix, u.keys, u.live_bytes, u.old_revisions, u.history_bytes)),
        );
        assert_eq!(rows, [("/a/b/", 2, 52, 1, 25), ("/a/", 0, 0, 2, 47), ("\\u{1b}", 1, 20, 0, 0)]);
        assert_eq!(usage_within(file.as_file(), 2, Limits { keys_per_pass: 2, ..LIMITS }).unwrap(), found);
    }
}
