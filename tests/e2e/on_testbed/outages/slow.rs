//! The outages that take minutes, or whose kind has a faster test.

use etcd_operator_api::{EtcdOptions, StorageMedium};
use k8s_openapi::api::core::v1::{ResourceQuota, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::PostParams;

use super::*;
use crate::slow::tls_transition::verified_by_name;
use crate::status::{allow, forbid};
use crate::support::converged::rolled_back;
use crate::support::converged::{has, wait_condition_within, wait_status};
use crate::support::identity::gone;

/// The message of a condition as it is now.
async fn said(scene: &Scene, cluster: &str, kind: &str) -> String {
    let status = scene.get(cluster).await.status_or_default();
    conditions::find(&status.conditions, kind).map(|c| c.message.clone()).unwrap_or_default()
}

#[tokio::test]
async fn a_shrink_that_the_data_has_outgrown_has_no_effect_on_a_later_replacement() {
    let mut scene = Scene::new("outgrown").await;
    scene.expect_refusals();
    scene.cluster("db", 3).await;
    let derived = converged(&scene, "db", 3, LIMIT).await.status_or_default().derived_quota_bytes;
    let (old, writer) = (identities(&scene).await, Writer::start(&scene, "db").await);
    let roll = Rollout::watch(&scene).await;
    // The successor gets no Pod.
    let quotas = quota(&scene, 3).await;
    scene.edit("db", json!({"spec": {"storage": {"size": "400Mi"}}})).await;
    let successor = eventually("a successor", LIMIT, async || {
        identities(&scene).await.into_keys().find(|name| !old.contains_key(name)).ok_or("none".to_owned())
    });
    let successor = successor.await.unwrap();
    assert_eq!(bulk::fill(&scene, "db", 75).await, 75);
    let refused = [conditions::PROGRESSING, "False", "StorageChangeRefused", "no volume is replaced"];
    wait_condition(&scene, "db", refused).await;
    gone(&scene, &successor).await;
    quotas.delete(QUOTA, &DeleteParams::default()).await.unwrap();

    let victim = followers(&scene).await[0].name_any();
    scene.api::<EtcdMember>().delete(&victim, &DeleteParams::default()).await.unwrap();
    gone(&scene, &victim).await;
    wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumHealthy", "all 3"]).await;
    wait_condition(&scene, "db", refused).await;
    for member in scene.members().await {
        assert_eq!(member.spec.storage.size, Quantity("1Gi".to_owned()));
        assert_eq!(member.spec.options.unwrap().quota_backend_bytes, derived);
    }
    assert_eq!(roll.restarted(), [victim]);
    assert_eq!(bulk::fill(&scene, "db", 1).await, 1);
    writer.finish(&scene).await;
    scene.finish().await;
}

#[tokio::test]
async fn an_edit_with_which_peers_refuse_each_other_is_taken_back_at_the_first_member() {
    let scene = verified_by_name(3).await;
    let (writer, roll) = (Writer::start(&scene, "db").await, Rollout::watch(&scene).await);
    let start = Instant::now();
    // With the default minReadySeconds.
    scene.edit("db", json!({"spec": {"options": null, "updateStrategy": null}})).await;
    rolled_back(&scene, "cannot connect", 3).await;
    println!("taken back after {:?}: {}", start.elapsed(), message(&scene.get("db").await));
    // The retry makes two more Pods for the same member.
    assert_eq!(roll.restarted().len(), 1, "{:?}", roll.restarted());

    let evicted = eventually("the leader is evicted while no retry runs", LIMIT, async || {
        rolled_back(&scene, "cannot connect", 3).await;
        let (leader, _) = etcd::leader(&scene, "db").await?;
        let pod = scene.api::<Pod>().get(&leader).await.unwrap();
        let code = evict(&scene, &leader).await;
        if code == 201 { Ok(pod) } else { Err(format!("the eviction got {code}")) }
    })
    .await
    .unwrap();
    let is_next = |pod: &Pod| pod.uid() != evicted.uid();
    let next = scene.wait_within(&evicted.name_any(), "the evicted member's next Pod", LIMIT, is_next).await;
    assert!(json!(next.spec).to_string().contains("allowed-hostname"), "{:?}", next.spec);
    writable(&scene).await;
    rolled_back(&scene, "cannot connect", 3).await;
    // A retry would restart a member while the writer compares their data.
    let good = json!({"spec": {"options": {"verifyPeersByName": true}}});
    scene.edit("db", good).await;
    wait_condition_within(&scene, "db", [conditions::PROGRESSING, "False", "Reconciled", ""], LIMIT).await;
    println!("the longest time without a write was {:?}", writer.finish(&scene).await);
    scene.finish().await;
}

#[tokio::test]
async fn rewrites_of_one_key_do_not_fill_the_smallest_volume_with_the_log() {
    let scene = Scene::new("wal").await;
    let cluster = spec::cluster_with("db", 3, |spec| {
        (spec.storage.size, spec.storage.medium) = (Quantity("384Mi".to_owned()), StorageMedium::Memory);
        spec.options = Some(EtcdOptions { max_wals: Some(1), ..EtcdOptions::default() });
    });
    scene.create(&cluster).await;
    converged(&scene, "db", 3, LIMIT).await;
    let members = identities(&scene).await;
    let mut client = bulk::client(&scene, "db").await.unwrap();
    // 500 MB in all. etcd purges its log every 30 s, and what is written in between must fit.
    for n in 1..=1000 {
        tokio::time::sleep(Duration::from_millis(150)).await;
        let put = client.put("one", vec![b'x'; 500_000], None).await;
        let revision = put.unwrap_or_else(|e| panic!("write {n}: {e}")).header().unwrap().revision();
        if n % 20 == 0 {
            client.compact(revision, None).await.unwrap();
        }
    }
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(identities(&scene).await, members);
    for pod in scene.pods().await {
        assert_eq!(json!(pod.status)["containerStatuses"][0]["restartCount"], 0, "{:?}", pod.status);
    }
    scene.finish().await;
}

// Before 1.36, Kubernetes refuses a Service whose name begins with a digit. On newer ones, a policy does here.
#[tokio::test]
async fn progressing_names_the_refused_service_that_the_first_member_waits_for() {
    let mut scene = Scene::new("7up").await;
    scene.expect_refusals();
    let refusal = "a DNS-1035 label must";
    forbid(&scene, "services", refusal).await;
    let probe = json!({"metadata": {"name": "probe"}, "spec": {"ports": [{"port": 80}]}});
    let probe: Service = serde_json::from_value(probe).unwrap();
    let only_ask = PostParams { dry_run: true, ..PostParams::default() };
    eventually("the policy is in force", LIMIT, async || {
        scene.api::<Service>().create(&only_ask, &probe).await.err().ok_or("it is not".to_owned())
    })
    .await
    .unwrap();
    scene.cluster("7up", 3).await;
    wait_status(&scene, "7up", "both conditions name the refusal", LIMIT, |status| {
        has(status, [conditions::DEGRADED, "True", "ObjectRefused", refusal])
            && conditions::find(&status.conditions, conditions::PROGRESSING)
                .is_some_and(|c| c.message.contains(refusal))
    })
    .await;
    allow(&scene).await;
    scene.finish().await;
}

#[tokio::test]
async fn larger_volumes_end_nospace_while_the_pod_of_one_member_is_refused() {
    let mut scene = Scene::new("full-refused").await;
    scene.expect_refusals();
    let storage =
        serde_json::from_value(json!({"size": "320Mi", "storageClassName": "testbed-net"})).unwrap();
    scene.create(&spec::cluster_with("db", 3, |spec| spec.storage = storage)).await;
    converged(&scene, "db", 3, LIMIT).await;
    let absent = followers(&scene).await[0].name_any();
    let quotas = quota(&scene, 2).await;
    scene.api::<Pod>().delete(&absent, &DeleteParams::default()).await.unwrap();
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "ObjectRefused", "exceeded quota"]).await;
    assert!(bulk::fill(&scene, "db", 60).await < 60);
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "NoSpaceAlarm", "Also:"]).await;

    scene.edit("db", json!({"spec": {"storage": {"size": "2Gi"}}})).await;
    writable(&scene).await;
    scene.already_all::<Pod>("a member is still down", |pods| pods.len() < 3).await;
    quotas.delete(QUOTA, &DeleteParams::default()).await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

