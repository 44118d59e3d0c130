//! The paths and names of a testbed, and its two lock files.

use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::error::{Context, Error, Result};

/// Folder inside the testbed's namespaces (a tmpfs of its own) with sockets and [`INFO`].
pub const RUNTIME_DIR: &str = "/run/testbed";
/// Where the supervisor takes orders. Only there inside the testbed.
pub const CONTROL_SOCKET: &str = "/run/testbed/control.sock";
/// A JSON [`Info`], written when the testbed is ready. Only there inside the testbed.
pub const INFO: &str = "/run/testbed/info.json";
/// Has a file for each namespace whose Pods are delayed, with the seconds. `etc/slow-ptp` reads it.
pub const POD_DELAYS: &str = "/run/testbed/pod-delays";

/// What a process inside the testbed needs to know about it.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Info {
    /// The state directory.
    pub state: PathBuf,
    /// The folder with the built binaries.
    pub binaries: PathBuf,
    /// How many nodes there are; they are named node1, node2, …
    pub nodes: u32,
}

/// The cluster domain of a testbed that starts now: `$ETCD_OPERATOR_TESTBED_DOMAIN`, or `cluster.local`.
pub fn cluster_domain() -> String {
    std::env::var("ETCD_OPERATOR_TESTBED_DOMAIN").unwrap_or_else(|_| "cluster.local".to_owned())
}

/// What the testbed around this process is.
///
/// # Errors
/// When this process is not inside a testbed; the text says how to get there.
pub fn running() -> Result<Info> {
    let text = fs::read(INFO).map_err(|_| {
        Error::new(
            "this process is not inside a testbed. Start one with \
             `make testbed` and run this again with \
             `make on-testbed TEST=name`",
        )
    })?;
    serde_json::from_slice(&text).context(format_args!("reading {INFO}"))
}

/// The state directory of one testbed, and the paths below it.
///
/// `run` is emptied by every start; `kept` outlives the testbed, for a person to read.
#[derive(Debug, Clone)]
pub struct StateDir {
    root: PathBuf,
}

impl StateDir {
    /// `$ETCD_OPERATOR_TESTBED_DIR`, by default `/var/tmp/etcd-operator-testbed`. Does not create it.
    ///
    /// # Errors
    /// When the directory is below one that the testbed covers with a file system of its own.
    pub fn from_env() -> Result<Self> {
        let root = env::var_os("ETCD_OPERATOR_TESTBED_DIR")
            .map_or_else(|| PathBuf::from("/var/tmp/etcd-operator-testbed"), PathBuf::from);
        let root = std::path::absolute(&root).context(format_args!("resolving {}", root.display()))?;
        for covered in ["/run", "/var/run", "/var/lib", "/var/log", "/proc", "/sys", "/dev"] {
            if root.starts_with(covered) {
                return Err(Error::new(format!(
                    "ETCD_OPERATOR_TESTBED_DIR is {}, but the testbed covers {covered} inside its own \
                     namespaces; choose a directory elsewhere, for example below /var/tmp",
                    root.display()
                )));
            }
        }
        Ok(StateDir { root })
    }

    /// The state directory at this path.
    pub fn at(root: PathBuf) -> Self {
        StateDir { root }
    }

    /// The directory itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Everything of the testbed that runs now: data, volumes, keys, configuration.
    pub fn run(&self) -> PathBuf {
        self.root.join("run")
    }

    /// Output of the components, one file each.
    pub fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    /// What is kept after `down`: logs of a start that failed, objects and logs of a failed test.
    pub fn kept(&self) -> PathBuf {
        self.root.join("kept")
    }

    /// Certificates, keys and kubeconfigs.
    pub fn pki(&self) -> PathBuf {
        self.run().join("pki")
    }

    /// The kubeconfig of a user: `admin` or `operator`, or one of the components.
    pub fn kubeconfig(&self, user: &str) -> PathBuf {
        self.pki().join(format!("{user}.kubeconfig"))
    }

    /// The API server's audit log, one JSON event a line.
    pub fn audit_log(&self) -> PathBuf {
        self.run().join("audit.log")
    }

    /// Exists once the testbed that runs now has become ready.
    pub fn ready(&self) -> PathBuf {
        self.run().join("ready")
    }

    /// The folder of a node.
    pub fn node(&self, n: u32) -> PathBuf {
        self.run().join(format!("node{n}"))
    }

    /// Name of the testbed's control group in every hierarchy. It tells our groups from all others,
    /// and one testbed's from another's.
    pub fn cgroup(&self) -> String {
        let digest = Sha256::digest(self.root.as_os_str().as_encoded_bytes());
        let id: String = digest.iter().take(4).map(|b| format!("{b:02x}")).collect();
        format!("etcd-operator-testbed-{id}")
    }

    /// Keeps a second `up` or `down` out until the returned file is dropped.
    ///
    /// # Errors
    /// When another one is at work, or the directory cannot be written.
    pub fn lock(&self) -> Result<File> {
        fs::create_dir_all(&self.root).context(format_args!("creating {}", self.root.display()))?;
        let file = open_lock(&self.root.join("lock"))?;
        file.try_lock().map_err(|_| {
            Error::new(format!(
                "another `testbed up` or `testbed down` is at work in {}",
                self.root.display()
            ))
        })?;
        Ok(file)
    }

