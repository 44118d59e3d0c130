//! The commands and manifests of the manual's task pages, in the pages' order. `migrate` runs those of the migration page.

use etcd_operator_api::{EtcdCluster, EtcdPrefixRestore, EtcdSnapshot, SnapshotPhase, conditions};
use etcd_operator_test_support::program;
use etcd_operator_testbed::ObjectStore;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::json;

use crate::backup::{complete, create};
use crate::continuous::{KEY, back_up, moment, put, run, windows};
use crate::recovery::{lose, members, recovered};
use crate::serial::drain::cordon;
use crate::support::converged::converged;
use crate::support::identity::gone;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, etcd, snapshots, spec, tls};

const GETTING_STARTED: &str = include_str!("../../../docs/getting-started.md");
const MAINTENANCE: &str = include_str!("../../../docs/maintenance.md");
const RESTORE: &str = include_str!("../../../docs/restore.md");

/// The blocks of a page as shell scripts, each with its heading. A comment `<!-- not run: why -->` exempts the next block.
fn scripts(page: &str) -> Vec<(&str, String)> {
    let (parts, mut heading, mut all) = (Vec::from_iter(page.split("```")), "", Vec::new());
    for pair in parts.chunks_exact(2) {
        let last = pair[0].lines().rfind(|line| line.starts_with('#'));
        heading = last.map_or(heading, |line| line.trim_start_matches(['#', ' ']));
        let script = match pair[1].split_once('\n').unwrap() {
            _ if pair[0].contains("<!-- not run: ") => continue,
            ("sh", commands) => commands.to_owned(),
            ("yaml", manifest) if manifest.starts_with("apiVersion:") => {
                format!("kubectl apply -f - <<'END'\n{manifest}END")
            }
            (_, screen) => {
                Vec::from_iter(screen.lines().filter_map(|line| line.strip_prefix("$ "))).join("\n")
            }
        };
        all.extend((!script.is_empty()).then_some((heading, script)));
    }
    assert!(!all.is_empty());
    all
}

/// The parts of a page before and from a heading, for tests that run side by side.
fn split<'a>(page: &'a str, heading: &str) -> (&'a str, &'a str) {
    page.split_at(page.find(&format!("\n## {heading}\n")).unwrap())
}

/// Runs a script in the scene's namespace, with real values for those that the page makes up.
async fn follow(scene: &Scene, script: &str, values: &[(&str, &str)]) {
    let script =
        values.iter().fold(script.to_owned(), |script, (made_up, real)| script.replace(made_up, real));
    // A person would confirm, and end a watch.
    let unattended = |line: &str| match line.split(" #").next().unwrap() {
        line if line.contains("--watch") => format!("timeout 3 {line} || [ $? = 124 ]"),
        line if ["etcd restore ", "etcd recover ", "etcd undo "].iter().any(|asks| line.contains(asks)) => {
            format!("{line} --yes")
        }
        line => line.to_owned(),
    };
    let script = Vec::from_iter(script.lines().map(unattended)).join("\n");
    println!("{script}\n{}", run_script(scene, &script).await);
}

/// Runs a script with the plugin installed, and the scene's namespace as kubectl's default. Returns what it printed.
pub(crate) async fn run_script(scene: &Scene, script: &str) -> String {
    let namespace = scene.namespace.name();
    let config = scene.testbed.folder(&format!("{namespace}-shell")).unwrap().join("kubeconfig");
    let setup = format!(
        "kubectl config view --flatten >{config}; export KUBECONFIG={config} PATH={}:$PATH
         kubectl config set-context --current --namespace {namespace} >/dev/null",
        program("kubectl-etcd").parent().unwrap().display(),
        config = config.display(),
    );
    sh(scene, &format!("{setup}\n{script}")).await
}

async fn with_agent(name: &str) -> (Scene, ObjectStore) {
    let mut scene = Scene::without_operator(name).await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    (scene, store)
}

async fn has_key(scene: &Scene, cluster: &str, replicas: usize, key: &str) {
    converged(scene, cluster, replicas, LIMIT).await;
    assert_eq!(etcd::ask(scene, cluster, &["get", key]).await.unwrap()["count"], 1, "{key} in {cluster}");
}

