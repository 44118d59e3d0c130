//! Checks a snapshot and turns it into a data directory, with the etcdutl of the version that will run.

use std::{fs, path::Path, process::Output};

use etcd_operator_core::version::EtcdVersion;
use etcd_operator_task::Member;
use tokio::process::Command;

use crate::{
    bolt,
    environment::Environment,
    failure::{Failure, failure},
    raft_index,
    revision::{self, Revisions},
};

/// The etcdutl of the version that the member will run.
pub(crate) struct Etcdutl {
    path: String,
    version: EtcdVersion,
}

impl Etcdutl {
    pub(crate) async fn find(environment: &Environment) -> Result<Self, Failure> {
        let path = environment.find_program("ETCDUTL_PATH", "etcdutl");
        let output = run(&path, &["version"]).await?;
        let version =
            output.lines().find_map(|line| line.strip_prefix("etcdutl version: ")?.trim().parse().ok());
        let unknown = || Failure::Transient(format!("{path} does not report its version: {output}"));
        Ok(Self { version: version.ok_or_else(unknown)?, path })
    }

    /// Checks a database that has no hash: it must be etcd's, and its pages must be consistent.
    pub(crate) async fn check(&self, file: &Path, uri: &str) -> Result<(), Failure> {
        let refused = |why: &str| Err(Failure::Transient(format!("{uri} cannot be restored: {why}")));
        let index = fs::File::open(file).and_then(|file| bolt::value(&file, b"meta", b"consistent_index"));
        let path = file.display().to_string();
        // etcdutl's output is left out, because it may contain stored values.
        if index.is_err() || run(&self.path, &["snapshot", "status", path.as_str()]).await.is_err() {
            return refused(
                "it fails the check of `etcdutl snapshot status`. Copy the file again while etcd is stopped, or take \
                 another member's",
            );
        }
        if matches!(index, Ok(None)) {
            refused("it is a bbolt database without data of etcd")
        } else {
            Ok(())
        }
    }

    /// Refuses data with authentication on if the operator has no password, and the data of a newer etcd, which this
    /// one cannot read. Returns whether authentication is on.
    pub(crate) fn accepts(
        &self,
        file: &Path,
        uri: &str,
        has_login: bool,
        in_place: bool,
    ) -> Result<bool, Failure> {
        let read = |bucket: &[u8], key: &[u8]| {
            let value = fs::File::open(file).and_then(|file| bolt::value(&file, bucket, key));
            value.map_err(|error| failure("read", file, &error))
        };
        let has_auth = read(b"auth", b"authEnabled")?.as_deref() == Some(&[1]);
        if in_place && !has_auth && has_login {
            return Err(Failure::Permanent(format!(
                "{uri} is from an etcd without authentication, so this cluster would be open to every client. \
                 Restore it into a new cluster, or restore another snapshot"
            )));
        }
        if has_auth && !has_login {
            return Err(Failure::Transient(format!(
                "{uri} is from an etcd with authentication, so the operator could not log in to the new cluster. \
                 Create a cluster with auth.enabled, or restore another snapshot"
            )));
        }
        // The two differ for a moment in an upgrade or a downgrade.
        let version = |text: Vec<u8>| String::from_utf8(text).ok()?.parse::<EtcdVersion>().ok();
        let of = read(b"cluster", b"clusterVersion")?.and_then(version);
        let of = of.max(read(b"meta", b"storageVersion")?.and_then(version));
        match of {
            Some(of) if (of.major, of.minor) > (self.version.major, self.version.minor) => {
                let remedy = if in_place { "Set" } else { "Create the cluster with" };
                Err(Failure::Permanent(format!(
                    "{uri} is from etcd {}.{}, and cannot be restored into {}. {remedy} version {}.{} or newer",
                    of.major, of.minor, self.version, of.major, of.minor
                )))
            }
            _ => Ok(has_auth),
        }
    }

    /// Makes `stage` the member's data directory. `least` is the lowest revision that the data of a restore in place may have.
    pub(crate) async fn rebuild(
        &self,
        file: &Path,
        has_hash: bool,
        stage: &Path,
        member: &Member,
        least: Option<u64>,
    ) -> Result<(), Failure> {
        let Member { name, initial_cluster, token, peer_urls, data_dir: _ } = member;
        let mut arguments = vec![
            "snapshot".to_owned(),
            "restore".to_owned(),
            file.display().to_string(),
            format!("--data-dir={}", stage.display()),
            format!("--name={name}"),
            format!("--initial-cluster={initial_cluster}"),
            format!("--initial-cluster-token={token}"),
            format!("--initial-advertise-peer-urls={peer_urls}"),
        ];
        arguments.extend((!has_hash).then(|| "--skip-hash-check".to_owned()));
        // Clients that saw later revisions must notice that the data has changed. Early releases of 3.5 lack these flags.
        let help = run(&self.path, &["snapshot", "restore", "--help"]).await?;
        let (bump, index) = bump_and_index(file, least.unwrap_or_default())?;
        let bumps = help.contains("--mark-compacted") || least.is_some();
        if bumps {
            arguments.extend([format!("--bump-revision={bump}"), "--mark-compacted".to_owned()]);
        }
        run(&self.path, &arguments).await?;
        if !bumps {
            let database = stage.join("member/snap/db");
            revision::raise(&database, self.version).map_err(|error| failure("write", &database, &error))?;
        }
        let member = stage.join("member");
        // etcdutl writes a log of one entry, which adds the member.
        raft_index::raise(&member, 1, index)
            .map_err(|error| failure("raise the raft index in", &member, &error))
    }
}

/// What etcdutl must add to the revision of the snapshot's last write, and the raft index to start at.
fn bump_and_index(file: &Path, least: u64) -> Result<(u64, u64), Failure> {
    let bump = Revisions::read(file).and_then(|has| {
        let next = if has.current < least { least } else { has.next()? };
        Ok((next - has.written, raft_index::next(raft_index::applied(file)?, next)))
    });
    bump.map_err(|error| failure("read", file, &error))
}

/// Runs etcdutl, and returns its output.
async fn run(path: &str, arguments: &[impl AsRef<std::ffi::OsStr>]) -> Result<String, Failure> {
    let output = Command::new(path).args(arguments).kill_on_drop(true).output().await;
    let Output { status, stdout, stderr } = output.map_err(|error| {
        Failure::Transient(format!(
            "cannot run {path}: {error}. The etcd image must contain etcdutl, as 3.5 and newer do"
        ))
    })?;
    if status.success() {
        return Ok(String::from_utf8_lossy(&stdout).into_owned());
    }
    let output = String::from_utf8_lossy(&stderr);
    let last = output.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no reason given");
    Err(Failure::Transient(format!("etcdutl failed: {last}")))
}
