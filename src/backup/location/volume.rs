//! A snapshot stored as a file on a mounted volume.

mod directory;

use std::{
    io::{self, ErrorKind, SeekFrom},
    path::{Component, Path, PathBuf},
    time::UNIX_EPOCH,
};

use async_trait::async_trait;
use bytes::BytesMut;
use futures::StreamExt;
#[cfg(target_os = "linux")]
use rustix::fs::{CWD, RenameFlags, renameat_with};
use tokio::{
    fs,
    io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt},
};

pub(super) use self::directory::Directory;
use crate::{
    failure::Failure,
    location::{Chunks, Location, Metadata, Sink, created_meanwhile},
};

/// Bytes that are read at once.
const CHUNK: usize = 1 << 20;

pub(crate) struct File {
    path: PathBuf,
}

/// For an operation that only reads.
fn read_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    failure_with(
        what,
        path,
        error,
        "read access. In a Pod, fsGroup does not apply to a volume that is only read",
    )
}

/// For an operation that writes.
fn failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    let access = "write access to the folder. In a Pod, podSecurityContext.fsGroup does that, but not on every NFS or hostPath volume";
    failure_with(what, path, error, access)
}

fn failure_with(what: &str, path: &Path, error: &io::Error, access: &str) -> Failure {
    #[cfg(unix)]
    let user = format!("user ID {}", rustix::process::geteuid().as_raw());
    #[cfg(not(unix))]
    let user = "the user";
    let is_denied = error.kind() == ErrorKind::PermissionDenied;
    let advice = if is_denied { format!(". Give {user} {access}") } else { String::new() };
    Failure::Transient(format!("cannot {what} {}: {error}{advice}", path.display()))
}

/// Free bytes. `u64::MAX` if the file system does not know, as with some mounted buckets.
#[cfg_attr(not(unix), expect(unused_variables))]
pub(crate) fn free_space(folder: &Path) -> u64 {
    #[cfg(unix)]
    if let Some(space) = rustix::fs::statvfs(folder).ok().filter(|space| space.f_blocks > 0) {
        return space.f_bavail.saturating_mul(space.f_frsize);
    }
    u64::MAX
}

/// Fails if fewer than `needed` bytes are free.
pub(crate) fn check_space(folder: &Path, free: u64, needed: u64) -> Result<(), Failure> {
    if free >= needed {
        return Ok(());
    }
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    Err(Failure::Transient(format!(
        "the volume at {} has {} MiB free, but {} MiB are needed. Make room or use a larger volume",
        folder.display(),
        mib(free),
        mib(needed)
    )))
}

impl File {
    /// The file `path` below `mount`, and nowhere else.
    pub(crate) fn new(mount: impl AsRef<Path>, path: &str) -> Result<Self, Failure> {
        let below = Path::new(path.trim_start_matches('/'));
        if below.components().any(|part| !matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(Failure::Permanent(format!("{path:?} is not a path within the volume")));
        }
        Ok(Self { path: mount.as_ref().join(below) })
    }

    /// A file that the plugin's user has named.
    pub(crate) fn at(path: &Path) -> Self {
        Self { path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()) }
    }

    /// The marker file, which holds the UID of the EtcdSnapshot and, in a second line, the checksum. The Go operator uses
    /// the same name.
    fn marker(&self) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(".uid");
        path.into()
    }
}

#[async_trait]
impl Location for File {
    fn uri(&self) -> String {
        format!("file://{}", self.path.display())
    }

    fn path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    async fn find(&self) -> Result<Option<Metadata>, Failure> {
        let (size, modified) = match fs::metadata(&self.path).await {
            Ok(meta) if meta.is_file() => (meta.len(), crate::time::modified(&meta)),
            Ok(_) => return Err(Failure::Permanent(format!("{} is not a file", self.path.display()))),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(read_failure("check", &self.path, &error)),
        };
        let marker = fs::read_to_string(self.marker()).await.unwrap_or_default();
        let mut lines = marker.lines().map(|line| line.trim().to_owned());
        Ok(Some(Metadata { size, modified, uid: lines.next(), checksum: lines.next() }))
    }

    async fn read(&self, from: u64) -> Result<Chunks, Failure> {
        let path = self.path.clone();
        let mut file = fs::File::open(&path).await.map_err(|error| read_failure("read", &path, &error))?;
        file.seek(SeekFrom::Start(from)).await.map_err(|error| read_failure("read", &path, &error))?;
        let chunks = futures::stream::try_unfold((file, path), async |(mut file, path)| {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            let read =
                file.read_buf(&mut chunk).await.map_err(|error| read_failure("read", &path, &error))?;
            Ok::<_, Failure>((read > 0).then(|| (chunk.freeze(), (file, path))))
        });
        Ok(chunks.boxed())
    }

    async fn write(&self, uid: &str, size: u64) -> Result<Box<dyn Sink>, Failure> {
        let folder = self.path.parent().unwrap_or(&self.path);
        fs::create_dir_all(folder).await.map_err(|error| failure("create", folder, &error))?;
        // Left by an earlier attempt, which may have been killed.
        remove_parts(folder, uid).await.map_err(|error| failure("clean up", folder, &error))?;
        check_space(folder, free_space(folder), size)?;
        let marker = self.marker();
        if let Some(owner) = owner(&marker).await.filter(|owner| owner != uid) {
            return Err(foreign_marker(&marker, &owner));
        }
        // A unique name: even if another attempt still runs, neither writes into the other's file.
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let part = folder.join(format!(".{uid}.{now}.part"));
        let file = fs::OpenOptions::new().write(true).create_new(true).open(&part).await;
        let file = file.map_err(|error| failure("create", &part, &error))?;
        Ok(Box::new(PartialFile { file, part, path: self.path.clone(), marker, uid: uid.to_owned() }))
    }