/// Three members with a quota of 16 MiB, of which a ResourceQuota keeps one from getting a Pod.
async fn small_and_one_away(name: &str) -> Scene {
    let mut scene = Scene::new(name).await;
    scene.expect_refusals();
    let options = serde_json::from_value(json!({"quotaBackendBytes": 16 << 20})).unwrap();
    scene.create(&spec::cluster_with("db", 3, |spec| spec.options = Some(options))).await;
    converged(&scene, "db", 3, LIMIT).await;
    let absent = followers(&scene).await[0].name_any();
    quota(&scene, 2).await;
    scene.api::<Pod>().delete(&absent, &DeleteParams::default()).await.unwrap();
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "ObjectRefused", "exceeded quota"]).await;
    scene
}

// The API server names only the first of the two ResourceQuotas.
#[tokio::test]
async fn a_larger_quota_costs_no_quorum_while_a_second_resource_quota_is_exceeded() {
    let scene = small_and_one_away("two-quotas").await;
    bulk::fill_up(&scene, "db", 16 << 20).await;
    let quotas = resource_quota(&scene, "lowered", json!({"requests.cpu": "1m"})).await;
    let roll = Rollout::watch(&scene).await;
    scene.edit("db", json!({"spec": {"options": {"quotaBackendBytes": 64 << 20}}})).await;
    let says_why = |cluster: &EtcdCluster| message(cluster).contains("exceeded quota: lowered, which");
    scene.wait_within("db", "the status says why no member restarts", LIMIT, says_why).await;
    assert_eq!(roll.restarted(), Vec::<String>::new());
    bulk::client(&scene, "db").await.unwrap();

    quotas.delete("lowered", &DeleteParams::default()).await.unwrap();
    writable(&scene).await;
    quotas.delete(QUOTA, &DeleteParams::default()).await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn one_edit_of_three_clusters_restarts_only_those_that_the_resource_quota_has_room_for() {
    let mut scene = Scene::new("shared-quota").await;
    scene.expect_refusals();
    let names = ["a", "b", "c"];
    for name in names {
        scene.cluster(name, 1).await;
    }
    for name in names {
        wait_condition(&scene, name, [conditions::AVAILABLE, "True", "QuorumHealthy", ""]).await;
    }
    resource_quota(&scene, "cpu", json!({"requests.cpu": "600m"})).await;
    let roll = Rollout::watch(&scene).await;
    let more = json!({"spec": {"resources": {"requests": {"cpu": "300m"}}}});
    futures::future::join_all(names.map(|name| scene.edit(name, more.clone()))).await;
    eventually("one cluster has rolled, and two wait", LIMIT, async || {
        let mut waiting = 0;
        for name in names {
            waiting +=
                usize::from(said(&scene, name, conditions::DEGRADED).await.contains("is not restarted"));
        }
        if (waiting, roll.made()) == (2, 1) { Ok(()) } else { Err(format!("{waiting} wait")) }
    })
    .await
    .unwrap();
    assert_eq!(roll.restarted().len(), 1);
    scene.already_all::<Pod>("each cluster has its Pod", |pods| pods.len() == 3).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_restart_and_a_defragmentation_do_not_pass_leadership_back_and_forth() {
    let scene = small_and_one_away("two-cures").await;
    let term = async || bulk::client(&scene, "db").await.unwrap().status().await.unwrap().raft_term();
    let before = term().await;
    // The restarts wait for the absent member until the alarm. Large values leave free pages to defragment.
    scene.edit("db", json!({"spec": {"options": {"quotaBackendBytes": 128 << 20}}})).await;
    assert!(bulk::fill(&scene, "db", 30).await < 30);
    writable(&scene).await;
    scene.api::<ResourceQuota>().delete(QUOTA, &DeleteParams::default()).await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    let elections = term().await - before;
    assert!(elections < 20, "{elections} elections");
    scene.finish().await;
}

#[tokio::test]
async fn a_refused_expansion_that_is_taken_back_replaces_no_member() {
    let mut scene = Scene::new("not-grown").await;
    scene.expect_refusals();
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let members = identities(&scene).await;
    scene.edit("db", json!({"spec": {"storage": {"size": "100Gi"}}})).await;
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "VolumeCannotGrow", ""]).await;
    scene.edit("db", json!({"spec": {"storage": {"size": "1Gi"}}})).await;
    converged(&scene, "db", 1, LIMIT).await;
    assert_eq!(identities(&scene).await, members);
    scene.finish().await;
}
