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
pub(crate) mod maintenance_window;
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
mod undo;
mod users;

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions};
use etcd_operator_testbed::eventually;
use kube::ResourceExt as _;
use serde_json::json;

use crate::migrate::{Source, whole_life};
use crate::support::converged::{converged, has, message};
use crate::support::{LIMIT, SETTLE, Scene, VERSION, spec};
use crate::{plugin, takeover_in_progress};

/// Longer than the resync interval of an idle cluster.
const WATCHED: Duration = Duration::from_secs(730);
/// Longer than the time between two writes of an operator that has work left.
const LULL: Duration = Duration::from_secs(5);

/// Writes of the operator in this namespace, the renewals of its Lease aside.
fn writes(scene: &Scene) -> usize {
    scene.requests().filter(|r| r.resource != "leases").writes()
}

mod idle {
    use super::*;

    #[tokio::test]
    async fn a_bootstrap_that_failed_is_calm_and_an_edit_leads_out() {
        let scene = Scene::new("calm").await;
        let broken = spec::cluster_with("db", 1, |spec| {
            spec.version = "3.6.97".to_owned();
            spec.progress_deadline_seconds = 60;
        });
        scene.create(&broken).await;
        let has_failed = |cluster: &EtcdCluster| {
            let status = cluster.status_or_default();
            has(&status, [conditions::AVAILABLE, "False", "BootstrapFailed", ""])
                && has(&status, [conditions::PROGRESSING, "False", "BootstrapFailed", ""])
                && has(&status, [conditions::DEGRADED, "True", "ImagePullFailed", ""])
        };
        let cluster = scene.wait_within("db", "the bootstrap has failed", LIMIT, has_failed).await;
        let cannot_pull = |member: &EtcdMember| {
            conditions::find(&member.status_or_default().conditions, conditions::READY)
                .is_some_and(|c| c.reason == "ImagePullFailed")
        };
        let name = scene.members().await[0].name_any();
        let member = scene.wait(&name, "the member reports its image", cannot_pull).await;
        tokio::time::sleep(WATCHED).await;
        let what = format!("the EtcdCluster is not written after {}", message(&cluster));
        scene
            .already("db", &what, |now: &EtcdCluster| now.resource_version() == cluster.resource_version())
            .await;
        let is_same = |now: &EtcdMember| now.resource_version() == member.resource_version();
        scene.already(&name, "the EtcdMember is not written", is_same).await;
        scene.edit("db", json!({"spec": {"version": VERSION}})).await;
        converged(&scene, "db", 1, LIMIT).await;
        scene.finish().await;
    }

    #[tokio::test]
    async fn a_settled_cluster_is_looked_at_and_not_written() {
        let scene = Scene::new("settled").await;
        scene.cluster("db", 3).await;
        converged(&scene, "db", 3, LIMIT).await;
        // Events and repairs of metadata follow the status.
        let is_quiet = async || {
            let before = writes(&scene);
            tokio::time::sleep(LULL).await;
            if writes(&scene) == before {
                Ok(before)
            } else {
                Err(format!("{:?}", scene.requests().counts()))
            }
        };
        let before = eventually("the operator has made its last write", SETTLE, is_quiet).await.unwrap();
        let versions =
            |members: &[EtcdMember]| BTreeSet::from_iter(members.iter().map(EtcdMember::resource_version));
        let members = versions(&scene.members().await);
        tokio::time::sleep(WATCHED).await;
        assert_eq!(writes(&scene) - before, 0, "{:?}", scene.requests().counts());
        scene.already_all("no EtcdMember is written", |all| versions(all) == members).await;
        scene.finish().await;
    }
}

mod migrations {
    use super::*;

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
}

mod commands {
    use super::*;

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
}
