//! Runs the agent as a program.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::atomic::{AtomicU32, Ordering},
};

/// An empty folder that is gone when this is dropped.
pub struct Folder(pub PathBuf);

impl Folder {
    #[expect(clippy::new_without_default, reason = "it creates a folder")]
    pub fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let n = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = env::temp_dir().join(format!("etcd-operator-agent-{}-{n}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub type Env = Vec<(&'static str, String)>;

pub fn volume(folder: &Path, path: &str) -> Env {
    vec![("PVC_MOUNT_PATH", folder.display().to_string()), ("PVC_SUBPATH", path.to_owned())]
}

/// Of two variables with one name, the later counts.
pub fn with(mut env: Env, name: &'static str, value: &str) -> Env {
    env.push((name, value.to_owned()));
    env
}

pub fn changed(place: Env, changes: &[(&'static str, &str)]) -> Env {
    changes.iter().fold(place, |place, (name, value)| with(place, name, value))
}

pub fn kind(place: &Env) -> &'static str {
    if place.iter().any(|(key, _)| *key == "S3_BUCKET") { "s3" } else { "pvc" }
}

pub fn agent(command: &str, env: &[Env]) -> Output {
    // LIMIT is the size in KiB at which a file is full. UNDER is a command that runs the agent.
    let limited = r#"trap '' XFSZ; ulimit -f ${LIMIT:-unlimited}; eval exec "$UNDER" '"$0" "$@"'"#;
    let output = Command::new("/bin/bash")
        .args(["-c", limited])
        .arg(crate::program("etcd-operator-agent"))
        .arg(command)
        .env_clear()
        .envs(env.iter().flatten().cloned())
        .output();
    output.unwrap()
}

/// What the agent says, or why it failed.
pub fn message(output: &Output) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

pub fn snapshot(place: &Env, name: &str, uid: &str) -> Env {
    vec![
        ("SNAPSHOT_NAME", name.to_owned()),
        ("SNAPSHOT_UID", uid.to_owned()),
        ("SNAPSHOT_DEST_KIND", kind(place).to_owned()),
    ]
}

/// Deletes what the EtcdSnapshot `uid` stored under `name`, if `newest` is there.
pub fn delete(place: &Env, name: &str, uid: &str, newest: &str) -> Result<String, String> {
    let newest = vec![("SNAPSHOT_NEWEST", newest.to_owned())];
    message(&agent("delete-snapshot", &[newest, snapshot(place, name, uid), place.clone()]))
}

pub fn files(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}
