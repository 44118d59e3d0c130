//! Network partitions that affect only the operator: from the members, or from an API server that stops answering.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_operator_api::conditions;
use etcd_operator_testbed::{CutOff, eventually};
use kube::ResourceExt as _;
use serde_json::json;

use crate::support::api_relay::ApiRelay;
use crate::support::converged::{converged, wait_condition};
use crate::support::rollout::Rollout;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, VERSION, membership_log, spec};

/// Long enough for everything that the operator could conclude from silence.
const SILENCE: Duration = Duration::from_secs(90);
/// Longer than the resync interval of a cluster that is not idle.
const QUIET: Duration = Duration::from_secs(40);

/// Pods' UIDs by name.
async fn pods(scene: &Scene) -> BTreeMap<String, Option<String>> {
    scene.pods().await.into_iter().map(|p| (p.name_any(), p.uid())).collect()
}

#[tokio::test]
async fn an_operator_that_alone_reaches_no_member_ends_no_pod_and_rolls_one_by_one_once_it_does() {
    cut_off_from(["red"], QUIET).await;
}

async fn cut_off_from<const N: usize>(clusters: [&str; N], silence: Duration) {
    let scene = Scene::new("alone").await;
    for name in clusters {
        scene.create(&spec::to_upgrade(name, 3, VERSION)).await;
    }
    let mut watched = Vec::new();
    for name in clusters {
        converged(&scene, name, 3, LIMIT).await;
        let writer = Writer::start(&scene, name).await;
        watched.push((name, writer, Rollout::watch_cluster(&scene, name).await));
    }
    let before = pods(&scene).await;

    let cut = CutOff::of(scene.operator.as_ref().expect("it runs")).unwrap();
    for name in clusters {
        wait_condition(&scene, name, [conditions::AVAILABLE, "Unknown", "OperatorCutOff", ""]).await;
    }
    let edit =
        json!({"spec": {"version": "3.7.5", "resources": {"requests": {"cpu": "70m", "memory": "96Mi"}}}});
    for name in clusters {
        scene.edit(name, edit.clone()).await;
    }
    tokio::time::sleep(silence).await;
    assert_eq!(pods(&scene).await, before, "Pods were ended that serve");
    for (name, ..) in &watched {
        wait_condition(&scene, name, [conditions::AVAILABLE, "Unknown", "OperatorCutOff", ""]).await;
    }

    cut.heal().unwrap();
    for (name, writer, roll) in watched {
        let cluster = converged(&scene, name, 3, LIMIT).await;
        assert_eq!(cluster.spec.version, "3.7.5");
        // The operator may reach two members before the third. That one then comes first, and gets the version later.
        roll.check_one_by_one();
        assert!(roll.made() <= 4, "{} Pods were created", roll.made());
        writer.finish(&scene).await;
        let counts = membership_log::check_cluster(&scene, name, &[]).unwrap();
        assert_eq!((counts["member-add"], counts.get("member-remove")), (2, None), "{counts:?}");
    }
    scene.finish().await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn an_api_server_that_goes_without_a_word_is_missed_for_two_minutes_at_most() {
        let mut scene = Scene::without_operator("silent").await;
        let link = ApiRelay::open(&scene.testbed, scene.namespace.name(), 4).await;
        scene.start(&[link.variable()]).await;
        scene.aged_cluster("db", 1).await;
        link.silence();
        scene.scale("db", 2).await;
        // A watch is given up after a minute. The next one may go to the same API server once more, over a connection that was idle.
        let seen = "the operator sees an edit that it was not told of";
        eventually(seen, Duration::from_secs(140), async || {
            let members = scene.members().await.len();
            if members == 2 { Ok(()) } else { Err(format!("{members} EtcdMembers")) }
        })
        .await
        .unwrap();
        converged(&scene, "db", 2, LIMIT).await;
        scene.finish().await;
    }

    #[tokio::test]
    async fn an_operator_cut_off_from_three_clusters_for_minutes_ends_no_pod() {
        cut_off_from(["red", "green", "blue"], SILENCE).await;
    }
}
