//! Verifies the SHA-256 that etcd appends to a snapshot. The agent and the kubectl plugin both use it.

use ring::digest::{Context, SHA256};

/// The checksum of a snapshot, computed chunk by chunk.
pub struct Checksum {
    /// Covers everything except `tail`. Without SHA instructions, ring is twice as fast as sha2.
    hash: Context,
    /// The last [`Checksum::LENGTH`] bytes so far.
    tail: Vec<u8>,
    size: u64,
}

impl Default for Checksum {
    fn default() -> Self {
        Self { hash: Context::new(&SHA256), tail: Vec::new(), size: 0 }
    }
}

impl Checksum {
    /// Length of the appended hash in bytes.
    pub const LENGTH: usize = 32;

    /// Adds the next chunk.
    pub fn update(&mut self, chunk: &[u8]) {
        self.size += chunk.len() as u64;
        let (body, end) = chunk.split_at(chunk.len().saturating_sub(Self::LENGTH));
        self.tail.extend_from_slice(end);
        let done = self.tail.len().saturating_sub(Self::LENGTH);
        self.hash.update(&self.tail[..done]);
        self.hash.update(body);
        self.tail.drain(..done);
    }

    /// Number of bytes added so far.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The size of the database before the hash. None if the database is empty, or the hash is missing or wrong.
    pub fn verify(&self) -> Option<u64> {
        let database = self.size.checked_sub(Self::LENGTH as u64).filter(|size| *size > 0)?;
        (self.hash.clone().finish().as_ref() == self.tail).then_some(database)
    }

    /// The SHA-256 of the whole file, including the appended hash, as `sha256:<hex>`.
    pub fn file_digest(mut self) -> String {
        self.hash.update(&self.tail);
        self.hash
            .finish()
            .as_ref()
            .iter()
            .fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    fn with_hash(database: &[u8]) -> Vec<u8> {
        [database, Sha256::digest(database).as_slice()].concat()
    }

    fn verify(bytes: &[u8], step: usize) -> Option<u64> {
        let mut checksum = Checksum::default();
        bytes.chunks(step).for_each(|chunk| checksum.update(chunk));
        checksum.verify()
    }

    #[test]
    fn a_snapshot_is_verified_however_it_is_cut_into_parts() {
        let bytes = with_hash(&[7; 1000]);
        for step in [1, 31, 32, 33, 500, 5000] {
            assert_eq!(verify(&bytes, step), Some(1000), "{step}");
        }
    }

    #[test]
    fn a_snapshot_that_is_short_changed_or_empty_is_refused() {
        let bytes = with_hash(&[7; 1000]);
        let mut changed = bytes.clone();
        changed[3] ^= 1;
        for bad in [&bytes[..1031], &bytes[..1000], &bytes[1..], &changed, &with_hash(&[]), &[], &[0; 31]] {
            assert_eq!(verify(bad, 64), None, "{} bytes", bad.len());
        }
    }
}
