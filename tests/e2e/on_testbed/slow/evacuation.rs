//! Members with local volumes leave drained nodes. These tests drain whole nodes, so they have a nextest profile of their own.

use std::time::Duration;

use etcd_operator_api::{EtcdMember, Evacuation};
use etcd_operator_testbed::eventually;

use crate::serial::drain::drain;
use crate::support::converged::converged;
use crate::support::identity::identities;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, membership_log, spec};

/// The recorded node of each member.
async fn nodes(scene: &Scene) -> Vec<String> {
    scene.members().await.into_iter().filter_map(|member| member.status?.node_name).collect()
}

/// Creates the cluster, and returns its nodes.
async fn start(scene: &Scene, replicas: u8, after_seconds: i32) -> Vec<String> {
    scene
        .create(&spec::cluster_with("db", replicas.into(), |spec| {
            spec.evacuation = Some(Evacuation { after_seconds })
        }))
        .await;
    converged(scene, "db", replicas.into(), LIMIT).await;
    let has_node =
        |member: &&EtcdMember| member.status.as_ref().is_some_and(|status| status.node_name.is_some());
    scene
        .wait_all("the members have recorded their nodes", |all| {
            all.iter().filter(has_node).count() == usize::from(replicas)
        })
        .await;
    nodes(scene).await
}

#[tokio::test]
async fn all_three_nodes_are_replaced_while_a_client_writes() {
    let scene = Scene::new("evacuate").await;
    assert!(scene.testbed.nodes().len() >= 6, "successors need free nodes: run TESTBED_NODES=6 make testbed");
    let old = start(&scene, 3, 10).await;
    let before = identities(&scene).await;
    let writer = Writer::start(&scene, "db").await;
    let mut retired = Vec::new();
    for name in &old {
        retired.push(drain(&scene.testbed.node(name).unwrap()).await);
        eventually(&format!("no member on {name}"), LIMIT, async || {
            let now = nodes(&scene).await;
            if now.len() == 3 && !now.contains(name) { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await
        .unwrap();
        converged(&scene, "db", 3, LIMIT).await;
    }
    let after = identities(&scene).await;
    assert!(after.keys().all(|name| !before.contains_key(name)), "{before:?} {after:?}");
    let gap = writer.finish(&scene).await;
    // The limit is for a hang. `make bench-disruption` measures the gap.
    assert!(gap < crate::support::SETTLE, "no write was acknowledged for {gap:?}");
    membership_log::check(&scene, &[]);
    drop(retired);
    scene.finish().await;
}

#[tokio::test]
async fn the_node_of_the_only_member_is_drained_without_an_outage() {
    let scene = Scene::new("evacuate-one").await;
    let old = start(&scene, 1, 10).await;
    let id = scene.get("db").await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;
    let drained = drain(&scene.testbed.node(&old[0]).unwrap()).await;
    eventually("one member, on another node", LIMIT, async || {
        let now = nodes(&scene).await;
        if now.len() == 1 && now != old { Ok(()) } else { Err(format!("{now:?}")) }
    })
    .await
    .unwrap();
    assert_eq!(converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id, id);
    let before = writer.count();
    eventually("a write to the successor", LIMIT, async || {
        if writer.count() > before { Ok(()) } else { Err(format!("still {before} writes")) }
    })
    .await
    .unwrap();
    // The leader transfer may drop one write, and the end of the old Pod another.
    let failures = writer.failures_in_a_row();
    assert!(failures <= 2, "{failures} writes in a row failed");
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts["member-remove"]), (1, 1), "{counts:?}");
    drop(drained);
    scene.finish().await;
}

#[tokio::test]
async fn a_node_that_is_uncordoned_in_time_loses_nothing() {
    let scene = Scene::new("uncordon").await;
    let old = start(&scene, 3, 90).await;
    let before = identities(&scene).await;
    let writer = Writer::start(&scene, "db").await;
    let drained = drain(&scene.testbed.node(&old[0]).unwrap()).await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    drop(drained);
    // Until after the time at which the member would have been replaced.
    tokio::time::sleep(Duration::from_secs(90)).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(identities(&scene).await, before);
    writer.finish(&scene).await;
    let counts = membership_log::check(&scene, &[]);
    assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
    scene.finish().await;
}
