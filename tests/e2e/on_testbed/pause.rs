//! Scaling to zero, which keeps every member and its volume, and paused reconciliation.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, labels, names};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::DeleteParams;
use serde_json::json;

use crate::support::converged::{converged, has, wait_condition, wait_status};
use crate::support::history::History;
use crate::support::identity::{Identity, identities};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, etcd, membership_log};

/// Longer than the pause between two looks at a cluster for which there is nothing to do.
const QUIET: Duration = Duration::from_secs(35);

/// Waits until the cluster `db` says that it is paused, and checks that it is: every EtcdMember is dormant, the status names
/// each voter's volume, and no Pod is left. Returns the voters.
async fn paused(scene: &Scene) -> BTreeMap<String, Identity> {
    let status = wait_status(scene, "db", "paused, with no progress deadline", LIMIT, |status| {
        let kinds = [conditions::PROGRESSING, conditions::AVAILABLE, conditions::DEGRADED];
        kinds.into_iter().all(|kind| has(status, [kind, "False", "Paused", "data-db-"]))
            && (status.ready_members, status.broken_members, &status.progress_deadline) == (0, 0, &None)
    })
    .await;
    let is_paused = |member: &EtcdMember| {
        let status = member.status_or_default();
        let ready = conditions::find(&status.conditions, conditions::READY);
        member.spec.dormant && ready.is_some_and(|c| c.reason == "Paused")
    };
    // The status ignores a member that was still waiting to join.
    let members = eventually("every member is paused", LIMIT, async || {
        let (all, pods) = (scene.members().await, scene.pods().await.len());
        if pods == 0 && all.iter().all(is_paused) { Ok(all) } else { Err(format!("{pods} Pods, {all:?}")) }
    })
    .await
    .unwrap();
    let mut voters = identities(scene).await;
    voters.retain(|name, _| members.iter().any(|m| m.name_any() == *name && m.status_or_default().is_voter));
    for volume in voters.keys().map(|name| names::pvc(name)) {
        assert!(
            has(&status, [conditions::AVAILABLE, "False", "Paused", &volume]),
            "{status:?} lacks {volume}"
        );
    }
    voters
}

/// Checks that these members are still there, with their IDs and volumes.
async fn has_kept(scene: &Scene, members: &BTreeMap<String, Identity>) {
    let now = identities(scene).await;
    assert!(members.iter().all(|(name, it)| now.get(name) == Some(it)), "{members:?}, then {now:?}");
}

