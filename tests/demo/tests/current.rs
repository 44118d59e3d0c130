//! `make demo CLUSTER=current` in a cluster that is somebody's own: what it does without a yes, and what it never touches.
//! A script answers in place of kubectl, and notes each call. `tests/e2e/on_testbed/serial/demo.rs` has the real thing.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const KUBECTL: &str = r#"#!/bin/bash
echo "$*" >>"$NOTES"
case "$*" in
  'config current-context') echo mine ;;
  *'get --raw /version') echo '{"gitVersion": "v1.34.1"}' ;;
  *'-l !etcd-operator-demo -o name') printf '%s\n' "$THEIRS" ;;
  *'get storageclasses '*) echo standard ;;
  *'get nodes '*) echo node/one ;;
  *'get customresourcedefinitions -l etcd-operator-demo -o name') echo etcdclusters.etcd-operator.cozystack.io ;;
  *'get etcdclusters --all-namespaces '*) printf '%s\n' etcd-operator-demo/example $CLUSTERS ;;
esac
"#;

/// A cluster of somebody's.
struct Cluster {
    directory: PathBuf,
    settings: Vec<(&'static str, &'static str)>,
}

impl Cluster {
    fn new(name: &str, settings: &[(&'static str, &'static str)]) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory).unwrap();
        for (file, text) in [("kubectl", KUBECTL), ("demo", "#!/bin/sh\n"), ("etcd-operator", "a program")] {
            let file = directory.join(file);
            fs::write(&file, text).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        Self { directory, settings: settings.to_vec() }
    }

    /// Runs a verb of the demo: whether it succeeded, and all that it said.
    fn demo(&self, verb: &str) -> (bool, String) {
        let path = format!("{}:{}", self.directory.display(), std::env::var("PATH").unwrap());
        let out = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/demo"))
            .arg(verb)
            .env("PATH", path)
            .env("CLUSTER", "current")
            .env("NOTES", self.directory.join("notes"))
            .env("ETCD_OPERATOR_CACHE", &self.directory)
            .env("ETCD_OPERATOR_DEMO_DIR", self.directory.join("testbed"))
            .env("ETCD_OPERATOR_DEMO_PROGRAMS", &self.directory)
            .env_remove("YES")
            .envs(self.settings.iter().copied())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        (out.status.success(), String::from_utf8([out.stdout, out.stderr].concat()).unwrap())
    }

    fn calls(&self) -> Vec<String> {
        fs::read_to_string(self.directory.join("notes")).unwrap().lines().map(str::to_owned).collect()
    }

    #[track_caller]
    fn is_unchanged(&self) {
        let changes = [" apply ", " create namespace", " delete ", " exec "];
        let changed = |call: &String| changes.iter().any(|change| call.contains(change));
        assert_eq!(self.calls().into_iter().find(changed), None);
    }
}

#[test]
fn without_a_yes_it_says_where_it_would_install_and_changes_nothing() {
    let cluster = Cluster::new("no-yes", &[]);
    let (installed, said) = cluster.demo("up");
    assert!(
        !installed && said.contains("context   mine\n") && said.contains("Nothing was installed"),
        "{said}"
    );
    cluster.is_unchanged();
}

#[test]
fn an_operator_that_is_there_already_is_left_alone() {
    let theirs = "customresourcedefinition/etcdclusters.etcd-operator.cozystack.io";
    let cluster = Cluster::new("theirs", &[("YES", "1"), ("THEIRS", theirs)]);
    let (installed, said) = cluster.demo("up");
    assert!(!installed && said.contains(theirs), "{said}");
    cluster.is_unchanged();
}

#[test]
fn nothing_is_removed_while_the_cluster_has_an_etcd_cluster_that_is_not_the_demos() {
    let cluster = Cluster::new("others", &[("CLUSTERS", "team-a/db")]);
    let (removed, said) = cluster.demo("down");
    assert!(!removed && said.contains("team-a/db") && !said.contains("example"), "{said}");
    cluster.is_unchanged();
}

#[test]
fn every_call_goes_to_the_context_that_was_shown() {
    let cluster = Cluster::new("context", &[("YES", "1")]);
    for verb in ["up", "down"] {
        let (done, said) = cluster.demo(verb);
        assert!(done, "{said}");
    }
    let calls = cluster.calls();
    assert!(
        calls.iter().any(|call| call.contains(" delete namespaces -l etcd-operator-demo ")),
        "{calls:#?}"
    );
    let elsewhere =
        |call: &&String| !call.starts_with("--context mine ") && *call != "config current-context";
    assert_eq!(calls.iter().find(elsewhere), None);
}