    /// Taken by the testbed's outermost process for as long as it lives. `up` has made sure that
    /// there is no other; the wait is for a [`StateDir::alive`] that is just looking.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn hold_alive(&self) -> Result<File> {
        let path = self.root.join("alive");
        let file = open_lock(&path)?;
        file.lock().context("taking the lock of the running testbed")?;
        fs::write(&path, std::process::id().to_string()).context("writing the process ID")?;
        Ok(file)
    }

    /// The outermost process of the testbed that runs now, if one does.
    pub fn alive(&self) -> Option<u32> {
        let mut file = File::open(self.root.join("alive")).ok()?;
        if file.try_lock_shared().is_ok() {
            return None;
        }
        let mut text = String::new();
        file.read_to_string(&mut text).ok()?;
        text.trim().parse().ok()
    }
}

fn open_lock(path: &Path) -> Result<File> {
    File::options()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(path)
        .context(format_args!("opening {}", path.display()))
}

const VERSIONS: &str = include_str!("../versions.env");

/// The value of a line of `versions.env`; empty when there is none.
pub fn version(key: &str) -> &'static str {
    VERSIONS.lines().find_map(|l| l.strip_prefix(key)?.strip_prefix('=')).map_or("", |v| v.trim_matches('"'))
}

/// Whether `$ETCD_OPERATOR_TESTBED_OLDEST` asks for the oldest supported versions of Kubernetes and etcd.
pub fn oldest() -> bool {
    is_set("ETCD_OPERATOR_TESTBED_OLDEST")
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// The etcd versions of which the testbed has binaries and images. The first of a minor is its oldest supported one, and
/// the last is the newest. Without the one in `$ETCD_OPERATOR_TESTBED_WITHOUT_ETCD`, such as `3.5`, even if that is built.
pub fn etcd_versions() -> impl Iterator<Item = &'static str> {
    let without = env::var("ETCD_OPERATOR_TESTBED_WITHOUT_ETCD").unwrap_or_default() + ".";
    listed_etcd_versions().filter(move |version| !version.starts_with(&without))
}

fn listed_etcd_versions() -> impl Iterator<Item = &'static str> {
    let keys: &[&str] = if oldest() { &["OLDEST_ETCD", "CRASHING_ETCD", "ETCD"] } else { &["ETCD"] };
    keys.iter().flat_map(|key| version(key).split(' '))
}

/// Those that are built. A demo needs one only.
pub fn built_etcd_versions(cache: &Path) -> impl Iterator<Item = &'static str> {
    etcd_versions().filter(|version| cache.join(format!("etcd-{version}/etcd")).is_file())
}

/// The folder with the built binaries, named by versions. The script `build` fills it and builds
/// the same name from the same file.
pub fn cache_dir() -> PathBuf {
    let base = env::var_os("ETCD_OPERATOR_CACHE").map(PathBuf::from).unwrap_or_else(|| {
        let home = env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
        home.join(".cache/etcd-operator")
    });
    let newest = is_set("ETCD_OPERATOR_TESTBED_NEWEST");
    let downloaded = if oldest() { "OLDEST_KUBERNETES" } else { "KUBERNETES" };
    base.join(format!(
        "testbed-k8s{}-etcd{}-coredns{}-r{}",
        version(if newest { "NEWEST_KUBERNETES" } else { downloaded }),
        Vec::from_iter(listed_etcd_versions()).join("_"),
        version(if newest { "NEWEST_COREDNS" } else { "COREDNS" }),
        version("RECIPE")
    ))
}

/// The programs that the script `prerequisites` has unpacked, because the machine lacks them.
fn unpacked_dir() -> PathBuf {
    cache_dir().with_file_name("debian")
}

/// A statically linked busybox.
pub fn busybox() -> PathBuf {
    let unpacked = unpacked_dir().join("busybox");
    if unpacked.exists() { unpacked } else { PathBuf::from("/bin/busybox") }
}

/// `$PATH` inside the testbed. Its own programs come first, because a kubectl from snap does not start in there.
pub fn search_path() -> OsString {
    let cache = cache_dir();
    let newest = built_etcd_versions(&cache).last().unwrap_or_default();
    let mut path = OsString::new();
    let own = [cache.join("bin"), cache.join(format!("etcd-{newest}")), unpacked_dir()];
    for dir in own.into_iter().map(OsString::from).chain(env::var_os("PATH")) {
        path.push(dir);
        path.push(":");
    }
    // The PATH of a user who calls sudo lacks these.
    path.push("/usr/sbin:/sbin");
    path
}

/// The folder of this crate in the checkout that it was built from.
pub fn source_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_script_and_the_crate_agree_on_the_cache_folder() {
        let out = std::process::Command::new(source_dir().join("build")).arg("--print-dir").output().unwrap();
        assert_eq!(String::from_utf8(out.stdout).unwrap().trim(), cache_dir().to_str().unwrap());
    }

    #[test]
    fn two_state_directories_never_share_a_control_group() {
        let a = StateDir::at("/var/tmp/a".into()).cgroup();
        let b = StateDir::at("/var/tmp/b".into()).cgroup();
        assert_ne!(a, b);
        assert!(a.starts_with("etcd-operator-testbed-"), "{a}");
    }
}