/// Waits until there are so many EtcdMembers.
async fn members(scene: &Scene, n: usize) {
    eventually(&format!("{n} EtcdMembers"), LIMIT, async || {
        let now = scene.members().await.len();
        if now == n { Ok(()) } else { Err(format!("{now}")) }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_paused_cluster_says_so_and_comes_back_as_itself_with_every_key() {
    let scene = Scene::new("pause").await;
    let id = scene.aged_cluster("db", 3).await.status_or_default().cluster_id;
    let before = identities(&scene).await;
    let writer = Writer::start(&scene, "db").await;
    eventually("100 keys", LIMIT, async || {
        if writer.count() >= 25 { Ok(()) } else { Err(writer.count().to_string()) }
    })
    .await
    .unwrap();
    scene.scale("db", 0).await;
    assert_eq!(paused(&scene).await, before, "their UIDs, member IDs and volumes");
    scene
        .already("db", "the same cluster ID", |c: &EtcdCluster| c.status_or_default().cluster_id == id)
        .await;

    // While nothing happens nothing is written.
    let objects =
        || async { (scene.get("db").await.resource_version(), scene.members().await[0].resource_version()) };
    let (asleep, written) = (objects().await, writer.count());
    tokio::time::sleep(QUIET).await;
    assert_eq!(objects().await, asleep, "somebody writes to a cluster that sleeps");
    assert_eq!(writer.count(), written, "somebody serves in a cluster that sleeps");

    let start = std::time::Instant::now();
    scene.scale("db", 3).await;
    assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
    println!("0 to 3 took {:?}", start.elapsed());
    assert_eq!(identities(&scene).await, before);
    scene.already_all("no member is dormant", |all: &[EtcdMember]| all.iter().all(|m| !m.spec.dormant)).await;
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
    scene.finish().await;
}

#[tokio::test]
async fn a_cluster_that_loses_one_of_three_volumes_while_paused_has_every_key_and_replaces_that_member() {
    let scene = Scene::new("lose").await;
    let id = scene.aged_cluster("db", 3).await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;
    scene.scale("db", 0).await;
    let mut members = paused(&scene).await;
    let volume = names::pvc(&members.pop_first().unwrap().0);
    scene.api::<PersistentVolumeClaim>().delete(&volume, &DeleteParams::default()).await.unwrap();
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "VolumeMissing", "have the data"]).await;
    scene.scale("db", 3).await;
    assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
    has_kept(&scene, &members).await;
    writer.finish(&scene).await;
    membership_log::check(&scene, &[]);
    scene.finish().await;
}

/// Pods' UIDs by member.
async fn pod_uids(scene: &Scene) -> BTreeMap<String, Option<String>> {
    scene.pods().await.into_iter().map(|p| (p.name_any(), p.uid())).collect()
}

mod smoke {
    use super::*;

    // A change of mind while a member is on its way in, and another one while everybody sleeps.
    #[tokio::test]
    async fn a_growth_that_is_paused_is_taken_up_with_the_resources_asked_for_meanwhile() {
        let scene = Scene::new("half").await;
        let id = scene.aged_cluster("db", 1).await.status_or_default().cluster_id;
        let writer = Writer::start(&scene, "db").await;
        scene.scale("db", 3).await;
        members(&scene, 3).await;
        scene.scale("db", 0).await;
        let voters = paused(&scene).await;
        let resources = json!({"requests": {"cpu": "70m", "memory": "96Mi"}});
        scene.edit("db", json!({"spec": {"resources": resources}})).await;
        let has_them = |member: &EtcdMember| json!(member.spec.resources)["requests"]["cpu"] == "70m";
        for name in voters.keys() {
            scene.wait_within(name, "the sleeper has the new resources", LIMIT, has_them).await;
        }
        assert_eq!(paused(&scene).await, voters);
        let pods = History::<Pod>::start(scene.api()).await;
        scene.scale("db", 3).await;
        assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
        has_kept(&scene, &voters).await;
        assert_eq!(pods.objects(), 3, "each was started once");
        for pod in scene.pods().await {
            let requests = pod.spec.unwrap().containers[0].resources.clone().unwrap().requests.unwrap();
            assert_eq!(requests["cpu"].0, "70m");
        }
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }
}

mod slow {
    use super::*;

    // The numbers in between, and each time the one volume.
    #[tokio::test]
    async fn a_cluster_that_is_woken_for_one_and_paused_again_still_grows_to_five() {
        let scene = Scene::new("nap").await;
        scene.aged_cluster("db", 1).await;
        let writer = Writer::start(&scene, "db").await;
        scene.scale("db", 0).await;
        let slept = paused(&scene).await;
        scene.scale("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        scene.scale("db", 0).await;
        assert_eq!(paused(&scene).await, slept);
        scene.scale("db", 5).await;
        converged(&scene, "db", 5, LIMIT).await;
        has_kept(&scene, &slept).await;
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }

    // There is no data yet, and nothing promises any.
    #[tokio::test]
    async fn a_cluster_that_is_created_paused_makes_no_member_until_one_is_wanted() {
        let scene = Scene::new("none").await;
        scene.cluster("db", 0).await;
        for (kind, status) in [
            (conditions::AVAILABLE, "False"),
            (conditions::PROGRESSING, "False"),
            (conditions::DEGRADED, "False"),
        ] {
            wait_condition(&scene, "db", [kind, status, "Paused", "no data yet"]).await;
        }
        scene.wait_services("db").await;
        scene.already_count([0, 0, 0, 2]).await;
        scene.scale("db", 1).await;
        converged(&scene, "db", 1, LIMIT).await;
        scene.already_count([1, 1, 1, 2]).await;
        scene.finish().await;
    }

    // What slept on it cannot wake, and nobody else is made in its place.
    #[tokio::test]
    async fn a_volume_that_is_deleted_while_its_member_sleeps_is_told_and_nothing_starts_over_it() {
        let scene = Scene::new("gone").await;
        let id = scene.aged_cluster("db", 1).await.status_or_default().cluster_id;
        scene.scale("db", 0).await;
        let (name, _) = paused(&scene).await.pop_first().unwrap();
        let pods = History::<Pod>::start(scene.api()).await;
        let (volumes, volume) = (scene.api::<PersistentVolumeClaim>(), names::pvc(&name));
        volumes.delete(&volume, &DeleteParams::default()).await.unwrap();
        scene.wait_gone::<PersistentVolumeClaim>(&volume).await;
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "VolumeMissing", &volume]).await;
        scene.scale("db", 3).await;
        scene.wait_within(&name, "the member awake", LIMIT, |m: &EtcdMember| !m.spec.dormant).await;
        wait_condition(
            &scene,
            "db",
            [conditions::DEGRADED, "True", "VolumeMissing", "no member is replaced"],
        )
        .await;
        wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "ClusterUnreachable", ""]).await;
        assert_eq!(pods.objects(), 0, "something was started");
        scene.already_count([1, 0, 0, 2]).await;
        scene
            .already("db", "the same cluster ID", |c: &EtcdCluster| c.status_or_default().cluster_id == id)
            .await;
        scene.finish().await;
    }

    // A person says stop, and still sees what is.
    #[tokio::test]
    async fn an_operator_told_to_keep_its_hands_off_changes_nothing_and_its_status_stays_true() {
        let scene = Scene::new("hands").await;
        scene.aged_cluster("db", 3).await;
        let writer = Writer::start(&scene, "db").await;
        scene.annotate("db", labels::RECONCILE_PAUSED, Some("true")).await;
        wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
        let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
        let victim = identities(&scene).await.into_keys().find(|name| *name != leader).unwrap();
        let old = pod_uids(&scene).await;
        scene.api::<Pod>().delete(&victim, &DeleteParams::default()).await.unwrap();
        scene.edit("db", json!({"spec": {"replicas": 1, "resources": {"requests": {"cpu": "60m"}}}})).await;
        wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumAvailable", "2 of 3"]).await;
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "MembersUnhealthy", &victim]).await;
        tokio::time::sleep(QUIET).await;
        let mut rest = old.clone();
        rest.remove(&victim);
        assert_eq!(pod_uids(&scene).await, rest);
        let stays = |m: &EtcdMember| m.metadata.deletion_timestamp.is_none();
        scene.already_all("three members stay", |all| all.len() == 3 && all.iter().all(stays)).await;

        scene.annotate("db", labels::RECONCILE_PAUSED, None).await;
        let cluster: EtcdCluster = converged(&scene, "db", 1, LIMIT).await;
        assert_eq!(cluster.spec.replicas, 1);
        let is_new = |pod: &Pod| {
            pod.metadata.deletion_timestamp.is_none() && !old.values().any(|uid| *uid == pod.uid())
        };
        scene.already(&scene.members().await[0].name_any(), "it has the new resources", is_new).await;
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }
}
