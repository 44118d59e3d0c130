//! Volumes that grow, volumes that cannot, and volumes that are replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdOptions, conditions};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::{Value, json};

use crate::support::converged::{converged, wait_condition};
use crate::support::history::History;
use crate::support::rollout::Rollout;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, etcd, membership_log, spec};

/// The shortest time before a refused expansion is retried. The retry comes with the first reconcile after it.
const GROW_AGAIN: Duration = Duration::from_secs(60);

fn size(size: &str) -> Value {
    json!({"spec": {"storage": {"size": size}}})
}

/// What each volume is asked to hold, and what it holds.
async fn sizes(scene: &Scene) -> BTreeMap<String, (String, String)> {
    let text = |map: Option<&BTreeMap<String, Quantity>>| {
        map.and_then(|m| m.get("storage")).map(|q| q.0.clone()).unwrap_or_default()
    };
    let all = scene.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap();
    let of = |pvc: PersistentVolumeClaim| {
        let spec = pvc.spec.clone().unwrap_or_default().resources.unwrap_or_default();
        let status = pvc.status.clone().unwrap_or_default();
        (pvc.name_any(), (text(spec.requests.as_ref()), text(status.capacity.as_ref())))
    };
    all.items.into_iter().map(of).collect()
}

#[tokio::test]
async fn members_move_to_smaller_volumes_of_another_class_and_wrong_edits_cost_none() {
    let scene = Scene::new("class").await;
    scene.create(&spec::cluster_with("db", 3, |spec| spec.storage.size = Quantity("2Gi".to_owned()))).await;
    converged(&scene, "db", 3, LIMIT).await;
    let old = sizes(&scene).await;
    etcd::ask(&scene, "db", &["put", "before", "1"]).await.unwrap();
    let writer = Writer::start(&scene, "db").await;
    let storage =
        |size: &str, class: &str| json!({"spec": {"storage": {"size": size, "storageClassName": class}}});

    scene.edit("db", storage("200Mi", "testbed-net")).await;
    wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "StorageChangeRefused", "not 200Mi"])
        .await;
    assert_eq!(sizes(&scene).await, old);

    scene.edit("db", storage("1Gi", "missing")).await;
    wait_condition(
        &scene,
        "db",
        [conditions::PROGRESSING, "True", "SpecChanged", "StorageClass missing exists"],
    )
    .await;
    let stays = |m: &EtcdMember| m.metadata.deletion_timestamp.is_none();
    scene
        .already_all("no member leaves for the successor", |all| all.len() == 4 && all.iter().all(stays))
        .await;

    scene.edit("db", storage("1Gi", "testbed-net")).await;
    for left in (0..3).rev() {
        eventually("an old volume less", LIMIT, async || {
            let now = sizes(&scene).await;
            let old = now.keys().filter(|name| old.contains_key(*name)).count();
            if old <= left { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await
        .unwrap();
    }
    let status = converged(&scene, "db", 3, LIMIT).await.status_or_default();
    assert_eq!(status.derived_quota_bytes, Some(204 << 20));
    let has_class = |pvc: &PersistentVolumeClaim| json!(pvc.spec)["storageClassName"] == "testbed-net";
    scene.already_all("every PVC has the new class", |all| all.iter().all(has_class)).await;
    assert!(sizes(&scene).await.values().all(|(_, capacity)| capacity == "1Gi"));
    etcd::ask(&scene, "db", &["put", "after", "1"]).await.unwrap();
    assert_eq!(etcd::ask(&scene, "db", &["get", "before"]).await.unwrap()["count"], 1);
    writer.finish(&scene).await;
    membership_log::check(&scene, &[]);
    scene.finish().await;
}

#[tokio::test]
async fn a_member_keeps_its_quota_through_a_shrink_that_is_reverted() {
    let scene = Scene::new("quota").await;
    scene.create(&spec::cluster_with("db", 1, |spec| spec.storage.size = Quantity("2Gi".to_owned()))).await;
    converged(&scene, "db", 1, LIMIT).await;
    let history = History::<EtcdMember>::start(scene.api()).await;
    let name = scene.members().await[0].name_any();
    scene.edit("db", json!({"spec": {"updateStrategy": {"type": "OnDelete"}}})).await;
    for (gib, ops) in [("1Gi", 200), ("2Gi", 300)] {
        scene.edit("db", size(gib)).await;
        let has_size = |cluster: &EtcdCluster| json!(cluster.status)["observed"]["storage"]["size"] == gib;
        let cluster = scene.wait_within("db", "the size is accepted", LIMIT, has_size).await;
        assert_eq!(cluster.status_or_default().derived_quota_bytes, Some(665 << 20));
        scene.edit("db", json!({"spec": {"options": {"maxTxnOps": ops}}})).await;
        eventually("another edit reaches the member", LIMIT, async || {
            let options = json!(history.of(&name).last().map(|state| &state.object.spec.options));
            if options["maxTxnOps"] == ops { Ok(()) } else { Err(options.to_string()) }
        })
        .await
        .unwrap();
    }
    for state in history.of(&name) {
        assert_eq!(EtcdOptions::quota(state.object.spec.options.as_ref()), 665 << 20);
    }
    scene.finish().await;
}

mod smoke {
    use super::*;

    // A class that can grow, as most network disks do, without a restart.
    #[tokio::test]
    async fn volumes_grow_one_at_a_time_and_nobody_is_restarted() {
        let scene = Scene::new("grow").await;
        let cluster = spec::cluster_with("db", 3, |spec| {
            spec.storage.storage_class_name = Some("testbed-net".to_owned())
        });
        scene.create(&cluster).await;
        converged(&scene, "db", 3, LIMIT).await;
        let writer = Writer::start(&scene, "db").await;
        let roll = Rollout::watch(&scene).await;
        let volumes = History::<PersistentVolumeClaim>::start(scene.api()).await;
        scene.edit("db", size("2Gi")).await;
        let two = ("2Gi".to_owned(), "2Gi".to_owned());
        eventually("volumes of 2Gi", LIMIT, async || {
            let now = sizes(&scene).await;
            if now.len() == 3 && now.values().all(|size| *size == two) {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        })
        .await
        .unwrap();
        converged(&scene, "db", 3, LIMIT).await;
        let has_size = |m: &EtcdMember| m.spec.storage.size == Quantity("2Gi".to_owned());
        scene.already_all("every member has the size", |all| all.iter().all(has_size)).await;
        assert_eq!(roll.made(), 0);
        // Who was asked to grow and has not yet, over time.
        let mut growing = BTreeSet::new();
        for seen in volumes.all() {
            let spec = seen.object.spec.clone().and_then(|s| s.resources?.requests);
            let status = seen.object.status.clone().and_then(|s| s.capacity);
            if spec == status {
                growing.remove(&seen.object.name_any())
            } else {
                growing.insert(seen.object.name_any())
            };
            assert!(growing.len() <= 1, "more than one at a time: {growing:?}");
        }
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }
}

mod slow {
    use super::*;

    // With a class that cannot grow it is told, once, and nothing else waits for it.
    #[tokio::test]
    async fn volumes_that_cannot_grow_are_told_and_new_members_get_the_new_size() {
        let mut scene = Scene::new("fixed").await;
        scene.expect_refusals();
        scene.cluster("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        let old = sizes(&scene).await;
        let writer = Writer::start(&scene, "db").await;
        scene.edit("db", size("2Gi")).await;
        let volume = old.keys().next().unwrap();
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "VolumeCannotGrow", volume]).await;
        wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumHealthy", ""]).await;
        scene.scale("db", 2).await;
        eventually("two voters", LIMIT, async || {
            let list = etcd::list(&scene, "db").await?;
            if list.counts() == (2, 0) { Ok(()) } else { Err(format!("{list:?}")) }
        })
        .await
        .unwrap();
        let now = sizes(&scene).await;
        assert_eq!(now.get(volume), old.get(volume));
        let new = now.iter().find(|(name, _)| *name != volume).expect("another volume");
        assert_eq!(new.1.0, "2Gi");
        // And a change that needs another Pod is not held back by it either.
        let roll = Rollout::watch(&scene).await;
        scene.edit("db", json!({"spec": {"resources": {"requests": {"cpu": "70m"}}}})).await;
        eventually("two Pods made anew", LIMIT, async || {
            if roll.made() == 2 { Ok(()) } else { Err(format!("{:?}", roll.restarted())) }
        })
        .await
        .unwrap();
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "VolumeCannotGrow", volume]).await;
        wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumHealthy", "all 2"]).await;
        let asked = || {
            // The end of the rollout patches the PVCs too, for their records.
            scene.requests().filter(|r| r.resource == "persistentvolumeclaims" && r.code == 403).total()
        };
        let (since, before, clusters) = (Instant::now(), asked(), scene.history().await);
        tokio::time::sleep(GROW_AGAIN).await;
        let retried = async || (asked() > before).then_some(()).ok_or("no new request".to_owned());
        eventually("a retry of the expansion", LIMIT, retried).await.unwrap();
        let (retries, time) = (asked() - before, since.elapsed());
        assert!(retries as u64 <= 1 + time.as_secs() / GROW_AGAIN.as_secs(), "{retries} retries in {time:?}");
        let other = clusters.first(|cluster| {
            let status = cluster.status_or_default();
            conditions::find(&status.conditions, conditions::DEGRADED)
                .is_none_or(|c| c.reason != "VolumeCannotGrow")
        });
        assert!(other.is_none(), "it was told, not told, and told again: {other:?}");
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }
}
