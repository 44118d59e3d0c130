//! Defragmentation: on request, by policy, and after a NOSPACE alarm.

use std::collections::BTreeMap;

use etcd_client::{DeleteOptions, Txn, TxnOp};
use etcd_operator_api::{
    DefragOutcome, DefragPhase, EtcdCluster, EtcdDefrag, EtcdDefragPolicy, EtcdDefragStatus, MemberRole,
    conditions, labels,
};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::PostParams;
use serde_json::{Value, json};

use crate::support::converged::{converged, current_status, wait_condition};
use crate::support::{LIMIT, Scene, bulk, etcd, spec};

const QUOTA: i64 = 4 << 20;

/// Writes up to so many keys of 100 kB. Returns how many etcd took.
async fn fill(scene: &Scene, keys: usize) -> usize {
    let value = "x".repeat(100_000);
    for n in 0..keys {
        if let Err(said) = etcd::ask(scene, "db", &["put", &format!("key-{n:03}"), &value]).await {
            assert!(said.contains("database space exceeded"), "{said}");
            return n;
        }
    }
    keys
}

/// Writes a hundred keys of 100 kB, each until etcd takes it. The operator ends an alarm for which free pages are to blame, so only
/// a client that goes on can fill the database with keys.
async fn keep_filling(scene: &Scene) {
    let value = "x".repeat(100_000);
    for n in 0..100 {
        while etcd::ask(scene, "db", &["put", &format!("key-{n:03}"), &value]).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    }
}

/// Deletes all keys and their history. Their space is then free and still in the files.
async fn empty(scene: &Scene) {
    let deleted = etcd::ask(scene, "db", &["del", "--prefix", "key"]).await.unwrap();
    let revision = deleted["header"]["revision"].to_string();
    let voters = etcd::endpoints(scene, "db", true).await;
    let voter = voters.values().next().expect("a voter");
    // It prints no JSON.
    let said = etcd::etcdctl(scene, voter, &["compaction", "--physical", &revision]).await.unwrap_err();
    assert!(said.contains("compacted revision"), "{said}");
}

/// Waits until every member knows that no more than so many bytes are in use.
async fn counted_below(scene: &Scene, most: i64) {
    let voters = etcd::endpoints(scene, "db", true).await;
    eventually("no history is left", LIMIT, async || {
        // A member counts its free pages when something is written.
        etcd::ask(scene, "db", &["put", "a", "1"]).await?;
        for voter in voters.values() {
            let said = etcd::etcdctl(scene, voter, &["endpoint", "status"]).await?;
            let in_use = said[0]["Status"]["dbSizeInUse"].as_i64();
            if in_use.is_none_or(|bytes| bytes > most) {
                return Err(said.to_string());
            }
        }
        Ok(())
    })
    .await
    .unwrap();
}

fn uids(pods: &[Pod]) -> Vec<Option<String>> {
    pods.iter().map(Pod::uid).collect()
}

async fn complete(scene: &Scene, name: &str, rule: Value) -> EtcdDefragStatus {
    let manifest = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdDefrag",
        "metadata": {"name": name}, "spec": {"clusterRef": {"name": "db"}, "rule": rule}});
    let defrag: EtcdDefrag = serde_json::from_value(manifest).unwrap();
    scene.api::<EtcdDefrag>().create(&PostParams::default(), &defrag).await.unwrap();
    let done = |defrag: Option<&EtcdDefrag>| {
        let status = defrag.and_then(|d| d.status.clone()).unwrap_or_default();
        assert_ne!(status.phase, Some(DefragPhase::Failed), "{status:?}");
        if status.phase == Some(DefragPhase::Complete) { Ok(status) } else { Err(format!("{status:?}")) }
    };
    object(scene.api::<EtcdDefrag>(), name, "the defragmentation is complete", LIMIT, done).await.unwrap()
}

