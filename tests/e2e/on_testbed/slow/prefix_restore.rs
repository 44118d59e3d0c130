//! One tenant's prefix is saved to a bucket and restored, with TLS and authentication.

use etcd_operator_api::{EtcdCluster, EtcdPrefixRestore, EtcdSnapshot, EtcdSnapshotStatus, SnapshotPhase};
use etcd_operator_testbed::{eventually, object};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::auth::{wish, with_root};
use crate::backup::{complete, create};
use crate::support::converged::converged;
use crate::support::{LIMIT, QUOTA, Scene, etcd, quota, snapshots, spec, tls};

async fn as_root(scene: &Scene, args: &[&str]) -> Value {
    let mut all = vec!["--user=root:passw0rd", "--dial-timeout=20s", "--command-timeout=20s"];
    all.extend_from_slice(args);
    eventually("etcd answers", LIMIT, async || etcd::ask(scene, "db", &all).await).await.unwrap()
}

/// One field of each key under a prefix.
async fn under(scene: &Scene, prefix: &str, field: &str) -> Vec<Value> {
    let all = as_root(scene, &["get", "--prefix", prefix]).await;
    all["kvs"].as_array().into_iter().flatten().map(|pair| pair[field].clone()).collect()
}

/// Waits until the restore gives this reason.
async fn wait_reason(scene: &Scene, name: &str, reason: &str) -> EtcdSnapshotStatus {
    let said = |restore: Option<&EtcdPrefixRestore>| {
        let status = restore.and_then(|restore| restore.status.clone()).unwrap_or_default();
        if status.conditions.iter().any(|condition| condition.reason == reason) {
            println!("{name}: {status:?}");
            return Ok(status);
        }
        let ended = matches!(status.phase, Some(SnapshotPhase::Complete | SnapshotPhase::Failed));
        assert!(!ended, "{name}: {status:?}");
        Err(format!("{status:?}"))
    };
    object(scene.api::<EtcdPrefixRestore>(), name, reason, LIMIT, said).await.unwrap()
}

#[tokio::test]
async fn a_blocked_restore_that_replaces_keys_expires_and_another_one_works() {
    let mut scene = Scene::without_operator("prefix-expires").await;
    let store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.expect_refusals();
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let ask = async |args: &[&str]| etcd::ask(&scene, "db", args).await.unwrap();
    ask(&["put", "/a/saved", "1"]).await;
    let destination = snapshots::location(&store, "");
    let snapshot = json!({"clusterRef": {"name": "db"}, "prefix": "/a/", "destination": destination});
    create::<EtcdSnapshot>(&scene, json!({"metadata": {"name": "a"}, "spec": snapshot})).await;
    complete(&scene, "a").await;
    let restore = json!({"clusterRef": {"name": "db"}, "source": snapshots::location(&store, "a.db"),
        "prefix": "/a/", "existingKeys": "Replace"});

    let quotas = quota(&scene, 1).await;
    scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 60}})).await;
    create::<EtcdPrefixRestore>(&scene, json!({"metadata": {"name": "blocked"}, "spec": restore})).await;
    assert_eq!(wait_reason(&scene, "blocked", "RequestExpired").await.phase, Some(SnapshotPhase::Failed));
    quotas.delete(QUOTA, &DeleteParams::default()).await.unwrap();
    scene.edit("db", json!({"spec": {"progressDeadlineSeconds": 600}})).await;
    ask(&["put", "/a/later", "1"]).await;
    assert_eq!(ask(&["get", "--prefix", "/a/"]).await["count"], 2);

    create::<EtcdPrefixRestore>(&scene, json!({"metadata": {"name": "again"}, "spec": restore})).await;
    wait_reason(&scene, "again", "PrefixRestored").await;
    wait_reason(&scene, "blocked", "RequestExpired").await;
    assert_eq!(ask(&["get", "--prefix", "/a/"]).await["count"], 1);
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn one_tenant_is_saved_and_put_back_and_its_neighbour_is_not_touched() {
        tls::on();
        let mut scene = Scene::without_operator("prefixes").await;
        let store = snapshots::prepare(&scene).await;
        let env = [snapshots::IMAGE];
        scene.start(&env).await;
        let s3 = |key: &str| snapshots::location(&store, key);
        wish(&scene, "passw0rd").await;
        scene.create(&spec::cluster_with("db", 3, |spec| spec.auth = Some(with_root()))).await;
        converged(&scene, "db", 3, LIMIT).await;
        scene
            .wait_within::<EtcdCluster>("db", "authentication is on", LIMIT, |db| {
                db.status_or_default().auth_enabled
            })
            .await;

        for key in ["/a/1", "/a/2", "/ab/1"] {
            as_root(&scene, &["put", key, key]).await;
        }
        let lease = as_root(&scene, &["lease", "grant", "3600"]).await["ID"].as_i64().unwrap();
        as_root(&scene, &["put", "/a/3", "leased", &format!("--lease={lease:x}")]).await;
        let (saved, neighbour) =
            (under(&scene, "/a/", "value").await, under(&scene, "/ab/", "mod_revision").await);
        let snapshot = json!({"clusterRef": {"name": "db"}, "prefix": "/a/", "destination": s3("")});
        create::<EtcdSnapshot>(&scene, json!({"metadata": {"name": "a"}, "spec": snapshot})).await;
        let artifact = complete(&scene, "a").await.artifact.unwrap();
        println!("saved: {artifact:?}");
        assert_eq!(artifact.keys, Some(3));
        as_root(&scene, &["del", "/a/1"]).await;
        as_root(&scene, &["put", "/a/4", "later"]).await;

        // The kubelet would make one dollar sign of two.
        for (name, file, prefix, existing) in [
            ("refused", "a.db", "/ab/", "Refuse"),
            ("copy", "a.db", "/$$copy/", "Refuse"),
            ("back", "late.db", "/a/", "Replace"),
        ] {
            let restore = json!({"clusterRef": {"name": "db"}, "source": s3(file), "prefix": prefix, "existingKeys": existing});
            create::<EtcdPrefixRestore>(&scene, json!({"metadata": {"name": name}, "spec": restore})).await;
        }
        // Its file comes late, and another operator process sees the end.
        wait_reason(&scene, "back", "PrefixRestoreRetried").await;
        scene.stop().await;
        std::fs::hard_link(store.file("a.db"), store.file("late.db")).unwrap();
        scene.start(&env).await;
        let refused = wait_reason(&scene, "refused", "PrefixRestoreFailed").await;
        assert!(refused.conditions[0].message.contains("keys under /ab/"), "{refused:?}");
        for (name, prefix) in [("copy", "/$$copy/"), ("back", "/a/")] {
            let status = wait_reason(&scene, name, "PrefixRestored").await;
            assert_eq!(status.phase, Some(SnapshotPhase::Complete));
            assert_eq!(status.artifact.unwrap().checksum, artifact.checksum);
            assert_eq!(under(&scene, prefix, "value").await, saved, "{name}");
            assert!(
                under(&scene, prefix, "lease").await[2].as_i64().is_some_and(|own| own != lease),
                "{name}"
            );
        }
        assert_eq!(under(&scene, "/ab/", "mod_revision").await, neighbour);
        eventually("only the members' Pods are left", LIMIT, async || {
            let pods = scene.pods().await.len();
            if pods == 3 { Ok(()) } else { Err(format!("{pods} Pods")) }
        })
        .await
        .unwrap();
        scene.finish().await;
    }
}
