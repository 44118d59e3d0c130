//! What only the testbed with the oldest versions can show.

use etcd_operator_api::conditions;
use etcd_operator_testbed::layout::version;
use serde_json::json;

use crate::support::converged::{converged, wait_condition};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, spec};

#[tokio::test]
async fn a_member_that_crashes_on_a_known_bug_of_etcd_starts_with_a_newer_patch() {
    let scene = Scene::new("known-bug").await;
    let crashing = version("CRASHING_ETCD");
    scene.create(&spec::cluster_with("db", 3, |spec| spec.version = crashing.to_owned())).await;
    wait_condition(&scene, "db", [conditions::SPEC_WARNINGS, "True", "VersionHasKnownBug", crashing]).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;
    scene.scale("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    scene.scale("db", 0).await;
    wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "Paused", ""]).await;
    scene.scale("db", 1).await;
    wait_condition(&scene, "db", [conditions::DEGRADED, "True", "PodCrashLooping", ""]).await;

    let fixed = version("OLDEST_ETCD").split(' ').find(|patch| patch.starts_with("3.6."));
    scene.edit("db", json!({"spec": {"version": fixed}})).await;
    assert_eq!(converged(&scene, "db", 1, LIMIT).await.status_or_default().cluster_id, id);
    writer.finish(&scene).await;
    scene.finish().await;
}