/// The client talks to one member, which answers nothing while it is defragmented. And etcd drops the proposals that are in
/// flight while the leader hands over for its turn. A forwarded one times out.
#[track_caller]
fn assert_only_defragmentations_cost_writes(errors: &[String]) {
    let timeouts = errors.iter().filter(|error| error.contains("Timeout expired")).count();
    let dropped = errors.iter().filter(|error| error.contains("raft proposal dropped")).count();
    assert!(timeouts + dropped == errors.len() && timeouts <= 10, "{errors:?}");
}

#[tokio::test]
async fn a_cluster_full_of_history_cures_itself_without_a_retention_and_then_takes_every_rewrite() {
    let scene = Scene::new("history").await;
    let options = serde_json::from_value(json!({"autoCompactionRetention": "0"})).unwrap();
    scene.create(&spec::cluster_with("db", 3, |spec| spec.options = Some(options))).await;
    converged(&scene, "db", 3, LIMIT).await;
    let before = uids(&scene.pods().await);
    let mut client = bulk::client(&scene, "db").await.unwrap();
    let mut rewrite = async || client.put("one", vec![b'x'; 250_000], None).await.map_err(|e| e.to_string());
    let refusal = loop {
        match rewrite().await {
            Ok(put) => assert!(put.header().unwrap().revision() < 1_000, "the history was compacted"),
            Err(refusal) => break refusal,
        }
    };
    assert!(refusal.contains("database space exceeded"), "{refusal}");

    scene.edit("db", json!({"spec": {"options": null}})).await;
    eventually("etcd takes writes again", LIMIT, async || {
        etcd::ask(&scene, "db", &["put", "again", "1"]).await.map(drop)
    })
    .await
    .unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    let mut errors = Vec::new();
    for _ in 0..1_700 {
        errors.extend(rewrite().await.err());
        assert_only_defragmentations_cost_writes(&errors);
    }

    empty(&scene).await;
    counted_below(&scene, 2 << 20).await;
    // It skips a member that the operator has just defragmented by itself.
    complete(&scene, "default", Value::Null).await;
    for voter in etcd::endpoints(&scene, "db", true).await.values() {
        let said = etcd::etcdctl(&scene, voter, &["endpoint", "status"]).await.unwrap();
        assert!(said[0]["Status"]["dbSize"].as_i64().unwrap() < 4 << 20, "{said}");
    }
    scene.already_all("no member was restarted or replaced", |pods| uids(pods) == before).await;
    scene.finish().await;
}

