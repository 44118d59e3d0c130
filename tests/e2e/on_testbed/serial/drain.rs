//! Drains of whole nodes, with the real kubectl.

use std::{collections::BTreeSet, process::Stdio};

use etcd_operator_testbed::Node;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::support::converged::converged;
use crate::support::identity::{identities, pod};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, membership_log, spec};

/// A node that takes no Pods. It does again when this is dropped, so that a test that fails leaves the others a testbed.
pub(crate) struct Drained(String);

impl Drop for Drained {
    fn drop(&mut self) {
        // The test has failed already if there was anything to do.
        let _ =
            std::process::Command::new("kubectl").args(["uncordon", &self.0]).stdout(Stdio::null()).status();
    }
}

/// Cordons a node, and leaves its Pods running.
pub(crate) async fn cordon(node: &Node) -> Drained {
    let cordoned = Drained(node.name());
    let out = tokio::process::Command::new("kubectl").args(["cordon", &cordoned.0]).output().await.unwrap();
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    cordoned
}

/// Drains a node as a person does, and fails if that does not end.
pub(crate) async fn drain(node: &Node) -> Drained {
    let drained = Drained(node.name());
    let limit = format!("--timeout={}s", LIMIT.as_secs());
    let out = tokio::process::Command::new("kubectl")
        .args(["drain", &drained.0, "--ignore-daemonsets", "--delete-emptydir-data", "--force", &limit])
        .stdin(Stdio::null())
        .output()
        .await
        .unwrap();
    assert!(
        out.status.success(),
        "{} {}",
        String::from_utf8_lossy(&out.stdout),
        String::from_utf8_lossy(&out.stderr)
    );
    drained
}

#[tokio::test]
async fn every_node_in_turn_is_drained_while_a_client_writes() {
    let scene = Scene::new("drain").await;
    let apart = spec::one_on_a_node("db");
    scene.create(&spec::cluster_with("db", 3, |spec| spec.affinity = Some(apart))).await;
    converged(&scene, "db", 3, LIMIT).await;
    let before = identities(&scene).await;
    let writer = Writer::start(&scene, "db").await;
    for node in scene.testbed.nodes() {
        let there = scene.pods().await;
        let on_it = |p: &&Pod| p.spec.as_ref().and_then(|s| s.node_name.as_deref()) == Some(&*node.name());
        let evicted = there.iter().find(on_it).expect("one on each node");
        // The last one may still be on its way back: the budget makes this drain wait for it.
        let drained = drain(&node).await;
        assert_ne!(pod(&scene, &evicted.name_any()).await, evicted.uid(), "its Pod was not evicted");
        drop(drained);
        let has_node = |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        scene.wait_within(&evicted.name_any(), "it has a node again", LIMIT, has_node).await;
    }
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(identities(&scene).await, before, "everybody is back on its volume");
    let gap = writer.finish(&scene).await;
    // The limit is for a hang. `make bench-disruption` measures the gap.
    assert!(gap < crate::support::SETTLE, "no write was acknowledged for {gap:?}");
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
    scene.finish().await;
}

#[tokio::test]
async fn the_drain_of_a_node_with_two_voters_ends_once_another_node_is_free() {
    let scene = Scene::new("shared").await;
    let nodes = scene.testbed.nodes();
    let mut away = Vec::new();
    for node in &nodes[2..] {
        away.push(cordon(node).await);
    }
    scene.aged_cluster("db", 3).await;
    let writer = Writer::start(&scene, "db").await;
    let node_of = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    let pods = scene.pods().await;
    let is_shared = |node: &&Node| pods.iter().filter(|pod| node_of(pod) == Some(node.name())).count() == 2;
    let shared = nodes.iter().find(is_shared).expect("three voters on two nodes");
    let returns = async {
        let is_pending = |pod: &Pod| node_of(pod).is_none();
        scene.wait_all("an evicted voter has no node", |pods| pods.iter().any(is_pending)).await;
        drop(away);
    };
    drop(tokio::join!(drain(shared), returns));
    converged(&scene, "db", 3, LIMIT).await;
    let now = BTreeSet::from_iter(scene.pods().await.iter().filter_map(node_of));
    assert_eq!(now.len(), 3, "{now:?}");
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts["member-remove"]), (3, 1), "{counts:?}");
    scene.finish().await;
}
