//! Copies a stored snapshot to a local file, unpacked and checked.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};

use etcd_operator_core::time::Time;
use etcd_operator_etcd::Checksum;
use futures::StreamExt;
use tokio::{
    io::AsyncWriteExt,
    task::{JoinHandle, spawn_blocking},
};

use crate::{
    bolt,
    failure::{Failure, failure},
    integrity::{self, IntegrityCheck, IntegrityError, Kind},
    location::{
        Location,
        volume::{check_space, free_space},
    },
    settings::Settings,
    time, unpack,
};

type Hash = [u8; Checksum::LENGTH];

/// A snapshot in a local file.
pub(crate) struct Fetched {
    /// Where it is from, for messages.
    pub(crate) source: String,
    /// Further sentences about its data, each after a full stop.
    pub(crate) remarks: String,
    /// Whether it ends with etcd's hash.
    pub(crate) has_hash: bool,
    /// Whether later changes of users, passwords or roles are missing.
    pub(crate) has_older_users: bool,
    /// Hashing is slower than a volume, so it continues while etcdutl makes its own copy.
    pending: Option<JoinHandle<Result<(), Failure>>>,
    /// The file if it is a link, and the hash that it ended with. Others can write to its target.
    link: Option<(PathBuf, Hash)>,
}

impl Fetched {
    /// Fails if the snapshot is damaged, or has another checksum than the recorded one. Nothing may be published before.
    pub(crate) async fn check(&mut self) -> Result<(), Failure> {
        if let Some((file, hash)) = &self.link
            && appended_hash(file).map_err(|error| failure("read", file, &error))? != Some(*hash)
        {
            return Err(Failure::Transient(format!("{} changed while it was read", self.source)));
        }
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
    let (uri, fits) = (location.uri(), make_space_check(location.uri(), file, content.size.is_none()));
    let (grown, pending) = begin_check(file, uri.clone(), settings, recorded);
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
    let (remarks, has_hash) = (age(content.modified), integrity::has_hash(size));
    Ok(Fetched { source: uri, remarks, has_hash, has_older_users: false, pending: Some(pending), link: None })
}

/// Checks a plain snapshot where it is.
pub(crate) async fn check_in_place(file: &Path, settings: &Settings) -> Result<(), Failure> {
    let pending = begin_check(file, file.display().to_string(), settings, None).1;
    pending.await.map_err(|error| Failure::Transient(error.to_string()))?
}

/// Like [`fetch`], but a plain snapshot on a volume is not copied: `file` becomes a link to it. Whoever reads the link must
/// compare the content with the hash at its end, as etcdutl does, and [check](Fetched::check) afterwards.
pub(crate) async fn link_or_fetch(
    location: &Arc<dyn Location>,
    settings: &Settings,
    file: &Path,
) -> Result<Fetched, Failure> {
    #[cfg(unix)]
    if let Some(path) = location.path().filter(|path| path.is_absolute())
        && let Ok(Some(hash)) = appended_hash(path)
        && let Some(found) = location.find().await?
        && std::os::unix::fs::symlink(path, file).is_ok()
    {
        // The member needs that room to defragment.
        make_space_check(location.uri(), file, false)(found.size)?;
        let pending = Some(begin_check(file, location.uri(), settings, None).1);
        let link = Some((file.to_owned(), hash));
        return Ok(Fetched {
            source: location.uri(),
            remarks: age(found.modified),
            has_hash: true,
            has_older_users: false,
            pending,
            link,
        });
    }
    fetch(location, settings, None, file).await
}

/// None if the file is not a plain snapshot with a hash.
fn appended_hash(path: &Path) -> io::Result<Option<Hash>> {
    let size = path.metadata()?.len();
    if !integrity::has_hash(size) {
        return Ok(None);
    }
    let (mut file, mut head, mut hash) = (File::open(path)?, [0; 20], Hash::default());
    file.read_exact(&mut head)?;
    file.seek(SeekFrom::Start(size - hash.len() as u64))?;
    file.read_exact(&mut hash)?;
    Ok((integrity::recognise(&head) == Ok(Kind::Database)).then_some(hash))
}

fn age(modified: Time) -> String {
    format!(". Its data is from before {}, when the file was written", time::show(modified))
}

/// A check that the free disk space beside `file`, as measured now, holds a snapshot of some size and the data directory that
/// is restored from it.
fn make_space_check(uri: String, file: &Path, is_packed: bool) -> impl Fn(u64) -> Result<(), Failure> {
    let folder = file.parent().unwrap_or(file);
    let (free, state) = (free_space(folder), if is_packed { "unpacked " } else { "" });
    move |size| {
        check_space(folder, free, size.saturating_mul(2)).map_err(|why| {
            let mib = size.div_ceil(1 << 20);
            Failure::Transient(format!("a restore needs twice the {state}size of {uri}, {mib} MiB: {why}"))
        })
    }
}

/// Hashes `file` in another thread. A message says that the file has grown, and dropping the sender that it is complete.
fn begin_check(
    file: &Path,
    source: String,
    settings: &Settings,
    recorded: Option<&str>,
) -> (mpsc::SyncSender<()>, JoinHandle<Result<(), Failure>>) {
    let (grown, grows) = mpsc::sync_channel(1);
    let (path, recorded) = (file.to_owned(), recorded.map(str::to_owned));
    let needs_hash = !settings.allow_missing_hash;
    let pending = spawn_blocking(move || {
        let check = follow(&path, &grows).map_err(|error| failure("read", &path, &error))?;
        match check.judge(&source, recorded.as_deref()) {
            Err(refusal) if needs_hash || refusal.damage != Some(IntegrityError::NoHash) => {
                Err(refusal.failure)
            }
            _ => Ok(()),
        }
    });
    (grown, pending)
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