#[tokio::test]
async fn keys_that_come_and_go_get_no_member_killed_and_large_values_keep_their_history() {
    let scene = Scene::new("heap").await;
    let resources = json!({"requests": {"memory": "128Mi"}, "limits": {"memory": "128Mi"}});
    let resources = serde_json::from_value(resources).unwrap();
    scene.create(&spec::cluster_with("db", 1, |spec| spec.resources = Some(resources))).await;
    converged(&scene, "db", 1, LIMIT).await;
    let mut client = bulk::client(&scene, "db").await.unwrap();
    // As small keys, these 30 MB would fill the limit. etcd keeps at least 5,000 raft entries in its heap.
    let first = client.put("one", "first", None).await.unwrap().header().unwrap().revision();
    for _ in 0..15_000 {
        client.put("one", vec![b'x'; 1_500], None).await.unwrap();
    }
    let options = etcd_client::GetOptions::new().with_revision(first);
    client.get("one", Some(options)).await.expect("the history has room");

    // Their index entries would take 300 MB.
    for batch in 0..4_800 {
        let put = |key| TxnOp::put(format!("k/{batch}/{key}"), "v", None);
        client.txn(Txn::new().and_then(Vec::from_iter((0..128).map(put)))).await.unwrap();
        client.delete("k/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    }
    let has_restarted = |pod: &Pod| json!(pod.status)["containerStatuses"][0]["restartCount"] != 0;
    scene.already_all("etcd has not restarted", |pods| !pods.iter().any(has_restarted)).await;
    scene.finish().await;
}

#[tokio::test]
async fn history_fills_no_cluster_that_has_a_long_retention_or_is_paused() {
    let scene = Scene::new("retention").await;
    let options = json!({"quotaBackendBytes": 32 << 20, "autoCompactionRetention": "1h"});
    scene
        .create(&spec::cluster_with("db", 1, |spec| spec.options = serde_json::from_value(options).ok()))
        .await;
    converged(&scene, "db", 1, LIMIT).await;
    let mut client = bulk::client(&scene, "db").await.unwrap();
    for is_paused in [false, true] {
        scene.annotate("db", labels::RECONCILE_PAUSED, is_paused.then_some("true")).await;
        // Two quotas.
        for _ in 0..640 {
            client.put("one", vec![b'x'; 100_000], None).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(40)).await;
        }
    }
    scene.finish().await;
}

#[tokio::test]
async fn large_values_are_taken_although_small_keys_scatter_the_free_pages() {
    let scene = Scene::new("scatter").await;
    scene.create(&spec::cluster_with("db", 3, |spec| spec.storage.size.0 = "512Mi".to_owned())).await;
    converged(&scene, "db", 3, LIMIT).await;
    let mut client = bulk::client(&scene, "db").await.unwrap();
    let mut errors = Vec::new();
    // Six quotas, at about 3 MB a second.
    for n in 0..1_300 {
        tokio::time::sleep(std::time::Duration::from_millis(140)).await;
        let small = |key| TxnOp::put(format!("small/{}", (n * 128 + key) % 40_000), vec![b'x'; 600], None);
        let small = client.txn(Txn::new().and_then(Vec::from_iter((0..128).map(small)))).await.err();
        let large = client.put(format!("large/{}", n % 10), vec![b'x'; 400_000], None).await.err();
        errors.extend(small.into_iter().chain(large).map(|error| error.to_string()));
        assert_only_defragmentations_cost_writes(&errors);
    }
    scene.finish().await;
}

#[tokio::test]
async fn a_policy_defragments_the_clusters_that_it_chooses_and_no_others() {
    let scene = Scene::new("policy").await;
    for name in ["db", "other"] {
        scene.cluster(name, 1).await;
        converged(&scene, name, 1, LIMIT).await;
    }
    scene.edit("db", json!({"metadata": {"labels": {"team": "blue"}}})).await;
    // A window each minute.
    let manifest = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdDefragPolicy",
        "metadata": {"name": "always"}, "spec": {"clusterSelector": {"matchLabels": {"team": "blue"}},
            "schedule": "* * * * *", "windowMinutes": 1, "rule": {"all": true}}});
    let policy: EtcdDefragPolicy = serde_json::from_value(manifest).unwrap();
    let api = scene.api::<EtcdDefragPolicy>();
    api.create(&PostParams::default(), &policy).await.unwrap();
    let done = |policy: Option<&EtcdDefragPolicy>| {
        let status = policy.and_then(|policy| policy.status.clone()).unwrap_or_default();
        let run = status.last_run.clone().filter(|run| run.defragmented == 1);
        run.map(drop).ok_or_else(|| format!("{status:?}"))
    };
    object(api, "always", "a cluster is defragmented", LIMIT, done).await.unwrap();
    let are_chosen = |all: &[EtcdDefrag]| all.iter().all(|defrag| defrag.spec.cluster_ref.name == "db");
    scene.already_all("no other cluster is defragmented", are_chosen).await;

    // The Go operator's form, for the other cluster, whose version gets the v of its tag meanwhile.
    let before = uids(&scene.pods().await);
    scene.edit("other", json!({"spec": {"version": format!("v{}", crate::support::VERSION)}})).await;
    let manifest = json!({"metadata": {"name": "go"}, "spec": {"clusterRef": {"name": "other"},
        "schedule": {"cron": "@every 2s", "timezone": "Asia/Tokyo"}, "historyLimit": 1, "rule": {"all": true}}});
    let api = scene.api::<EtcdDefragPolicy>();
    api.create(&PostParams::default(), &serde_json::from_value(manifest).unwrap()).await.unwrap();
    let done = |policy: Option<&EtcdDefragPolicy>| {
        let status = policy.and_then(|policy| policy.status.clone()).unwrap_or_default();
        status.last_successful_time.as_ref().map(drop).ok_or_else(|| format!("{status:?}"))
    };
    object(api, "go", "a run has completed", LIMIT, done).await.unwrap();
    let is_seen = |cluster: &EtcdCluster| current_status(cluster).is_some();
    // With the conditions of earlier generations, which `wait_status` leaves out.
    let status = scene.wait_within("other", "the edit is seen", LIMIT, is_seen).await.status_or_default();
    assert_eq!(conditions::find(&status.conditions, conditions::SPEC_WARNINGS), None);
    let now =
        scene.already_all::<Pod>("no Pod was replaced", |pods| pods.len() == 2 && uids(pods) == before).await;
    // The default size has a quota that it holds.
    assert!(now.iter().all(|pod| json!(pod.spec).to_string().contains("--quota-backend-bytes=213909504")));
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_full_cluster_takes_writes_again_once_keys_are_deleted_and_free_space_is_given_back_leader_last()
     {
        let scene = Scene::new("defrag").await;
        let options = serde_json::from_value(json!({"quotaBackendBytes": QUOTA})).unwrap();
        scene.create(&spec::cluster_with("db", 3, |spec| spec.options = Some(options))).await;
        converged(&scene, "db", 3, LIMIT).await;
        let before = uids(&scene.pods().await);

        let alarm = async {
            wait_condition(&scene, "db", [conditions::DEGRADED, "True", "NoSpaceAlarm", "quota of 4 MiB"])
                .await;
            wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "NoSpaceAlarm", "delete keys"])
                .await;
        };
        tokio::select! {
            () = alarm => {}
            () = keep_filling(&scene) => panic!("etcd took 10 MB"),
        }
        etcd::ask(&scene, "db", &["del", "--prefix", "key"]).await.unwrap();
        eventually("etcd takes writes again", LIMIT, async || {
            etcd::ask(&scene, "db", &["put", "again", "1"]).await.map(drop)
        })
        .await
        .unwrap();
        let alarms = etcd::ask(&scene, "db", &["alarm", "list"]).await.unwrap();
        assert_eq!(alarms["alarms"].as_array().map_or(0, Vec::len), 0, "{alarms}");
        converged(&scene, "db", 3, LIMIT).await;

        // Enough to give back 1Mi. A file can take twice what it holds.
        etcd::ask(&scene, "db", &["put", "key", "1"]).await.unwrap();
        empty(&scene).await;
        complete(&scene, "all", json!({"all": true})).await;
        assert_eq!(fill(&scene, 13).await, 13);
        empty(&scene).await;
        counted_below(&scene, 1 << 18).await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let status = complete(&scene, "by-hand", json!({"freeSpaceAbove": "1Mi"})).await;
        assert_eq!((status.defragmented, status.members.len()), (3, 3), "{status:?}");
        let mut ended = BTreeMap::new();
        for member in &status.members {
            assert_eq!(member.outcome, Some(DefragOutcome::Defragmented), "{member:?}");
            assert!(member.db_size_after < member.db_size_before.map(|size| size / 2), "{member:?}");
            assert_eq!(member.role == Some(MemberRole::Leader), member.name == leader, "{member:?}");
            ended.insert(member.name.clone(), member.finished_at.clone());
        }
        assert_eq!(ended.get(&leader), ended.values().max(), "{ended:?}");
        // Nothing is left to give back.
        let again = complete(&scene, "again", json!({"freeSpaceAbove": "1Mi"})).await;
        assert_eq!(again.defragmented, 0, "{again:?}");
        assert!(again.members.iter().all(|m| m.outcome == Some(DefragOutcome::Skipped)), "{again:?}");
        scene.already_all("no member was restarted or replaced", |pods| uids(pods) == before).await;
        scene.finish().await;
    }
}
