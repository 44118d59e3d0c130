//! What a rollout or a rollback may cost, with the default timeouts. Writes return within [`BOUND`] once the spec or the last
//! good revision works, the operator stops no writes without need, and a good edit arrives without a user.
//!
//! A node pool is a node label of one test's own. Each test prints its longest time without writes.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::GetOptions;
use etcd_operator_api::conditions::DEGRADED;
use etcd_operator_api::{labels, names};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::edits::{Inject, inject_agent};
use super::followers;
use crate::slow::cloud::{Watch, delete_all_pods, edit_outside_window, has_no_node, is_ready, wait_pods};
use crate::support::converged::{converged, message, wait_condition_within};
use crate::support::history::History;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, bulk, etcd, spec};

/// Two minutes, and four starts of a Pod. A start takes up to 15 s beside other tests.
const BOUND: Duration = Duration::from_secs(120 + 4 * 15);

const ALL_NODES: [&str; 3] = ["node1", "node2", "node3"];

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// The name of a node pool or a PriorityClass of this test.
fn own(scene: &Scene, name: &str) -> String {
    format!("{}-{name}", scene.namespace.name())
}

/// Makes the pool consist of these nodes. Running Pods stay where they are.
async fn set_pool(scene: &Scene, pool: &str, nodes: &[&str]) {
    for node in ALL_NODES {
        let label =
            json!({"metadata": {"labels": {own(scene, pool): nodes.contains(&node).then_some("yes")}}});
        let api = Api::<Node>::all(scene.testbed.client());
        api.patch(node, &PatchParams::default(), &Patch::Merge(label)).await.unwrap();
    }
}

fn to_new_pool(scene: &Scene) -> Value {
    json!({"spec": {"nodeSelector": {own(scene, "old"): null, own(scene, "new"): "yes"}}})
}

fn to_old_pool(scene: &Scene) -> Value {
    json!({"spec": {"nodeSelector": {own(scene, "old"): "yes", own(scene, "new"): null}}})
}

/// Volumes that every node can mount.
fn movable() -> Value {
    json!({"storage": {"storageClassName": "testbed-net"}})
}

/// The cluster `db` in the pool `old`, and a client that writes to it.
struct Run {
    scene: Scene,
    writer: Writer,
    watch: Watch,
    pods: History<Pod>,
}

impl Run {
    /// The pool `old` has one node for each member.
    async fn start(scene: Scene, replicas: u8, mut fields: Value) -> Self {
        set_pool(&scene, "old", &ALL_NODES[..replicas.into()]).await;
        fields["nodeSelector"] = json!({own(&scene, "old"): "yes"});
        fields["updateStrategy"] = Value::Null;
        let watch = Watch::form(&scene, replicas, fields).await;
        let (writer, pods) = (Writer::start(&scene, "db").await, History::start(scene.api()).await);
        Self { scene, writer, watch, pods }
    }

    /// Deletes the pool `old` with its Pods, whatever the PDB says.
    async fn lose_old_pool(&self) {
        set_pool(&self.scene, "old", &[]).await;
        delete_all_pods(&self.scene).await;
    }

    /// Deletes a member's volume and Pod.
    async fn lose_volume(&self, member: &str) {
        let now = DeleteParams::default().grace_period(0);
        self.scene.api::<PersistentVolumeClaim>().delete(&names::pvc(member), &now).await.unwrap();
        self.scene.api::<Pod>().delete(member, &now).await.unwrap();
    }

    async fn assert(&self, what: &str, holds: bool) {
        let (gap, cluster) = (self.writer.longest_gap().as_secs(), self.scene.get("db").await);
        assert!(
            holds,
            "expected: {what}. Longest time without writes so far: {gap} s. {}",
            message(&cluster)
        );
    }

    async fn assert_within(&self, what: &str, limit: Duration, holds: impl AsyncFn() -> bool) {
        let held =
            eventually(what, limit, async || holds().await.then_some(()).ok_or_else(String::new)).await;
        self.assert(&format!("{what} within {limit:?}"), held.is_ok()).await;
    }

    async fn writes_return(&self, limit: Duration) {
        let (before, start) = (self.writer.count(), Instant::now());
        self.assert_within("a write", limit, async || self.writer.count() > before).await;
        println!("writes were back after {} s", start.elapsed().as_secs());
    }

    /// Waits until `n` voters are Ready with a Pod that passes `test`.
    async fn voters(&self, n: usize, what: &str, limit: Duration, test: impl Fn(&Value) -> bool) {
        let is_voter = |pod: &Value| pod["metadata"]["labels"][labels::ROLE] == labels::ROLE_VOTER;
        self.assert_within(&format!("{n} voters {what}"), limit, async || {
            let pods = self.scene.pods().await.into_iter().map(|pod| json!(pod));
            pods.filter(|pod| is_ready(pod) && is_voter(pod) && test(pod)).count() >= n
        })
        .await;
    }

