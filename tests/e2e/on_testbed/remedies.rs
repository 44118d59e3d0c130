//! The remedies for lost members and refused backups, followed.

use etcd_operator_api::{EtcdMember, EtcdPrefixRestore, EtcdSnapshot, Reason, StorageMedium};
use etcd_operator_testbed::{ObjectStore, eventually};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::backup::{complete, create};
use crate::continuous::{back_up, put, restored, run};
use crate::support::converged::{converged, wait_condition};
use crate::support::{LIMIT, Scene, etcd, snapshots, spec};

/// A cluster with the key `/a/kept`.
async fn started(
    name: &str,
    env: &[(&str, &str)],
    replicas: i32,
    medium: StorageMedium,
) -> (Scene, ObjectStore) {
    let mut scene = Scene::without_operator(name).await;
    let store = snapshots::prepare(&scene).await;
    scene.start(env).await;
    scene.create(&spec::cluster_with("db", replicas, |spec| spec.storage.medium = medium)).await;
    converged(&scene, "db", replicas as usize, LIMIT).await;
    put(&scene, "/a/kept").await;
    (scene, store)
}

async fn has_the_key(scene: Scene, cluster: &str) {
    converged(&scene, cluster, 1, LIMIT).await;
    assert_eq!(etcd::ask(&scene, cluster, &["get", "/a/kept"]).await.unwrap()["count"], 1);
    scene.finish().await;
}

fn says(status: Value, reason: Reason) -> bool {
    status["conditions"][0]["reason"] == reason.as_str()
}

#[tokio::test]
async fn a_cluster_without_members_is_restored_in_place() {
    let (mut scene, store) = started("all-lost", &[snapshots::IMAGE], 1, StorageMedium::default()).await;
    back_up(&scene, &store).await;
    scene.stop().await;
    let (members, name) = (scene.api::<EtcdMember>(), scene.members().await[0].name_any());
    let release = Patch::Merge(json!({"metadata": {"finalizers": null}}));
    members.patch(&name, &PatchParams::default(), &release).await.unwrap();
    members.delete(&name, &DeleteParams::default()).await.unwrap();
    let volume = format!("data-{name}");
    scene.api::<PersistentVolumeClaim>().delete(&volume, &DeleteParams::default()).await.unwrap();
    scene.wait_gone::<PersistentVolumeClaim>(&volume).await;
    scene.start(&[snapshots::IMAGE]).await;
    wait_condition(&scene, "db", ["Degraded", "True", "AllMembersLost", ""]).await;
    let remedy = Reason::AllMembersLost.remedy().unwrap().replace("<cluster>", "db");
    let command = remedy.split('`').nth(1).unwrap().strip_prefix("kubectl etcd ").unwrap();
    run(&scene, &format!("{command} --yes --identity-secret age")).await;
    has_the_key(scene, "db").await;
}

#[tokio::test]
async fn the_last_member_in_memory_is_saved_and_restored_into_a_new_cluster() {
    let (mut scene, store) = started("last-in-memory", &[snapshots::IMAGE], 3, StorageMedium::Memory).await;
    eventually("each member has the key", LIMIT, async || etcd::same_data_everywhere(&scene, "db").await)
        .await
        .unwrap();
    scene.stop().await;
    let names = Vec::from_iter(scene.members().await.iter().map(|member| member.name_any()));
    for name in &names[1..] {
        scene.api::<Pod>().delete(name, &DeleteParams::default()).await.unwrap();
        scene.wait_gone::<Pod>(name).await;
    }
    scene.start(&[snapshots::IMAGE]).await;
    wait_condition(&scene, "db", ["Degraded", "True", "MemoryLost", "no member is replaced"]).await;
    run(&scene, &format!("snapshot save {} --pod {}", store.file("last.db").display(), names[0])).await;
    scene.create(&restored("new", snapshots::location(&store, "last.db"))).await;
    has_the_key(scene, "new").await;
}

#[tokio::test]
async fn a_snapshot_and_a_prefix_restore_are_created_again_once_their_cause_is_gone() {
    let (mut scene, store) = started("refused", &[], 1, StorageMedium::default()).await;
    let save = async |scene: &Scene, name: &str, destination: Value, reason| {
        let spec = json!({"clusterRef": {"name": "db"}, "prefix": "/a/", "destination": destination});
        create::<EtcdSnapshot>(scene, json!({"metadata": {"name": name}, "spec": spec})).await;
        scene.wait::<EtcdSnapshot>(name, "the reason", |it| says(json!(it.status), reason)).await;
    };
    let own_volume = json!({"pvc": {"claimName": format!("data-{}", scene.members().await[0].name_any())}});
    save(&scene, "wrong", own_volume, Reason::SnapshotRefused).await;
    save(&scene, "a", snapshots::location(&store, "saved"), Reason::OperatorImageUnknown).await;
    scene.stop().await;
    scene.start(&[snapshots::IMAGE]).await;
    complete(&scene, "a").await;
    for (name, existing, reason) in
        [("first", "Refuse", Reason::PrefixRestoreFailed), ("second", "Replace", Reason::PrefixRestored)]
    {
        let spec = json!({"clusterRef": {"name": "db"}, "prefix": "/a/", "existingKeys": existing,
            "source": snapshots::source(&store, "a")});
        create::<EtcdPrefixRestore>(&scene, json!({"metadata": {"name": name}, "spec": spec})).await;
        scene
            .wait_within(name, "the reason", LIMIT, |it: &EtcdPrefixRestore| says(json!(it.status), reason))
            .await;
    }
    has_the_key(scene, "db").await;
}
