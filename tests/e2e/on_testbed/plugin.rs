//! The plugin against a real cluster: every command of its page, in the page's order.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser as _;
use etcd_operator_api::labels::CLUSTER;
use etcd_operator_kubectl::{Arguments, Failure, Screen, run};
use etcd_operator_testbed::eventually;
use kube::ResourceExt as _;

use crate::auth;
use crate::support::converged::converged;
use crate::support::identity::gone;
use crate::support::rollout::Rollout;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, VERSION, spec, tls};

/// The commands in the page's blocks of shell code, without comments and redirections.
fn commands() -> Vec<String> {
    let page = include_str!("../../../docs/plugin.md");
    let lines = page.lines().filter_map(|line| line.strip_prefix("kubectl etcd "));
    lines.map(|line| line.split(['#', '>']).next().unwrap_or_default().trim().to_owned()).collect()
}

/// One command line in the scene's namespace: its exit code and what it prints.
pub(crate) async fn plugin(scene: &Scene, words: &[String]) -> (Result<u8, Failure>, String) {
    let place = ["kubectl-etcd", "--namespace", scene.namespace.name(), "--kubeconfig"].map(OsString::from);
    let kubeconfig = scene.testbed.kubeconfig().into_os_string();
    let arguments = place.into_iter().chain([kubeconfig]).chain(words.iter().map(Into::into));
    let arguments = Arguments::try_parse_from(arguments).unwrap_or_else(|e| panic!("{words:?}: {e}"));
    let mut out = Vec::new();
    // On the heap: a debug build copies the future into the frame of each caller, which overflows the stack.
    let result = Box::pin(run(arguments, &mut Screen::plain(&mut out))).await;
    (result, String::from_utf8(out).unwrap())
}

/// The words of a command of the page, with what this scene has in the place of what the page makes up.
fn words(command: &str, member: &str, file: &Path, etcdctl: &Path) -> Vec<String> {
    let place = |word: &str| match word {
        "db-x7k2p" => member.to_owned(),
        "backup.db" => file.display().to_string(),
        "etcdctl" => etcdctl.display().to_string(),
        other => other.to_owned(),
    };
    command.split_whitespace().map(place).collect()
}

/// Where this scene saves a snapshot, and the etcdctl that it runs.
fn tools(scene: &Scene) -> (PathBuf, PathBuf) {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{}.db", scene.namespace.name()));
    (file, scene.testbed.etcd_tool("etcdctl", VERSION).unwrap())
}

/// The same behind TLS.
pub(crate) async fn every_command_with_tls(mutual: bool, password: bool) {
    tls::on();
    let scene = Scene::new("plugin").await;
    auth::wish(&scene, "s3cret-passw0rd").await;
    let mut cluster =
        tls::spoken_by(&spec::cluster_with("db", 3, |spec| spec.auth = password.then(auth::with_root)));
    let client = cluster.spec.tls.as_mut().unwrap().client.as_mut().unwrap();
    client.operator_client_secret_ref.take_if(|_| !mutual);
    scene.create(&cluster).await;
    assert!(!every_command(scene).await.contains("s3cret"));
}

/// Runs them against the cluster `db`. Returns what a terminal would show.
async fn every_command(scene: Scene) -> String {
    let mut session = String::new();
    converged(&scene, "db", 3, LIMIT).await;
    let member = scene.members().await[1].name_any();
    let (file, etcdctl) = tools(&scene);
    let commands = commands();
    assert!(commands.len() > 20, "{commands:?}");
    for command in commands {
        let words = words(&command, &member, &file, &etcdctl);
        let restarts = command.starts_with("restart");
        let roll = if restarts { Some(Rollout::watch(&scene).await) } else { None };
        let done = tokio::time::timeout(Duration::from_secs(120), plugin(&scene, &words));
        if command.ends_with("--watch") {
            // It ends with the person's patience.
            assert!(tokio::time::timeout(Duration::from_secs(3), done).await.is_err(), "{command}");
            continue;
        }
        let (result, text) = done.await.unwrap_or_else(|_| panic!("{command} does not end"));
        println!("$ kubectl etcd {command}\n{text}");
        // Other programs print past the plugin.
        if !["run", "shell", "completion"].contains(&words[0].as_str()) {
            let error = result.as_ref().err().map(|error| format!("error: {error}\n")).unwrap_or_default();
            session += &format!("$ kubectl etcd {}\n{text}{error}\n", command.replace("db-x7k2p", &member));
        }
        if command.starts_with("recover") {
            assert!(result.unwrap_err().to_string().contains("has a quorum"));
            continue;
        }
        // Where the scheduler puts two members on one node, the doctor warns, and it is right.
        let allowed = if command.starts_with("doctor") { 2 } else { 0 };
        assert!(result.unwrap() <= allowed, "{command}: {text}");
        if command.starts_with("replace-member") {
            crate::continuous::run(&scene, "wait db").await;
            assert!(
                scene
                    .pods()
                    .await
                    .iter()
                    .all(|pod| pod.name_any() != member || pod.metadata.deletion_timestamp.is_some())
            );
            gone(&scene, &member).await;
            converged(&scene, "db", 3, LIMIT).await;
        }
        if let Some(roll) = roll {
            eventually("all on the way out", LIMIT, async || match roll.restarted() {
                all if all.len() == 3 => Ok(()),
                some => Err(format!("{some:?}")),
            })
            .await
            .unwrap();
            converged(&scene, "db", 3, LIMIT).await;
        }
    }
    std::fs::remove_file(file).unwrap();
    scene.finish().await;
    session
}

