//! Judges a snapshot file as a restore does, but writes nothing.

use std::{path::Path, sync::Arc};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::spawn_blocking;

use crate::{
    bolt,
    failure::Failure,
    integrity::{IntegrityCheck, PREFIX_MAGIC},
    location::{Location, volume::File},
    prefix,
    settings::{PrivateKeys, Settings},
    unpack,
};

/// A file that is whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// Its size when it is unpacked.
    pub bytes: u64,
    /// `sha256:…` of those bytes.
    pub checksum: String,
    /// The number of keys in the file of a prefix. None for the snapshot of a cluster.
    pub keys: Option<u64>,
}

/// Reads a local file, however it is packed. `advance` gets the bytes that are checked, and those in all.
///
/// # Errors
/// If the file cannot be read or decrypted, or a restore would refuse it.
pub async fn inspect(
    path: &Path,
    private_keys: Option<PrivateKeys>,
    advance: fn(u64, u64),
) -> Result<Inspected, Failure> {
    let file: Arc<dyn Location> = Arc::new(File::at(path));
    inspect_stored(&file, &Settings { private_keys, ..Settings::of_directory(path) }, None, advance).await
}

/// The same in any location. `recorded` is the checksum that the file was stored with.
pub(crate) async fn inspect_stored(
    location: &Arc<dyn Location>,
    settings: &Settings,
    recorded: Option<&str>,
    advance: fn(u64, u64),
) -> Result<Inspected, Failure> {
    let (uri, content) = (location.uri(), unpack::open(location, settings).await?);
    let mut chunks = content.chunks.fuse();
    let head = chunks.try_next().await?.unwrap_or_default();
    if head.starts_with(PREFIX_MAGIC) {
        let found = prefix::file::check(uri, stream::iter([Ok(head)]).chain(chunks).boxed()).await?;
        return Ok(Inspected { bytes: found.size_bytes, checksum: found.checksum, keys: found.keys });
    }
    let total = content.size.or(bolt::size(&head)).unwrap_or_default();
    let (mut check, mut next, mut done) = (IntegrityCheck::default(), Some(head), 0);
    while let Some(chunk) = next {
        done += chunk.len() as u64;
        // Another thread hashes while the next chunk is read.
        let hashing = spawn_blocking(move || {
            check.update(&chunk);
            check
        });
        next = chunks.try_next().await?;
        check = hashing.await.map_err(|error| Failure::Transient(error.to_string()))?;
        advance(done, total.max(done));
    }
    let (bytes, checksum) = check.judge(&uri, recorded).map_err(|refusal| refusal.failure)?;
    Ok(Inspected { bytes, checksum, keys: None })
}
