//! Recognises a file's format, and checks that a snapshot is undamaged.
//!
//! etcd ends a snapshot with the SHA-256 of all preceding bytes. A database consists of whole pages, so the file's size
//! shows whether the hash is there.

use etcd_operator_etcd::Checksum;

use crate::{bolt, failure::Failure};

/// Every page size is a multiple of it.
const PAGE: u64 = 512;
/// The first four bytes of the first page's content, which follows a header of 16.
const MAGIC: [u8; 4] = bolt::MAGIC.to_le_bytes();
/// The first 20 bytes of the file of a prefix.
pub(crate) const PREFIX_MAGIC: &[u8] = b"etcd-prefix-keys v1\n";

/// The magic numbers of unsupported formats.
const UNSUPPORTED: [(&[u8], IntegrityError); 13] = [
    (b"\xfd7zXZ\0", IntegrityError::Packed("xz")),
    (b"BZh", IntegrityError::Packed("bzip2")),
    (b"\x04\x22\x4d\x18", IntegrityError::Packed("lz4")),
    (b"\x5d\0\0", IntegrityError::Packed("lzma")),
    (b"LZIP", IntegrityError::Packed("lzip")),
    (b"\x89LZO", IntegrityError::Packed("lzop")),
    (b"7z\xbc\xaf", IntegrityError::Packed("7z")),
    (b"Rar!", IntegrityError::Packed("rar")),
    (b"\x78\x9c", IntegrityError::Packed("zlib")),
    (b"\xff\x06\0\0", IntegrityError::Packed("snappy")),
    (b"-----BEGIN AGE", IntegrityError::Encrypted),
    (b"Salted__", IntegrityError::Encrypted),
    (b"-----BEGIN PGP", IntegrityError::Encrypted),
];

/// What is wrong with a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IntegrityError {
    #[error("it is empty")]
    Empty,
    #[error("it is a web page or an XML document, such as an error message that was saved under this name")]
    WebPage,
    #[error("it is not an etcd database")]
    Foreign,
    #[error("it holds the keys of one prefix, not a whole cluster. Restore it with an EtcdPrefixRestore")]
    Prefix,
    #[error(
        "it is packed with {0}, which the operator cannot read. Unpack it, or pack it with gzip, zstd or zip"
    )]
    Packed(&'static str),
    #[error("it is encrypted in another format than the binary one of age. Decrypt it first")]
    Encrypted,
    #[error("it was cut short")]
    CutShort,
    #[error(
        "it does not end with etcd's hash. If it is a copy of a member's member/snap/db, set allowMissingHash: true in \
         the source of the restore"
    )]
    NoHash,
    #[error("its content does not match the hash at its end, so it was damaged")]
    WrongHash,
}

/// Why a restore refuses a file.
pub(crate) struct Refusal {
    /// None if it is a whole snapshot, but not the recorded one.
    pub(crate) damage: Option<IntegrityError>,
    pub(crate) failure: Failure,
}

/// What can be restored.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Database,
    Prefix,
}

/// The kind of a file, by its first 20 bytes or more.
pub(crate) fn recognise(head: &[u8]) -> Result<Kind, IntegrityError> {
    match head {
        [] => Err(IntegrityError::Empty),
        _ if head.starts_with(PREFIX_MAGIC) => Ok(Kind::Prefix),
        // The number of the first page is 0. A packed file may have the magic number in the same place.
        [0, 0, ..] if head.get(16..20) == Some(&MAGIC) => Ok(Kind::Database),
        _ if head.trim_ascii_start().starts_with(b"<") => Err(IntegrityError::WebPage),
        _ => Err(UNSUPPORTED
            .iter()
            .find(|(magic, _)| head.starts_with(magic))
            .map_or(IntegrityError::Foreign, |known| known.1)),
    }
}

/// Whether a snapshot of this size ends with a hash.
pub(crate) fn has_hash(size: u64) -> bool {
    size % PAGE == Checksum::LENGTH as u64
}

/// Checks the format, size and checksum of a snapshot as it streams by.
#[derive(Default)]
pub(crate) struct IntegrityCheck {
    checksum: Checksum,
    head: Vec<u8>,
}

impl IntegrityCheck {
    pub(crate) fn update(&mut self, chunk: &[u8]) {
        let missing = bolt::HEAD.saturating_sub(self.head.len()).min(chunk.len());
        self.head.extend_from_slice(&chunk[..missing]);
        self.checksum.update(chunk);
    }

    /// Like [`Self::finish`], with the refusal of a restore. `recorded` is the checksum that the file at `uri` was stored with.
    pub(crate) fn judge(self, uri: &str, recorded: Option<&str>) -> Result<(u64, String), Refusal> {
        let refusal = |damage, why| Refusal { damage, failure: Failure::Permanent(format!("{uri} {why}")) };
        match self.finish() {
            Ok((_, checksum)) if recorded.is_some_and(|recorded| recorded != checksum) => Err(refusal(
                None,
                "was replaced: it does not have the checksum that was recorded for it".to_owned(),
            )),
            finished => {
                finished.map_err(|damage| refusal(Some(damage), format!("cannot be restored: {damage}")))
            }
        }
    }

    /// The size and `sha256:…` of the file, if the file is an undamaged snapshot.
    pub(crate) fn finish(self) -> Result<(u64, String), IntegrityError> {
        if recognise(&self.head)? == Kind::Prefix {
            return Err(IntegrityError::Prefix);
        }
        let length = self.checksum.size();
        let whole = bolt::size(&self.head).is_some_and(|size| size <= length);
        match length % PAGE {
            0 if whole => return Err(IntegrityError::NoHash),
            rest if rest != Checksum::LENGTH as u64 => return Err(IntegrityError::CutShort),
            _ => {}
        }
        self.checksum.verify().ok_or(IntegrityError::WrongHash)?;
        Ok((length, self.checksum.file_digest()))
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// Something that looks like a snapshot.
    fn snapshot(pages: usize) -> Vec<u8> {
        let mut all = vec![7; pages * 4096];
        all[..16].fill(0);
        all[16..20].copy_from_slice(&MAGIC);
        let hash = Sha256::digest(&all);
        all.extend_from_slice(&hash);
        all
    }

    fn check(content: &[u8], chunk: usize) -> Result<(u64, String), IntegrityError> {
        let mut check = IntegrityCheck::default();
        content.chunks(chunk).for_each(|chunk| check.update(chunk));
        check.finish()
    }

    #[test]
    fn a_whole_snapshot_passes_in_pieces_of_any_size() {
        let all = snapshot(3);
        for chunk in [1, 31, 32, 33, 4096, 1 << 20] {
            let (size, sum) = check(&all, chunk).unwrap();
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
            (&[][..], IntegrityError::Empty),
            (b"\n<!DOCTYPE html><html>502 Bad Gateway</html>", IntegrityError::WebPage),
            (b"<?xml version=\"1.0\"?><Error/>", IntegrityError::WebPage),
            (b"x", IntegrityError::Foreign),
            (&page, IntegrityError::Foreign),
            (b"BZh91AY&SY", IntegrityError::Packed("bzip2")),
            (&all[..all.len() - 1], IntegrityError::CutShort),
            (&all[..4096], IntegrityError::CutShort),
            // Cut so that its size is right.
            (&all[..4096 + 32], IntegrityError::WrongHash),
            (&flipped, IntegrityError::WrongHash),
        ] {
            assert_eq!(check(content, 1_000), Err(damage), "{} bytes", content.len());
        }
    }
}