#[tokio::test]
async fn getting_started() {
    let (scene, _store) = with_agent("manual-start").await;
    let (mut function, mut names) = (String::new(), vec![String::new(); 3]);
    for (heading, script) in scripts(GETTING_STARTED) {
        if script.starts_with("etcdctl_in()") {
            tls::signed(&scene, "example").await;
            function = script;
            continue;
        }
        if heading == "Break it" {
            converged(&scene, "example", 3, LIMIT).await;
            names = members(&scene, "example").await;
        }
        let script = format!("{function}{script}");
        let made_up =
            [("example-x7k2p", 0), ("example-b8d5w", 0), ("example-t2n6c", 1), ("example-m4q9z", 2)];
        follow(&scene, &script, &made_up.map(|(name, n)| (name, names[n].as_str()))).await;
        if script.contains("delete etcdmember") {
            gone(&scene, &names[0]).await;
        }
    }
    has_key(&scene, "example", 3, "greeting").await;
    scene.finish().await;
}

/// Follows a part of the maintenance page, with a cluster of three that keeps its key.
async fn maintain(part: &str, version: &str) {
    let (scene, _store) = with_agent("manual-change").await;
    let cluster = spec::cluster_with("db", 3, |spec| {
        spec.version = version.to_owned();
        spec.storage.storage_class_name = Some("testbed-net".into());
        // Little to pad before the upgrade.
        spec.options.get_or_insert_default().snapshot_count = Some(100);
    });
    scene.create(&cluster).await;
    converged(&scene, "db", 3, LIMIT).await;
    put(&scene, "kept").await;
    for (heading, script) in scripts(part) {
        let member = members(&scene, "db").await.remove(0);
        let node = scene.pods().await.remove(0).spec.unwrap().node_name.unwrap();
        let node = scene.testbed.nodes().into_iter().find(|it| it.name() == node).unwrap();
        let uncordons = if heading == "Draining nodes" { Some(cordon(&node).await) } else { None };
        let (namespace, node) = (scene.namespace.name(), node.name());
        let values =
            [("db-x7k2p", &*member), ("shop", namespace), ("ssd", "testbed-local"), ("node1", &node)];
        follow(&scene, &script, &values).await;
        drop(uncordons);
        match heading {
            "Scaling" => drop(scene.scale("db", 3).await),
            "Replacing a member" => gone(&scene, &member).await,
            _ => {}
        }
        run(&scene, "wait db --timeout 10m").await;
        has_key(&scene, "db", 3, "kept").await;
    }
    scene.finish().await;
}

#[tokio::test]
async fn maintenance_of_the_spec() {
    maintain(split(MAINTENANCE, "Growing volumes").0, "3.5.37").await;
}

#[tokio::test]
async fn maintenance_of_volumes_and_members() {
    maintain(split(split(MAINTENANCE, "Growing volumes").1, "Draining nodes").0, &spec::version()).await;
}

#[tokio::test]
async fn maintenance_of_nodes() {
    maintain(split(MAINTENANCE, "Draining nodes").1, &spec::version()).await;
}

/// What the page says to add for an encrypted backup.
const IDENTITY: (&str, &str) = ("etcd restore db", "etcd restore db --identity-secret age");

/// A cluster with a key and a continuous, encrypted backup.
async fn backed_up(replicas: i32) -> (Scene, ObjectStore) {
    let (scene, store) = with_agent("manual-restore").await;
    scene.cluster("db", replicas).await;
    converged(&scene, "db", replicas as usize, LIMIT).await;
    back_up(&scene, &store).await;
    let revision = put(&scene, "/blue/kept").await;
    windows(&scene, &store, &revision).await;
    (scene, store)
}

