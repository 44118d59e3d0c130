//! A folder of backups on a volume, or on the machine of the plugin's user.

use std::{io::ErrorKind, path::PathBuf, sync::Arc, time::UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use etcd_operator_core::time::Time;
use tokio::{
    fs,
    io::{AsyncReadExt as _, AsyncWriteExt as _},
};

use super::{File, failure, publish, read_failure, sync, sync_directory};
use crate::{
    failure::Failure,
    location::{Folder, Listed, Location, number},
    time,
};

pub(in crate::location) struct Directory(PathBuf);

impl Directory {
    /// The folder `path` below `mount`, and nowhere else.
    pub(in crate::location) fn new(mount: &std::path::Path, path: &str) -> Result<Self, Failure> {
        Ok(Self(File::new(mount, path)?.path.components().collect()))
    }
}

#[async_trait]
impl Folder for Directory {
    fn uri(&self) -> String {
        format!("file://{}/", self.0.display())
    }

    fn file(&self, path: &str) -> Result<Arc<dyn Location>, Failure> {
        Ok(Arc::new(File::new(&self.0, path)?))
    }

    async fn list(&self, below: &str) -> Result<Vec<Listed>, Failure> {
        let (folder, mut listed) = (self.0.join(below), Vec::new());
        let failed = |error| read_failure("list", &folder, &error);
        let files = match std::fs::read_dir(&folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(listed),
            files => files.map_err(failed)?,
        };
        for file in files {
            let name = file.map_err(failed)?.file_name().to_string_lossy().into_owned();
            match std::fs::metadata(folder.join(&name)) {
                Ok(meta) if meta.is_dir() => {
                    listed.push(Listed { path: name + "/", size: 0, modified: Time(0) })
                }
                Ok(meta) => {
                    listed.push(Listed { path: name, size: meta.len(), modified: time::modified(&meta) })
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(listed)
    }

    /// A directory has no order, so its one page has all files.
    async fn page(&self, below: &str, from: u64) -> Result<Vec<(u64, Time)>, Failure> {
        let numbered =
            |file: Listed| Some((number(&file.path).filter(|number| *number >= from)?, file.modified));
        let mut page: Vec<(u64, Time)> = self.list(below).await?.into_iter().filter_map(numbered).collect();
        page.sort_unstable();
        Ok(page)
    }

    async fn get(&self, path: &str, enough: usize) -> Result<Option<Bytes>, Failure> {
        let (path, mut content) = (self.0.join(path), Vec::new());
        let read = async { fs::File::open(&path).await?.take(enough as u64).read_to_end(&mut content).await };
        match read.await {
            Ok(_) => Ok(Some(content.into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(read_failure("read", &path, &error)),
        }
    }

    async fn put(&self, path: &str, content: Bytes) -> Result<(), Failure> {
        self.remove(path).await?;
        self.create(path, content).await.map(drop)
    }

    async fn create(&self, path: &str, content: Bytes) -> Result<bool, Failure> {
        let path = self.0.join(path);
        let folder = path.parent().unwrap_or(&self.0);
        let part = folder.join(format!(".{}.part", UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()));
        fs::create_dir_all(folder).await.map_err(|error| failure("create", folder, &error))?;
        let written = async {
            let mut file = fs::File::create(&part).await?;
            file.write_all(&content).await?;
            sync(&mut file).await?;
            publish(&part, &path).await?;
            sync_directory(folder).await
        };
        let Err(error) = written.await else { return Ok(true) };
        let _ = fs::remove_file(&part).await;
        if error.kind() == ErrorKind::AlreadyExists {
            Ok(false)
        } else {
            Err(failure("write", &path, &error))
        }
    }

    async fn remove(&self, path: &str) -> Result<(), Failure> {
        let path = self.0.join(path);
        match fs::remove_file(&path).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failure("delete", &path, &error)),
            _ => Ok(()),
        }
    }
}
