//! A real S3-compatible object store as a process of this machine: versitygw over a folder.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::error::{Context, Error, Result};
use crate::eventually::eventually;
use crate::layout;

/// How long it may take to listen, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// An object store with the bucket [`ObjectStore::BUCKET`]. Killed when dropped; its folder stays.
#[derive(Debug)]
pub struct ObjectStore {
    command: Command,
    process: Child,
    address: SocketAddr,
    folder: PathBuf,
    tls: bool,
}

impl ObjectStore {
    /// Its bucket.
    pub const BUCKET: &str = "backups";
    /// The name of its only account.
    pub const KEY: &str = "key";
    /// The secret of that account.
    pub const SECRET: &str = "secret";

    /// Starts one on a free port of `ip`, over `folder`. With a certificate and a key, which are PEM files, it speaks TLS.
    ///
    /// # Errors
    /// When it does not listen within a minute.
    pub async fn start(ip: IpAddr, folder: &Path, tls: Option<(&Path, &Path)>) -> Result<Self> {
        for part in ["data", "sidecar", "versions"] {
            let folder = folder.join(part).join(Self::BUCKET);
            fs::create_dir_all(&folder).context(format_args!("creating {}", folder.display()))?;
        }
        let address = crate::reserve_port(ip)?;
        let log = File::create(folder.join("log")).context("creating a log file")?;
        let mut command = Command::new(program());
        command.env("ROOT_ACCESS_KEY", Self::KEY).env("ROOT_SECRET_KEY", Self::SECRET);
        command.arg("--port").arg(address.to_string()).arg("-q");
        if let Some((certificate, key)) = tls {
            command.arg("--cert").arg(certificate).arg("--key").arg(key);
        }
        // Not every file system has extended attributes.
        command.arg("posix").arg("--sidecar").arg(folder.join("sidecar"));
        command.arg("--versioning-dir").arg(folder.join("versions")).arg(folder.join("data"));
        let process = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("sharing a log file")?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .context("starting versitygw")?;
        listens(address).await?;
        Ok(Self { command, process, address, folder: folder.to_owned(), tls: tls.is_some() })
    }

    /// Ends it without warning, if it runs.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub async fn kill(&mut self) -> Result<()> {
        self.process.kill().await.context("killing versitygw")
    }

    /// Kills it, and starts it again at the same address with the same objects.
    ///
    /// # Errors
    /// When it does not listen within a minute.
    pub async fn restart(&mut self) -> Result<()> {
        self.kill().await?;
        self.process = self.command.spawn().context("starting versitygw")?;
        listens(self.address).await
    }

    /// Restarts it with another secret for its account.
    ///
    /// # Errors
    /// When it does not listen within a minute.
    pub async fn change_secret(&mut self, secret: &str) -> Result<()> {
        self.command.env("ROOT_SECRET_KEY", secret);
        self.restart().await
    }

    /// Until its next start, its writes fail after the first 4 KiB of a file, as on a full disk.
    ///
    /// # Errors
    /// When it does not run.
    pub fn fill_up(&self) -> Result<()> {
        let pid = self.process.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let pid = pid.ok_or_else(|| Error::new("versitygw does not run"))?;
        let limit = Rlimit { current: Some(4096), maximum: Some(4096) };
        prlimit(Some(pid), Resource::Fsize, limit).map(drop).context("limiting the files of versitygw")
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its URL.
    pub fn endpoint(&self) -> String {
        format!("http{}://{}", if self.tls { "s" } else { "" }, self.address)
    }

    /// The file that holds an object.
    pub fn file(&self, key: &str) -> PathBuf {
        self.folder.join("data").join(Self::BUCKET).join(key)
    }
}

async fn listens(address: SocketAddr) -> Result<()> {
    eventually("the object store listens", PATIENCE, async || {
        TcpStream::connect(address).await.map(drop).map_err(|error| error.to_string())
    })
    .await
}

fn program() -> PathBuf {
    layout::cache_dir().join("bin/versitygw")
}
