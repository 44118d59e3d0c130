//! The images that every node has: pause, busybox, and etcd in each version. Writes them once into
//! the cache beside the binaries they are made of.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use etcd_operator_testbed::image::Image;
use etcd_operator_testbed::layout::{self, built_etcd_versions};
use etcd_operator_testbed::{Context, Result};

/// Where the archives are, and where the store is that a runtime makes of them. Changes when their content does: the cache
/// outlives this program.
pub(crate) const ARCHIVES: &str = "images-2";
pub(crate) const STORE: &str = "store-2";

/// Writes the archives that are missing and returns all of them.
pub(crate) fn standard(cache: &Path) -> Result<Vec<PathBuf>> {
    let dir = cache.join(ARCHIVES);
    fs::create_dir_all(&dir).context(format_args!("creating {}", dir.display()))?;
    let mut archives = Vec::new();
    let mut add = |name: String, image: &dyn Fn() -> Result<Image>| -> Result<()> {
        let path = dir.join(format!("{name}.tar"));
        if !path.exists() {
            image()?.write(&path)?;
        }
        archives.push(path);
        Ok(())
    };
    add("pause".into(), &|| Ok(pause(cache)))?;
    add("busybox".into(), &busybox)?;
    for version in built_etcd_versions(cache) {
        add(format!("etcd-v{version}"), &|| Ok(etcd(cache, version)))?;
    }
    Ok(archives)
}

fn pause(cache: &Path) -> Image {
    Image::new("registry.k8s.io/pause:3.10").user("65535:65535").entrypoint(["/pause"]).file(
        "/pause",
        cache.join("bin/pause"),
        0o755,
    )
}

fn busybox() -> Result<Image> {
    let program = layout::busybox();
    let out =
        Command::new(&program).arg("--list").stdin(Stdio::null()).output().context("running busybox")?;
    let applets = String::from_utf8(out.stdout).context("reading busybox's list of applets")?;
    let image = Image::new("docker.io/library/busybox:1")
        .command(["sh"])
        .file("/bin/busybox", program, 0o755)
        .directory("/tmp", 0o1777)
        .directory("/root", 0o700);
    let applets = applets.lines().filter(|a| *a != "busybox");
    Ok(applets.fold(image, |image, applet| image.link(&format!("/bin/{applet}"), "busybox")))
}

fn etcd(cache: &Path, version: &str) -> Image {
    let binaries = cache.join(format!("etcd-{version}"));
    ["etcd", "etcdctl", "etcdutl"].iter().fold(
        Image::new(format!("quay.io/coreos/etcd:v{version}"))
            .env(format!("ETCD_VERSION=v{version}"))
            // Dozens of members share two cores: without threads that wake each other they need a third less.
            .env("GOMAXPROCS=1")
            .command(["/usr/local/bin/etcd"])
            .directory("/var/lib/etcd", 0o777)
            .directory("/tmp", 0o1777),
        |image, tool| image.file(&format!("/usr/local/bin/{tool}"), binaries.join(tool), 0o755),
    )
}
