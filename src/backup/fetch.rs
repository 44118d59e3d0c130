//! Copies a stored snapshot to a local file, unpacked and checked.

use std::{path::Path, sync::Arc};

use futures::StreamExt;
use tokio::io::AsyncWriteExt;

use crate::{
    failure::{Failure, failure},
    integrity::{IntegrityCheck, IntegrityError},
    location::{
        Location,
        volume::{check_space, free_space},
    },
    settings::Settings,
    unpack,
};

/// A snapshot in a local file.
pub(crate) struct Fetched {
    /// Where it is from, for messages.
    pub(crate) source: String,
    /// Whether it ends with etcd's hash.
    pub(crate) has_hash: bool,
}

/// Fails if the snapshot is damaged, or has another checksum than the `recorded` one.
pub(crate) async fn fetch(
    location: &Arc<dyn Location>,
    settings: &Settings,
    recorded: Option<&str>,
    file: &Path,
) -> Result<Fetched, Failure> {
    let mut content = unpack::open(location, settings).await?;
    let mut copy = tokio::fs::File::create(file).await.map_err(|error| failure("create", file, &error))?;
    let folder = file.parent().unwrap_or(file);
    let (uri, free) = (location.uri(), free_space(folder));
    // The copy, and what is made of it.
    let fits = |size: u64| {
        check_space(folder, free, size.saturating_mul(2)).map_err(|why| {
            let state = if content.size.is_none() { "unpacked " } else { "" };
            let mib = size.div_ceil(1 << 20);
            Failure::Transient(format!("a restore needs twice the {state}size of {uri}, {mib} MiB: {why}"))
        })
    };
    let mut check = IntegrityCheck::default();
    while let Some(chunk) = content.chunks.next().await {
        let chunk = chunk?;
        check.update(&chunk);
        fits(content.size.unwrap_or_else(|| check.least_size()))?;
        copy.write_all(&chunk).await.map_err(|error| failure("write", file, &error))?;
    }
    copy.flush().await.map_err(|error| failure("write", file, &error))?;
    match check.finish() {
        Ok((_, checksum)) if recorded.is_some_and(|recorded| recorded != checksum) => {
            Err(Failure::Permanent(format!(
                "{uri} was replaced: it does not have the checksum that was recorded for it"
            )))
        }
        Ok(_) => Ok(Fetched { source: uri, has_hash: true }),
        Err(IntegrityError::NoHash) if settings.is_true("RESTORE_ALLOW_MISSING_HASH") => {
            Ok(Fetched { source: uri, has_hash: false })
        }
        Err(damage) => Err(Failure::Transient(format!("{uri} cannot be restored: {damage}"))),
    }
}
