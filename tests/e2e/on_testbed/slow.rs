//! Clusters that idle for minutes without a write from the operator, and the long variants of other tests.

mod catalogue;
mod cert_manager;
mod cert_renewal;
pub(crate) mod cloud;
mod cozystack;
mod dashboards;
mod evacuation;
mod fields;
mod jwt;
mod kube_apiserver;
mod lost_secrets;
mod maintenance_window;
mod operation_failpoints;
mod point_in_time;
mod prefix_restore;
mod recipes;
mod recorder;
mod releases;
mod restore_in_place;
mod rotation;
mod snapshot_verification;
mod tls_api_requests;
pub(crate) mod tls_transition;
mod users;

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions};
use etcd_operator_testbed::object;
use kube::ResourceExt as _;
use serde_json::json;

use crate::migrate::{Source, whole_life};
use crate::support::converged::{converged, message};
use crate::support::{LIMIT, Scene, VERSION, spec};
use crate::{plugin, takeover_in_progress};

/// Longer than the resync interval of an idle cluster.
const WATCHED: Duration = Duration::from_secs(730);

/// Writes of the operator in this namespace, the renewals of its Lease aside.
fn writes(scene: &Scene) -> usize {
    scene.requests().filter(|r| r.resource != "leases").writes()
}

#[tokio::test]
async fn a_bootstrap_that_failed_is_calm_and_an_edit_leads_out() {
    let scene = Scene::new("calm").await;
    let broken = spec::cluster_with("db", 1, |spec| {
        spec.version = "3.6.97".to_owned();
        spec.progress_deadline_seconds = 60;
    });
    scene.create(&broken).await;
    object(scene.api::<EtcdCluster>(), "db", "BootstrapFailed", LIMIT, |cluster: Option<&EtcdCluster>| {
        let cluster = cluster.ok_or("it is gone")?;
        let status = cluster.status_or_default();
        let failed =
            |kind| conditions::find(&status.conditions, kind).is_some_and(|c| c.reason == "BootstrapFailed");
        let both = failed(conditions::AVAILABLE) && failed(conditions::PROGRESSING);
        if both { Ok(()) } else { Err(message(cluster)) }
    })
    .await
    .unwrap();
    let (before, member) = (scene.get("db").await, scene.members().await.remove(0));
    tokio::time::sleep(WATCHED).await;
    let (after, same) = (scene.get("db").await, scene.members().await.remove(0));
    assert_eq!(
        before.resource_version(),
        after.resource_version(),
        "{}, then {}",
        message(&before),
        message(&after)
    );
    assert_eq!(member.resource_version(), same.resource_version(), "the EtcdMember was written");
    scene.edit("db", json!({"spec": {"version": VERSION}})).await;
    converged(&scene, "db", 1, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_settled_cluster_is_looked_at_and_not_written() {
    let scene = Scene::new("settled").await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let versions = |members: Vec<EtcdMember>| {
        members.iter().map(kube::ResourceExt::resource_version).collect::<Vec<_>>()
    };
    let (before, members) = (writes(&scene), versions(scene.members().await));
    tokio::time::sleep(WATCHED).await;
    assert_eq!(writes(&scene) - before, 0, "{:?}", scene.requests().counts());
    assert_eq!(versions(scene.members().await), members);
    scene.finish().await;
}

#[tokio::test]
async fn a_migrated_cluster_of_the_old_api_scales_and_upgrades() {
    whole_life(Source::OldApi, false).await;
}

#[tokio::test]
async fn a_migrated_cluster_of_the_old_api_with_tls_and_auth_scales_and_upgrades() {
    whole_life(Source::OldApi, true).await;
}

#[tokio::test]
async fn a_migrated_statefulset_scales_and_upgrades() {
    whole_life(Source::StatefulSet, false).await;
}

#[tokio::test]
async fn a_migrated_bitnami_release_with_tls_and_auth_scales_and_upgrades() {
    whole_life(Source::Bitnami, true).await;
}

#[tokio::test]
async fn what_the_go_operator_left_half_done_is_finished_and_nothing_else_changes() {
    takeover_in_progress::is_finished().await;
}

#[tokio::test]
async fn every_command_of_the_plugin_works_with_tls() {
    plugin::every_command_with_tls(false, false).await;
}

#[tokio::test]
async fn every_command_of_the_plugin_works_with_mutual_tls() {
    plugin::every_command_with_tls(true, false).await;
}

#[tokio::test]
async fn every_command_of_the_plugin_works_with_a_password() {
    plugin::every_command_with_tls(true, true).await;
}

#[tokio::test]
async fn the_doctor_does_not_take_what_has_lost_its_label_for_gone() {
    plugin::doctor_after_edits().await;
}
