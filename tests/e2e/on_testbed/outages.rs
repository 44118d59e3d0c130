//! Edits and faults with which an operator can cause an outage or prolong one.
//!
//! `actors/tests/rules` limits how long the operator may take for each cure, on a virtual clock.

mod bound;
mod edits;
mod slow;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, labels, names};
use etcd_operator_testbed::{Partition, eventually};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use crate::evictions::{counted, evict};
use crate::healing::{assert_told, replaced};
use crate::support::converged::{converged, message, wait_condition};
use crate::support::history::History;
use crate::support::identity::identities;
use crate::support::rollout::Rollout;
use crate::support::writer::Writer;
use crate::support::{LIMIT, QUOTA, Scene, bulk, data_dir, etcd, quota, resource_quota, spec};

/// An accepted edit reaches the first member at once.
const AT_ONCE: Duration = Duration::from_secs(10);

/// Waits until the cluster takes a write.
pub(crate) async fn writable(scene: &Scene) {
    eventually("a write is taken", LIMIT, async || {
        let put = bulk::client(scene, "db").await?.put("again", "1", None).await;
        put.map(drop).map_err(|e| e.to_string())
    })
    .await
    .unwrap();
}

/// The Pods of the members that do not lead.
pub(crate) async fn followers(scene: &Scene) -> Vec<Pod> {
    let (leader, _) = etcd::leader(scene, "db").await.unwrap();
    scene.pods().await.into_iter().filter(|pod| pod.name_any() != leader).collect()
}

#[tokio::test]
async fn a_higher_limit_reaches_a_member_when_all_are_out_of_memory() {
    let scene = Scene::new("oom").await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let members = identities(&scene).await;
    // A starting member reads its log into memory.
    assert_eq!(bulk::fill(&scene, "db", 50).await, 50);
    let limit = |memory: &str| json!({"requests": {"memory": "32Mi"}, "limits": {"memory": memory}});
    // A rollout would stop at the first member.
    scene
        .edit("db", json!({"spec": {"resources": limit("48Mi"), "updateStrategy": {"type": "OnDelete"}}}))
        .await;
    eventually("every member has the low limit", LIMIT, async || {
        let has: Vec<Value> = scene.members().await.iter().map(|m| json!(m.spec.resources)).collect();
        if has.iter().all(|has| *has == limit("48Mi")) { Ok(()) } else { Err(format!("{has:?}")) }
    })
    .await
    .unwrap();
    scene.api::<Pod>().delete_collection(&DeleteParams::default(), &ListParams::default()).await.unwrap();
    eventually("every member is out of memory", LIMIT, async || {
        let pods = scene.pods().await;
        let killed = pods.iter().filter(|pod| json!(pod.status).to_string().contains("OOMKilled")).count();
        if killed == 3 { Ok(()) } else { Err(format!("{killed} are")) }
    })
    .await
    .unwrap();
    scene.edit("db", json!({"spec": {"updateStrategy": {"type": "RollingUpdate"}}})).await;
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "PodOutOfMemory", ""]).await;

    // An edit that fits no node takes one member's node at a time, also after that member has stalled.
    let edited = History::start(scene.api::<EtcdMember>()).await;
    let huge = json!({"requests": {"memory": "999Gi"}, "limits": {"memory": "999Gi"}});
    scene.edit("db", json!({"spec": {"resources": huge}})).await;
    tokio::time::sleep(Duration::from_secs(80)).await;
    let mut holders = BTreeSet::new();
    for seen in edited.all() {
        holders.remove(&seen.object.name_any());
        holders.extend((json!(seen.object.spec.resources) == huge).then(|| seen.object.name_any()));
        assert!(holders.len() <= 1, "{holders:?}");
    }
    assert!(edited.first(|member| json!(member.spec.resources) == huge).is_some());

    let start = Instant::now();
    scene.edit("db", json!({"spec": {"resources": limit("1Gi")}})).await;
    eventually("a Pod has the higher limit", LIMIT, async || {
        let has = |pod: &Pod| json!(pod.spec)["containers"][0]["resources"] == limit("1Gi");
        let pods = scene.pods().await;
        if pods.iter().any(has) {
            return Ok(());
        }
        let grace: Vec<i64> =
            pods.iter().filter_map(|pod| pod.metadata.deletion_grace_period_seconds).collect();
        Err(format!("grace periods of terminating Pods: {grace:?}; {}", message(&scene.get("db").await)))
    })
    .await
    .unwrap();
    let first = start.elapsed();
    writable(&scene).await;
    println!("a Pod had the limit after {first:?}, and a write was taken after {:?}", start.elapsed());
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(identities(&scene).await, members);
    scene.finish().await;
}

