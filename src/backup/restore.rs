//! Restores a snapshot onto a new member's volume. The snapshot is fetched, unpacked and checked, rebuilt by the etcdutl of
//! the version that will run, and moved into place atomically.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    process::Output,
    time::Duration,
};

use etcd_operator_core::{kinds::windows::Target, termination_message, version::EtcdVersion};
use tokio::process::Command;

use crate::{
    bolt,
    catalog::Catalog,
    dry_run::dry_run,
    export::{self, fetch_source},
    failure::{Failure, failure, passing},
    fetch::Fetched,
    location, raft_index,
    revision::{self, Revisions},
    root_password,
    settings::{env, optional, program, required},
    time,
};

/// The variable with the minimum revision of the restored data. Only a restore in place sets it.
const REVISION: &str = "RESTORE_REVISION";

/// The variable with the password that root gets in the restored data. A restore in place has it only if the operator generates it.
const ROOT_PASSWORD: &str = "RESTORE_ROOT_PASSWORD";

/// Copies this program to the shared volume, where the container with etcd's image runs it.
pub(crate) fn install() -> Result<String, Failure> {
    let folder = optional("TOOLS_DEST_DIR").unwrap_or_else(|| "/tools".to_owned());
    let target = Path::new(&folder).join("agent");
    let copied = std::env::current_exe().and_then(|own| fs::copy(own, &target));
    // Pods of the Go operator call it by this name.
    let alias = target.with_file_name("manager");
    let copied =
        copied.and_then(|_| if alias.exists() { Ok(()) } else { std::os::unix::fs::symlink("agent", alias) });
    copied.map_err(|error| Failure::Transient(format!("cannot write {}: {error}", target.display())))?;
    Ok(format!("installed {}", target.display()))
}

/// Restores the source that the environment names, unless the volume has a member's data already.
pub(crate) async fn restore() -> Result<String, Failure> {
    let data = PathBuf::from(required("ETCD_DATA_DIR")?);
    let member = data.join("member");
    let had_data = exists(&member)?;
    let done = match restore_from(&data, obtain).await? {
        Some(Fetched { source, remarks, .. }) => format!("{source} is restored{remarks}"),
        None if had_data => format!("{} exists, so nothing is restored", member.display()),
        None => "the folder has no backup, so the cluster starts empty".to_owned(),
    };
    let database = member.join("snap/db");
    let bytes = if exists(&member)? { fs::metadata(database).map(|file| file.len()).ok() } else { Some(0) };
    Ok(bytes.map(|bytes| termination_message::of_restore(&done, bytes)).unwrap_or(done))
}

/// Writes the source to `file`. None if the cluster is to start empty. Credentials may still be on their way, so their absence
/// is not final.
async fn obtain(file: &Path) -> Result<Option<Fetched>, Failure> {
    let Some(target) = optional("RESTORE_TARGET") else {
        return fetch_source(file).await.map(|(fetched, _)| Some(fetched));
    };
    let target = export::read_target(&target)?;
    let mut catalog = Catalog::for_restore(location::folder(env()).await.map_err(passing)?, env()).await?;
    if catalog.anything.is_none() && env().is_true("RESTORE_ALLOW_EMPTY") && optional(REVISION).is_none() {
        return Ok(None);
    }
    let mut remark = None;
    if let Some(replaces) = optional("RESTORE_REPLACES").filter(|_| target == Target::Latest) {
        // The status has whole seconds.
        let requested = optional("RESTORE_REQUESTED_AT").and_then(|text| time::parse(&text));
        let requested = requested.map_or_else(time::now, |time| time + Duration::from_secs(1));
        remark = catalog.rewind(requested, replaces.parse().ok()).await?;
    }
    let mut fetched = export::write_target(catalog, target, env(), file).await?;
    fetched.remarks.extend(remark);
    Ok(Some(fetched))
}