#[tokio::test]
async fn restore_after_a_wrong_delete_and_a_lost_quorum() {
    let (scene, _store) = backed_up(3).await;
    for (heading, script) in scripts(split(RESTORE, "Restore into a new cluster").0) {
        let (names, before) = (members(&scene, "db").await, moment().await.to_string());
        let old = scene.get("db").await.status_or_default().cluster_id.clone();
        let revision =
            etcd::ask(&scene, "db", &["get", "none"]).await.unwrap()["header"]["revision"].as_i64().unwrap();
        match heading {
            "Undo a wrong delete" | "Restore in place" => {
                drop(etcd::ask(&scene, "db", &["del", "/blue/kept"]).await.unwrap())
            }
            "See before you act" => {}
            "Follow or cancel it" => {
                let source = json!({"pvc": {"claimName": "missing", "subPath": "db.db"}});
                let request =
                    json!({"clusterID": old, "source": source, "skipSnapshot": true, "snapshotBefore": null});
                scene.edit("db", json!({"spec": {"restoreInPlace": null}})).await;
                scene.edit("db", json!({"spec": {"restoreInPlace": request}})).await;
                let is_held = |db: &EtcdCluster| {
                    db.status_or_default().conditions.iter().any(|c| c.reason == "RestoreHeldBack")
                };
                scene.wait_within("db", "the restore is blocked", LIMIT, is_held).await;
            }
            // The survivor is the youngest follower, so that no two recoveries name the same one.
            _ => lose(&scene, "db", &[names[0].clone(), names[2].clone()]).await,
        }
        let values = [
            ("-11m", &*before),
            ("db-x7k2p", &names[1]),
            ("8125", &(revision + 1).to_string()),
            ("8124", &revision.to_string()),
            ("/blue/orders/17", "/blue/kept"),
            ("history db", "history db --identity-secret age"),
            IDENTITY,
        ];
        follow(&scene, &script, &values).await;
        if script.contains("recover") {
            gone(&scene, &names[0]).await;
            assert_eq!(recovered(&scene, "db").await.survivor, names[1]);
        }
        has_key(&scene, "db", 3, "/blue/kept").await;
    }
    scene.finish().await;
}

/// The file that the page expects on the PVC `snapshots`.
async fn save_file(scene: &Scene) {
    let claim = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "testbed-net",
        "resources": {"requests": {"storage": "1Gi"}}});
    create::<PersistentVolumeClaim>(scene, json!({"metadata": {"name": "snapshots"}, "spec": claim})).await;
    let spec = json!({"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "snapshots", "subPath": "prod"}}});
    create::<EtcdSnapshot>(scene, json!({"metadata": {"name": "db-1"}, "spec": spec})).await;
    complete(scene, "db-1").await;
}

#[tokio::test]
async fn restore_of_copies_and_lost_objects() {
    let (scene, store) = backed_up(1).await;
    let folder = scene.testbed.folder(&format!("{}-files", scene.namespace.name())).unwrap();
    std::fs::write(folder.join("key.txt"), KEY).unwrap();
    let setup = format!(
        "cd {}; export AWS_ENDPOINT_URL={} AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}",
        folder.display(),
        store.endpoint(),
        ObjectStore::KEY,
        ObjectStore::SECRET
    );
    std::os::unix::fs::symlink(store.file("prod"), folder.join("prod")).unwrap();
    let recorded = moment().await.to_string();
    windows(&scene, &store, &put(&scene, "later").await).await;
    for (heading, script) in scripts(split(RESTORE, "Restore into a new cluster").1) {
        let member = scene.members().await[0].name_any();
        if ["The cluster is deleted", "Kubernetes and its disks are lost"].contains(&heading) {
            follow(&scene, "kubectl delete etcdcluster --all --cascade=foreground", &[]).await;
            follow(&scene, "kubectl delete pvc -l etcd-operator.cozystack.io/cluster", &[]).await;
        } else if script.contains("kind: EtcdPrefixRestore") {
            save_file(&scene).await;
        }
        let values = [
            ("my-backups", ObjectStore::BUCKET),
            ("2026-12-18T09:41:00Z", &recorded),
            ("<name>", &member),
            ("--secret s3", &format!("--secret s3 --endpoint {}", store.endpoint())),
            IDENTITY,
        ];
        follow(&scene, &format!("{setup}\n{script}"), &values).await;
        if script.contains("db2") {
            let is_ready =
                |db: &EtcdCluster| conditions::is_true(&db.status_or_default().conditions, conditions::READY);
            scene.wait_within("db2", "the copy is Ready", LIMIT, is_ready).await;
            assert_eq!(etcd::ask(&scene, "db2", &["get", "/blue/kept"]).await.unwrap()["count"], 1);
        } else if heading == "Restore one prefix" {
            let is_complete = |restore: &EtcdPrefixRestore| {
                restore.status.as_ref().is_some_and(|it| it.phase == Some(SnapshotPhase::Complete))
            };
            scene.wait_within("blue-back", "the prefix is restored", LIMIT, is_complete).await;
        }
        run(&scene, "wait db --timeout 10m").await;
        assert_eq!(etcd::ask(&scene, "db", &["get", "/blue/kept"]).await.unwrap()["count"], 1, "{heading}");
    }
    scene.finish().await;
}
