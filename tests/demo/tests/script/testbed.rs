//! `make demo` with a Kubernetes of its own: what runs as root, and where it refuses.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use crate::{Machine, ROOT};

/// Has 128 inotify instances, of which root uses `$USED`.
fn machine(name: &str) -> Machine {
    Machine::new(name)
        .stub("unshare", "")
        .stub("testbed", "")
        .stub("cat", r#"case $1 in /proc/sys/*) echo 128 ;; *) command -p cat "$@" ;; esac"#)
        .stub("find", r#"case $1 in /proc/*) seq "${USED:-0}" ;; *) command -p find "$@" ;; esac"#)
}

#[track_caller]
fn refuses(machine: Machine, reason: &str) {
    let said = machine.set("ETCD_OPERATOR_DEMO_PROGRAMS", "").fails("hack/demo up");
    assert!(said.contains(reason) && !said.contains("started"), "{said}");
    assert!(said.contains("kind create cluster") && said.contains("make demo CLUSTER=current"), "{said}");
}

#[test]
fn where_it_cannot_work_it_says_so_before_any_step_and_shows_another_way() {
    refuses(machine("mac").mac(), "needs Linux");
    refuses(machine("container").stub("unshare", "echo not permitted >&2; exit 1"), "not permitted");
    refuses(machine("no-sudoer").stub("sudo", "exit 1"), "sudo failed");
    refuses(machine("inotify").set("USED", "100"), "root uses 100 of 128");
    let without_sudo = machine("no-sudo");
    fs::remove_file(without_sudo.directory.join("sudo")).unwrap();
    refuses(without_sudo, "sudo is missing");
}

#[test]
fn a_user_builds_and_only_the_testbed_runs_as_root() {
    let machine = machine("user");
    let said = machine.succeeds("hack/demo up");
    let calls = machine.calls("testbed");
    assert_eq!(calls[..2], ["testbed build", "root: testbed up --no-build"]);
    assert!(calls[1..].iter().all(|call| call.starts_with("root: ")), "{calls:#?}");

    // sudo may ask once before the build and once after it, and never in a step.
    let sudo = machine.calls("sudo");
    let asking = Vec::from_iter((0..sudo.len()).filter(|&i| !sudo[i].contains(" -n ")));
    let up = sudo.iter().position(|call| call.ends_with(" up --no-build")).unwrap();
    assert_eq!(asking, [0, up - 1], "{sudo:#?}");

    let alias = said.lines().find(|line| line.contains("alias kubectl=")).unwrap();
    machine.succeeds(&format!("shopt -s expand_aliases\n{alias}\nkubectl get nodes"));
    let (call, state) = (machine.calls("sudo").pop().unwrap(), machine.directory.join("state"));
    assert!(call.contains(&format!(" ETCD_OPERATOR_TESTBED_DIR={} ", state.display())), "{call}");
    assert_eq!(machine.calls("testbed").pop().unwrap(), "root: testbed kubectl get nodes");

    fs::create_dir(&state).unwrap();
    machine.succeeds("hack/demo down");
    assert_eq!(machine.calls("testbed").pop().unwrap(), "root: testbed down");
    assert!(!state.exists());
}

#[test]
fn sudo_make_demo_goes_on_as_the_owner_of_the_checkout() {
    let owner = fs::metadata(format!("{ROOT}/hack/demo")).unwrap().uid();
    let machine = machine("sudo-make").stub("id", "echo 0");
    machine.succeeds(&format!("SUDO_USER={owner} hack/demo up"));
    assert_eq!(machine.calls("testbed"), [""; 0]);

    // As after `sudo -i`, in a checkout of root's own.
    machine.succeeds(&format!("SUDO_USER={} hack/demo up", owner + 1));
    let sudo = machine.calls("sudo");
    assert!(sudo.len() == 1 && sudo[0].starts_with(&format!("sudo -H -u {owner} ")), "{sudo:#?}");
    assert!(sudo[0].ends_with("/hack/demo up"), "{sudo:#?}");
}
