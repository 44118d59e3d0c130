//! `make demo CLUSTER=current`, given only a kubeconfig.

use std::path::Path;
use std::process::Command;
use std::{fs, os::unix::fs::symlink};

use etcd_operator_test_support::{ROOT, program};
use etcd_operator_testbed::Testbed;

use crate::support::install_crds;

#[track_caller]
fn run(command: &mut Command) -> String {
    let out = command.output().unwrap();
    let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    assert!(out.status.success(), "{command:?}: {said}");
    said
}

/// CRDs, cluster roles and namespaces with the operator's name.
fn installed() -> Vec<String> {
    let kinds = "customresourcedefinitions,clusterroles,clusterrolebindings,namespaces";
    let all = run(Command::new("kubectl").args(["get", kinds, "-o", "name"]));
    all.lines().filter(|name| name.contains("etcd-operator")).map(str::to_owned).collect()
}

/// The containers of the demo's members that have restarted, and the Events about those that did not start. The Events also
/// cover Pods that were replaced.
fn crashes() -> Vec<String> {
    let get = |kind: &str, line: &str| {
        let format = format!(r#"-ojsonpath={{range .items[*]}}{line}{{"\n"}}{{end}}"#);
        run(Command::new("kubectl").args(["-n", "etcd-operator-demo", "get", kind, &format]))
    };
    let pods = get("pods", "{.metadata.name} {.status..restartCount}");
    let events = get("events", "{.reason} {.involvedObject.name} {.message}");
    assert!(pods.lines().count() == 3 && events.contains("Started "), "{pods}{events}");
    let restarted = pods.lines().filter(|pod| pod.split(' ').skip(1).any(|restarts| restarts != "0"));
    // Without an agent, the kubelet holds a waiting member with an error about JOIN_STATE.
    let failed = events.lines().filter(|event| {
        event.starts_with("BackOff ") || (event.starts_with("Failed ") && !event.contains("JOIN_STATE"))
    });
    restarted.chain(failed).map(str::to_owned).collect()
}

#[tokio::test]
async fn the_demo_needs_only_a_kubeconfig_and_leaves_nothing_behind() {
    let testbed = Testbed::current().await.unwrap();
    // Other tests leave the CRDs, and the demo touches none that it has not brought.
    run(Command::new("kubectl")
        .args(["delete", "--ignore-not-found", "-f"])
        .arg(format!("{ROOT}/deploy/crds")));
    assert_eq!(installed(), Vec::<String>::new());

    let programs = testbed.logs().join("demo-programs");
    fs::create_dir_all(&programs).unwrap();
    let operator = Path::new(ROOT).join("target/image/etcd-operator-test.rootfs/etcd-operator");
    assert!(operator.is_file(), "{} is missing: run make testbed", operator.display());
    let viewer = program("demo");
    for (file, name) in [(operator, "etcd-operator"), (viewer, "demo")] {
        let _ = fs::remove_file(programs.join(name));
        symlink(file, programs.join(name)).unwrap();
    }
    let demo = |verb: &str| {
        run(Command::new(format!("{ROOT}/hack/demo"))
            .arg(verb)
            .env("CLUSTER", "current")
            .env("YES", "1")
            .env_remove("SUDO_USER")
            .env("ETCD_OPERATOR_CACHE", &programs)
            .env("ETCD_OPERATOR_DEMO_DIR", programs.join("testbed"))
            .env("ETCD_OPERATOR_DEMO_PROGRAMS", &programs))
    };
    let said = demo("up");
    assert!(said.contains("3 of 3 members are voters"), "{said}");
    let crashes = crashes();
    demo("down");
    let left = installed();
    install_crds(&testbed).await;
    assert_eq!(left, Vec::<String>::new());
    assert_eq!(crashes, Vec::<String>::new(), "{said}");
}
