//! Where backups are stored: in an object store or on a volume. The settings say which.

mod answers;
mod azure;
mod bucket;
mod client;
mod gcs;
mod objects;
mod proxy;
mod s3;
pub(crate) mod volume;

use std::{fmt::Display, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use etcd_operator_core::time::Time;
use etcd_operator_task::{Store, Volume};
use futures::stream::BoxStream;

use self::volume::{Directory, File};
use crate::{environment::trim, failure::Failure, settings::Settings};

/// Requests for small files that are in flight at once.
pub(crate) const PARALLEL: usize = 8;

/// Files in one answer of S3 to a listing.
pub(crate) const PAGE: usize = 1_000;

/// The name of a numbered file. Names sort as their numbers do.
pub(crate) fn numbered(number: u64) -> String {
    format!("{number:012}")
}

fn number(name: &str) -> Option<u64> {
    name.parse().ok().filter(|_| name.len() == 12 && !name.starts_with('+'))
}

/// The bytes of a file, in order.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, Failure>>;

/// What is known about a stored file without reading it.
pub(crate) struct Metadata {
    pub(crate) size: u64,
    pub(crate) modified: Time,
    /// UID of the EtcdSnapshot that wrote the file.
    pub(crate) uid: Option<String>,
    /// Checksum of what that EtcdSnapshot stored, for locations that cannot tie the UID to the content.
    pub(crate) checksum: Option<String>,
}

/// The place of one snapshot.
#[async_trait]
pub(crate) trait Location: Send + Sync {
    /// Its address, as the status shows it.
    fn uri(&self) -> String;

    /// Its path, if it is on a volume.
    fn path(&self) -> Option<&std::path::Path> {
        None
    }

    async fn find(&self) -> Result<Option<Metadata>, Failure>;

    /// Reads what [`Location::find`] has found, from the byte `from` on.
    async fn read(&self, from: u64) -> Result<Chunks, Failure>;

    /// Begins to write about `size` bytes for the EtcdSnapshot `uid`. Never overwrites a file, even one that appears
    /// meanwhile.
    async fn write(&self, uid: &str, size: u64) -> Result<Box<dyn Sink>, Failure>;

    /// Deletes what was stored for the EtcdSnapshot `uid`, if anything is left of it.
    async fn delete(&self, uid: &str) -> Result<(), Failure>;
}

/// A file that is being written. It is invisible until it is finished.
#[async_trait]
pub(crate) trait Sink: Send {
    async fn write(&mut self, chunk: Vec<u8>) -> Result<(), Failure>;

    async fn finish(self: Box<Self>, checksum: &str) -> Result<(), Failure>;

    /// Discards what was written.
    async fn abort(self: Box<Self>);
}

/// A file in a listing.
pub(crate) struct Listed {
    /// From the folder that was listed.
    pub(crate) path: String,
    pub(crate) size: u64,
    pub(crate) modified: Time,
}

/// A destination, with its small files. Paths have slashes.
#[async_trait]
pub(crate) trait Folder: Send + Sync {
    /// Its address, with a slash at the end.
    fn uri(&self) -> String;

    /// The snapshot with this path.
    fn file(&self, path: &str) -> Result<Arc<dyn Location>, Failure>;

    /// The files in the subfolder `below`, which may be empty, and its subfolders with a slash at the end.
    async fn list(&self, below: &str) -> Result<Vec<Listed>, Failure>;

    /// The numbered files in that subfolder from the number `from` on, and when each was stored. It may end after [`PAGE`].
    async fn page(&self, below: &str, from: u64) -> Result<Vec<(u64, Time)>, Failure>;

    /// Reads a file, or at least its first `enough` bytes. None if there is no such file. The failure is permanent if the
    /// store withholds the file, as from an archive tier.
    async fn get(&self, path: &str, enough: usize) -> Result<Option<Bytes>, Failure>;

    /// Whether the credentials may not read this path. Without the permission to list, S3 says so of a missing file too.
    async fn denies(&self, _path: &str) -> bool {
        false
    }

    /// Stores a whole file, in place of an earlier one.
    async fn put(&self, path: &str, content: Bytes) -> Result<(), Failure>;

    /// Stores a whole file. False if the name is taken.
    async fn create(&self, path: &str, content: Bytes) -> Result<bool, Failure>;

    /// Whether, of two calls to [`Folder::create`] at the same moment, only one can succeed.
    async fn creates_atomically(&self) -> Result<bool, Failure> {
        Ok(true)
    }

    /// Deletes a file, if it exists.
    async fn remove(&self, path: &str) -> Result<(), Failure>;
}

/// For a file that has appeared while the snapshot of that name was written.
pub(crate) fn created_meanwhile(file: impl Display) -> Failure {
    Failure::Transient(format!("{file} was created by another writer during the snapshot"))
}

/// The folder of a destination.
pub(crate) async fn folder(
    Settings { store, environment, .. }: &Settings,
) -> Result<Arc<dyn Folder>, Failure> {
    Ok(match store {
        Store::S3(at) => Arc::new(s3::folder(at, environment).await?),
        Store::Azure(at) => Arc::new(azure::container(at, environment)?.below(trim(&at.key))?),
        Store::Gcs(at) => Arc::new(gcs::bucket(at, environment)?.below(trim(&at.key))?),
        Store::Volume(Volume { mount, path }) => Arc::new(Directory::new(mount, path)?),
    })
}

/// The folder that has the file which a source names, and the name of that file.
pub(crate) async fn folder_of_source(settings: &Settings) -> Result<(Arc<dyn Folder>, String), Failure> {
    let mut settings = settings.clone();
    let path = std::mem::take(settings.store.path_mut());
    let (parent, file) = trim(&path).rsplit_once('/').unwrap_or(("", trim(&path)));
    settings.store.path_mut().push_str(parent);
    Ok((folder(&settings).await?, file.to_owned()))
}

/// The file of this name in a destination.
pub(crate) fn destination(
    Settings { store, environment, .. }: &Settings,
    file: &str,
) -> Result<Arc<dyn Location>, Failure> {
    let below = |folder: &str| format!("{}/{file}", trim(folder));
    match store {
        Store::S3(at) => Ok(Arc::new(s3::destination(at, environment, file)?)),
        Store::Azure(at) => azure::container(at, environment)?.file(&below(&at.key)),
        Store::Gcs(at) => gcs::bucket(at, environment)?.file(&below(&at.key)),
        Store::Volume(Volume { mount, path }) => Directory::new(mount, path)?.file(file),
    }
}

/// The file that a source names.
pub(crate) fn source(Settings { store, environment, .. }: &Settings) -> Result<Arc<dyn Location>, Failure> {
    if store.clone().path_mut().is_empty() {
        return Err(Failure::Permanent(
            "the source names no file. Give it a key or a path, or a target".to_owned(),
        ));
    }
    match store {
        Store::S3(at) => Ok(Arc::new(s3::source(at, environment)?)),
        Store::Azure(at) => azure::container(at, environment)?.file(at.key.trim()),
        Store::Gcs(at) => gcs::bucket(at, environment)?.file(at.key.trim()),
        Store::Volume(Volume { mount, path }) => Ok(Arc::new(File::new(mount, path)?)),
    }
}
