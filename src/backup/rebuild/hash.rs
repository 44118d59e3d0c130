//! Computes what etcd's HashKV answers, from a history that is read backwards.
//!
//! HashKV is the CRC-32C of the bucket's name and of each stored change, in order. Of the changes up to the last compaction, it
//! takes only those that are still the last of a key that exists.

use crc_fast::{CrcAlgorithm::Crc32Iscsi, checksum, checksum_combine};

use crate::{catalog::entry::HashKv, revision};

/// Bytes that are summed at once. Joining two sums is slow.
const CHUNK: usize = 1 << 20;

pub(super) struct Hash {
    expected: HashKv,
    /// The first position after the compaction.
    uncompacted: Vec<u8>,
    /// The sum and length of all chunks so far.
    sum: Option<(u64, u64)>,
    /// The bytes before those, last byte first.
    reversed: Vec<u8>,
    any_key: bool,
}

impl Hash {
    pub(super) fn new(expected: HashKv) -> Self {
        let uncompacted = revision::position(expected.compact_revision.max(0).unsigned_abs() + 1, 0);
        Self { expected, uncompacted, sum: None, reversed: Vec::new(), any_key: false }
    }

    pub(super) fn prepend(&mut self, position: &[u8], value: &[u8], lives: bool) {
        self.any_key |= lives;
        if self.reversed.len() >= CHUNK {
            self.sum_chunk();
        }
        if lives || position >= &self.uncompacted[..] {
            self.reversed.extend(position.iter().chain(value).rev());
        }
    }

    fn sum_chunk(&mut self) -> u64 {
        self.reversed.reverse();
        let (own, length) = (checksum(Crc32Iscsi, &self.reversed), self.reversed.len() as u64);
        self.reversed.clear();
        let joined = self.sum.map_or((own, length), |(later, rest)| {
            (checksum_combine(Crc32Iscsi, own, later, rest), length + rest)
        });
        self.sum = Some(joined);
        joined.0
    }

    /// Without any key, etcd also takes what its compaction has not removed yet, so its hash proves nothing.
    pub(super) fn matches(mut self) -> bool {
        self.reversed.extend(b"key".iter().rev());
        self.sum_chunk() == u64::from(self.expected.hash) || !self.any_key
    }
}
