//! etcd upgrades and downgrades while a client writes, and the version changes that are refused.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdMember, EtcdSnapshot, SnapshotPhase, conditions, labels};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, PostParams};
use serde_json::json;

use crate::support::converged::{converged, rolled_back, wait_condition};
use crate::support::history::History;
use crate::support::identity::identities;
use crate::support::rollout::Rollout;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, VERSION, etcd, failpoint_chain, membership_log, spec};

async fn set_version(scene: &Scene, version: &str) {
    scene.edit("db", json!({"spec": {"version": version}})).await;
}

/// Waits until so many more writes were acknowledged.
async fn written(writer: &Writer, more: usize) {
    let before = writer.count();
    eventually(&format!("{more} more writes"), LIMIT, async || {
        let now = writer.count() - before;
        if now >= more { Ok(()) } else { Err(now.to_string()) }
    })
    .await
    .unwrap();
}

/// What each member's process last said of its version.
async fn running(scene: &Scene) -> BTreeMap<String, Option<String>> {
    let of = |m: EtcdMember| (m.name_any(), m.status_or_default().version);
    scene.members().await.into_iter().map(of).collect()
}

/// Tries to set a version to which etcd cannot go, and checks that it is told and that nothing comes of it.
async fn refused(scene: &Scene, version: &str, message: &str) {
    let before = running(scene).await;
    let pods = History::<Pod>::start(scene.api()).await;
    set_version(scene, version).await;
    wait_condition(scene, "db", [conditions::PROGRESSING, "False", "VersionStepRefused", message]).await;
    wait_condition(scene, "db", [conditions::AVAILABLE, "True", "QuorumHealthy", ""]).await;
    // An accepted version would reach the first member at once, not at the next look.
    tokio::time::sleep(Duration::from_secs(10)).await;
    wait_condition(scene, "db", [conditions::PROGRESSING, "False", "VersionStepRefused", message]).await;
    assert_eq!((pods.objects(), running(scene).await), (3, before));
}

// One minor at a time, and each time the same cluster.
#[tokio::test]
async fn a_cluster_goes_from_3_5_to_3_7_by_3_6_and_neither_skips_a_minor_nor_goes_back() {
    let scene = Scene::new("up").await;
    scene.create(&spec::to_upgrade("db", 3, "3.5.37")).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    let members = identities(&scene).await;
    let writer = Writer::start(&scene, "db").await;
    refused(&scene, "3.7.5", "Set version to a 3.6 release first").await;
    for version in ["3.6.18", "3.7.5"] {
        written(&writer, 20).await;
        let roll = Rollout::watch(&scene).await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let start = Instant::now();
        set_version(&scene, version).await;
        let after = converged(&scene, "db", 3, LIMIT).await;
        println!("the upgrade to {version} took {:?}", start.elapsed());
        roll.check(&leader);
        assert_eq!(after.status_or_default().cluster_id, id);
        assert_eq!(identities(&scene).await, members);
        assert!(running(&scene).await.values().all(|v| v.as_deref() == Some(version)));
    }
    refused(&scene, "3.6.18", "cannot be downgraded").await;
    set_version(&scene, "3.7.5").await;
    converged(&scene, "db", 3, LIMIT).await;
    let gap = writer.finish(&scene).await;
    println!("the longest time without a write was {gap:?}");
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
    scene.finish().await;
}