/// Without an operator, nothing repairs a fault before the doctor has seen it.
pub(crate) async fn doctor_after_edits() {
    let mut scene = Scene::new("doctor").await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    scene.stop().await;
    let kubectl = format!("kubectl -n {}", scene.namespace.name());
    sh(
        &scene,
        &format!("{kubectl} label pods,pvc,services --all {CLUSTER}-; {kubectl} delete service db-client"),
    )
    .await;
    let (code, text) = plugin(&scene, &["doctor".to_owned()]).await;
    assert!(text.contains("has lost a label") && text.contains("Service db-client does not exist"), "{text}");
    assert!(!text.contains("is gone") && !text.contains("Service db does"), "{text}");
    assert_eq!(code.unwrap(), 3);
    scene.start(&[]).await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn every_command_of_the_plugins_page_works() {
        let scene = Scene::new("plugin").await;
        scene.cluster("db", 3).await;
        every_command(scene).await;
    }
}

mod slow {
    use serde_json::{Value, json};

    use super::*;
    use crate::continuous::{back_up, run};
    use crate::on_call::fails;
    use crate::support::snapshots;

    /// Binds our roles, and Kubernetes' own together with ours, as aggregation would. The testbed's ClusterRoles are shared.
    async fn bind_roles(scene: &Scene) {
        let namespace = scene.namespace.name();
        let roles = include_str!("../../../deploy/kustomize/base/user-roles.yaml").replace(
            "kind: ClusterRole\nmetadata:",
            &format!("kind: Role\nmetadata:\n  namespace: {namespace}"),
        );
        scene.testbed.apply(&roles).await.unwrap();
        for binding in [
            "our-view --role=etcd-operator-view --user=our-view --user=view",
            "our-edit --role=etcd-operator-edit --user=our-edit --user=edit --group=tenants",
            "view --clusterrole=view --user=view",
            "edit --clusterrole=edit --user=edit",
            "admin --clusterrole=admin --group=owners",
        ] {
            sh(scene, &format!("kubectl -n {namespace} create rolebinding {binding}")).await;
        }
    }

