//! A rollout waits for the maintenance window, and a repair does not.

use std::time::{Duration, UNIX_EPOCH};

use etcd_operator_api::conditions::PROGRESSING;
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::DeleteParams;
use serde_json::json;

use crate::support::converged::{converged, wait_condition_within};
use crate::support::identity::pod;
use crate::support::{LIMIT, Scene};

pub(crate) const WAITS: [&str; 4] = [PROGRESSING, "False", "OutsideMaintenanceWindow", ""];

/// An hourly schedule that is next due in at most this many minutes.
pub(crate) fn due_in(minutes: u64) -> String {
    format!("{} * * * *", (UNIX_EPOCH.elapsed().unwrap().as_secs() / 60 + minutes) % 60)
}

#[tokio::test]
async fn an_edit_waits_for_the_window_and_a_deleted_pod_does_not() {
    let scene = Scene::new("window").await;
    scene.aged_cluster("db", 3).await;
    let before = scene.pods().await;
    let strategy =
        |minutes| json!({"maintenanceWindow": {"schedule": due_in(minutes), "durationMinutes": 15}});
    scene
        .edit(
            "db",
            json!({"spec": {"updateStrategy": strategy(30), "resources": {"requests": {"cpu": "70m"}}}}),
        )
        .await;
    wait_condition_within(&scene, "db", WAITS, LIMIT).await;

    let name = before[0].name_any();
    scene.api::<Pod>().delete(&name, &DeleteParams::default()).await.unwrap();
    let is_back = |now: &Pod| {
        now.uid() != before[0].uid() && json!(now.status)["containerStatuses"][0]["ready"] == true
    };
    scene.wait_within(&name, "the deleted Pod is back", LIMIT, is_back).await;
    wait_condition_within(&scene, "db", WAITS, LIMIT).await;

    // The clock opens the window, at least a minute after this edit.
    scene.edit("db", json!({"spec": {"updateStrategy": strategy(2)}})).await;
    tokio::time::sleep(Duration::from_secs(40)).await;
    for other in &before[1..] {
        assert_eq!(pod(&scene, &other.name_any()).await, other.uid(), "restarted outside the window");
    }
    eventually("every Pod has the edit", LIMIT + Duration::from_secs(80), async || {
        let has_edit = |pod: &&Pod| json!(pod.spec)["containers"][0]["resources"]["requests"]["cpu"] == "70m";
        let updated = scene.pods().await.iter().filter(has_edit).count();
        if updated == 3 { Ok(()) } else { Err(format!("{updated} of 3")) }
    })
    .await
    .unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}
