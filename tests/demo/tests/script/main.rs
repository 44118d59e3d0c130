//! `hack/demo` with a user's own kubectl context. Scripts answer in place of the programs that would change
//! the machine or a cluster, and note each call. `tests/e2e/on_testbed/serial/demo.rs` has the real thing.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod current;

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// A Linux machine with an ordinary user. It has no Rust.
struct Machine {
    directory: PathBuf,
    settings: Vec<(&'static str, String)>,
}

impl Machine {
    fn new(name: &str) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("demo").join(name);
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(directory.join("system")).unwrap();
        for program in ["/usr/bin", "/bin"].into_iter().flat_map(fs::read_dir).flatten().flatten() {
            let name = program.file_name();
            if !["sudo", "cargo", "containerd", "age"].iter().any(|absent| name == *absent) {
                // /bin may be /usr/bin.
                let _ = symlink(program.path(), directory.join("system").join(name));
            }
        }
        Self { directory, settings: Vec::new() }
            .stub("id", "echo 1000")
            .stub("uname", "case $1 in -s) echo Linux ;; *) echo Linux x86_64 ;; esac")
            .stub("demo", "")
    }

    fn stub(self, program: &str, script: &str) -> Self {
        let file = self.directory.join(program);
        let note = format!(r#"echo "{program} $*" >>"$NOTES""#);
        fs::write(&file, format!("#!/bin/bash\n{note}\n{script}\n")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        self
    }

    fn mac(self) -> Self {
        self.stub("uname", "case $1 in -s) echo Darwin ;; *) echo Darwin arm64 ;; esac")
    }

    fn set(mut self, variable: &'static str, value: &str) -> Self {
        self.settings.push((variable, value.to_owned()));
        self
    }

    /// Runs a command line in the checkout: whether it succeeded, and all that it said.
    fn run(&self, line: &str) -> (bool, String) {
        let out = Command::new("/bin/bash")
            .args(["-c", line])
            .current_dir(ROOT)
            .env_clear()
            .env("PATH", format!("{0}:{0}/system", self.directory.display()))
            .env("NOTES", self.directory.join("notes"))
            .env("ETCD_OPERATOR_CACHE", &self.directory)
            .env("ETCD_OPERATOR_DEMO_DIR", self.directory.join("state"))
            .env("ETCD_OPERATOR_DEMO_PROGRAMS", &self.directory)
            .envs(self.settings.iter().cloned())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        (out.status.success(), String::from_utf8([out.stdout, out.stderr].concat()).unwrap())
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> String {
        let (succeeded, said) = self.run(line);
        assert!(succeeded, "{said}");
        said
    }

    #[track_caller]
    fn fails(&self, line: &str) -> String {
        let (succeeded, said) = self.run(line);
        assert!(!succeeded, "{said}");
        said
    }

    /// The calls of a stub, in order.
    fn calls(&self, program: &str) -> Vec<String> {
        let notes = fs::read_to_string(self.directory.join("notes")).unwrap();
        let is_its = |call: &&str| call.split(' ').next() == Some(program);
        notes.lines().filter(is_its).map(str::to_owned).collect()
    }
}
