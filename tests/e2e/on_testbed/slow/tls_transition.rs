//! TLS is turned on and off while a client writes.

use std::time::Instant;

use etcd_operator_api::{EtcdCluster, conditions, labels};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::api::core::v1::{Event, Pod, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::support::converged::{message, rolled_back, settled, wait_condition, wait_condition_within};
use crate::support::history::History;
use crate::support::rollout::Rollout;
use crate::support::writer::Writer;
use crate::support::{LIMIT, SETTLE, Scene, etcd, membership_log, spec, tls};

/// Creates the cluster with this `spec.tls`. The test's clients are plain.
async fn begin(prefix: &str, replicas: i32, with: Value) -> Scene {
    let ca = &tls::on().old;
    tls::suspend(true);
    let scene = Scene::new(prefix).await;
    tls::issue(&scene, "db", ca).await;
    scene
        .create(&spec::cluster_with("db", replicas, |spec| spec.tls = serde_json::from_value(with).unwrap()))
        .await;
    scene
}

fn peer() -> Value {
    json!({"peer": {"secretRef": {"name": "db-peer"}}})
}

/// Waits until three members are as the spec says, and prints each status on the way.
async fn rests(scene: &Scene) {
    rests_with(scene, 3).await;
}

async fn rests_with(scene: &Scene, replicas: usize) {
    let (start, mut last) = (Instant::now(), String::new());
    object(
        scene.api::<EtcdCluster>(),
        "db",
        "the members at rest",
        LIMIT * 2,
        |cluster: Option<&EtcdCluster>| {
            let cluster = cluster.ok_or("it is gone")?;
            if message(cluster) != last {
                last = message(cluster);
                println!("{:.0?}: {last}", start.elapsed());
            }
            settled(cluster, replicas).map(drop)
        },
    )
    .await
    .unwrap();
}

async fn listed(scene: &Scene) -> Vec<etcd::Listed> {
    eventually("a member list", SETTLE, async || etcd::list(scene, "db").await).await.unwrap().members
}

async fn finish(writer: Writer, scene: &Scene) {
    let (count, failed) = (writer.count(), writer.failures_in_a_row());
    let gap = writer.finish(scene).await;
    println!("{count} writes, at most {failed} failed in a row, longest gap {gap:?}");
}

/// Checks that no member is new, and that all have peer TLS or none has.
async fn same_members(scene: &Scene, before: &[etcd::Listed], secure: bool) {
    for member in listed(scene).await {
        assert!(before.iter().any(|old| old.id == member.id), "{member:?} is new");
        let schemes: Vec<bool> = member.peer_urls.iter().map(|url| url.starts_with("https:")).collect();
        assert_eq!(schemes, [secure], "{member:?}");
    }
    let is_right = |pod: &Pod| json!(pod.spec).to_string().contains("--peer-client-cert-auth") == secure;
    scene.already_all(&format!("each Pod has peer TLS: {secure}"), |pods| pods.iter().all(is_right)).await;
}

fn stayed_available(statuses: &History<EtcdCluster>) {
    for seen in statuses.all() {
        let said = message(&seen.object);
        assert!(!said.contains("Available=False"), "{said}");
    }
}

/// Sets `spec.tls` under a client. The same members end up as it says, after one restart each for each pass.
async fn peers_change(scene: Scene, to: Value, passes: usize) {
    rests(&scene).await;
    let (before, secure) = (listed(&scene).await, !to.is_null());
    let writer = Writer::start(&scene, "db").await;
    let (pods, statuses) = (History::<Pod>::start(scene.api()).await, scene.history().await);
    scene.annotate("db", labels::TURN_OFF_TLS, (!secure).then_some("peer")).await;
    scene.edit("db", json!({"spec": {"tls": to}})).await;
    rests(&scene).await;
    finish(writer, &scene).await;
    same_members(&scene, &before, secure).await;
    assert_eq!(pods.objects(), 3 * (1 + passes));
    // Members that leave auto-TLS keep their URLs.
    assert_eq!(membership_log::check(&scene, &[]).contains_key("member-update"), passes == 3);
    stayed_available(&statuses);
    scene.finish().await;
}

#[tokio::test]
async fn peer_tls_is_turned_on_under_a_client() {
    peers_change(begin("peer-on", 3, Value::Null).await, peer(), 3).await;
}

#[tokio::test]
async fn peer_tls_is_turned_off_under_a_client() {
    peers_change(begin("peer-off", 3, peer()).await, Value::Null, 3).await;
}

#[tokio::test]
async fn peer_tls_is_taken_back_in_the_second_pass_under_a_client() {
    let scene = begin("peer-back", 3, Value::Null).await;
    rests(&scene).await;
    let before = listed(&scene).await;
    let writer = Writer::start(&scene, "db").await;
    let (pods, statuses) = (History::<Pod>::start(scene.api()).await, scene.history().await);
    scene.edit("db", json!({"spec": {"tls": peer()}})).await;
    let listens = |pod: &Pod| json!(pod.spec).to_string().contains("--listen-peer-urls=https:");
    eventually("a Pod of the second pass", LIMIT * 2, async || {
        if scene.pods().await.iter().any(listens) { Ok(()) } else { Err(message(&scene.get("db").await)) }
    })
    .await
    .unwrap();
    // The annotation turn-off-tls is needed only from the third pass on.
    println!("taken back at: {}", message(&scene.edit("db", json!({"spec": {"tls": null}})).await));
    rests(&scene).await;
    finish(writer, &scene).await;
    same_members(&scene, &before, false).await;
    let spared = |member: &etcd::Listed| !pods.of(&member.name).iter().any(|seen| listens(&seen.object));
    assert!(before.iter().any(spared), "the second pass went on to its end");
    assert!(membership_log::check(&scene, &[]).contains_key("member-update"));
    stayed_available(&statuses);
    scene.finish().await;
}

/// A cluster without members, whose peer certificate has a name that does not resolve. The operator cannot know that.
async fn with_unresolved_name(prefix: &str) -> Scene {
    let scene = begin(prefix, 0, Value::Null).await;
    let pair = tls::on().old.sign(&[&format!("*.db.{}.svc", scene.namespace.name()), "db-peer"]);
    let data = Patch::Merge(json!({"stringData": {"tls.crt": pair.certificate, "tls.key": pair.key}}));
    scene.api::<Secret>().patch("db-peer", &PatchParams::default(), &data).await.unwrap();
    scene
}

/// A cluster whose members accept each other only with `verifyPeersByName`.
pub(crate) async fn verified_by_name(replicas: usize) -> Scene {
    let scene = with_unresolved_name("by-name").await;
    let spec = json!({"replicas": replicas, "tls": peer(), "options": {"verifyPeersByName": true}});
    scene.edit("db", json!({ "spec": spec })).await;
    rests_with(&scene, replicas).await;
    scene
}

#[tokio::test]
async fn peer_tls_with_a_name_that_does_not_resolve_is_taken_back() {
    let scene = with_unresolved_name("unresolved").await;
    scene.scale("db", 3).await;
    rests(&scene).await;
    let before = listed(&scene).await;
    let (writer, statuses) = (Writer::start(&scene, "db").await, scene.history().await);
    let start = Instant::now();
    scene.edit("db", json!({"spec": {"tls": peer()}})).await;
    rolled_back(&scene, "cannot connect", 3).await;
    println!("taken back after {:?}", start.elapsed());
    // The first pass has worked, so it stays. Only a retry takes a member to the second pass again.
    let in_first_pass = |pod: &Value| pod["spec"].to_string().contains("--listen-peer-urls=http:");
    super::cloud::wait_pods(&scene, 3, "are in the first pass", in_first_pass).await;
    scene.edit("db", json!({"spec": {"tls": null}})).await;
    rests(&scene).await;
    same_members(&scene, &before, false).await;
    finish(writer, &scene).await;
    stayed_available(&statuses);
    scene.finish().await;
}

/// Removes `verifyPeersByName` from every Pod by hand, the leader's last, and sets it again after `meanwhile`.
async fn verify_peers_by_name_again(meanwhile: impl AsyncFnOnce(&Scene)) {
    let scene = verified_by_name(3).await;
    let before = listed(&scene).await;
    scene.edit("db", json!({"spec": {"options": null, "updateStrategy": {"type": "OnDelete"}}})).await;
    eventually("every member has the edit", LIMIT, async || {
        let members = json!(scene.members().await.iter().map(|m| &m.spec).collect::<Vec<_>>()).to_string();
        if members.contains("verifyPeersByName") { Err(members) } else { Ok(()) }
    })
    .await
    .unwrap();
    let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
    let pods = scene.api::<Pod>();
    for name in before.iter().map(|member| &member.name).filter(|name| **name != leader) {
        pods.delete(name, &Default::default()).await.unwrap();
        let is_next = |pod: &Pod| {
            let is_ready = json!(pod.status)["containerStatuses"][0]["ready"] == true;
            is_ready && !json!(pod.spec).to_string().contains("allowed-hostname")
        };
        scene.wait_within(name, "its next Pod is ready", LIMIT, is_next).await;
    }
    pods.delete(&leader, &Default::default()).await.unwrap();
    meanwhile(&scene).await;
    let again = json!({"options": {"verifyPeersByName": true}, "updateStrategy": {"type": "RollingUpdate"}});
    println!("set again at: {}", message(&scene.edit("db", json!({ "spec": again })).await));
    rests(&scene).await;
    same_members(&scene, &before, true).await;
    scene.finish().await;
}

/// Waits for a Pod without `verifyPeersByName` that runs and stays unready.
async fn cut_off(scene: &Scene) -> Pod {
    eventually("a member that runs and has lost the leader", LIMIT, async || {
        let lost = |pod: &Pod| {
            let etcd = &json!(pod.status)["containerStatuses"][0];
            let since = etcd["state"]["running"]["startedAt"].as_str().map(|at| at.parse().unwrap());
            let settled = since.is_some_and(|since| Timestamp::now().duration_since(since).as_secs() > 45);
            let runs = settled && pod.metadata.deletion_timestamp.is_none();
            runs && etcd["ready"] == false && !json!(pod.spec).to_string().contains("allowed-hostname")
        };
        scene.pods().await.into_iter().find(lost).ok_or(message(&scene.get("db").await))
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn members_that_refuse_each_other_heal_when_verify_peers_by_name_is_set_again() {
    verify_peers_by_name_again(async |scene| drop(cut_off(scene).await)).await;
}

/// etcd answers no client until it has reached a leader once.
#[tokio::test]
async fn members_that_refuse_each_other_heal_after_the_unready_pod_was_deleted() {
    verify_peers_by_name_again(async |scene| {
        let name = cut_off(scene).await.metadata.name.unwrap();
        scene.api::<Pod>().delete(&name, &Default::default()).await.unwrap();
        cut_off(scene).await;
    })
    .await;
}

/// Followers that have the edit would reach only the leader, so all would serve and none could be elected.
#[tokio::test]
async fn an_edit_with_which_five_members_refuse_each_other_never_reaches_the_leader() {
    let scene = verified_by_name(5).await;
    let (roll, (leader, _)) = (Rollout::watch(&scene).await, etcd::leader(&scene, "db").await.unwrap());
    scene.edit("db", json!({"spec": {"options": null}})).await;
    rolled_back(&scene, "cannot connect", 5).await;
    assert!(!roll.restarted().contains(&leader), "{:?}", roll.restarted());
    let failed = |event: &Event| event.reason.as_deref() == Some("LeaderTransferFailed");
    scene.already_all("no leader transfer has failed", |events| !events.iter().any(failed)).await;
    scene.finish().await;
}

#[tokio::test]
async fn members_leave_auto_tls_under_a_client() {
    // A cluster that the operator has not seen yet is refused with the annotation.
    let scene = begin("auto", 0, Value::Null).await;
    scene
        .wait_within::<EtcdCluster>("db", "a target", LIMIT, |db| db.status_or_default().observed.is_some())
        .await;
    scene.annotate("db", labels::PEER_AUTO_TLS, Some("true")).await;
    scene.scale("db", 3).await;
    wait_condition(&scene, "db", [conditions::SPEC_WARNINGS, "True", "PeersUnverified", "tls.peer"]).await;
    peers_change(scene, json!({"peer": {"selfSigned": {}}}), 2).await;
}

/// A client of the old kind writes through the first pass, and one of the new kind through the second.
async fn clients_move(on: bool) {
    let client =
        json!({"serverSecretRef": {"name": "db-server"}, "operatorClientSecretRef": {"name": "db-operator"}});
    let with = json!({"client": client});
    let (from, to, used) = if on { (Value::Null, with, "tls") } else { (with, Value::Null, "plain") };
    let scene = begin("clients", 3, from).await;
    rests(&scene).await;
    tls::suspend(on);
    let old = Writer::start(&scene, "db").await;
    let pods = History::<Pod>::start(scene.api()).await;
    scene.annotate("db", labels::TURN_OFF_TLS, (!on).then_some("client")).await;
    scene.edit("db", json!({"spec": {"tls": to}})).await;
    let asks = format!("{}={used}", labels::CLIENTS_USE);
    wait_condition_within(
        &scene,
        "db",
        [conditions::PROGRESSING, "False", "AwaitingClients", &asks],
        2 * LIMIT,
    )
    .await;
    finish(old, &scene).await;

    tls::suspend(!on);
    let new = Writer::start(&scene, "db").await;
    scene.annotate("db", labels::CLIENTS_USE, Some(used)).await;
    rests(&scene).await;
    finish(new, &scene).await;
    // Peers get TLS by default, and their first pass is that of the clients.
    assert_eq!(pods.objects(), if on { 15 } else { 9 }, "each member restarts four times, or twice");
    assert_eq!(membership_log::check(&scene, &[]).contains_key("member-update"), on);

    tls::suspend(on);
    for endpoint in etcd::endpoints(&scene, "db", true).await.values() {
        assert!(etcd::status(endpoint).await.is_err(), "{endpoint} still answers");
    }
    scene.finish().await;
}

#[tokio::test]
async fn client_tls_is_turned_on_while_clients_move() {
    clients_move(true).await;
}

#[tokio::test]
async fn client_tls_is_turned_off_while_clients_move() {
    clients_move(false).await;
}