    async fn voters_in_pool(&self, n: usize, pool: &str, limit: Duration) {
        let selects = |pod: &Value| pod["spec"]["nodeSelector"][own(&self.scene, pool)] == "yes";
        self.voters(n, &format!("in the pool {pool}"), limit, selects).await;
    }

    /// The members that have ever had a Pod that passes `test`.
    fn members_with(&self, test: impl Fn(&Value) -> bool) -> BTreeSet<String> {
        let pods = self.pods.all().into_iter().map(|seen| seen.object);
        pods.filter(|pod| test(&json!(pod))).map(|pod| pod.name_any()).collect()
    }

    async fn finish(self, replicas: usize) {
        converged(&self.scene, "db", replicas, LIMIT).await;
        let gap = self.writer.finish(&self.scene).await;
        println!("longest time without writes: {:.1} s", gap.as_secs_f32());
        self.scene.finish().await;
    }
}

/// The pool of all members is deleted, and the edit names a pool whose nodes arrive after `delay`.
async fn replace_lost_pool(name: &str, delay: Duration) {
    let run = Run::start(Scene::new(name).await, 3, movable()).await;
    run.lose_old_pool().await;
    sleep(seconds(5)).await;
    run.scene.edit("db", to_new_pool(&run.scene)).await;
    sleep(delay).await;
    set_pool(&run.scene, "new", &ALL_NODES).await;
    run.writes_return(BOUND).await;
    run.voters_in_pool(3, "new", BOUND).await;
    run.finish(3).await;
}

#[tokio::test]
async fn the_pool_that_replaces_a_lost_one_ends_the_outage_after_90_s() {
    replace_lost_pool("cure-late", seconds(90)).await;
}

#[tokio::test]
async fn the_pool_that_replaces_a_lost_one_ends_the_outage_after_40_s() {
    replace_lost_pool("cure-soon", seconds(40)).await;
}

#[tokio::test]
async fn the_old_pool_ends_a_long_outage_in_which_a_bad_edit_was_made() {
    let run = Run::start(Scene::new("old-returns").await, 3, movable()).await;
    run.lose_old_pool().await;
    sleep(seconds(30)).await;
    run.scene.edit("db", to_new_pool(&run.scene)).await;
    sleep(seconds(150)).await;
    set_pool(&run.scene, "old", &ALL_NODES).await;
    run.writes_return(BOUND).await;
    run.scene.edit("db", to_old_pool(&run.scene)).await;
    run.finish(3).await;
}

fn opt_out() -> Value {
    json!({"additionalMetadata": {"annotations": {"agent": "off"}}})
}

/// A mesh is turned on, in which only Pods with [`opt_out`] start. Then all nodes are away for 80 s.
async fn lose_nodes_beside_a_mesh(run: Run) {
    let _policy =
        inject_agent(&run.scene, Inject::UnlessAnnotated, "initContainers", "command: ['false']").await;
    run.lose_old_pool().await;
    sleep(seconds(80)).await;
    set_pool(&run.scene, "old", &ALL_NODES).await;
    run.writes_return(BOUND).await;
    let without = run.members_with(|pod| pod["spec"]["initContainers"].to_string().contains("busybox"));
    run.assert(&format!("no Pod without the annotation, but: {without:?}"), without.is_empty()).await;
    run.finish(3).await;
}

#[tokio::test]
async fn missing_nodes_do_not_take_away_an_annotation_that_was_added() {
    let run = Run::start(Scene::new("mesh-added").await, 3, json!({})).await;
    run.scene.edit("db", json!({"spec": opt_out()})).await;
    wait_pods(&run.scene, 3, "have the annotation", |pod| pod["metadata"]["annotations"]["agent"] == "off")
        .await;
    converged(&run.scene, "db", 3, LIMIT).await;
    lose_nodes_beside_a_mesh(run).await;
}

#[tokio::test]
async fn missing_nodes_do_not_take_away_an_annotation_that_was_always_there() {
    lose_nodes_beside_a_mesh(Run::start(Scene::new("mesh-always").await, 3, opt_out()).await).await;
}

/// One edit moves the only member from a local volume to another pool and StorageClass. The node arrives after `delay`.
async fn move_by_successor(name: &str, delay: Duration) {
    let run = Run::start(Scene::new(name).await, 1, json!({})).await;
    let first = run.scene.pods().await.remove(0);
    let mut edit = to_new_pool(&run.scene);
    json_patch::merge(&mut edit["spec"], &movable());
    run.scene.edit("db", edit).await;
    sleep(delay).await;
    set_pool(&run.scene, "new", &["node2"]).await;
    run.voters_in_pool(1, "new", BOUND).await;
    let kept_its_pod = run.pods.of(&first.name_any()).iter().all(|seen| seen.object.uid() == first.uid());
    run.assert("no restart of the only voter", kept_its_pod).await;
    run.finish(1).await;
}