/// Restores the snapshot that `obtain` writes to a file, and returns where that is from. None if there is nothing to restore,
/// or `data` has a member's data already.
pub(crate) async fn restore_from(
    data: &Path,
    obtain: impl AsyncFnOnce(&Path) -> Result<Option<Fetched>, Failure>,
) -> Result<Option<Fetched>, Failure> {
    let member = data.join("member");
    let (file, stage) = (data.join(".snapshot.db"), data.join(".restore"));
    let clean = || [&file, &export::scratch(&file), &stage].into_iter().try_for_each(|path| remove(path));
    // Left by an earlier attempt, which may have been killed with the data already in place.
    clean()?;
    if exists(&member)? {
        return Ok(None);
    }
    let etcdutl = Etcdutl::find().await?;
    let restored = async {
        let Some(mut fetched) = obtain(&file).await? else { return Ok(None) };
        let (source, has_hash) = (fetched.source.clone(), fetched.has_hash);
        if !has_hash {
            fetched.check().await?;
            etcdutl.check(&file, &source).await?;
        }
        let rebuild = async |has_auth: bool| {
            etcdutl.rebuild(&file, &stage, has_hash).await?;
            match optional(ROOT_PASSWORD).filter(|_| has_auth) {
                Some(password) => root_password::set(&stage, &source, &password).await,
                None => Ok(()),
            }
        };
        let staged = async {
            let has_auth = etcdutl.accepts(&file, &source)?;
            rebuild(has_auth).await.map(|()| has_auth)
        };
        // Damage is the cause of any other failure.
        let staged = staged.await;
        let has_auth = fetched.check().await.and(staged)?;
        if optional(REVISION).is_some() {
            dry_run(&stage, &source, has_auth).await?;
            remove(&stage)?;
            rebuild(has_auth).await?;
            fetched.check().await?;
        }
        // Otherwise it would be written to disk too.
        remove(&file)?;
        publish(&stage, &member).map_err(|error| failure("move the restored data to", &member, &error))?;
        Ok(Some(fetched))
    };
    let restored = restored.await;
    // A failed cleanup must not fail a finished restore. The next attempt cleans up too.
    let _ = clean();
    restored
}

fn exists(path: &Path) -> Result<bool, Failure> {
    path.try_exists().map_err(|error| failure("check", path, &error))
}

pub(crate) fn remove(path: &Path) -> Result<(), Failure> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failure("remove", path, &error)),
        _ => Ok(()),
    }
}

/// Moves the restored data into place atomically.
fn publish(stage: &Path, member: &Path) -> io::Result<()> {
    let folder = fs::File::open(stage)?;
    rustix::fs::syncfs(&folder)?;
    fs::rename(stage.join("member"), member)?;
    rustix::fs::syncfs(&folder)?;
    Ok(())
}

/// The etcdutl of the version that the member will run.
struct Etcdutl {
    path: String,
    version: EtcdVersion,
}

impl Etcdutl {
    async fn find() -> Result<Self, Failure> {
        let path = program("ETCDUTL_PATH", "etcdutl");
        let output = run(&path, &["version"]).await?;
        let version =
            output.lines().find_map(|line| line.strip_prefix("etcdutl version: ")?.trim().parse().ok());
        let unknown = || Failure::Transient(format!("{path} does not report its version: {output}"));
        Ok(Self { version: version.ok_or_else(unknown)?, path })
    }

    /// Checks a database that has no hash: it must be etcd's, and its pages must be consistent.
    async fn check(&self, file: &Path, uri: &str) -> Result<(), Failure> {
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
    fn accepts(&self, file: &Path, uri: &str) -> Result<bool, Failure> {
        let read = |bucket: &[u8], key: &[u8]| {
            let value = fs::File::open(file).and_then(|file| bolt::value(&file, bucket, key));
            value.map_err(|error| failure("read", file, &error))
        };
        let has_auth = read(b"auth", b"authEnabled")?.as_deref() == Some(&[1]);
        let in_place = optional(REVISION).is_some();
        if in_place && !has_auth && optional("ETCD_USERNAME").is_some() {
            return Err(Failure::Permanent(format!(
                "{uri} is from an etcd without authentication, so this cluster would be open to every client. \
                 Restore it into a new cluster, or restore another snapshot"
            )));
        }
        if has_auth && optional("ETCD_USERNAME").is_none() {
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

    async fn rebuild(&self, file: &Path, stage: &Path, has_hash: bool) -> Result<(), Failure> {
        let mut arguments = vec![
            "snapshot".to_owned(),
            "restore".to_owned(),
            file.display().to_string(),
            format!("--data-dir={}", stage.display()),
            format!("--name={}", required("ETCD_MEMBER_NAME")?),
            format!("--initial-cluster={}", required("ETCD_INITIAL_CLUSTER")?),
            format!("--initial-cluster-token={}", required("ETCD_INITIAL_CLUSTER_TOKEN")?),
            format!("--initial-advertise-peer-urls={}", required("ETCD_PEER_URLS")?),
        ];
        arguments.extend((!has_hash).then(|| "--skip-hash-check".to_owned()));
        // Clients that saw later revisions must notice that the data has changed. Early releases of 3.5 lack these flags.
        let help = run(&self.path, &["snapshot", "restore", "--help"]).await?;
        let (bump, index) = bump_and_index(file)?;
        let bumps = help.contains("--mark-compacted") || optional(REVISION).is_some();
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
fn bump_and_index(file: &Path) -> Result<(u64, u64), Failure> {
    let least = optional(REVISION).map_or(Ok(0), |least| least.parse::<u64>());
    let least = least.map_err(|_| Failure::Permanent(format!("{REVISION} is not a revision")))?;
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
