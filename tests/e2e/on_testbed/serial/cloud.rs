//! The tests of [`crate::slow::cloud`] that cordon a node.

use std::time::Instant;

use etcd_operator_api::{EtcdMember, conditions};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

use super::drain::{cordon, drain};
use crate::outages::followers;
use crate::slow::cloud::{
    Watch, cut, good_edit, has_good_edit, has_no_node, is_ready, leader, offer, own_nodes, wait_pods,
};
use crate::support::converged::{converged, wait_condition_within};
use crate::support::identity::{gone, pod};
use crate::support::{LIMIT, Scene, spec};

#[tokio::test]
async fn one_end_of_a_dead_link_can_be_drained() {
    let scene = Scene::new("link-drain").await;
    let watch = Watch::form(&scene, 3, json!({"affinity": spec::one_on_a_node("db")})).await;
    let ends = followers(&scene).await;
    let link = cut(&ends[0], &ends[1]);
    wait_condition_within(&scene, "db", [conditions::DEGRADED, "True", "PeerUnreachable", ""], LIMIT).await;
    let start = Instant::now();
    drop(drain(&scene.testbed.node_of(&ends[0]).unwrap()).await);
    println!("the drain took {:?}", start.elapsed());
    // The next Pod has another address, which mends the link.
    wait_pods(&scene, 3, "are ready", is_ready).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!((watch.roll.restarted(), watch.roll.made()), (vec![ends[0].name_any()], 1));
    link.heal().unwrap();
    watch.finish(scene).await;
}

/// Two members, so that the third node can be the one that an autoscaler adds.
#[tokio::test]
async fn an_evacuated_member_stays_until_its_successor_has_a_node_and_holds_no_rollout_back() {
    let scene = Scene::new("autoscaled").await;
    let nodes = scene.testbed.nodes();
    offer(&scene, &nodes[..2], true).await;
    let fields = json!({"nodeSelector": own_nodes(&scene), "evacuation": {"afterSeconds": 5}});
    let watch = Watch::form(&scene, 2, fields).await;
    let old = leader(&scene).await;
    let name = old.name_any();
    let cordoned = cordon(&scene.testbed.node_of(&old).unwrap()).await;
    wait_pods(&scene, 1, "are unschedulable", |pod| {
        has_no_node(pod) && pod["status"].to_string().contains("Unschedulable")
    })
    .await;

    // A member on a cordoned node is not restarted, so the edit reaches only the other one.
    scene.edit("db", good_edit()).await;
    wait_pods(&scene, 1, "are updated", |pod| has_good_edit(pod) && is_ready(pod)).await;
    wait_pods(&scene, 1, "have no node", has_no_node).await;
    scene.already(&name, "the member stays", |m: &EtcdMember| m.metadata.deletion_timestamp.is_none()).await;
    assert_eq!(pod(&scene, &name).await, old.uid());

    offer(&scene, &nodes[2..3], true).await;
    gone(&scene, &name).await;
    converged(&scene, "db", 2, LIMIT).await;
    wait_pods(&scene, 2, "are updated", has_good_edit).await;
    let is_there = |pod: &Pod| scene.testbed.node_of(pod).unwrap() == nodes[2];
    scene.already_all("a Pod is on the new node", |all| all.iter().any(is_there)).await;
    drop(cordoned);
    watch.finish(scene).await;
}