#[tokio::test]
async fn the_only_member_serves_while_its_successor_waits_90_s_for_a_node() {
    move_by_successor("successor-late", seconds(90)).await;
}

#[tokio::test]
async fn the_only_member_serves_while_its_successor_waits_30_s_for_a_node() {
    move_by_successor("successor-soon", seconds(30)).await;
}

#[tokio::test]
async fn the_only_member_goes_back_while_its_node_is_late_and_moves_when_the_node_arrives() {
    let run = Run::start(Scene::new("single-late").await, 1, movable()).await;
    run.scene.edit("db", to_new_pool(&run.scene)).await;
    wait_pods(&run.scene, 1, "have no node", has_no_node).await;
    // Only the old pool can bring writes back before the node arrives.
    let (delay, start) = (seconds(150), Instant::now());
    run.writes_return(delay).await;
    sleep_until(start + delay).await;
    run.assert("no retry without a node", run.watch.roll.made() == 2).await;
    wait_pods(&run.scene, 1, "try the edit without a node", has_no_node).await;
    set_pool(&run.scene, "new", &["node2"]).await;
    run.voters_in_pool(1, "new", BOUND).await;
    run.assert("no outage beyond the bound", run.writer.longest_gap() < BOUND).await;
    run.finish(1).await;
}

fn memory_limit(amount: &str) -> Value {
    json!({"resources": {"requests": {"memory": "64Mi"}, "limits": {"memory": amount}}})
}

fn has_memory_limit(pod: &Value, amount: &str) -> bool {
    pod["spec"]["containers"][0]["resources"]["limits"]["memory"] == amount
}

/// Lowers the memory limit of members with 20 MB of data. From the first updated member on, clients list all keys every 45 s
/// from the members that have the limit.
async fn lower_limit_under_lists(name: &str, amount: &str) -> Run {
    let run = Run::start(Scene::new(name).await, 3, memory_limit("2Gi")).await;
    assert_eq!(bulk::fill(&run.scene, "db", 20).await, 20);
    run.scene.edit("db", json!({"spec": memory_limit(amount)})).await;
    let is_updated = |pod: &Value| has_memory_limit(pod, amount) && is_ready(pod);
    wait_pods(&run.scene, 1, "are Ready with the limit", is_updated).await;
    for _ in 0..3 {
        let next = Instant::now() + seconds(45);
        for pod in run.scene.pods().await.iter().map(|pod| json!(pod)).filter(is_updated) {
            let url = etcd::url(pod["status"]["podIP"].as_str().unwrap());
            let list = async || {
                let all = Some(GetOptions::new().with_all_keys());
                etcd::client(&url).await.ok()?.get("", all).await.ok()
            };
            // Only the memory counts that etcd needs for the responses: about 40 MB each.
            futures::future::join_all((0..12).map(|_| list())).await;
        }
        sleep_until(next).await;
    }
    run
}

fn was_killed(pod: &Value) -> bool {
    pod["status"].to_string().contains("OOMKilled")
}

#[tokio::test]
async fn a_limit_that_has_killed_one_member_reaches_no_second_member() {
    let run = lower_limit_under_lists("limit-kills", "128Mi").await;
    run.assert("an OOM kill", !run.members_with(was_killed).is_empty()).await;
    let reached = run.members_with(|pod| has_memory_limit(pod, "128Mi"));
    run.assert(&format!("one member with the limit, but: {reached:?}"), reached.len() == 1).await;
    run.scene.edit("db", json!({"spec": memory_limit("2Gi")})).await;
    run.finish(3).await;
}

#[tokio::test]
async fn a_limit_that_kills_no_member_reaches_all() {
    let run = lower_limit_under_lists("limit-fits", "1536Mi").await;
    run.voters(3, "with the limit", BOUND, |pod| has_memory_limit(pod, "1536Mi")).await;
    run.assert("no OOM kill", run.members_with(was_killed).is_empty()).await;
    run.assert("a quorum at all times", run.watch.roll.fewest_up() >= 2).await;
    run.finish(3).await;
}

async fn create_class(scene: &Scene, class: &str) {
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": own(scene, class)}, "value": 0});
    scene.testbed.apply(&class.to_string()).await.unwrap();
}

