//! A snapshot as a local file that is unpacked and checked, from which keys and revisions are read.

use std::{
    fs::File,
    io::{self, BufWriter, Read as _, Write as _},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
};

use etcd_operator_etcd::{Checksum, Keys};
use etcd_operator_task::ClientTlsMode;
use prost::Message as _;

use crate::{
    bolt::{self, Order},
    catalog::entry::Entry,
    failure::{Failure, etcd_failure, failure},
    fetch,
    integrity::{Kind, recognise},
    location::{self, Location, volume},
    object::Pair,
    rebuild::POSITION,
    revision::{Revisions, position},
    settings::{PrivateKeys, Settings},
    users,
};

/// Gets the bytes of a transfer that are done, and those in all.
pub type Advance = fn(u64, u64);

/// etcd's database in a file.
pub struct Database {
    pub(crate) path: PathBuf,
    /// The first revision whose state it has.
    pub oldest: i64,
    /// Its last revision.
    pub newest: i64,
}

impl Database {
    /// Opens a snapshot, or a copy of a member's database. A packed one is unpacked into the folder `scratch`.
    ///
    /// # Errors
    /// If the file cannot be read or decrypted, or is damaged.
    pub async fn open(
        path: &Path,
        private_keys: Option<PrivateKeys>,
        scratch: &Path,
    ) -> Result<Self, Failure> {
        let settings = Settings { private_keys, allow_missing_hash: true, ..Settings::of_directory(path) };
        let mut head = Vec::new();
        let read = File::open(path).and_then(|file| file.take(512).read_to_end(&mut head));
        read.map_err(|error| failure("read", path, &error))?;
        if recognise(&head) == Ok(Kind::Database) {
            fetch::check_in_place(path, &settings).await?;
            return Self::read(path.to_owned());
        }
        let (location, copy): (Arc<dyn Location>, _) =
            (Arc::new(volume::File::at(path)), scratch.join("file.db"));
        fetch::fetch(&location, &settings, None, &copy).await?.check().await?;
        Self::read(copy)
    }

    /// Saves a snapshot of the member in the folder `scratch`.
    ///
    /// # Errors
    /// If the transfer fails, or the folder has no room.
    pub async fn download(etcd: &Keys, scratch: &Path, advance: Advance) -> Result<Self, Failure> {
        let path = scratch.join("etcd.db");
        let unwritable = |error| failure("write a snapshot of etcd to", &path, &error);
        let mut file = BufWriter::with_capacity(1 << 20, File::create(&path).map_err(unwritable)?);
        let (mut stream, mut checksum) = (etcd.database().await.map_err(etcd_failure)?, Checksum::default());
        while let Some(chunk) = stream.next().await.map_err(etcd_failure)? {
            file.write_all(chunk.as_ref()).map_err(unwritable)?;
            checksum.update(chunk.as_ref());
            advance(checksum.size(), stream.size.max(checksum.size()));
        }
        file.flush().map_err(unwritable)?;
        checksum
            .verify()
            .ok_or_else(|| Failure::Transient("the snapshot was damaged in transit".to_owned()))?;
        Self::read(path)
    }

    fn read(path: PathBuf) -> Result<Self, Failure> {
        let Revisions { current, compacted, .. } =
            Revisions::read(&path).map_err(|error| failure("read", &path, &error))?;
        Ok(Self { path, oldest: compacted.max(1).cast_signed(), newest: current.max(1).cast_signed() })
    }

    /// The unpacked file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Refuses to give its keys to an `etcd` with less protection than they had. An entry beside `original` tells about TLS.
    ///
    /// # Errors
    /// If etcd lacks the authentication or the TLS that the file's cluster had.
    pub async fn check_protection(&self, original: &Path, etcd: &Keys, has_tls: bool) -> Result<(), Failure> {
        let entry = match (original.parent(), original.file_name(), original.metadata()) {
            (Some(parent), Some(name), Ok(file)) => {
                let folder = location::folder(&Settings::of_directory(Path::new(".").join(parent))).await?;
                Entry::read(&*folder, &name.to_string_lossy(), file.len()).await.ok().flatten()
            }
            _ => None,
        };
        let had_tls = entry.and_then(|entry| entry.client_tls).is_some_and(|mode| mode > ClientTlsMode::None);
        let lacks = match users::revision(&self.path) > 0 && !etcd.has_auth().await.map_err(etcd_failure)? {
            true => "authentication",
            false if had_tls && !has_tls => "TLS",
            false => return Ok(()),
        };
        Err(Failure::Permanent(format!(
            "{} is from a cluster with {lacks}, and this etcd would serve its keys without. To accept that, add --plaintext",
            original.display()
        )))
    }

    /// Visits the changes of these revisions in order, each with whether it is a deletion.
    pub(crate) fn walk<E: From<Failure>>(
        &self,
        revisions: RangeInclusive<i64>,
        visit: &mut impl FnMut(Pair, bool) -> Result<(), E>,
    ) -> Result<(), E> {
        let (first, mut end) = (position(revisions.start().cast_unsigned(), 0), None);
        let mut step = |position: &[u8], pair: &[u8]| {
            let revision = position.first_chunk().map_or(0, |main| i64::from_be_bytes(*main));
            let pair = Pair { revision, ..Pair::decode(pair).map_err(io::Error::other)? };
            match revisions.contains(&revision).then(|| visit(pair, position.len() != POSITION)) {
                Some(Ok(())) => return Ok(()),
                stopped => end = Some(stopped.unwrap_or(Ok(()))),
            }
            Err(io::ErrorKind::Interrupted.into())
        };
        let walked =
            File::open(&self.path).and_then(|file| bolt::walk(&file, b"key", Order::From(&first), &mut step));
        end.unwrap_or_else(|| walked.map_err(|error| failure("read", &self.path, &error).into()))
    }
}
