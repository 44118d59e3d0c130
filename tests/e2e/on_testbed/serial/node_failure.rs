//! Node failures. A failed node takes the Pods of every other test with it, so these tests run one at a time.

use std::time::Duration;

use etcd_operator_api::conditions;
use etcd_operator_testbed::{Node, Testbed, eventually, object};
use k8s_openapi::api::core::v1::{Node as KubeNode, Pod};
use kube::{Api, api::DeleteParams};

use crate::support::converged::{
    NOTICED, converged, has, wait_condition, wait_condition_within, wait_unreachable,
};
use crate::support::history::History;
use crate::support::identity::identities;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, etcd, membership_log, spec};

/// From the end of a Node object to the end of the Pods bound to it: Kubernetes' Pod collector looks every 20 s, leaves a
/// Node that it misses 40 s to come back, and deletes the Pods at the look after that.
const COLLECTED: Duration = Duration::from_secs(80);

/// Nodes that are down. Starts them when it is dropped, so that a test that fails leaves the others a testbed.
pub(super) struct Down(Vec<Node>);

impl Down {
    pub(super) async fn all(nodes: Vec<Node>) -> Self {
        let down = Self(nodes);
        futures::future::try_join_all(down.0.iter().map(Node::kill)).await.unwrap();
        down
    }

    pub(super) async fn start(mut self) {
        let nodes = std::mem::take(&mut self.0);
        futures::future::try_join_all(nodes.iter().map(Node::start)).await.unwrap();
    }
}

impl Drop for Down {
    fn drop(&mut self) {
        let nodes = std::mem::take(&mut self.0);
        // This runtime is blocked by us, so another one does it.
        let work = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(futures::future::join_all(nodes.iter().map(Node::start)))
        });
        // The test has failed already if there was anything to do.
        let _ = work.join();
    }
}

/// Waits until every node is ready.
pub(super) async fn all_ready(testbed: &Testbed) {
    for node in testbed.nodes() {
        let api = Api::<KubeNode>::all(testbed.client());
        object(api, &node.name(), "the node is ready", LIMIT, |node: Option<&KubeNode>| {
            let conditions =
                node.and_then(|n| n.status.as_ref()?.conditions.as_ref()).ok_or("no conditions")?;
            let ready = conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True");
            if ready { Ok(()) } else { Err(format!("{conditions:?}")) }
        })
        .await
        .unwrap();
    }
}

/// A cluster of three, one on each node.
async fn three_on_three_nodes(scene: &Scene) {
    let apart = spec::one_on_a_node("db");
    scene.create(&spec::cluster_with("db", 3, |spec| spec.affinity = Some(apart))).await;
    converged(scene, "db", 3, LIMIT).await;
}

async fn node_of(scene: &Scene, member: &str) -> Node {
    scene.testbed.node_of(&scene.api::<Pod>().get(member).await.unwrap()).unwrap()
}

async fn writes_go_on(writer: &Writer) {
    let before = writer.count();
    eventually("more writes", LIMIT, async || {
        let now = writer.count();
        if now > before { Ok(()) } else { Err(format!("{now}")) }
    })
    .await
    .unwrap();
}

// The leader's node, for longer than Kubernetes waits before it evicts.
#[tokio::test]
async fn a_lost_node_costs_the_cluster_one_member_until_it_is_back_and_a_reboot_less_than_that() {
    let scene = Scene::new("node").await;
    three_on_three_nodes(&scene).await;
    let before = identities(&scene).await;
    let pods = History::<Pod>::start(scene.api()).await;
    let writer = Writer::start(&scene, "db").await;
    let (leader, _) = etcd::leader(&scene, "db").await.unwrap();
    let down = Down::all(vec![node_of(&scene, &leader).await]).await;
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "MembersUnhealthy", &leader]).await;
    wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumAvailable", "2 of 3"]).await;
    object(scene.api::<Pod>(), &leader, "the Pod is to be evicted", LIMIT, |pod: Option<&Pod>| {
        let pod = pod.ok_or("it is gone")?;
        pod.metadata.deletion_timestamp.as_ref().map(drop).ok_or_else(|| "it stays".to_owned())
    })
    .await
    .unwrap();
    // The status was true all the time, and is about the member still.
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "MembersUnhealthy", &leader]).await;
    writes_go_on(&writer).await;
    assert_eq!(identities(&scene).await, before, "nobody was replaced for it");
    assert_eq!(pods.objects(), 3, "no second Pod while the first may run");
    down.start().await;
    all_ready(&scene.testbed).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(identities(&scene).await, before, "back on its volume");

    let (other, _) = etcd::leader(&scene, "db").await.unwrap();
    Down::all(vec![node_of(&scene, &other).await]).await.start().await;
    let runs_again = |pod: &Pod| {
        let container = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref()?.last());
        container.is_some_and(|container| container.restart_count > 0 && container.ready)
    };
    scene.wait_within(&other, "the container started again", LIMIT, runs_again).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(identities(&scene).await, before, "back on its volume");
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
    scene.finish().await;
}