#[tokio::test]
async fn a_full_cluster_with_a_member_down_takes_writes_after_a_compaction() {
    let mut scene = Scene::new("full-down").await;
    scene.expect_refusals();
    let options = serde_json::from_value(json!({"quotaBackendBytes": 16 << 20})).unwrap();
    scene.create(&spec::cluster_with("db", 3, |spec| spec.options = Some(options))).await;
    converged(&scene, "db", 3, LIMIT).await;
    let quotas = quota(&scene, 2).await;
    let absent = followers(&scene).await[0].name_any();
    scene.api::<Pod>().delete(&absent, &DeleteParams::default()).await.unwrap();
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "ObjectRefused", "exceeded quota"]).await;
    assert!(bulk::fill(&scene, "db", 40).await < 40);
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "NoSpaceAlarm", "Also:"]).await;

    bulk::free(&scene, "db").await;
    let start = Instant::now();
    writable(&scene).await;
    println!("writes were back after {:?}", start.elapsed());
    scene.already_all::<Pod>("the member is still down", |pods| pods.len() == 2).await;
    quotas.delete(QUOTA, &DeleteParams::default()).await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    writable(&scene).await;
    scene.finish().await;
}

#[tokio::test]
async fn the_only_member_is_restarted_once_the_resource_quota_would_admit_its_next_pod() {
    let mut scene = Scene::new("dry-run").await;
    scene.expect_refusals();
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let roll = Rollout::watch(&scene).await;
    let quotas = quota(&scene, 1).await;
    resource_quota(&scene, "cpu", json!({"requests.cpu": "500m"})).await;
    let (had, more) = (json!(scene.get("db").await.spec.resources), json!({"requests": {"cpu": "600m"}}));
    let why = "exceeded quota: cpu, which has too little requests.cpu for a new Pod";
    let refused = [conditions::DEGRADED, "True", "ObjectRefused", why];
    scene.edit("db", json!({"spec": {"resources": more}})).await;
    wait_condition(&scene, "db", refused).await;
    writable(&scene).await;
    scene.edit("db", json!({"spec": {"resources": had}})).await;
    converged(&scene, "db", 1, LIMIT).await;
    assert_eq!((roll.made(), roll.restarted()), (0, vec![]));

    scene.edit("db", json!({"spec": {"resources": more}})).await;
    wait_condition(&scene, "db", refused).await;
    quotas.delete("cpu", &DeleteParams::default()).await.unwrap();
    converged(&scene, "db", 1, LIMIT).await;
    assert_eq!(roll.made(), 1);
    scene.finish().await;
}

#[tokio::test]
async fn a_leader_whose_database_is_unreadable_is_rebuilt() {
    let scene = Scene::new("unreadable").await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let (writer, clusters) = (Writer::start(&scene, "db").await, scene.history().await);
    let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
    let start = Instant::now();
    data_dir::scramble_database(&leader);
    replaced(&scene, &leader, 3, start).await;
    assert_told(&scene, &clusters, "DataDamaged", &leader).await;
    writer.finish(&scene).await;
    scene.finish().await;
}