/// The successor of a lost member is refused, because the PriorityClass `old` is gone. The edit names the class `new`, which
/// does not exist yet.
async fn replace_retired_class(name: &str) -> Run {
    let mut scene = Scene::new(name).await;
    scene.expect_refusals();
    create_class(&scene, "old").await;
    let old = own(&scene, "old");
    let run = Run::start(scene, 3, json!({ "priorityClassName": old })).await;
    Api::<PriorityClass>::all(run.scene.testbed.client())
        .delete(&old, &DeleteParams::default())
        .await
        .unwrap();
    run.lose_volume(&followers(&run.scene).await[0].name_any()).await;
    wait_condition_within(&run.scene, "db", [DEGRADED, "True", "ObjectRefused", ""], LIMIT).await;
    run.scene.edit("db", json!({"spec": {"priorityClassName": own(&run.scene, "new")}})).await;
    run
}

#[tokio::test]
async fn a_successor_beside_two_voters_gets_a_priority_class_that_is_created_late() {
    let run = replace_retired_class("class-late").await;
    sleep(seconds(40)).await;
    create_class(&run.scene, "new").await;
    run.voters(3, "at all", BOUND, |_| true).await;
    let new = own(&run.scene, "new");
    run.voters(3, "with the new class", BOUND, |pod| pod["spec"]["priorityClassName"] == new).await;
    run.assert("a quorum at all times", run.watch.roll.fewest_up() >= 2).await;
    run.finish(3).await;
}

#[tokio::test]
async fn a_successor_beside_two_voters_costs_no_restart_while_its_priority_class_is_missing() {
    let run = replace_retired_class("class-never").await;
    sleep(seconds(150)).await;
    run.assert("only the lost member's Pod is gone", run.watch.roll.restarted().len() == 1).await;
    create_class(&run.scene, "old").await;
    run.scene.edit("db", json!({"spec": {"priorityClassName": own(&run.scene, "old")}})).await;
    run.finish(3).await;
}

/// Three members must each have a node of their own. One node is lost with its volume, so the successor fits nowhere.
async fn keep_successor_out(name: &str) -> Run {
    let run = Run::start(Scene::new(name).await, 3, json!({"affinity": spec::one_on_a_node("db")})).await;
    let lost = followers(&run.scene).await.remove(0);
    let left = Vec::from_iter(ALL_NODES.into_iter().filter(|node| json!(lost.spec)["nodeName"] != *node));
    set_pool(&run.scene, "old", &left).await;
    run.lose_volume(&lost.name_any()).await;
    let is_successor = |pod: &Value| has_no_node(pod) && pod["metadata"]["name"] != lost.name_any();
    wait_pods(&run.scene, 1, "of a successor have no node", is_successor).await;
    run
}

#[tokio::test]
async fn two_voters_that_keep_a_third_out_get_the_relaxed_rule() {
    let run = keep_successor_out("kept-out").await;
    run.scene.edit("db", json!({"spec": {"affinity": null}})).await;
    let is_relaxed =
        |pod: &Value| !pod["spec"]["affinity"]["podAntiAffinity"].to_string().contains("required");
    // The scheduler may look at the third Pod again only after five minutes.
    run.voters(3, "with the relaxed rule", BOUND + seconds(300), is_relaxed).await;
    run.assert("no outage beyond the bound", run.writer.longest_gap() < BOUND).await;
    run.finish(3).await;
}

#[tokio::test]
async fn two_voters_that_keep_a_third_out_are_not_restarted_while_it_waits_for_a_node() {
    let run = keep_successor_out("let-in").await;
    sleep(seconds(90)).await;
    set_pool(&run.scene, "old", &ALL_NODES).await;
    run.voters(3, "at all", BOUND, |_| true).await;
    run.assert("only the lost member's Pod is gone", run.watch.roll.restarted().len() == 1).await;
    run.finish(3).await;
}

/// The move to the pool `new`, which has these nodes, waits for its maintenance window. Then the old pool is deleted.
async fn lose_pool_outside_window(name: &str, new: &[&str]) -> Run {
    let run = Run::start(Scene::new(name).await, 3, movable()).await;
    set_pool(&run.scene, "new", new).await;
    edit_outside_window(&run.scene, to_new_pool(&run.scene)).await;
    run.lose_old_pool().await;
    sleep(seconds(15)).await;
    run
}

#[tokio::test]
async fn a_closed_window_does_not_hold_back_the_edit_that_ends_an_outage() {
    let run = lose_pool_outside_window("window-cure", &ALL_NODES).await;
    run.writes_return(BOUND - seconds(15)).await;
    run.scene.edit("db", json!({"spec": {"updateStrategy": null}})).await;
    run.voters_in_pool(3, "new", BOUND).await;
    run.finish(3).await;
}

#[tokio::test]
async fn a_closed_window_keeps_a_bad_edit_from_members_whose_nodes_return() {
    let run = lose_pool_outside_window("window-bad", &[]).await;
    set_pool(&run.scene, "old", &ALL_NODES).await;
    run.writes_return(BOUND).await;
    run.voters_in_pool(3, "old", BOUND).await;
    run.scene.edit("db", to_old_pool(&run.scene)).await;
    run.finish(3).await;
}