mod slow {
    use etcd_operator_api::labels;
    use kube::ResourceExt as _;

    use super::*;
    use crate::continuous::{back_up, put, windows};
    use crate::slow::cloud::{offer, own_nodes};
    use crate::support::snapshots;

    #[tokio::test]
    async fn a_recorder_on_a_lost_node_is_replaced_without_a_gap() {
        let mut scene = Scene::without_operator("lost-recorder").await;
        let store = snapshots::prepare(&scene).await;
        scene.start(&[snapshots::IMAGE]).await;
        three_on_three_nodes(&scene).await;
        back_up(&scene, &store).await;
        let recorder =
            scene.pods().await.into_iter().find(|pod| pod.annotations().contains_key(labels::RECORDS));
        let down = Down::all(vec![scene.testbed.node_of(&recorder.unwrap()).unwrap()]).await;
        wait_condition(&scene, "db", [conditions::AVAILABLE, "True", "QuorumAvailable", "2 of 3"]).await;
        assert_eq!(windows(&scene, &store, &put(&scene, "meanwhile").await).await.len(), 1);
        down.start().await;
        all_ready(&scene.testbed).await;
        converged(&scene, "db", 3, LIMIT).await;
        assert_eq!(windows(&scene, &store, &put(&scene, "later").await).await.len(), 1);
        scene.finish().await;
    }

    // Nobody runs and nobody can report it.
    #[tokio::test]
    async fn a_cluster_that_lost_every_node_says_so_and_comes_back_with_them() {
        let scene = Scene::new("dark").await;
        three_on_three_nodes(&scene).await;
        let before = identities(&scene).await;
        let id = scene.get("db").await.status_or_default().cluster_id;
        let writer = Writer::start(&scene, "db").await;
        let down = Down::all(scene.testbed.nodes()).await;
        wait_unreachable(&scene, "db", |status| {
            has(status, [conditions::DEGRADED, "True", "QuorumLost", ""])
        })
        .await;
        assert_eq!(identities(&scene).await, before, "nobody was replaced for it");
        scene.already_count([3, 3, 3, 2]).await;
        down.start().await;
        all_ready(&scene.testbed).await;
        assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
        assert_eq!(identities(&scene).await, before, "back on their volumes");
        writer.finish(&scene).await;
        let counts = membership_log::check(&scene, &[]);
        assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
        scene.finish().await;
    }

    // The volume is on that node and on no other. The members have a node pool, so the scheduler's message also names a node
    // outside it.
    #[tokio::test]
    async fn a_member_whose_node_is_gone_for_good_is_replaced_after_the_time_that_was_set() {
        let mut scene = Scene::without_operator("gone").await;
        scene.start(&[("ETCD_OPERATOR_REPLACE_LOST_NODE_AFTER", "60s")]).await;
        offer(&scene, &scene.testbed.nodes()[..2], true).await;
        let pool = serde_json::from_value(own_nodes(&scene)).unwrap();
        scene.create(&spec::cluster_with("db", 3, |spec| spec.node_selector = pool)).await;
        converged(&scene, "db", 3, LIMIT).await;
        let writer = Writer::start(&scene, "db").await;
        let pods = scene.pods().await;
        let on = |pod: &Pod| scene.testbed.node_of(pod).unwrap().name();
        let is_alone = |pod: &&Pod| pods.iter().filter(|other| on(other) == on(pod)).count() == 1;
        let victim = pods.iter().find(is_alone).expect("members prefer nodes of their own").name_any();
        let node = node_of(&scene, &victim).await;
        let name = node.name();
        let down = Down::all(vec![node]).await;
        Api::<KubeNode>::all(scene.testbed.client()).delete(&name, &DeleteParams::default()).await.unwrap();
        let told = [conditions::DEGRADED, "True", "PodUnschedulable", "node affinity/selector"];
        wait_condition_within(&scene, "db", told, COLLECTED + NOTICED).await;
        eventually("it is replaced", LIMIT, async || {
            let names: Vec<_> = scene.members().await.into_iter().filter_map(|m| m.metadata.name).collect();
            if names.contains(&victim) || names.len() < 3 { Err(format!("{names:?}")) } else { Ok(()) }
        })
        .await
        .unwrap();
        converged(&scene, "db", 3, LIMIT).await;
        writes_go_on(&writer).await;
        writer.finish(&scene).await;
        let counts = membership_log::check(&scene, &[]);
        assert_eq!((counts["member-add"], counts["member-remove"]), (3, 1), "{counts:?}");
        down.start().await;
        all_ready(&scene.testbed).await;
        scene.finish().await;
    }
}
