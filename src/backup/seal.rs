//! Owns the check of a snapshot's content, piece by piece as it passes. Does no I/O.
//!
//! etcd ends the stream of a snapshot with the SHA-256 of all that came before. A database is whole pages, so the file's
//! size tells whether the hash is there.

use sha2::{Digest, Sha256};

/// Bytes of the hash at the end.
const HASH: usize = 32;
/// Every page size is a multiple of it.
const PAGE: u64 = 512;
/// The first four bytes of the first page's content, which follows a header of 16.
const MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
/// The first 20 bytes of the file of a prefix.
pub(crate) const PREFIX_MAGIC: &[u8] = b"etcd-prefix-keys v1\n";

/// What is wrong with a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Damage {
    #[error("it is empty")]
    Empty,
    #[error("it is a web page or an XML document, such as an error message that was saved under this name")]
    WebPage,
    #[error("it is not an etcd database")]
    Foreign,
    #[error("it holds the keys of one prefix, not a whole cluster. Restore it with an EtcdPrefixRestore")]
    Prefix,
    #[error("it does not end with etcd's hash, so it was cut short or copied from a member's data directory")]
    NoHash,
    #[error("its content does not match the hash at its end, so it was damaged")]
    WrongHash,
}

/// A snapshot as far as it was seen.
#[derive(Default)]
pub(crate) struct Seal {
    /// Of all but the last [`HASH`] bytes.
    hash: Sha256,
    tail: Vec<u8>,
    head: Vec<u8>,
    length: u64,
}

impl Seal {
    pub(crate) fn update(&mut self, piece: &[u8]) {
        let missing = 20_usize.saturating_sub(self.head.len()).min(piece.len());
        self.head.extend_from_slice(&piece[..missing]);
        self.length += piece.len() as u64;
        self.tail.extend_from_slice(piece);
        let known = self.tail.len().saturating_sub(HASH);
        self.hash.update(&self.tail[..known]);
        self.tail.drain(..known);
    }

    /// Size and `sha256:…` of the whole, if it is a snapshot and undamaged.
    pub(crate) fn finish(self) -> Result<(u64, String), Damage> {
        if self.length == 0 {
            return Err(Damage::Empty);
        }
        if self.head == PREFIX_MAGIC {
            return Err(Damage::Prefix);
        }
        if self.head.get(16..20) != Some(&MAGIC) {
            let text = self.head.trim_ascii_start().starts_with(b"<");
            return Err(if text { Damage::WebPage } else { Damage::Foreign });
        }
        if self.length % PAGE != HASH as u64 {
            return Err(Damage::NoHash);
        }
        if self.hash.clone().finalize()[..] != self.tail[..] {
            return Err(Damage::WrongHash);
        }
        Ok((self.length, format!("sha256:{:x}", self.hash.chain_update(&self.tail).finalize())))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Something that looks like a snapshot.
    pub(crate) fn snapshot(pages: usize) -> Vec<u8> {
        let mut all = vec![7; pages * 4096];
        all[16..20].copy_from_slice(&MAGIC);
        let hash = Sha256::digest(&all);
        all.extend_from_slice(&hash);
        all
    }

    fn check(content: &[u8], piece: usize) -> Result<(u64, String), Damage> {
        let mut seal = Seal::default();
        content.chunks(piece).for_each(|piece| seal.update(piece));
        seal.finish()
    }

    #[test]
    fn a_whole_snapshot_passes_in_pieces_of_any_size() {
        let all = snapshot(3);
        for piece in [1, 31, 32, 33, 4096, 1 << 20] {
            let (size, sum) = check(&all, piece).unwrap();
            assert_eq!((size, sum), (all.len() as u64, format!("sha256:{:x}", Sha256::digest(&all))));
        }
    }

    #[test]
    fn each_damage_is_refused_by_its_name() {
        let all = snapshot(3);
        let mut flipped = all.clone();
        flipped[5_000] ^= 1;
        let page = [0; 12 * 1024];
        for (content, damage) in [
            (&[][..], Damage::Empty),
            (b"\n<!DOCTYPE html><html>502 Bad Gateway</html>", Damage::WebPage),
            (b"<?xml version=\"1.0\"?><Error/>", Damage::WebPage),
            (b"x", Damage::Foreign),
            (&page, Damage::Foreign),
            (&all[..all.len() - 1], Damage::NoHash),
            // A member's own file.
            (&all[..all.len() - 32], Damage::NoHash),
            // Cut so that its size is right.
            (&all[..4096 + 32], Damage::WrongHash),
            (&flipped, Damage::WrongHash),
        ] {
            assert_eq!(check(content, 1_000), Err(damage), "{} bytes", content.len());
        }
    }
}
