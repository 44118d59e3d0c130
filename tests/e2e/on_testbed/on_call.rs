//! What the person on call sees and does: a healthy change that looks healthy, and the commands for a bad day.

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec, EtcdSnapshot, names};
use k8s_openapi::api::{core::v1::Pod, events::v1::Event};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::continuous::{back_up, moment, put, run};
use crate::plugin::plugin;
use crate::support::converged::{converged, message};
use crate::support::history::History;
use crate::support::shell::sh;
use crate::support::{LIMIT, Scene, etcd, snapshots};

pub(crate) async fn fails(scene: &Scene, line: &str) -> String {
    let (result, text) = plugin(scene, &line.split(' ').map(str::to_owned).collect::<Vec<_>>()).await;
    let text = format!("{text}error: {}", result.expect_err(line));
    println!("$ kubectl etcd {line}\n{text}");
    text
}

async fn keys(scene: &Scene, cluster: &str) -> Value {
    etcd::ask(scene, cluster, &["get", "--prefix", ""]).await.unwrap()["count"].clone()
}

#[tokio::test]
async fn a_deleted_cluster_comes_back_from_its_snapshot_with_its_protection() {
    let mut scene = Scene::without_operator("protected").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    let kubectl =
        async |line: &str| sh(&scene, &format!("kubectl -n {} {line}", scene.namespace.name())).await;
    let root = "create secret generic root --from-literal=password=s3cret-passw0rd";
    kubectl(root).await;
    let spec = json!({"version": crate::support::VERSION, "replicas": 1, "clients": [{"name": "app"}],
        "tls": {"client": {"selfSigned": {}}}, "options": {"autoCompactionRetention": "1h"},
        "auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "root"}, "users": [{"name": "app"}]}});
    crate::backup::create::<EtcdCluster>(&scene, json!({"metadata": {"name": "db"}, "spec": spec})).await;
    run(&scene, "wait db").await;
    let etcdctl = scene.testbed.etcd_tool("etcdctl", crate::support::VERSION).unwrap();
    run(&scene, &format!("run db -- {} put kept 1", etcdctl.display())).await;
    let saved = json!({"clusterRef": {"name": "db"}, "destination": snapshots::location(&store, "prod")});
    crate::backup::create::<EtcdSnapshot>(&scene, json!({"metadata": {"name": "s"}, "spec": saved})).await;
    let record = crate::backup::complete(&scene, "s").await.cluster_spec.unwrap();
    let entry = std::fs::read(store.file("prod/catalog/s.db.json")).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&entry).unwrap()["clusterSpec"], record);
    let before = scene.get("db").await.spec;
    kubectl("delete etcdcluster db --cascade=foreground").await;
    kubectl("delete secret root").await;

    let restore = "restore db --into db --yes";
    let refusal = fails(&scene, restore).await;
    assert!(refusal.contains("apply the EtcdCluster's manifest again"), "{refusal}");
    let advice = refusal.split("run kubectl ").nth(1).unwrap().split(" and then").next().unwrap();
    kubectl(advice).await;
    assert!(fails(&scene, restore).await.contains("root (auth.rootCredentialsSecretRef)"));
    kubectl(root).await;
    run(&scene, restore).await;
    let is_same = |db: &EtcdCluster| EtcdClusterSpec { bootstrap: None, ..db.spec.clone() } == before;
    scene.already("db", "the spec is that from before", is_same).await;
    let usage: Value = serde_json::from_str(&run(&scene, "usage db -o json").await).unwrap();
    assert!(usage.to_string().contains("kept"), "{usage}");

    let source = snapshots::location(&store, "prod/s.db");
    let open = json!({"version": crate::support::VERSION, "replicas": 1, "bootstrap": {"restore": {"source": source}}});
    crate::backup::create::<EtcdCluster>(&scene, json!({"metadata": {"name": "open"}, "spec": open})).await;
    let is_refused =
        |open: &EtcdCluster| json!(open.status).to_string().contains("is from a cluster with TLS");
    scene.wait_within("open", "the restore is refused", LIMIT, is_refused).await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_healthy_change_shows_no_error_and_the_wait_fails_for_an_edit_that_does_not_arrive() {
        let mut scene = Scene::without_operator("looks").await;
        scene.load_operator_image().await;
        scene.start(&[snapshots::IMAGE]).await;
        let (pods, clusters) = (History::<Pod>::start(scene.api()).await, scene.history().await);
        scene.cluster("db", 3).await;
        assert!(run(&scene, "wait db").await.ends_with("is ready: 3 of 3 updated\n"));
        run(&scene, "restart db").await;
        let rollout = run(&scene, "wait db").await;
        assert!(rollout.contains("2 of 3 updated") && !rollout.contains("cannot"), "{rollout}");
        let waits = |pod: &Pod| json!(pod.status)["initContainerStatuses"][1]["state"]["running"].is_object();
        assert!(pods.first(waits).is_some(), "no Pod has waited in {}", names::WAIT_CONTAINER);
        let error = pods.first(|pod| {
            ["Error", "BackOff"].iter().any(|word| json!(pod.status).to_string().contains(word))
        });
        assert_eq!(error.map(|seen| json!(seen.object.status)), None);
        let problem = clusters.first(|cluster| cluster.status_or_default().problem.is_some());
        assert_eq!(problem.map(|seen| message(&seen.object)), None);
        // A busy machine fails probes and mounts, and its scheduler may see a Pod before the PVC.
        let is_harmless = |event: &Event| {
            event.type_.as_deref() != Some("Warning")
                || matches!(event.reason.as_deref(), Some("Unhealthy" | "FailedMount"))
                || event.note.as_ref().is_some_and(|note| {
                    note.contains("persistentvolumeclaim \"data-db-") && note.contains("\" not found")
                })
        };
        let events = scene.already_all::<Event>("there are Events", |all| !all.is_empty()).await;
        let warnings = events.into_iter().filter(|event| !is_harmless(event));
        assert_eq!(Vec::from_iter(warnings.filter_map(|event| event.note)), [""; 0]);

        scene.edit("db", json!({"spec": {"resources": {"requests": {"memory": "512m"}}}})).await;
        assert!(fails(&scene, "wait db").await.contains("Did you mean 512Mi?"));
        let shown = sh(&scene, &format!("kubectl -n {} get etcdcluster db", scene.namespace.name())).await;
        assert!(shown.ends_with("InvalidSpec\n") && shown.contains("RUNNING"), "{shown}");
        assert!(run(&scene, "status db").await.contains("0 of 3 updated. InvalidSpec"));
        scene.finish().await;
    }
}

