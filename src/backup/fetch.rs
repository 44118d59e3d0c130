//! Copies a stored snapshot to a local file, unpacked and checked.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
    sync::{Arc, mpsc},
};

use futures::StreamExt;
use tokio::{
    io::AsyncWriteExt,
    task::{JoinHandle, spawn_blocking},
};

use crate::{
    bolt,
    failure::{Failure, failure},
    integrity::{self, IntegrityCheck, IntegrityError},
    location::{
        Location,
        volume::{check_space, free_space},
    },
    settings::Settings,
    time, unpack,
};

/// A snapshot in a local file.
pub(crate) struct Fetched {
    /// Where it is from, for messages.
    pub(crate) source: String,
    /// Further sentences about its data, each after a full stop.
    pub(crate) remarks: String,
    /// Whether it ends with etcd's hash.
    pub(crate) has_hash: bool,
    /// Hashing is slower than a volume, so it continues while etcdutl makes its own copy.
    pending: Option<JoinHandle<Result<(), Failure>>>,
}

impl Fetched {
    /// Fails if the snapshot is damaged, or has another checksum than the recorded one. Nothing may be published before.
    pub(crate) async fn check(&mut self) -> Result<(), Failure> {
        let Some(pending) = self.pending.take() else { return Ok(()) };
        pending.await.map_err(|error| Failure::Transient(error.to_string()))?
    }
}

/// Bytes that are written or read at once.
const BLOCK: usize = 1 << 20;

/// Copies the snapshot, and begins to [check](Fetched::check) the copy.
pub(crate) async fn fetch(
    location: &Arc<dyn Location>,
    settings: &Settings,
    recorded: Option<&str>,
    file: &Path,
) -> Result<Fetched, Failure> {
    let mut content = unpack::open(location, settings).await?;
    let copy = tokio::fs::File::create(file).await.map_err(|error| failure("create", file, &error))?;
    let mut copy = tokio::io::BufWriter::with_capacity(BLOCK, copy);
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
    let (grown, grows) = mpsc::sync_channel(1);
    let (path, source, recorded) = (file.to_owned(), uri.clone(), recorded.map(str::to_owned));
    let needs_hash = !settings.is_true("RESTORE_ALLOW_MISSING_HASH");
    let pending = spawn_blocking(move || {
        match follow(&path, &grows).map_err(|error| failure("read", &path, &error))?.finish() {
            Ok((_, checksum)) if recorded.is_some_and(|recorded| recorded != checksum) => {
                Err(Failure::Permanent(format!(
                    "{source} was replaced: it does not have the checksum that was recorded for it"
                )))
            }
            Err(damage) if needs_hash || damage != IntegrityError::NoHash => {
                Err(Failure::Transient(format!("{source} cannot be restored: {damage}")))
            }
            _ => Ok(()),
        }
    });
    let (mut head, mut size) = (Vec::new(), 0);
    while let Some(chunk) = content.chunks.next().await {
        let chunk = chunk?;
        head.extend(chunk.iter().take(bolt::HEAD - head.len()));
        size += chunk.len() as u64;
        fits(content.size.unwrap_or_else(|| bolt::size(&head).unwrap_or_default().max(size)))?;
        copy.write_all(&chunk).await.map_err(|error| failure("write", file, &error))?;
        let _ = grown.try_send(());
    }
    copy.flush().await.map_err(|error| failure("write", file, &error))?;
    let remarks =
        format!(". Its data is from before {}, when the file was written", time::show(content.modified));
    Ok(Fetched { source: uri, remarks, has_hash: integrity::has_hash(size), pending: Some(pending) })
}

/// Reads a file that grows until the channel is closed.
fn follow(path: &Path, grows: &mpsc::Receiver<()>) -> io::Result<IntegrityCheck> {
    let (mut file, mut check, mut block) = (File::open(path)?, IntegrityCheck::default(), vec![0; BLOCK]);
    for () in grows.iter().chain([()]) {
        while let read @ 1.. = file.read(&mut block)? {
            check.update(&block[..read]);
        }
    }
    Ok(check)
}