    #[tokio::test]
    async fn each_role_can_do_what_the_page_says_and_sees_the_rest_as_unknown() {
        let mut scene = Scene::without_operator("roles").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        bind_roles(&scene).await;
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        back_up(&scene, &store).await;
        let (member, folder) = (scene.members().await[0].name_any(), tempfile::tempdir().unwrap());
        let (namespace, folder) = (scene.namespace.name().to_owned(), folder.path().display().to_string());
        for (n, (user, edits, reaches_etcd)) in [
            ("--as=our-view", false, false),
            ("--as=view", false, false),
            ("--as=our-edit", true, false),
            ("--as=edit", true, true),
            ("--as=admin --as-group=tenants --as-group=owners --as-uid=7", true, true),
        ]
        .into_iter()
        .enumerate()
        {
            let text = async |line: &str| run(&scene, &format!("{user} {line}")).await;
            let data = async |line: &str| {
                serde_json::from_str::<Value>(&text(&format!("{line} -o json")).await).unwrap()
            };
            let attempt = async |line: &str, is_allowed: bool| match is_allowed {
                true => text(line).await,
                false => {
                    let refusal = fails(&scene, &format!("{user} {line}")).await;
                    assert!(refusal.contains("is forbidden") && !refusal.contains("0 of"), "{refusal}");
                    refusal
                }
            };
            let status = data("status etcdcluster/db").await;
            assert_eq!(
                (&status["serving"], &status["isReported"]),
                (&json!(1), &json!(!reaches_etcd)),
                "{user}"
            );
            assert!(status["lastBackup"].is_object() && status["notChecked"][0].is_string(), "{status}");
            assert_eq!(data("members etcdc/db").await.is_null(), !reaches_etcd);
            for line in ["status", "top"] {
                assert_eq!(text(line).await.contains("unknown"), !reaches_etcd, "{line} {user}");
            }
            assert!(text("health").await.contains("is healthy"), "{user}");
            assert!(text("events").await.contains("EtcdCluster/db"));
            assert_eq!(data("volumes").await, json!([]));
            assert_eq!(
                data("backup list etcdclusters.etcd-operator.cozystack.io/db").await["windows"][0]["open"],
                true
            );
            assert_eq!(
                data("wait EtcdCluster/db").await,
                json!({"cluster": format!("{namespace}/db"), "ready": true})
            );
            let manifest = data("restore db --in-place --identity-secret age --dry-run").await;
            assert!(manifest["spec"]["restoreInPlace"].is_object(), "{manifest}");
            text(&format!("doctor --save {folder}/{n}.tar.gz")).await;
            assert!(
                sh(&scene, &format!("tar -xzOf {folder}/{n}.tar.gz db/events.json"))
                    .await
                    .contains("EtcdCluster")
            );
            assert!(!fails(&scene, &format!("{user} recover")).await.contains("--force"));

            for line in [
                "alarm list",
                "alarm disarm",
                "usage",
                &format!("defrag --pod {member}"),
                "compact",
                &format!("snapshot save {folder}/{n}.db"),
            ] {
                attempt(line, reaches_etcd).await;
            }
            if reaches_etcd {
                assert_eq!(data("alarm list").await["alarms"], json!([]));
            }
            attempt("defrag", edits).await;
            let paused = attempt("pause", edits).await;
            assert_eq!(paused.contains(user), edits, "{paused}");
            attempt("resume", edits).await;
            if edits {
                assert!(data("backup now").await["artifact"]["revision"].is_i64());
            } else {
                let restore = "restore --identity-secret age --yes";
                let (in_place, into) = (format!("{restore} --in-place"), format!("{restore} --into copy"));
                for line in ["backup now", "restart", &in_place, &into, &format!("replace-member {member}")] {
                    attempt(line, false).await;
                }
            }
        }
        for line in
            [&format!("replace-member {member}"), "restore db --into copy --identity-secret age --yes"]
        {
            run(&scene, &format!("--as=our-edit {line}")).await;
        }
        gone(&scene, &member).await;
        sh(&scene, &format!("kubectl -n {namespace} --as=our-edit scale etcdcluster copy --replicas=0"))
            .await;
        scene.finish().await;
    }

    // Nothing tells it where certificates and password are. None of the certificates is good for `localhost`.
    #[tokio::test]
    async fn the_plugin_finds_certificates_and_password_by_itself() {
        tls::on();
        let scene = Scene::new("secrets").await;
        auth::wish(&scene, "s3cret-passw0rd").await;
        scene.create(&spec::cluster_with("db", 3, |spec| spec.auth = Some(auth::with_root()))).await;
        converged(&scene, "db", 3, LIMIT).await;
        let member = scene.members().await[1].name_any();
        let (file, etcdctl) = tools(&scene);
        let alone = ["pause", "resume", "restart", "replace-member", "recover", "completion", "shell"];
        let asks = |command: &String| {
            !command.ends_with("--watch") && !alone.iter().any(|other| command.starts_with(other))
        };
        for command in commands().into_iter().filter(asks) {
            let words = words(&command, &member, &file, &etcdctl);
            let (result, text) = plugin(&scene, &words).await;
            println!("$ kubectl etcd {command}\n{text}");
            let allowed = if command.starts_with("doctor") { 2 } else { 0 };
            assert!(result.unwrap() <= allowed, "{command}: {text}");
            assert!(!text.contains("s3cret"), "{command}: {text}");
        }
        std::fs::remove_file(file).unwrap();
        scene.finish().await;
    }
}