#[tokio::test]
async fn no_condition_allows_an_eviction_after_two_volumes_are_lost() {
    let scene = Scene::new("agree").await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let clusters: History<EtcdCluster> = scene.history().await;
    // Between the two losses the operator would begin to replace the first member.
    scene.annotate("db", labels::RECONCILE_PAUSED, Some("true")).await;
    wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
    let now = DeleteParams::default().grace_period(0);
    for name in followers(&scene).await.iter().map(Pod::name_any) {
        scene.api::<PersistentVolumeClaim>().delete(&names::pvc(&name), &now).await.unwrap();
        scene.api::<Pod>().delete(&name, &now).await.unwrap();
    }
    let lost = [conditions::AVAILABLE, "False", "QuorumLost", ""];
    wait_condition(&scene, "db", lost).await;
    scene.annotate("db", labels::RECONCILE_PAUSED, None).await;
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "VolumeMissing", ""]).await;
    wait_condition(&scene, "db", [conditions::DISRUPTIONS_ALLOWED, "False", "BudgetExhausted", ""]).await;
    wait_condition(&scene, "db", lost).await;
    for seen in clusters.all() {
        let is = |kind| conditions::is_true(&seen.object.status_or_default().conditions, kind);
        let fine = is(conditions::DISRUPTIONS_ALLOWED) || is(conditions::READY) || !is(conditions::DEGRADED);
        assert!(is(conditions::AVAILABLE) || !fine, "{}", message(&seen.object));
    }
    scene.finish().await;
}

#[tokio::test]
async fn a_dead_link_between_followers_is_named_and_keeps_the_leader_from_being_evicted() {
    let scene = Scene::new("link").await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let writer = Writer::start(&scene, "db").await;
    let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
    let ends = followers(&scene).await;
    let address = |pod: &Pod| pod.status.clone().unwrap().pod_ip.unwrap();
    let cut = Partition::between(&address(&ends[0]), &address(&ends[1])).unwrap();
    let start = Instant::now();
    let text = wait_condition(&scene, "db", [conditions::DEGRADED, "True", "PeerUnreachable", ""]).await;
    println!("the link was reported after {:?}", start.elapsed());
    assert!(ends.iter().all(|end| text.contains(&end.name_any())) && !text.contains(&leader), "{text}");
    wait_condition(&scene, "db", [conditions::DISRUPTIONS_ALLOWED, "False", "BudgetExhausted", ""]).await;
    counted(&scene, 3, 3, 0).await;
    assert_eq!(evict(&scene, &leader).await, 429);

    cut.heal().unwrap();
    let start = Instant::now();
    converged(&scene, "db", 3, LIMIT).await;
    println!("the report ended after {:?}", start.elapsed());
    writer.finish(&scene).await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_quota_below_the_data_is_held_back_with_both_numbers_and_writes_go_on() {
        let scene = Scene::new("low-quota").await;
        scene.cluster("db", 3).await;
        converged(&scene, "db", 3, LIMIT).await;
        assert_eq!(bulk::fill(&scene, "db", 40).await, 40);
        let (writer, roll) = (Writer::start(&scene, "db").await, Rollout::watch(&scene).await);
        scene.edit("db", json!({"spec": {"options": {"quotaBackendBytes": 16 << 20}}})).await;
        let refused = [conditions::PROGRESSING, "False", "QuotaChangeRefused", "a quota of 16 MiB"];
        wait_condition(&scene, "db", refused).await;
        tokio::time::sleep(AT_ONCE).await;
        let text = wait_condition(&scene, "db", refused).await;
        let size =
            text.split_once(" takes ").and_then(|(_, rest)| rest.split(' ').next()?.parse::<u32>().ok());
        assert!(size.is_some_and(|mib| (38..60).contains(&mib)), "{text}");
        assert_eq!((roll.made(), roll.restarted()), (0, vec![]));
        writable(&scene).await;
        writer.finish(&scene).await;
        scene.finish().await;
    }
}