    async fn delete(&self, uid: &str) -> Result<(), Failure> {
        let marker = self.marker();
        if owner(&marker).await.is_none_or(|owner| owner != uid) {
            return Ok(());
        }
        // An attempt that was killed in `publish` has left a hard link, which would keep the space.
        let folder = self.path.parent().unwrap_or(&self.path);
        remove_parts(folder, uid).await.map_err(|error| failure("clean up", folder, &error))?;
        // The marker goes last, because it says who owns the file.
        for path in [&self.path, &marker] {
            match fs::remove_file(path).await {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(failure("delete", path, &error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn foreign_marker(marker: &Path, owner: &str) -> Failure {
    Failure::Permanent(format!(
        "{} shows that another EtcdSnapshot (UID {owner:?}) writes here or was interrupted. Create this one under another \
         name, or delete that file",
        marker.display()
    ))
}

/// The UID in a marker file.
async fn owner(marker: &Path) -> Option<String> {
    Some(fs::read_to_string(marker).await.ok()?.lines().next().unwrap_or_default().trim().to_owned())
}

async fn remove_parts(folder: &Path, uid: &str) -> io::Result<()> {
    let mut files = fs::read_dir(folder).await?;
    while let Some(file) = files.next_entry().await? {
        let name = file.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(&format!(".{uid}.")) && name.ends_with(".part") {
            fs::remove_file(file.path()).await?;
        }
    }
    Ok(())
}

/// Waits until the file is on disk. The last write continues in the background, and only `flush` reports its failure, not
/// `sync_all`.
async fn sync(file: &mut fs::File) -> io::Result<()> {
    file.flush().await?;
    file.sync_all().await
}

/// Waits until the directory entries are on disk, if the file system supports that.
async fn sync_directory(folder: &Path) -> io::Result<()> {
    let synced = fs::File::open(folder).await?.sync_all().await;
    match synced.as_ref().err().map(io::Error::kind) {
        Some(ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        _ => synced,
    }
}

/// Gives a finished file its name, or fails with AlreadyExists. Some file systems have no hard links, and others no rename
/// without overwriting. Mounted buckets have neither, so there a last existence check has to do.
async fn publish(part: &Path, path: &Path) -> io::Result<()> {
    match fs::hard_link(part, path).await {
        Ok(()) => {
            // A hard link that stays costs no space.
            let _ = fs::remove_file(part).await;
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(error),
        #[cfg(target_os = "linux")]
        Err(_) if renameat_with(CWD, part, CWD, path, RenameFlags::NOREPLACE).is_ok() => Ok(()),
        Err(_) if fs::try_exists(path).await? => Err(ErrorKind::AlreadyExists.into()),
        Err(_) => fs::rename(part, path).await,
    }
}

struct PartialFile {
    file: fs::File,
    part: PathBuf,
    path: PathBuf,
    marker: PathBuf,
    uid: String,
}

impl PartialFile {
    async fn store(&mut self, checksum: &str) -> Result<(), Failure> {
        let failed = |error| failure("write", &self.path, &error);
        sync(&mut self.file).await.map_err(failed)?;
        // The name may have been taken meanwhile, and then the marker must not claim that file.
        if fs::try_exists(&self.path).await.map_err(failed)? {
            return Err(created_meanwhile(self.path.display()));
        }
        self.write_marker(checksum).await?;
        publish(&self.part, &self.path).await.map_err(failed)?;
        sync_directory(self.path.parent().unwrap_or(&self.path)).await.map_err(failed)
    }

    /// Writes the marker file atomically.
    async fn write_marker(&self, checksum: &str) -> Result<(), Failure> {
        let failed = |error| failure("write", &self.marker, &error);
        let part = self.part.with_extension("uid.part");
        let written = async {
            let mut file = fs::File::create(&part).await?;
            file.write_all(format!("{}\n{checksum}\n", self.uid).as_bytes()).await?;
            sync(&mut file).await
        };
        written.await.map_err(failed)?;
        match publish(&part, &self.marker).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => match owner(&self.marker).await {
                // Left by an earlier attempt, which did not get as far as the snapshot file.
                Some(owner) if owner == self.uid => fs::rename(&part, &self.marker).await.map_err(failed),
                owner => Err(foreign_marker(&self.marker, &owner.unwrap_or_default())),
            },
            published => published.map_err(failed),
        }
    }
}

#[async_trait]
impl Sink for PartialFile {
    async fn write(&mut self, chunk: Vec<u8>) -> Result<(), Failure> {
        self.file.write_all(&chunk).await.map_err(|error| failure("write", &self.part, &error))
    }

    async fn finish(mut self: Box<Self>, checksum: &str) -> Result<(), Failure> {
        let stored = self.store(checksum).await;
        if stored.is_err() {
            self.abort().await;
        }
        stored
    }

    async fn abort(self: Box<Self>) {
        let _ = fs::remove_file(&self.part).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn the_advice_for_a_denied_write_names_the_user_id_and_is_not_that_for_a_read() {
        let (path, denied) = (Path::new("/snapshots"), io::Error::from(ErrorKind::PermissionDenied));
        let give = format!("Give user ID {}", rustix::process::geteuid().as_raw());
        let write = failure("create", path, &denied).to_string();
        assert!(write.contains(&format!("{give} write access")) && !write.contains("only read"), "{write}");
        assert!(read_failure("read", path, &denied).to_string().contains(&format!("{give} read access")));
    }
}