mod slow {
    use etcd_operator_api::{EtcdSnapshotSchedule, RestoreInPlacePhase, conditions::PROGRESSING};
    use etcd_operator_testbed::ObjectStore;
    use k8s_openapi::api::core::v1::Secret;
    use kube::api::{Patch, PatchParams};

    use super::*;
    use crate::backup::create;
    use crate::support::{converged::wait_condition_within, quota};

    /// One member with two keys, and no other Pod. Returns the command that restores the first key, with the Secret `key`.
    async fn saved(name: &str) -> (Scene, ObjectStore, String) {
        let mut scene = Scene::without_operator(name).await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        scene.cluster("db", 1).await;
        run(&scene, "wait db").await;
        back_up(&scene, &store).await;
        put(&scene, "one").await;
        let taken: Value = serde_json::from_str(&run(&scene, "backup now db -o json").await).unwrap();
        put(&scene, "two").await;
        let suspend = Patch::Merge(json!({"spec": {"suspend": true}}));
        scene.api::<EtcdSnapshotSchedule>().patch("db", &PatchParams::default(), &suspend).await.unwrap();
        scene.wait_all("only the member runs", |all: &[Pod]| all.len() == 1).await;
        let snapshot = taken["snapshot"].as_str().unwrap();
        (
            scene,
            store,
            format!(
                "restore db --in-place --snapshot {snapshot} --identity-secret key --skip-snapshot --yes"
            ),
        )
    }

    async fn key(scene: &Scene, text: &str) {
        create::<Secret>(scene, json!({"metadata": {"name": "key"}, "stringData": {"key.txt": text}})).await;
    }

