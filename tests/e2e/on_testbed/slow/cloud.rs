//! Rollouts and repairs where nodes, images and Pod sandboxes are late, and DNS answers are cached.
//!
//! These tests share their nodes, so a node is absent only for one test: it lacks the label that the test's Pods select.
//! `serial::cloud` has the tests that cordon.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_client::{GetOptions, Txn, TxnOp};
use etcd_operator_api::conditions::{DEGRADED, PROGRESSING};
use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, labels, names};
use etcd_operator_testbed::{Node, Partition, eventually};
use k8s_openapi::api::core::v1::{Node as NodeObject, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::maintenance_window::{WAITS, due_in};
use crate::healing::replaced;
use crate::outages::{followers, writable};
use crate::support::converged::{
    converged, message, rolled_back, settled, wait_condition_within, wait_status,
};
use crate::support::history::History;
use crate::support::identity::gone;
use crate::support::rollout::{Rollout, is_trial};
use crate::support::writer::Writer;
use crate::support::{LIMIT, QUOTA, Scene, bulk, etcd, frozen, quota, spec};

/// Longer than the 60 s that a running member has to serve.
const DELAY: Duration = Duration::from_secs(75);

/// What has happened to the cluster `db` since it formed.
pub(crate) struct Watch {
    pub(crate) roll: Rollout,
    statuses: History<EtcdCluster>,
}

impl Watch {
    /// Creates the cluster with these fields in its spec, and waits until it has formed.
    pub(crate) async fn form(scene: &Scene, replicas: u8, fields: Value) -> Self {
        let mut cluster = json!(spec::cluster("db", replicas.into()));
        json_patch::merge(&mut cluster["spec"], &fields);
        scene.create(&serde_json::from_value::<EtcdCluster>(cluster).unwrap()).await;
        rests(scene, replicas.into()).await;
        Self { roll: Rollout::watch(scene).await, statuses: scene.history().await }
    }

    /// Checks that each of the `n` members was restarted once, one at a time.
    fn rolled_once(&self, n: usize) {
        assert_eq!((self.roll.restarted().len(), self.roll.made()), (n, n), "{:?}", self.roll.restarted());
        assert!(self.roll.fewest_up() + 1 >= n, "only {} were up", self.roll.fewest_up());
    }

    fn never_reported(&self, reason: &str) {
        let seen = self.statuses.first(|cluster| message(cluster).contains(reason));
        assert_eq!(seen.map(|seen| message(&seen.object)), None);
    }

    /// Checks that nothing was rolled back, and ends the test.
    pub(crate) async fn finish(self, scene: Scene) {
        self.never_reported("RolledBack");
        scene.finish().await;
    }
}

/// Unlike `converged`, this accepts TLS on only one port.
async fn rests(scene: &Scene, n: usize) {
    scene.wait_within("db", "the cluster at rest", LIMIT, |cluster| settled(cluster, n).is_ok()).await;
    wait_pods(scene, n, "are ready voters", |pod| {
        is_ready(pod) && pod["metadata"]["labels"][labels::ROLE] == labels::ROLE_VOTER
    })
    .await;
}

/// Waits until at least `n` Pods pass `test`, and returns their names. Terminating Pods do not count.
pub(crate) async fn wait_pods(
    scene: &Scene,
    n: usize,
    what: &str,
    test: impl Fn(&Value) -> bool,
) -> Vec<String> {
    eventually(&format!("{n} Pods {what}"), LIMIT, async || {
        let pods = scene.pods().await;
        let passes = |pod: &&Pod| pod.metadata.deletion_timestamp.is_none() && test(&json!(pod));
        let names: Vec<String> = pods.iter().filter(passes).map(Pod::name_any).collect();
        if names.len() >= n { Ok(names) } else { Err(message(&scene.get("db").await)) }
    })
    .await
    .unwrap()
}

/// Makes the edit, and keeps its rollout at the first member. That restart also waits for `minReadySeconds` of the others.
async fn roll_one(scene: &Scene, edit: Value, has_it: impl Fn(&Value) -> bool) {
    set_min_ready(scene, 30).await;
    scene.edit("db", edit).await;
    wait_pods(scene, 1, "have the edit", has_it).await;
    set_min_ready(scene, 1800).await;
}

pub(crate) fn is_ready(pod: &Value) -> bool {
    let mut all = pod["status"]["conditions"].as_array().into_iter().flatten();
    all.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

pub(crate) fn has_no_node(pod: &Value) -> bool {
    pod["spec"]["nodeName"].is_null()
}

/// A harmless edit that needs new Pods.
pub(crate) fn good_edit() -> Value {
    json!({"spec": {"resources": {"requests": {"cpu": "70m"}}}})
}

pub(crate) fn has_good_edit(pod: &Value) -> bool {
    resources(pod)["requests"]["cpu"] == "70m"
}

fn resources(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["resources"]
}

/// A nodeSelector for the nodes that [`offer`] has given to this test.
pub(crate) fn own_nodes(scene: &Scene) -> Value {
    let key = scene.namespace.name();
    json!({key: "yes"})
}

/// Gives these nodes the label of [`own_nodes`], or removes it.
pub(crate) async fn offer(scene: &Scene, nodes: &[Node], present: bool) {
    let (key, value) = (scene.namespace.name(), present.then_some("yes"));
    let patch = Patch::Merge(json!({"metadata": {"labels": {key: value}}}));
    let api = Api::<NodeObject>::all(scene.testbed.client());
    for node in nodes {
        api.patch(&node.name(), &PatchParams::default(), &patch).await.unwrap();
    }
}

pub(crate) async fn leader(scene: &Scene) -> Pod {
    let (name, _) = eventually("a leader", LIMIT, async || etcd::leader(scene, "db").await).await.unwrap();
    scene.api::<Pod>().get(&name).await.unwrap()
}

pub(crate) fn cut(one: &Pod, other: &Pod) -> Partition {
    let address = |pod: &Pod| pod.status.clone().unwrap().pod_ip.unwrap();
    Partition::between(&address(one), &address(other)).unwrap()
}

/// Makes this edit while the maintenance window is closed, and waits until the operator holds it back.
pub(crate) async fn edit_outside_window(scene: &Scene, mut edit: Value) {
    edit["spec"]["updateStrategy"] =
        json!({"maintenanceWindow": {"schedule": due_in(30), "durationMinutes": 15}});
    scene.edit("db", edit).await;
    wait_condition_within(scene, "db", WAITS, LIMIT).await;
}

async fn set_min_ready(scene: &Scene, seconds: u32) {
    scene.edit("db", json!({"spec": {"updateStrategy": {"minReadySeconds": seconds}}})).await;
}

pub(crate) async fn delete_all_pods(scene: &Scene) {
    scene.api::<Pod>().delete_collection(&DeleteParams::default(), &ListParams::default()).await.unwrap();
}

/// Names a PriorityClass that does not exist, and waits for the rollback.
pub(super) async fn name_missing_priority_class(scene: &mut Scene) {
    scene.expect_refusals();
    scene.edit("db", json!({"spec": {"priorityClassName": scene.namespace.name()}})).await;
    rolled_back(scene, "", 3).await;
}

pub(super) async fn create_priority_class(scene: &Scene) {
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": scene.namespace.name()}, "value": 0});
    scene.testbed.apply(&class.to_string()).await.unwrap();
}

pub(super) async fn all_get_priority_class(scene: &Scene) {
    let class = scene.namespace.name();
    wait_pods(scene, 3, "have the PriorityClass", |pod| pod["spec"]["priorityClassName"] == class).await;
    converged(scene, "db", 3, LIMIT).await;
}

#[tokio::test]
async fn a_rollout_ends_although_its_nodes_arrive_late() {
    let scene = Scene::new("late-node").await;
    let watch = Watch::form(&scene, 3, json!({})).await;
    scene.edit("db", json!({"spec": {"nodeSelector": own_nodes(&scene)}})).await;
    wait_pods(&scene, 1, "have no node", has_no_node).await;
    sleep(DELAY).await;
    offer(&scene, &scene.testbed.nodes(), true).await;
    converged(&scene, "db", 3, LIMIT).await;
    watch.rolled_once(3);
    watch.finish(scene).await;
}

#[tokio::test]
async fn a_higher_memory_limit_stays_after_one_oom_kill() {
    let scene = Scene::new("one-oom").await;
    let limit =
        |memory: &str| json!({"resources": {"requests": {"memory": "32Mi"}, "limits": {"memory": memory}}});
    let is_raised = |pod: &Value| resources(pod)["limits"]["memory"] == "256Mi" && is_ready(pod);
    let watch = Watch::form(&scene, 3, limit("128Mi")).await;
    assert_eq!(bulk::fill(&scene, "db", 5).await, 5);
    roll_one(&scene, json!({"spec": limit("256Mi")}), |pod| resources(pod)["limits"]["memory"] == "256Mi")
        .await;
    let updated = wait_pods(&scene, 1, "have the higher limit", is_raised).await;
    let (process, endpoints) = (frozen::of(&updated), etcd::endpoints(&scene, "db", false).await);
    eventually("a read of 600 MB has killed the member", LIMIT, async || {
        if frozen::of(&updated) != process {
            return Ok(());
        }
        let reads = vec![TxnOp::get("bulk/", Some(GetOptions::new().with_prefix())); 120];
        let mut client = etcd::client(&endpoints[&updated[0]]).await?;
        let answer = client.txn(Txn::new().and_then(reads)).await;
        Err(format!("{:?}", answer.err()))
    })
    .await
    .unwrap();
    wait_pods(&scene, 1, "are back after the kill", |pod| {
        is_raised(pod) && pod["status"]["containerStatuses"][0]["restartCount"] == 1
    })
    .await;
    set_min_ready(&scene, 1).await;
    let is_held = |cluster: &EtcdCluster| message(cluster).contains("crashed with the new settings");
    scene.wait_within("db", "the rollout waits", LIMIT, is_held).await;
    assert_eq!(watch.roll.made(), 1);
    converged(&scene, "db", 3, Duration::from_secs(600) + LIMIT).await;
    wait_pods(&scene, 3, "have the higher limit", is_raised).await;
    watch.rolled_once(3);
    watch.finish(scene).await;
}

#[tokio::test]
async fn a_dead_link_does_not_lift_the_maintenance_window() {
    let scene = Scene::new("link-window").await;
    let watch = Watch::form(&scene, 3, json!({})).await;
    edit_outside_window(&scene, good_edit()).await;
    let ends = followers(&scene).await;
    let link = cut(&ends[0], &ends[1]);
    wait_condition_within(&scene, "db", [DEGRADED, "True", "PeerUnreachable", ""], LIMIT).await;
    sleep(DELAY).await;
    link.heal().unwrap();
    wait_condition_within(&scene, "db", WAITS, LIMIT).await;
    assert_eq!((watch.roll.made(), watch.roll.restarted()), (0, vec![]));
    watch.finish(scene).await;
}

#[tokio::test]
async fn updated_members_stay_while_the_last_one_cannot_pull_its_image() {
    let mut scene = Scene::without_operator("late-image").await;
    // A name of its own for the image, which no other test misses.
    let repository = format!("registry.invalid/{}", scene.namespace.name());
    let [usual, own] =
        ["quay.io/coreos/etcd", repository.as_str()].map(|name| format!("{name}:v{}", spec::version()));
    for node in scene.testbed.nodes() {
        node.images(&["tag", &usual, &own]).await.unwrap();
    }
    scene.start(&[("ETCD_IMAGE_REPOSITORY", repository.as_str())]).await;
    let watch = Watch::form(&scene, 3, json!({"affinity": spec::one_on_a_node("db")})).await;
    // The leader is restarted last.
    let node = scene.testbed.node_of(&leader(&scene).await).unwrap();
    node.images(&["remove", &own]).await.unwrap();
    scene.edit("db", good_edit()).await;
    wait_pods(&scene, 1, "cannot pull", |pod| pod["status"].to_string().contains("ImagePull")).await;
    println!("restarted until the pull failed: {:?}", watch.roll.restarted());
    sleep(DELAY).await;
    node.images(&["tag", &usual, &own]).await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    watch.rolled_once(3);
    watch.finish(scene).await;
}

fn small_quota() -> Value {
    json!({"options": {"quotaBackendBytes": 16 << 20}})
}

fn compaction() -> Value {
    json!({"spec": {"options": {"autoCompactionRetention": "10s"}}})
}

/// Writes three times the [`small_quota`] as history. etcd must take every write, although no Pod has the [`compaction`] yet.
async fn rewrite(scene: &Scene) {
    let mut client = bulk::client(scene, "db").await.unwrap();
    for _ in 0..1_700 {
        client.put("one", vec![b'x'; 30_000], None).await.unwrap();
        sleep(Duration::from_millis(30)).await;
    }
}

#[tokio::test]
async fn history_is_compacted_while_a_retention_waits_for_the_maintenance_window() {
    let scene = Scene::new("full-window").await;
    let watch = Watch::form(&scene, 1, small_quota()).await;
    edit_outside_window(&scene, compaction()).await;
    rewrite(&scene).await;
    assert_eq!(watch.roll.restarted().len(), 0);
    watch.finish(scene).await;
}

#[tokio::test]
async fn history_is_compacted_while_a_retention_waits_for_an_absent_member() {
    let mut scene = Scene::new("full-absent").await;
    scene.expect_refusals();
    // A refused Pod counts as failed, so this test allows a rollback meanwhile.
    Watch::form(&scene, 3, small_quota()).await;
    let quotas = quota(&scene, 2).await;
    let absent = followers(&scene).await[0].name_any();
    scene.api::<Pod>().delete(&absent, &DeleteParams::default()).await.unwrap();
    wait_condition_within(&scene, "db", [DEGRADED, "True", "ObjectRefused", "exceeded quota"], LIMIT).await;
    scene.edit("db", compaction()).await;
    rewrite(&scene).await;
    scene.already_all::<Pod>("a member is still down", |pods| pods.len() < 3).await;
    quotas.delete(QUOTA, &DeleteParams::default()).await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn members_that_lose_their_nodes_return_without_the_edit_that_waits_for_its_window() {
    let scene = Scene::new("reboot").await;
    let nodes = scene.testbed.nodes();
    offer(&scene, &nodes, true).await;
    Watch::form(&scene, 3, json!({"nodeSelector": own_nodes(&scene)})).await;
    edit_outside_window(&scene, json!({"spec": {"resources": {"requests": {"memory": "4Ti"}}}})).await;
    offer(&scene, &nodes, false).await;
    delete_all_pods(&scene).await;
    wait_pods(&scene, 3, "have no node", has_no_node).await;
    sleep(DELAY).await;
    offer(&scene, &nodes, true).await;
    wait_pods(&scene, 3, "are ready", is_ready).await;
    writable(&scene).await;
    // The outage was long enough for members to try the edit.
    rolled_back(&scene, "Pending", 3).await;
    // A trial Pod stays for a minute after the outage.
    let has_edit =
        |member: &EtcdMember| !is_trial(member) && json!(member.spec.resources).to_string().contains("4Ti");
    scene.already_all("no member has the edit", |members| !members.iter().any(has_edit)).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_lost_member_is_replaced_without_waiting_for_min_ready_seconds() {
    let scene = Scene::new("min-ready").await;
    let watch = Watch::form(&scene, 3, json!({})).await;
    roll_one(&scene, good_edit(), has_good_edit).await;
    let first =
        wait_pods(&scene, 1, "are updated", |pod| has_good_edit(pod) && is_ready(pod)).await.remove(0);
    let lost = followers(&scene).await.iter().map(Pod::name_any).find(|name| *name != first).unwrap();
    let (now, start) = (DeleteParams::default().grace_period(0), Instant::now());
    scene.api::<PersistentVolumeClaim>().delete(&names::pvc(&lost), &now).await.unwrap();
    // The operator may have deleted the Pod already.
    let _ = scene.api::<Pod>().delete(&lost, &now).await;
    gone(&scene, &lost).await;
    eventually("three voters", LIMIT, async || {
        let list = etcd::list(&scene, "db").await?;
        if list.counts() == (3, 0) { Ok(()) } else { Err(format!("{list:?}")) }
    })
    .await
    .unwrap();
    println!("{lost} was replaced in {:?}", start.elapsed());
    assert_eq!(watch.roll.restarted(), [first, lost]);
    set_min_ready(&scene, 1).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(watch.roll.made(), 3, "two restarts and the successor");
    watch.finish(scene).await;
}

#[tokio::test]
async fn the_only_member_waits_once_for_a_slow_sandbox() {
    let scene = Scene::new("late-sandbox").await;
    let watch = Watch::form(&scene, 1, json!({})).await;
    // Longer than the 90 s of a Pod that the edit may have blocked.
    let delay = Duration::from_secs(130);
    scene.testbed.delay_pods(scene.namespace.name(), delay).unwrap();
    let start = Instant::now();
    scene.edit("db", good_edit()).await;
    converged(&scene, "db", 1, delay + LIMIT).await;
    println!("the rollout took {:?}", start.elapsed());
    assert!(start.elapsed() >= delay, "the testbed did not delay the Pod");
    watch.rolled_once(1);
    watch.finish(scene).await;
}

/// Waits until the operator has moved the leadership away from this member. An election does not count.
async fn handed_over(scene: &Scene, from: &str) -> String {
    let start = Instant::now();
    let next = eventually("the leadership has moved", LIMIT, async || {
        let (now, _) = etcd::leader(scene, "db").await?;
        let asked = scene.logs.of(from).iter().any(|line| line.contains("leadership transfer starting"));
        if asked && now != from { Ok(now) } else { Err(format!("{now} leads; transfer requested: {asked}")) }
    })
    .await
    .unwrap();
    println!("the leadership moved after {:?}", start.elapsed());
    next
}

#[tokio::test]
async fn the_third_member_leads_when_the_link_between_the_leader_and_a_follower_is_dead() {
    let scene = Scene::new("leader-link").await;
    let watch = Watch::form(&scene, 3, json!({})).await;
    let (old, others) = (leader(&scene).await, followers(&scene).await);
    let link = cut(&old, &others[0]);
    assert_eq!(handed_over(&scene, &old.name_any()).await, others[1].name_any());
    for endpoint in etcd::endpoints(&scene, "db", false).await.values() {
        eventually(&format!("{endpoint} serves"), LIMIT, async || {
            let read = etcd::client(endpoint).await?.get("any", None).await;
            read.map(drop).map_err(|e| e.to_string())
        })
        .await
        .unwrap();
    }
    link.heal().unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(watch.roll.made(), 0);
    watch.finish(scene).await;
}

#[tokio::test]
async fn a_leader_with_a_slow_disk_hands_over() {
    let scene = Scene::new("slow-disk").await;
    let watch = Watch::form(&scene, 3, json!({})).await;
    let writer = Writer::start(&scene, "db").await;
    let old = leader(&scene).await.name_any();
    let process = frozen::of(std::slice::from_ref(&old)).remove(0);
    // 200 ms is well above four times a busy machine's fsync, and well below the election timeout.
    let mut strace = tokio::process::Command::new("strace")
        .args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync"])
        .args(["-e", "inject=fdatasync:delay_enter=200000", "-p", &process])
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    tokio::select! {
        status = strace.wait() => panic!("strace ended: {status:?}"),
        _ = handed_over(&scene, &old) => {}
    }
    strace.kill().await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(watch.roll.made(), 0);
    println!("the longest time without a write was {:?}", writer.finish(&scene).await);
    watch.finish(scene).await;
}

#[tokio::test]
async fn with_a_hard_spread_by_host_name_a_successor_takes_the_vacated_node() {
    let scene = Scene::new("hard-spread").await;
    let spread = json!({"maxSkew": 1, "topologyKey": labels::HOSTNAME, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {labels::CLUSTER: "db"}}});
    let watch = Watch::form(&scene, 3, json!({"topologySpreadConstraints": [spread]})).await;
    // The scheduler may choose the right node by chance.
    for member in scene.members().await.iter().map(EtcdMember::name_any) {
        let start = Instant::now();
        scene.api::<EtcdMember>().delete(&member, &DeleteParams::default()).await.unwrap();
        replaced(&scene, &member, 3, start).await;
        let node = |pod: &Pod| pod.spec.as_ref()?.node_name.clone();
        scene
            .already_all("no two members share a node", |pods| {
                BTreeSet::from_iter(pods.iter().filter_map(node)).len() == 3
            })
            .await;
    }
    assert_eq!(watch.roll.made(), 3);
    watch.finish(scene).await;
}

#[tokio::test]
async fn with_peer_tls_no_restarted_member_is_cut_off_by_the_dns_cache() {
    let scene = Scene::new("dns-cache").await;
    // Two members that restart within the cache's 30 s may both dial an old address, which truly breaks their link.
    let fields = json!({"tls": {"peer": {"selfSigned": {}}}, "updateStrategy": {"minReadySeconds": 30}});
    let watch = Watch::form(&scene, 3, fields).await;
    let rejected = || scene.logs.all().iter().filter(|line| line.contains("rejected connection")).count();
    let (before, start) = (rejected(), Instant::now());
    scene.edit("db", good_edit()).await;
    rests(&scene, 3).await;
    println!("the rollout took {:?}, with {} rejected connections", start.elapsed(), rejected() - before);
    watch.never_reported("PeerUnreachable");
    watch.rolled_once(3);
    watch.finish(scene).await;
}

#[tokio::test]
async fn with_on_delete_and_no_quorum_the_conditions_name_the_pods_to_delete() {
    let scene = Scene::new("on-delete").await;
    let watch = Watch::form(&scene, 3, json!({"updateStrategy": {"type": "OnDelete"}})).await;
    scene.edit("db", json!({"spec": {"nodeSelector": own_nodes(&scene)}})).await;
    eventually("every member has the edit", LIMIT, async || {
        let selects = |member: &EtcdMember| json!(member.spec)["nodeSelector"] == own_nodes(&scene);
        let done = scene.members().await.iter().all(selects);
        if done { Ok(()) } else { Err(message(&scene.get("db").await)) }
    })
    .await
    .unwrap();
    delete_all_pods(&scene).await;
    let pending = wait_pods(&scene, 3, "have no node", has_no_node).await;

    scene.edit("db", json!({"spec": {"nodeSelector": null}})).await;
    wait_status(&scene, "db", "both conditions name the Pods", LIMIT, |status| {
        [DEGRADED, PROGRESSING].into_iter().all(|kind| {
            conditions::find(&status.conditions, kind)
                .and_then(|condition| condition.message.split_once("With OnDelete, delete these Pods"))
                .is_some_and(|(_, named)| pending.iter().all(|name| named.contains(name.as_str())))
        })
    })
    .await;
    assert_eq!(watch.roll.made(), 3, "the operator has replaced a Pod");
    delete_all_pods(&scene).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(watch.roll.made(), 6);
    watch.finish(scene).await;
}

#[tokio::test]
async fn a_failed_edit_reaches_all_members_once_its_cause_is_gone() {
    let mut scene = Scene::new("retry").await;
    let Watch { roll, .. } = Watch::form(&scene, 3, json!({})).await;
    name_missing_priority_class(&mut scene).await;
    assert_eq!(roll.restarted().len(), 1, "{:?}", roll.restarted());
    let start = Instant::now();
    create_priority_class(&scene).await;
    all_get_priority_class(&scene).await;
    println!("the edit arrived after {:?}, with {} new Pods", start.elapsed(), roll.made());
    assert!(roll.fewest_up() >= 2, "only {} were up", roll.fewest_up());
    scene.finish().await;
}