#[tokio::test]
async fn a_confirmed_downgrade_outlives_its_operator_and_the_replacement_of_a_member() {
    let mut scene = Scene::without_operator("down").await;
    scene.start(&[("ETCD_OPERATOR_FAILPOINTS", "downgrade:after"), failpoint_chain::IDENTITY]).await;
    scene.create(&spec::to_upgrade("db", 3, VERSION)).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;
    written(&writer, 20).await;
    set_version(&scene, "3.5.37").await;
    wait_condition(
        &scene,
        "db",
        [conditions::PROGRESSING, "False", "VersionStepRefused", "allow-downgrade-to=3.5"],
    )
    .await;
    scene.annotate("db", labels::ALLOW_DOWNGRADE_TO, Some("3.5")).await;
    scene.operator().wait(LIMIT).await.unwrap();
    assert!(scene.operator_log().contains("failpoint downgrade:after reached"));

    // Its successor has to join while the downgrade is enabled.
    let replaced = scene.members().await[0].name_any();
    scene.api::<EtcdMember>().delete(&replaced, &DeleteParams::default()).await.unwrap();
    scene.operator().restart_with(&[failpoint_chain::IDENTITY]).await.unwrap();
    eventually("three members run 3.5", LIMIT, async || {
        let now = running(&scene).await;
        let done = now.len() == 3 && now.values().all(|version| version.as_deref() == Some("3.5.37"));
        if done && !now.contains_key(&replaced) { Ok(()) } else { Err(format!("{now:?}")) }
    })
    .await
    .unwrap();
    assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
    written(&writer, 20).await;
    writer.finish(&scene).await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn no_member_gets_a_new_version_before_the_snapshot_is_stored_whatever_keeps_that_waiting() {
        let mut scene = Scene::without_operator("saved").await;
        scene.load_operator_image().await;
        scene.start(&[("OPERATOR_IMAGE", "etcd-operator:dev")]).await;
        scene.create(&spec::to_upgrade("db", 1, VERSION)).await;
        converged(&scene, "db", 1, LIMIT).await;
        let before = running(&scene).await;

        let place = json!({"destination": {"pvc": {"claimName": "snapshots"}}});
        let spec = json!({"version": "3.7.5", "replicas": 3, "updateStrategy": {"snapshotBefore": place}});
        scene.edit("db", json!({ "spec": spec })).await;
        // The volume is missing.
        wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "UpgradeHeldBack", "snapshotBefore"])
            .await;
        eventually("the cluster grows all the same", LIMIT, async || {
            let now = running(&scene).await;
            let same = now.values().all(|version| before.values().all(|before| version == before));
            if now.len() == 3 && same { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await
        .unwrap();

        let volume = json!({"metadata": {"name": "snapshots"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "storageClassName": "testbed-net", "resources": {"requests": {"storage": "1Gi"}}}});
        let volume = serde_json::from_value(volume).unwrap();
        scene.api::<PersistentVolumeClaim>().create(&PostParams::default(), &volume).await.unwrap();
        converged(&scene, "db", 3, LIMIT).await;
        assert!(running(&scene).await.values().all(|version| version.as_deref() == Some("3.7.5")));
        let mut all = scene.already_all("one snapshot", |all: &[EtcdSnapshot]| all.len() == 1).await;
        let status = all.remove(0).status.unwrap();
        assert_eq!(status.phase, Some(SnapshotPhase::Complete));
        assert_eq!(
            Some(&status.artifact.unwrap().etcd_version),
            before.values().next(),
            "it is of the old version"
        );
        scene.finish().await;
    }
}

mod slow {
    use etcd_operator_api::EtcdCluster;

    use super::*;
    use crate::support::snapshots;

    #[tokio::test]
    async fn an_upgrade_that_is_held_after_its_snapshot_takes_one_more_before_the_first_member() {
        let mut scene = Scene::without_operator("saved-again").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        scene.create(&spec::to_upgrade("db", 3, VERSION)).await;
        converged(&scene, "db", 3, LIMIT).await;
        let roll = Rollout::watch(&scene).await;

        // The first restart waits for `minReadySeconds` of the other members.
        let place = json!({"destination": snapshots::location(&store, "before")});
        let strategy = json!({"snapshotBefore": place, "minReadySeconds": 1800});
        let spec = json!({"version": "3.7.5", "progressDeadlineSeconds": 60, "updateStrategy": strategy});
        scene.edit("db", json!({ "spec": spec })).await;
        let is_old = |db: &EtcdCluster| {
            let status = json!(db.status);
            status["observed"]["version"] == "3.7.5" && status["upgradeWaitsSince"].is_null()
        };
        scene.wait_within("db", "the snapshot is no longer recent", LIMIT, is_old).await;
        tokio::time::sleep(Duration::from_secs(40)).await;
        scene
            .already_all("one snapshot while the rollout is held", |all: &[EtcdSnapshot]| all.len() == 1)
            .await;
        assert_eq!(roll.restarted(), Vec::<String>::new());

        scene
            .edit(
                "db",
                json!({"spec": {"progressDeadlineSeconds": 600, "updateStrategy": {"minReadySeconds": 1}}}),
            )
            .await;
        converged(&scene, "db", 3, LIMIT).await;
        assert!(running(&scene).await.values().all(|version| version.as_deref() == Some("3.7.5")));
        let is_of_old_version =
            |snapshot: &EtcdSnapshot| json!(snapshot.status)["artifact"]["etcdVersion"] == VERSION;
        let are_two = |all: &[EtcdSnapshot]| all.len() == 2 && all.iter().all(is_of_old_version);
        scene.already_all("two snapshots of the old version", are_two).await;
        scene.finish().await;
    }

    // The operator is away while two versions run side by side.
    #[tokio::test]
    async fn an_upgrade_that_outlives_its_operator_is_ended_by_the_next_one() {
        let mut scene = Scene::new("away").await;
        scene.create(&spec::to_upgrade("db", 3, VERSION)).await;
        let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
        let members = identities(&scene).await;
        let writer = Writer::start(&scene, "db").await;
        let roll = Rollout::watch(&scene).await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        set_version(&scene, "3.7.5").await;
        eventually("one is on 3.7", LIMIT, async || {
            let now = running(&scene).await;
            if now.values().any(|v| v.as_deref() == Some("3.7.5")) { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await
        .unwrap();
        scene.stop().await;
        // Two versions serve side by side for as long as it takes.
        written(&writer, 20).await;
        scene.start(&[]).await;
        assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
        roll.check(&leader);
        assert_eq!(identities(&scene).await, members);
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }

    #[tokio::test]
    async fn a_version_that_cannot_be_pulled_stops_at_the_first_member_and_is_taken_back() {
        let scene = Scene::new("nopull").await;
        let id = scene.aged_cluster("db", 3).await.status_or_default().cluster_id;
        let members = identities(&scene).await;
        let version = scene.get("db").await.spec.version;
        let writer = Writer::start(&scene, "db").await;
        let roll = Rollout::watch(&scene).await;
        // No registry answers "not found" here, so the Pod fails only by this timeout.
        let strategy = json!({"pendingTimeoutSeconds": 30});
        scene.edit("db", json!({"spec": {"version": "3.6.99", "updateStrategy": strategy}})).await;
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "ImagePullFailed", "3.6.99"]).await;
        wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumAvailable", "2 of 3"]).await;
        rolled_back(&scene, "3.6.99", 3).await;
        set_version(&scene, &version).await;
        assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
        assert_eq!(roll.restarted().len(), 1, "{:?}", roll.restarted());
        assert!(roll.fewest_up() >= 2);
        roll.one_permit_at_a_time();
        assert_eq!(identities(&scene).await, members);
        writer.finish(&scene).await;
        let counts = membership_log::check(&scene, &[]);
        assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
        scene.finish().await;
    }
}