    #[tokio::test]
    async fn a_restore_that_has_expired_ends_the_wait_and_the_same_command_asks_again() {
        let (scene, _store, restore) = saved("again").await;
        scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 60}})).await;
        let manifest: Value =
            serde_json::from_str(&run(&scene, &format!("{restore} --dry-run -o json")).await).unwrap();
        scene.edit("db", json!({"spec": {"restoreInPlace": manifest["spec"]["restoreInPlace"]}})).await;
        wait_condition_within(&scene, "db", [PROGRESSING, "False", "RequestExpired", ""], LIMIT).await;
        assert!(fails(&scene, "wait db --timeout 0").await.contains("its spec: RequestExpired"));
        scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 600}})).await;
        key(&scene, include_str!("../../fixtures/age/old.txt")).await;
        assert_eq!(keys(&scene, "db").await, 2);
        let restored: Value =
            serde_json::from_str(&run(&scene, &format!("{restore} -o json")).await).unwrap();
        assert_eq!(
            (&restored["ready"], &restored["restoreInPlace"]["phase"]),
            (&json!(true), &json!("Restored"))
        );
        converged(&scene, "db", 1, LIMIT).await;
        assert_eq!(keys(&scene, "db").await, 1);
        scene.finish().await;
    }

    #[tokio::test]
    async fn a_restore_that_fails_after_it_has_stopped_etcd_ends_only_when_etcd_serves_again() {
        let (mut scene, _store, restore) = saved("stopped").await;
        scene.expect_refusals();
        key(&scene, include_str!("../../fixtures/age/new.txt")).await;
        quota(&scene, 1).await;
        let history = scene.history().await;
        let failure = fails(&scene, &format!("{restore} --stop-first")).await;
        assert!(failure.ends_with("The request is withdrawn, and the data is unchanged"), "{failure}");
        let phase = |db: &EtcdCluster| db.status_or_default().restore_in_place.map(|it| it.phase);
        assert!(history.first(|db| phase(db) == Some(RestoreInPlacePhase::Starting)).is_some());
        run(&scene, "health db").await;
        scene
            .already("db", "the request is withdrawn", |db: &EtcdCluster| db.spec.restore_in_place.is_none())
            .await;
        converged(&scene, "db", 1, LIMIT).await;
        assert_eq!(keys(&scene, "db").await, 2);
        scene.finish().await;
    }

    #[tokio::test]
    async fn members_join_although_the_operators_image_cannot_be_pulled() {
        let mut scene = Scene::without_operator("unpulled").await;
        scene.start(&[("OPERATOR_IMAGE", "etcd-operator:absent")]).await;
        scene.cluster("db", 3).await;
        let mut in_memory = crate::support::spec::cluster("memory", 3);
        in_memory.spec.storage.medium = etcd_operator_api::StorageMedium::Memory;
        scene.create(&in_memory).await;
        converged(&scene, "db", 3, LIMIT).await;
        converged(&scene, "memory", 3, LIMIT).await;
        scene.finish().await;
    }

    #[tokio::test]
    async fn the_plugin_alone_undoes_a_wrong_delete() {
        let mut scene = Scene::without_operator("undo").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        scene.cluster("db", 1).await;
        run(&scene, "wait db").await;
        assert!(fails(&scene, "backup now db").await.contains("no EtcdSnapshotSchedule names db"));
        back_up(&scene, &store).await;
        put(&scene, "one").await;
        assert!(run(&scene, "backup now db").await.contains("-manual.db.zst.age, revision 2"));
        put(&scene, "two").await;
        let time = moment().await;
        etcd::ask(&scene, "db", &["del", "--prefix", ""]).await.unwrap();
        let listed: Value = serde_json::from_str(&run(&scene, "backup list db -o json").await).unwrap();
        let manual = listed["snapshots"][1]["file"].as_str().unwrap();
        let status = run(&scene, "status db").await;
        assert!(["Quota", "Last backup", "Restorable"].iter().all(|line| status.contains(line)), "{status}");

        assert!(fails(&scene, "restore db --in-place").await.contains("--identity-secret"));
        let restore = format!("restore db --in-place --at {time} --identity-secret");
        let manifest: EtcdCluster =
            serde_saphyr::from_str(&run(&scene, &format!("{restore} age --dry-run")).await).unwrap();
        assert_eq!(json!(manifest.spec.restore_in_place)["source"]["target"]["time"], json!(time));
        let failure = fails(&scene, &format!("{restore} absent --yes --timeout 29s")).await;
        assert!(failure.contains("--timeout") && failure.contains("The request is withdrawn"), "{failure}");
        scene
            .already::<EtcdCluster>("db", "the request is withdrawn", |db| db.spec.restore_in_place.is_none())
            .await;
        assert!(run(&scene, &format!("{restore} age --yes")).await.contains("-before-restore"));
        converged(&scene, "db", 1, LIMIT).await;
        assert_eq!(keys(&scene, "db").await, 2);

        let folder = tempfile::tempdir().unwrap();
        let bundle = folder.path().join("db.tar.gz").display().to_string();
        plugin(&scene, &["doctor", "db", "--save", &bundle].map(str::to_owned)).await.0.unwrap();
        let saved = sh(&scene, &format!("tar -tzf {bundle}; tar -xzOf {bundle}")).await;
        assert!(
            saved.contains(".etcd.log")
                && saved.contains("ready to serve")
                && !saved.contains("AGE-SECRET-KEY")
        );

        let restored = scene.get("db").await.status_or_default().cluster_id;
        let has_it = |snapshot: &etcd_operator_api::EtcdSnapshot| {
            snapshot
                .status
                .as_ref()
                .and_then(|status| status.artifact.as_ref())
                .is_some_and(|it| it.cluster_id == restored)
        };
        scene.wait_all("a snapshot has the restored data", |all| all.iter().any(has_it)).await;
        scene.api::<EtcdCluster>().delete("db", &DeleteParams::default()).await.unwrap();
        let copies = "kubectl get etcdsnapshots -o jsonpath='{.items[*].metadata.ownerReferences}'";
        assert_eq!(sh(&scene, &format!("{copies} -n {}", scene.namespace.name())).await.trim(), "");
        assert!(fails(&scene, "restore db --in-place --identity-secret age").await.contains("--into db"));
        run(&scene, &format!("restore db --into copy --snapshot {manual} --identity-secret age --yes")).await;
        assert_eq!(keys(&scene, "copy").await, 1);
        // No recorder runs any more. The newest snapshot of the schedule has no key.
        run(&scene, "restore db --into latest --identity-secret age --yes").await;
        assert_eq!(keys(&scene, "latest").await, 2);
        scene.finish().await;
    }
}
